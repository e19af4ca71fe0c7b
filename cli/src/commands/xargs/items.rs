//! The items of `mesh xargs`: from standard input, from files, or from the command line after `:::`.

use std::ffi::{OsStr, OsString};
use std::io::{BufRead, BufReader, Read};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;

use crate::args::XargsArgs;
use crate::commands::input;
use crate::commands::pool::item::Items;
use crate::error::CliError;
use crate::exit;

/// Items of all commands, read when they are needed.
pub(super) type AllItems = Box<dyn Iterator<Item = Result<Items, CliError>> + Send>;

/// One list of items.
struct Source {
    items: Vec<OsString>,
    /// Its items belong to those of the previous list, instead of being combined with them.
    is_linked: bool,
}

/// Splits the words of the command line into the command and the items.
pub(super) fn split(args: &XargsArgs) -> Result<(&[OsString], &[OsString]), CliError> {
    let is_separator = |word: &OsString| separator(word).is_some();
    let end = args.command.iter().position(is_separator).unwrap_or(args.command.len());
    let (command, rest) = args.command.split_at(end);
    if command.is_empty() {
        return Err(CliError::new(exit::USAGE, "the command is missing"));
    }
    Ok((command, rest))
}

/// Returns the items from all sources.
pub(super) fn of(args: &XargsArgs) -> Result<AllItems, CliError> {
    let (_, rest) = split(args)?;
    let delimiter = if args.null { Some(0) } else { args.delimiter };
    let mut sources = Vec::new();
    for word in rest {
        match (separator(word), sources.last_mut()) {
            (Some((is_file, is_linked)), _) => {
                sources.push((is_file, Source { items: Vec::new(), is_linked }));
            }
            (None, Some((_, source))) => source.items.push(word.clone()),
            (None, None) => {}
        }
    }
    let mut lists = Vec::new();
    for path in &args.files {
        lists.push(Source { items: read(path, delimiter)?, is_linked: false });
    }
    for (is_file, source) in sources {
        if !is_file {
            lists.push(source);
            continue;
        }
        let mut is_linked = source.is_linked;
        for path in source.items {
            lists.push(Source { items: read(Path::new(&path), delimiter)?, is_linked });
            is_linked = false;
        }
    }
    let one = |item: Result<OsString, CliError>| Ok(vec![item?]);
    let records: AllItems = match lists.is_empty() {
        true => Box::new(items_in(Path::new("-"), delimiter)?.map(one)),
        false => Box::new(combinations(lists).into_iter().map(Ok)),
    };
    let skips_blank = args.no_run_if_empty;
    let is_blank = |items: &Items| items.iter().all(|it| it.as_bytes().trim_ascii().is_empty());
    let records =
        records.filter(move |record| !(skips_blank && record.as_ref().is_ok_and(is_blank)));
    Ok(chunks(records, args.items as usize))
}

/// Returns for a separator whether files follow, and whether their items are linked to the previous ones.
fn separator(word: &OsStr) -> Option<(bool, bool)> {
    match word.to_str()? {
        ":::" => Some((false, false)),
        ":::+" => Some((false, true)),
        "::::" => Some((true, false)),
        "::::+" => Some((true, true)),
        _ => None,
    }
}

fn read(path: &Path, delimiter: Option<u8>) -> Result<Vec<OsString>, CliError> {
    items_in(path, delimiter)?.collect()
}

/// Returns the items of a file or a stream. Only a file can be a text that an editor has saved: the items in a pipe
/// come from a program such as `find`, and a carriage return in them is part of a name.
fn items_in(
    path: &Path,
    delimiter: Option<u8>,
) -> Result<impl Iterator<Item = Result<OsString, CliError>> + use<>, CliError> {
    let file = input::open(path)?;
    let is_saved = file.metadata().map_err(input::failed(path))?.is_file();
    Ok(pieces(file, delimiter.or((!is_saved).then_some(b'\n'))))
}

/// Splits bytes after each delimiter. Without one, splits a text into lines, which may end with CRLF.
fn pieces(
    source: impl Read + Send + 'static,
    delimiter: Option<u8>,
) -> impl Iterator<Item = Result<OsString, CliError>> {
    let source: Box<dyn BufRead + Send> = match delimiter {
        Some(_) => Box::new(BufReader::new(source)),
        None => Box::new(input::text(source)),
    };
    source.split(delimiter.unwrap_or(b'\n')).map(move |piece| {
        let mut piece = piece.map_err(CliError::io("the items"))?;
        piece.pop_if(|last| *last == b'\r' && delimiter.is_none());
        Ok(OsString::from_vec(piece))
    })
}

/// Joins `count` records for each command. A record has one item of each list.
fn chunks(
    mut records: impl Iterator<Item = Result<Items, CliError>> + Send + 'static,
    count: usize,
) -> AllItems {
    Box::new(std::iter::from_fn(move || {
        let chunk: Result<Vec<Items>, CliError> = records.by_ref().take(count).collect();
        let chunk = chunk.map(|records| records.concat());
        if chunk.as_ref().is_ok_and(Vec::is_empty) { None } else { Some(chunk) }
    }))
}

/// Returns all combinations of the lists. Items of linked lists stay together; the shortest list counts.
fn combinations(lists: Vec<Source>) -> Vec<Items> {
    let mut groups: Vec<Vec<Items>> = Vec::new();
    for Source { items, is_linked } in lists {
        match groups.last_mut().filter(|_| is_linked) {
            Some(group) => {
                group.truncate(items.len());
                group.iter_mut().zip(items).for_each(|(together, item)| together.push(item));
            }
            None => groups.push(items.into_iter().map(|item| vec![item]).collect()),
        }
    }
    groups.into_iter().fold(vec![Items::new()], |before, group| {
        let with = |start: &Items| -> Vec<Items> {
            group.iter().map(|more| [&start[..], more].concat()).collect()
        };
        before.iter().flat_map(with).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn lists_are_combined_or_linked() {
        let list = |items: &[&str], is_linked| Source {
            items: items.iter().map(OsString::from).collect(),
            is_linked,
        };
        let text = |lists| -> Vec<String> {
            let all = combinations(lists).into_iter();
            all.map(|items| items.join(OsStr::new("")).into_string().unwrap()).collect()
        };
        assert_eq!(
            text(vec![list(&["a", "b"], false), list(&["1", "2"], false)]),
            ["a1", "a2", "b1", "b2"]
        );
        assert_eq!(
            text(vec![list(&["a", "b"], false), list(&["1", "2", "3"], true)]),
            ["a1", "b2"]
        );
    }

    #[test]
    fn items_end_with_the_delimiter() {
        let all = |text: &'static str, delimiter| -> Vec<String> {
            let items = pieces(text.as_bytes(), delimiter);
            items.map(|item| item.unwrap().into_string().unwrap()).collect()
        };
        assert_eq!(all("a b\nc\n\nd", None), ["a b", "c", "", "d"]);
        assert_eq!(all("\u{feff}a\r\nb\r\n", None), ["a", "b"]);
        assert_eq!(all("\u{feff}a\r\n", Some(b'\n')), ["\u{feff}a\r"]);
        assert_eq!(all("a\n\0b\0", Some(0)), ["a\n", "b"]);
    }
}
