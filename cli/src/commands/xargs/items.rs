//! The items of `mesh xargs`: from standard input, from files, or from the command line after `:::`.

use std::ffi::{OsStr, OsString};
use std::io::{BufRead, BufReader, Read};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::Path;

use mesh_runner::Items;

use crate::args::XargsArgs;
use crate::commands::input;
use crate::error::CliError;
use crate::exit;

/// Items of all commands, read when they are needed.
pub(super) type AllItems = Box<dyn Iterator<Item = Result<Items, CliError>> + Send>;

/// Maximum size of an item with quotes. Linux allows no longer argument.
const ITEM_BYTES_MAX: usize = 128 * 1024;

/// Items of one file or stream.
type Stream = Box<dyn Iterator<Item = Result<OsString, CliError>> + Send>;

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

/// Returns the maximum number of items of one command.
pub(super) fn width(args: &XargsArgs) -> usize {
    let (mut lists, mut are_files) = (args.files.len(), false);
    for word in &args.command {
        let next = separator(word).map(|(is_file, _)| is_file);
        lists += usize::from(next.map_or(are_files, |is_file| !is_file));
        are_files = next.unwrap_or(are_files);
    }
    lists.max(1).saturating_mul(args.items as usize)
}

/// Returns the items from all sources.
pub(super) fn of(args: &XargsArgs) -> Result<AllItems, CliError> {
    let (_, rest) = split(args)?;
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
        lists.push(Source { items: read(path, args)?, is_linked: false });
    }
    for (is_file, source) in sources {
        if !is_file {
            lists.push(source);
            continue;
        }
        let mut is_linked = source.is_linked;
        for path in source.items {
            lists.push(Source { items: read(Path::new(&path), args)?, is_linked });
            is_linked = false;
        }
    }
    let one = |item: Result<OsString, CliError>| Ok(vec![item?]);
    let records: AllItems = match lists.is_empty() {
        true => Box::new(items_in(Path::new("-"), args)?.map(one)),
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

fn read(path: &Path, args: &XargsArgs) -> Result<Vec<OsString>, CliError> {
    items_in(path, args)?.collect()
}

/// Returns the items of a file or a stream. Only a file can be a text that an editor has saved: the items in a pipe
/// come from a program such as `find`, and a carriage return in them is part of a name.
fn items_in(path: &Path, args: &XargsArgs) -> Result<Stream, CliError> {
    let file = input::open(path)?;
    let is_saved = file.metadata().map_err(input::failed(path))?.is_file();
    let delimiter = if args.null { Some(0) } else { args.delimiter };
    let mut lines = pieces(file, delimiter.or((!is_saved).then_some(b'\n')));
    Ok(match args.replaced.is_some() && delimiter.is_none() {
        true => Box::new(std::iter::from_fn(move || unquoted(&mut lines).transpose())),
        false => Box::new(lines),
    })
}

/// Reads the next item as `xargs -I` does: it skips blank lines and leading blanks, and removes quotes and backslashes.
fn unquoted(
    lines: &mut impl Iterator<Item = Result<OsString, CliError>>,
) -> Result<Option<OsString>, CliError> {
    let (mut item, mut has_begun) = (Vec::new(), false);
    while let Some(line) = lines.next().transpose()? {
        // The previous line has ended with a backslash.
        item.extend(has_begun.then_some(b'\n'));
        let (mut quote, mut is_escaped) = (None, false);
        for &byte in line.as_bytes() {
            match (byte, quote) {
                (b' ' | b'\t'..=b'\r', _) if !has_begun => continue,
                _ if std::mem::take(&mut is_escaped) => item.push(byte),
                (_, Some(open)) if byte == open => quote = None,
                (b'\'' | b'"', None) => quote = Some(byte),
                (b'\\', None) => is_escaped = true,
                _ => item.push(byte),
            }
            has_begun = true;
        }
        if quote.is_some() {
            let text = format!("the item {} has an unmatched quote", line.display());
            return Err(CliError::new(exit::DATA, text).hint(
                "with -I, quotes are special, as in xargs; -d '\\n' takes each line as it is",
            ));
        }
        if item.len() > ITEM_BYTES_MAX {
            return Err(CliError::new(exit::DATA, "an item is longer than 128 KiB"));
        }
        if has_begun && !is_escaped {
            return Ok(Some(OsString::from_vec(item)));
        }
    }
    Ok((!item.is_empty()).then(|| OsString::from_vec(item)))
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
