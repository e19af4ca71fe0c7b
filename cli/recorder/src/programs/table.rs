//! The table of repeatable tools: those whose results depend only on their files, arguments and variables.
//!
//! A program is such a tool only if a package manager has installed it. Its name alone proves nothing. Interpreters
//! with a generator or a clock are missing, and so are tools that write dates. Some tools draw random bytes for the
//! names of temporary files, or for identifiers that mean nothing.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use mesh_watch::process::interpreter;

use super::generators::GENERATORS;

const TOOLS: &str = "\
    [ addr2line ar as b2sum base32 base64 basename basenc bc brotli bsdtar bunzip2 bzcat bzip2 c++ c++filt cat cc \
    cc1 cc1obj cc1objplus cc1plus chmod chown cjpeg cksum clang clang++ clang-format clang-tidy cmp collect2 comm \
    convert cp cpio cpp csplit cut cwebp dash dc dd diff diff3 dirname djpeg dwebp echo egrep env expand expr f951 \
    factor false ffmpeg ffprobe fgrep file find flac fmt fold g++ gcc getent gfortran grep gunzip gzip head hexdump \
    iconv identify install join jpegtran lame ld ld.bfd ld.gold ld.lld lld ln ls lz4 magick make md5sum mkdir mktemp \
    mogrify mold mv nasm nl nm numfmt objcopy objdump od optipng paste patch pdftotext pigz pngquant printenv printf \
    pwd ranlib readelf readlink realpath rev rg rm rmdir sed seq sha1sum sha224sum sha256sum sha384sum sha512sum size \
    sleep sort split stat strings strip sum tac tail tar tee test touch tr true truncate tsort unexpand uniq unlink \
    unxz unzip wc xargs xmllint xxd xz xzcat yasm yes zcat zip zstd";

/// Those of them that read variables whose names they do not contain.
const READ_ANY_VARIABLE: [&str; 6] = ["dash", "env", "make", "nasm", "printenv", "yasm"];

/// Directories that belong to package managers.
const MANAGED: [&str; 8] =
    ["/bin", "/lib", "/nix/store", "/sbin", "/usr/bin", "/usr/lib", "/usr/libexec", "/usr/sbin"];

/// Directory in which conda lists the packages of an environment.
pub(crate) const CONDA_RECORDS: &str = "conda-meta";

/// Returns the name of a tool without its target and its version: `gcc` for `x86_64-linux-gnu-gcc-12`.
pub(super) fn tool_of(name: &str) -> &str {
    let name = name.rsplit_once("-linux-gnu-").map_or(name, |(_, tool)| tool);
    let is_version =
        |end: &str| end.trim_start_matches("im").starts_with(|it: char| it.is_ascii_digit());
    name.rsplit_once('-').filter(|(_, end)| is_version(end)).map_or(name, |(tool, _)| tool)
}

/// Returns true if a file, whose path has no links, is a tool of the table.
fn has(file: &Path) -> bool {
    let Some(name) = file.file_name().and_then(|it| it.to_str()).map(tool_of) else { return false };
    let is_of_conda = || {
        let programs = file.parent().filter(|it| it.ends_with("bin"));
        programs.is_some_and(|it| it.with_file_name(CONDA_RECORDS).is_dir())
    };
    (TOOLS.split(' ').any(|it| it == name) || GENERATORS.contains(&name))
        && (MANAGED.iter().any(|it| file.starts_with(it)) || is_of_conda())
}

/// Returns true for a tool that reads only variables whose names are in its program, its libraries or its settings.
pub(crate) fn names_its_variables(file: &Path) -> bool {
    has(file) && !READ_ANY_VARIABLE.iter().any(|name| file.ends_with(name))
}

/// Returns true for the tool with this name.
pub(crate) fn is_tool(file: &Path, name: &str) -> bool {
    file.ends_with(name) && has(file)
}

/// Returns true if an executed file is a repeatable tool, one of the `more` that the user has named, or a script for one.
pub(crate) fn is_repeatable(file: &Path, more: &[String]) -> bool {
    let is_listed = |file: &Path| has(file) || more.iter().any(|name| is_called(file, name));
    // The program that env(1) starts is not recorded.
    let interpreter =
        || interpreter::named_by(file).filter(|it| !it.ends_with("env"))?.canonicalize().ok();
    is_listed(file) || interpreter().is_some_and(|it| is_listed(&it))
}

/// Returns the sorted names of those executed files that are not [repeatable](is_repeatable).
pub(crate) fn unknown_among<'a>(
    files: impl Iterator<Item = &'a Path>,
    more: &[String],
) -> Vec<String> {
    let names = files.filter(|it| !is_repeatable(it, more)).filter_map(Path::file_name);
    BTreeSet::from_iter(names.map(|it| it.to_string_lossy().into_owned())).into_iter().collect()
}

/// Returns true if a file has this name or end of a path, or is the program that `PATH` has for it.
pub(super) fn is_called(file: &Path, name: &str) -> bool {
    let searched = || find(name.as_ref(), Path::new("."), std::env::var_os("PATH").as_deref());
    !name.is_empty() && file.ends_with(name.trim_start_matches("./"))
        || searched().is_some_and(|it| it == file)
}

/// Returns the file without links that the first word of a command stands for.
pub(crate) fn find(
    word: &Path,
    directory: &Path,
    path: Option<&std::ffi::OsStr>,
) -> Option<PathBuf> {
    if word.as_os_str().as_encoded_bytes().contains(&b'/') {
        return directory.join(word).canonicalize().ok();
    }
    let places = path.into_iter().flat_map(std::env::split_paths);
    places.map(|it| directory.join(it).join(word)).find(|it| it.is_file())?.canonicalize().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tool_is_known_by_its_installation_and_its_name() {
        for file in
            ["/usr/bin/sort", "/usr/bin/x86_64-linux-gnu-g++-12", "/usr/bin/convert-im6.q16"]
        {
            assert!(has(file.as_ref()), "{file}");
        }
        for file in
            ["/home/u/sort", "/usr/local/bin/sort", "/usr/bin/convert-users", "/usr/bin/bash"]
        {
            assert!(!has(file.as_ref()), "{file}");
        }
        assert!(is_repeatable("/home/u/render".as_ref(), &["render".to_owned()]));
    }
}
