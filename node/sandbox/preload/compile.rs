//! Compiles a program or library without the standard library, for a build script.
//!
//! Cargo cannot do this: such code needs `panic = "abort"` and a link without libc, and Cargo has these
//! settings only for a whole workspace.

use std::ffi::OsString;
use std::path::Path;
use std::process::Command;

const OPTIONS: &[&str] = &[
    "--edition=2024",
    // Each release of Rust adds lints, some of them as errors. `.ci/run` checks these sources instead.
    "--cap-lints=warn",
    "-Copt-level=2",
    "-Cpanic=abort",
    "-Clink-arg=-nostartfiles",
    "-Clink-arg=-nostdlib",
    "-Clink-arg=-Wl,--build-id=none",
    "-Cstrip=symbols",
];

/// Options for a shared library. The program that loads it has a libc.
pub(crate) const LIBRARY: &[&str] = &["--crate-type=cdylib", "-Ctarget-feature=-crt-static"];

/// Compiles a source to a file in Cargo's output directory. A failure ends the build.
#[allow(clippy::disallowed_macros)] // Cargo reads the output to its end.
pub(crate) fn compile(source: &str, product: &str, options: &[&str]) {
    if let Some(directory) = Path::new(source).parent() {
        println!("cargo::rerun-if-changed={}", directory.display());
    }
    if let Err(problem) = run_rustc(source, product, options) {
        println!("cargo::error=cannot compile {source} to {product}: {problem}");
    }
}

fn run_rustc(source: &str, product: &str, options: &[&str]) -> Result<(), String> {
    let mut command = Command::new(variable("RUSTC")?);
    command.args(OPTIONS).args(options).arg("--target").arg(variable("TARGET")?).arg(source);
    command.arg("-o").arg(Path::new(&variable("OUT_DIR")?).join(product));
    if let Ok(linker) = variable("RUSTC_LINKER") {
        let mut option = OsString::from("-Clinker=");
        option.push(linker);
        command.arg(option);
    }
    let status = command.status().map_err(|error| error.to_string())?;
    if status.success() { Ok(()) } else { Err(status.to_string()) }
}

/// Returns a variable that Cargo sets for build scripts.
fn variable(name: &str) -> Result<OsString, String> {
    std::env::var_os(name).ok_or_else(|| format!("Cargo does not set {name}"))
}
