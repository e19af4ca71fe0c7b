//! Gives the run paths of a link the [neutral root](crate::own_paths), so that copies of a project share it.

use crate::own_paths::{neutral_root, shortened};

const OPTION: &str = "-Wl,";

/// Returns the words of a link with neutral run paths, or `None` if they stay as they are.
pub(super) fn neutral(words: &[String], root: &str) -> Option<Vec<String>> {
    let (mut mapped, mut searched) = (Vec::new(), Vec::new());
    let mut is_value = false;
    for word in words {
        let Some(parts) = word.strip_prefix(OPTION) else {
            mapped.push(word.clone());
            continue;
        };
        let parts = parts.split(',').map(|part| {
            let (name, value) = match std::mem::take(&mut is_value) {
                true => ("", part),
                false => {
                    part.split_inclusive('=').next().map_or(("", ""), |it| part.split_at(it.len()))
                }
            };
            if !["", "-rpath=", "--rpath="].contains(&name) {
                is_value = ["-rpath", "--rpath"].contains(&name);
                return Some(part.to_owned());
            }
            searched.push(value);
            Some(format!("{name}{}", neutral_list(value, root)?))
        });
        mapped.push(format!("{OPTION}{}", parts.collect::<Option<Vec<_>>>()?.join(",")));
    }
    (mapped != words).then_some(())?;
    // The linker searches run paths too, in their order.
    mapped.extend(searched.iter().filter(|it| !it.is_empty()).map(|it| search_option(it)));
    Some(mapped)
}

/// Returns the option with which the linker searches directories for the libraries that other ones need.
pub(super) fn search_option(directories: &str) -> String {
    format!("{OPTION}-rpath-link,{directories}")
}

/// Returns `None` if a build could not turn the list back into the given one.
fn neutral_list(list: &str, root: &str) -> Option<String> {
    let entries = list.split(':').map(|entry| match entry.strip_prefix(root) {
        Some(rest) if rest.is_empty() || rest.starts_with('/') => [neutral_root(), rest].concat(),
        _ => entry.to_owned(),
    });
    let neutral = Vec::from_iter(entries).join(":");
    (neutral == list || shortened(neutral.as_bytes(), root).is_some()).then_some(neutral)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn run_paths_in_the_project_become_neutral_in_every_spelling() {
        let map = |line: &str| {
            let words = Vec::from_iter(line.split(' ').map(str::to_owned));
            Some(neutral(&words, "/p")?.join(" ").replace(neutral_root(), "@"))
        };
        for (line, wanted) in [
            (
                "a.o -Wl,-rpath,/p/b:/usr:",
                Some("a.o -Wl,-rpath,@/b:/usr: -Wl,-rpath-link,/p/b:/usr:"),
            ),
            ("-Wl,-rpath -Wl,/p/.libs", Some("-Wl,-rpath -Wl,@/.libs -Wl,-rpath-link,/p/.libs")),
            ("-Wl,-z,now,-rpath=/p,/p/x.o", Some("-Wl,-z,now,-rpath=@,/p/x.o -Wl,-rpath-link,/p")),
            ("-Wl,-rpath,/pq -Wl,-rpath-link,/p/b", None),
            (&format!("-Wl,-rpath,/p/{}", "x".repeat(200)), None),
        ] {
            assert_eq!(map(line).as_deref(), wanted, "{line}");
        }
    }
}
