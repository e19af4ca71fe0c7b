//! Items from lists, read as they are needed. A record has one item of each list, or its columns.

mod oddities;
mod table;

use std::ffi::{OsStr, OsString};
use std::io::{BufRead, Read};
use std::iter::{from_fn, once, once_with};
use std::os::unix::ffi::{OsStrExt, OsStringExt};

use mesh_protocol::typed::text::MARKS;
use mesh_recorder::{BuildError, ErrorKind};
use regex::bytes::Regex;
use rustix::process::{Resource, getrlimit};

pub(super) use self::oddities::Oddities;
use super::spool::Spool;
use super::template::Template;
use super::{Stream, refused};
use crate::item::Items;

/// Maximum size of an item with quotes. Linux allows no longer argument.
const ITEM_BYTES_MAX: usize = 128 * 1024;

/// Maximum size of a line, of which a command may use only a part.
const LINE_BYTES_MAX: u64 = 4 << 20;

/// Maximum size of a command that is filled with items. The text for a shell is a single argument.
const COMMAND_BYTES_MAX: usize = 120 << 10;

/// Number of items that filled commands may have together, and the number that each may have in any case. On its way to
/// another member, an item needs about 1 KiB.
const FILLING_ITEMS: (usize, usize) = (8192, 64);

/// Items in groups, read when they are needed.
pub(super) type Records = Box<dyn Iterator<Item = Result<Items, BuildError>> + Send>;

/// Items of one list.
pub enum ListContent {
    /// Words of the command line.
    Words(Vec<OsString>),
    /// Lines that an editor may have saved, so that they may end with CRLF.
    Text(Stream),
    /// Items that are exactly the bytes between the delimiters.
    Bytes(Stream),
}

/// One list of items.
pub struct List {
    /// Its items.
    pub content: ListContent,
    /// Its items belong to those of the previous list, instead of being combined with them.
    pub is_linked: bool,
}

/// Lists, and the way to read them. Each combination of their items is a record.
pub struct Lists {
    /// The lists. The items of the last one change fastest.
    pub lists: Vec<List>,
    /// Byte that ends an item of a stream, instead of a line feed.
    pub delimiter: Option<u8>,
    /// Without a delimiter, streams are read as by `xargs -I`.
    pub unquotes: bool,
    /// Records of blank items are left out.
    pub skips_blank: bool,
    /// Splits each item into columns, which lose the blanks at both ends.
    pub separator: Option<Regex>,
    /// The first item of each list names its columns. Without a separator, tabulators separate them.
    pub has_header: bool,
    /// Number of records of a command, instead of 1. With 0, it consumes one and gets none.
    pub count: Option<usize>,
    /// A command gets as many records as fit, but at most that number.
    pub fills: bool,
}

impl Lists {
    /// Returns the items that are words of the command line.
    pub(super) fn words(&self) -> impl Iterator<Item = &OsString> {
        self.lists.iter().flat_map(|list| match &list.content {
            ListContent::Words(words) => &words[..],
            ListContent::Text(_) | ListContent::Bytes(_) => &[],
        })
    }

    /// Returns the maximum number of items of a record.
    pub(super) fn columns(&self) -> usize {
        if self.separator.is_some() { usize::MAX } else { self.lists.len() }
    }

    pub(super) fn size(&self) -> Size {
        Size {
            count: self.count.unwrap_or(if self.fills { usize::MAX } else { 1 }),
            fills: self.fills,
        }
    }

    /// Reads the names of the columns, and returns them with the records.
    pub(super) fn open(mut self, oddities: &Oddities) -> Result<(Items, Records), BuildError> {
        let (mut names, mut groups) = (Items::new(), Vec::<Records>::new());
        for List { content, is_linked } in std::mem::take(&mut self.lists) {
            let name = match &content {
                ListContent::Text(it) | ListContent::Bytes(it) => Some(it.name.clone()),
                ListContent::Words(_) => None,
            };
            let mut records = self.records_of(content);
            // A user who names a delimiter wants the exact bytes.
            if let Some(name) = name.filter(|_| self.delimiter.is_none()) {
                records = oddities.check(name, records, &self);
            }
            if self.has_header {
                let Some(header) = records.next().transpose()? else {
                    return Ok((Items::new(), Box::new(std::iter::empty())));
                };
                names.extend(header.iter().map(|name| {
                    let name = name.as_bytes().trim_ascii();
                    OsStr::from_bytes(name.trim_prefix(MARKS[0])).to_owned()
                }));
            }
            if let Some(before) = groups.pop_if(|_| is_linked) {
                // The shortest list counts.
                records =
                    Box::new(before.zip(records).map(|(one, more)| Ok([one?, more?].concat())));
            }
            groups.push(records);
        }
        let is_blank = |items: &Items| items.iter().all(|it| it.as_bytes().trim_ascii().is_empty());
        let records = groups.into_iter().reduce(product).into_iter().flatten();
        let skips_blank = self.skips_blank;
        Ok((
            names,
            Box::new(records.filter(move |it| !(skips_blank && it.as_ref().is_ok_and(is_blank)))),
        ))
    }

