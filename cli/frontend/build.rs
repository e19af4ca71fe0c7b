//! Compiles the macro guard (`preload/macro_guard.rs`), which the library contains as bytes.

#[path = "../../node/sandbox/preload/compile.rs"]
mod compile;

fn main() {
    compile::compile("preload/macro_guard.rs", "macro_guard.so", compile::LIBRARY);
}
