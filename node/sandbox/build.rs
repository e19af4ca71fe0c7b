//! Compiles the library for huge pages (`preload/huge_pages.rs`) and the mapper (`mapper/mapper.rs`), which the crate contains as bytes.

#[path = "preload/compile.rs"]
mod compile;

fn main() {
    // Only machines with pages of 4 KiB load the library. By default, the linker pads it to 64 KiB on aarch64.
    let options = [compile::LIBRARY, &["-Clink-arg=-Wl,-z,max-page-size=4096"]].concat();
    compile::compile("preload/huge_pages.rs", "huge_pages.so", &options);
    if std::env::var("CARGO_CFG_TARGET_ARCH").is_ok_and(|it| it == "x86_64") {
        compile::compile("mapper/mapper.rs", "mapper.so", compile::LIBRARY);
    }
}
