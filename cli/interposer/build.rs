//! Compiles the interposer (`program/main.rs`) and the `stat` preload (`program/stat_preload.rs`),
//! which the library contains as bytes.

#[path = "../../node/sandbox/preload/compile.rs"]
mod compile;

/// Options for the interposer. Without libc, dynamic linker and relocations, it starts faster. Its
/// addresses are predictable, but it communicates only with the supervisor of its own user.
const INTERPOSER: &[&str] = &[
    "--crate-name=interposer",
    "--crate-type=bin",
    "-Crelocation-model=static",
    "-Ctarget-feature=+crt-static",
    "-Clink-arg=-static",
    "-Clink-arg=-no-pie",
];

fn main() {
    compile::compile("program/main.rs", "interposer", INTERPOSER);
    compile::compile("program/stat_preload.rs", "stat_preload.so", compile::LIBRARY);
}