    fn records_of(&self, content: ListContent) -> Records {
        let is_text = matches!(content, ListContent::Text(_));
        let items: Box<dyn Iterator<Item = _> + Send> = match content {
            ListContent::Words(words) => Box::new(words.into_iter().map(Ok)),
            ListContent::Text(stream) | ListContent::Bytes(stream) => {
                let is_table = self.has_header
                    || stream.name.extension().is_some_and(|it| it.eq_ignore_ascii_case("csv"));
                let separator =
                    self.separator.as_ref().and_then(|it| table::separator_in(it.as_str()));
                if let Some(separator) =
                    separator.filter(|_| is_table && self.delimiter.is_none() && !self.unquotes)
                {
                    return table::rows(stream, separator);
                }
                let mut lines = pieces(stream, self.delimiter.unwrap_or(b'\n'), is_text);
                match self.unquotes && self.delimiter.is_none() {
                    true => Box::new(from_fn(move || unquoted(&mut lines).transpose())),
                    false => Box::new(lines),
                }
            }
        };
        let (separator, has_header) = (self.separator.clone(), self.has_header);
        let column = |bytes: &[u8]| OsStr::from_bytes(bytes).to_owned();
        let columns = move |item: OsString| match &separator {
            Some(separator) => {
                separator.split(item.as_bytes()).map(<[u8]>::trim_ascii).map(column).collect()
            }
            None if has_header => {
                item.as_bytes().split(|byte| *byte == b'\t').map(column).collect()
            }
            None => vec![item],
        };
        Box::new(items.map(move |item| item.map(&columns)))
    }
}

/// Returns each record of `outer` with each of `inner`, which is read completely before the first one.
fn product(outer: Records, inner: Records) -> Records {
    let all = once_with(move || -> Records {
        let mut spool = Spool::default();
        let count = match spool.fill(inner) {
            Ok(0) => return Box::new(std::iter::empty()),
            Ok(count) => count,
            Err(error) => return Box::new(once(Err(error))),
        };
        Box::new(outer.flat_map(move |start| -> Records {
            match start {
                Ok(start) => Box::new(
                    spool.replay(count).map(move |more| Ok([start.clone(), more?].concat())),
                ),
                Err(error) => Box::new(once(Err(error))),
            }
        }))
    });
    Box::new(all.flatten())
}

/// Reads the next item as `xargs -I` does: it skips blank lines and leading blanks, and removes quotes and backslashes.
fn unquoted(
    lines: &mut impl Iterator<Item = Result<OsString, BuildError>>,
) -> Result<Option<OsString>, BuildError> {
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
            return Err(refused(
                ErrorKind::Data,
                text,
                "with -I, quotes are special, as in xargs; -d '\\n' takes each line as it is",
            ));
        }
        if item.len() > ITEM_BYTES_MAX {
            return Err(BuildError::new(ErrorKind::Data, "an item is longer than 128 KiB"));
        }
        if has_begun && !is_escaped {
            return Ok(Some(OsString::from_vec(item)));
        }
    }
    Ok((!item.is_empty()).then(|| OsString::from_vec(item)))
}

/// Splits a stream after each delimiter. Lines of a text lose a carriage return at their end.
fn pieces(
    mut stream: Stream,
    delimiter: u8,
    is_text: bool,
) -> impl Iterator<Item = Result<OsString, BuildError>> {
    let mut next = move || {
        let mut piece = Vec::new();
        let read =
            stream.reader.by_ref().take(LINE_BYTES_MAX + 1).read_until(delimiter, &mut piece);
        let length = read.map_err(|error| BuildError::io(&stream.name)(error))?;
        piece.pop_if(|last| *last == delimiter);
        if piece.len() as u64 > LINE_BYTES_MAX {
            let text = format!("{}: an item is longer than 4 MiB", stream.name.display());
            return Err(refused(
                ErrorKind::Data,
                text,
                "-0 and -d set the end of an item; --pipe passes data on",
            ));
        }
        piece.pop_if(|last| *last == b'\r' && is_text);
        Ok((length > 0).then(|| OsString::from_vec(piece)))
    };
    from_fn(move || next().transpose()).fuse()
}

/// Number of records of a command; see [`Lists`].
#[derive(Clone, Copy)]
pub(super) struct Size {
    count: usize,
    fills: bool,
}

impl Size {
    /// Returns the maximum number of records that a command consumes.
    pub(super) fn most(self) -> usize {
        self.count.max(1)
    }

