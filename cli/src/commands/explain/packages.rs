//! Packages of the system to which files belong, as its package manager knows them.

use std::collections::BTreeSet;
use std::process::{Command, Stdio};

/// Maximum number of files that are looked up. The files of one package usually differ together.
const FILES_MAX: usize = 64;

/// Returns the names and versions of the packages that have these files.
pub(super) fn of<'a>(paths: impl IntoIterator<Item = &'a str>) -> BTreeSet<String> {
    let paths = Vec::from_iter(paths.into_iter().filter(|it| it.starts_with('/')));
    let paths =
        Vec::from_iter(paths.iter().copied().step_by(paths.len().div_ceil(FILES_MAX).max(1)));
    let ask = |words: &[&str]| lines(words, &paths);
    let of_rpm = || {
        let all = ask(&["rpm", "-qf", "--queryformat", "=%{NAME} %{VERSION}-%{RELEASE}\n"])?;
        Some(all.iter().filter_map(|it| Some(it.strip_prefix('=')?.to_owned())).collect())
    };
    let owned_by = |words: &[&str]| {
        let owner = |line: &String| Some(line.rsplit_once(" is owned by ")?.1.to_owned());
        Some(ask(words)?.iter().filter_map(owner).collect())
    };
    of_dpkg(&paths)
        .or_else(of_rpm)
        .or_else(|| owned_by(&["pacman", "-Qo"]))
        .or_else(|| owned_by(&["apk", "info", "--who-owns"]))
        .unwrap_or_default()
}

fn of_dpkg(paths: &[&str]) -> Option<BTreeSet<String>> {
    // Older packages list their files at /lib, which has become a link.
    let unmerged = paths.iter().filter_map(|it| it.strip_prefix("/usr"));
    let patterns = paths.iter().copied().chain(unmerged.filter(|it| it.starts_with("/lib")));
    let patterns = Vec::from_iter(patterns.filter(|it| !it.contains(['*', '?', '[', '\\'])));
    let found = lines(&["dpkg-query", "--search"], &patterns)?;
    let lists =
        found.iter().filter(|it| !it.contains("diversion ")).filter_map(|it| it.split_once(": /"));
    let names = Vec::from_iter(lists.flat_map(|it| it.0.split(", ")));
    lines(&["dpkg-query", "--show", "--showformat=${Package} ${Version}\n"], &names)
        .map(BTreeSet::from_iter)
}

/// Returns what a query prints for its operands; `None` if that is nothing. It fails if it knows only some of them.
fn lines(words: &[&str], operands: &[&str]) -> Option<Vec<String>> {
    let (program, options) = words.split_first().filter(|_| !operands.is_empty())?;
    let mut query = Command::new(program);
    query.args(options).args(operands).env("LC_ALL", "C").stdin(Stdio::null());
    let printed = String::from_utf8(query.output().ok()?.stdout).ok()?;
    Some(Vec::from_iter(printed.lines().map(str::to_owned))).filter(|it| !it.is_empty())
}
