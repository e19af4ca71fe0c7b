//! Generators of code and data, whose results depend only on their files.

use std::path::Path;

/// Names of their programs.
pub const GENERATORS: &[&str] = &[
    "bison",
    "flex",
    "glib-compile-resources",
    "glib-compile-schemas",
    "gperf",
    "m4",
    "moc",
    "msgfmt",
    "protoc",
    "re2c",
    "uic",
    "xsltproc",
];

/// Returns true if a file has the name of a generator.
pub fn is_generator(file: &Path) -> bool {
    GENERATORS.iter().any(|name| file.ends_with(name))
}