    /// Joins the records of each command, if `width` commands run at a time.
    pub(super) fn group(self, mut records: Records, template: &Template, width: usize) -> Records {
        if self.count == 0 {
            return Box::new(records.map(|record| record.map(|_| Items::new())));
        }
        if !self.fills {
            let room = arguments_bytes_max();
            return Box::new(from_fn(move || {
                let mut taken = records.by_ref().take(self.count).peekable();
                taken.peek()?;
                Some(joined(taken, if self.count > 1 { room } else { usize::MAX }))
            }));
        }
        let (template, mut records) = (template.clone(), records.peekable());
        let most = self.count.min(FILLING_ITEMS.1.max(FILLING_ITEMS.0 / width));
        let filled = from_fn(move || {
            let (mut taken, mut bytes) = (Vec::new(), 0);
            while let Some(Ok(record)) = records.peek() {
                let once = template.size(record);
                bytes += if taken.is_empty() {
                    once
                } else {
                    template.size(&[&record[..], record].concat()) - once
                };
                if !taken.is_empty() && (taken.len() == most || bytes > COMMAND_BYTES_MAX) {
                    return Some(vec![Ok(taken.concat())]);
                }
                taken.extend(records.next().and_then(Result::ok));
            }
            // As in GNU parallel, the last records are spread over all slots.
            let last = taken.chunks(taken.len().div_ceil(width).max(1)).map(|it| Ok(it.concat()));
            Some(Vec::from_iter(last.chain(records.next()))).filter(|last| !last.is_empty())
        });
        Box::new(filled.flatten())
    }
}

/// Returns the space that Linux has for the arguments of a program, and their addresses (execve(2)).
fn arguments_bytes_max() -> usize {
    let stack = getrlimit(Resource::Stack).current.unwrap_or(u64::MAX);
    (stack / 4).clamp(128 << 10, 6 << 20) as usize
}

/// Joins records, unless they are larger than `room`.
fn joined(
    records: impl Iterator<Item = Result<Items, BuildError>>,
    mut room: usize,
) -> Result<Items, BuildError> {
    let mut items = Items::new();
    for record in records {
        let record = record?;
        let bytes = record.iter().map(|item| item.len() + 1 + size_of::<usize>()).sum();
        room = room.checked_sub(bytes).ok_or_else(|| {
            let text = format!("no more than {} of these items fit into a command", items.len());
            refused(ErrorKind::Data, text, "-X gives each command as many as fit")
        })?;
        items.extend(record);
    }
    Ok(items)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records(
        lists: impl IntoIterator<Item = (ListContent, bool)>,
    ) -> impl Iterator<Item = String> {
        let lists = Lists {
            lists: lists
                .into_iter()
                .map(|(content, is_linked)| List { content, is_linked })
                .collect(),
            delimiter: None,
            unquotes: false,
            skips_blank: false,
            separator: None,
            has_header: false,
            count: None,
            fills: false,
        };
        lists
            .open(&Oddities::default())
            .unwrap()
            .1
            .map(|items| items.unwrap().join(OsStr::new("")).into_string().unwrap())
    }

    fn stream(reader: impl Read + Send + 'static) -> Stream {
        Stream { name: "-".into(), reader: Box::new(std::io::BufReader::new(reader)) }
    }

    #[test]
    fn lists_are_combined_or_linked() {
        let words =
            |text: &str| ListContent::Words(text.split_whitespace().map(OsString::from).collect());
        assert!(
            records([(words("a b"), false), (words("1 2"), false)]).eq(["a1", "a2", "b1", "b2"])
        );
        assert!(records([(words("a b"), false), (words("1 2 3"), true)]).eq(["a1", "b2"]));
        let endless = || (ListContent::Bytes(stream(std::io::repeat(b'\n'))), false);
        assert!(records([endless(), (words("1 2"), false)]).take(3).eq(["1", "2", "1"]));
        assert_eq!(records([endless(), (words(""), false)]).next(), None);
    }

    #[test]
    fn items_that_fit_into_no_command_are_refused_early() {
        let endless = || std::iter::repeat_with(|| Ok(vec![OsString::from("a")]));
        assert_eq!(joined(endless().take(10), 100).unwrap().len(), 10);
        assert!(joined(endless(), 100).unwrap_err().to_string().contains("no more than 10 of"));
    }

    #[test]
    fn items_end_with_the_delimiter() {
        let all = |text: &'static str, delimiter, is_text| -> Vec<OsString> {
            pieces(stream(text.as_bytes()), delimiter, is_text).map(Result::unwrap).collect()
        };
        assert_eq!(all("a b\r\nc\n\nd", b'\n', true), ["a b", "c", "", "d"]);
        assert_eq!(all("a\r\n", b'\n', false), ["a\r"]);
        assert_eq!(all("a\n\0b\0", 0, false), ["a\n", "b"]);
        assert!(pieces(stream(std::io::repeat(b'x')), b'\n', false).next().unwrap().is_err());
    }
}
