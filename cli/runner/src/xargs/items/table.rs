//! Tables as spreadsheets save them (RFC 4180): a quoted field may contain separators, quotes and line breaks.

use std::ffi::OsStr;
use std::io::{self, Read, Take};
use std::os::unix::ffi::OsStrExt;

use mesh_recorder::{BuildError, ErrorKind};

use super::{LINE_BYTES_MAX, Records, Stream};
use crate::item::Items;

/// A row that follows each table, and that no argument can contain. An open quote makes it part of a field.
const END: &[u8] = b"\n\0";

/// Returns the separator of a table, if this regular expression is one.
pub(super) fn separator_in(expression: &str) -> Option<u8> {
    match expression {
        "," => Some(b','),
        ";" => Some(b';'),
        _ => None,
    }
}

/// Returns the rows of a table. A field loses the blanks at its ends.
pub(super) fn rows(Stream { name, reader }: Stream, separator: u8) -> Records {
    let mut builder = csv::ReaderBuilder::new();
    builder.has_headers(false).flexible(true).delimiter(separator);
    let mut table: csv::Reader<Take<_>> = builder.from_reader(reader.chain(END).take(0));
    let mut next = move || {
        // The limit is that of a row. A quote without its partner would otherwise fill the memory.
        table.get_mut().set_limit(LINE_BYTES_MAX);
        let mut row = csv::ByteRecord::new();
        let has_row = table
            .read_byte_record(&mut row)
            .map_err(io::Error::from)
            .map_err(BuildError::io(&name))?;
        if table.get_ref().limit() == 0 {
            return Err(BuildError::new(
                ErrorKind::Data,
                format_args!("{}: a row is longer than 4 MiB", name.display()),
            ));
        }
        if row.iter().next_back().is_some_and(|last| last.ends_with(END)) {
            let line = row.position().map_or(0, csv::Position::line);
            return Err(BuildError::new(
                ErrorKind::Data,
                format_args!("{}: a quote in the row at line {line} is not closed", name.display()),
            ));
        }
        let has_row = has_row && row != vec![&END[1..]];
        let fields = row.iter().map(|field| OsStr::from_bytes(field.trim_ascii()).to_owned());
        Ok(has_row.then(|| Items::from_iter(fields)))
    };
    Box::new(std::iter::from_fn(move || next().transpose()).fuse())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rows_of(reader: impl Read + Send + 'static) -> Records {
        rows(Stream { name: "-".into(), reader: Box::new(io::BufReader::new(reader)) }, b',')
    }

    #[test]
    fn a_quoted_field_may_contain_anything() {
        let text = "\u{feff}\"a\",b\r\n\"Paris, \"\"TX\"\"\",\"two\nlines\"\r\n5\" disk, x\r\n";
        let all = Vec::from_iter(rows_of(text.as_bytes()).map(Result::unwrap));
        assert_eq!(all, [["a", "b"], ["Paris, \"TX\"", "two\nlines"], ["5\" disk", "x"]]);
    }

    #[test]
    fn an_open_quote_does_not_swallow_the_other_rows() {
        let error = rows_of(&b"a,b\n1,\"open\n2,3\n"[..]).nth(1).unwrap().unwrap_err();
        assert!(error.to_string().contains("line 2 is not closed"), "{error}");
        assert_eq!(rows_of(&b"a,\"closed\""[..]).map(Result::unwrap).count(), 1);
    }

    #[test]
    fn an_open_quote_does_not_fill_the_memory() {
        assert!(rows_of(b"\"".chain(io::repeat(b'\n'))).next().unwrap().is_err());
    }
}
