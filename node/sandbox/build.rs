//! Compiles the library for huge pages (`preload/huge_pages.rs`), which the crate contains as bytes.

#[path = "preload/compile.rs"]
mod compile;

fn main() {
    compile::compile("preload/huge_pages.rs", "huge_pages.so", compile::LIBRARY);
}
