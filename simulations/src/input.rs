//! Text files that people give to the simulator.

use std::fs::File;
use std::io::Read;
use std::path::Path;

use csv::{DeserializeErrorKind, ErrorKind, ReaderBuilder, StringRecord, Trim};
use mesh_protocol::typed::text;
use serde::de::DeserializeOwned;

/// Reads a text file of at most `bytes_max` bytes, which is a multiple of a mebibyte.
pub(crate) fn read_text(path: &Path, bytes_max: u64) -> Result<String, String> {
    let too_large = || match bytes_max >> 30 {
        0 => format!("larger than {} MiB", bytes_max >> 20),
        gibibytes => format!("larger than {gibibytes} GiB"),
    };
    let file = File::open(path).map_err(|e| e.to_string())?;
    if file.metadata().map_err(|e| e.to_string())?.len() > bytes_max {
        return Err(too_large());
    }
    // A pipe has no length.
    let mut bytes = Vec::new();
    if file.take(bytes_max + 1).read_to_end(&mut bytes).map_err(|e| e.to_string())? as u64
        > bytes_max
    {
        return Err(too_large());
    }
    text::decode(&bytes).map_err(|e| e.to_string())
}

/// Separators of the cells of a table. Spreadsheets use the second where a comma begins a fraction.
const SEPARATORS: [u8; 3] = *b",;\t";

/// Number of rows in which the header is searched, because a title may stand above it.
const HEADER_ROWS_MAX: usize = 20;

/// Reads the named columns of a CSV table, in this order. Skips other columns, empty rows, and the
/// rows above the header. Returns `None` if no row has these names.
pub(crate) fn read_columns<T: DeserializeOwned>(
    text: &str,
    names: &[&str],
) -> Option<Result<Vec<T>, String>> {
    SEPARATORS.into_iter().find_map(|separator| {
        let mut rows = rows(text, separator);
        let (columns, width): (Vec<usize>, _) =
            rows.by_ref().take(HEADER_ROWS_MAX).find_map(|row| {
                let row = row.ok()?;
                let column =
                    |name: &&str| row.iter().position(|cell| cell.eq_ignore_ascii_case(name));
                Some((names.iter().map(column).collect::<Option<_>>()?, row.len()))
            })?;
        let read = |row: Result<StringRecord, String>| {
            let row = row?;
            let mut used = columns.iter().filter_map(|column| row.get(*column));
            match used.find(|cell| separator == b';' && may_have_thousands(cell)) {
                Some(cell) => Err(format!(
                    "line {}: the point in {cell} may begin a fraction or separate thousands; \
                     separate the cells with commas, and write thousands without a separator",
                    line_of(&row)
                )),
                None => cells(&row, (&columns, width), names),
            }
        };
        Some(rows.map(read).collect())
    })
}

/// Reads the first columns of a CSV table whose header has other names than these.
pub(crate) fn read_first_columns<T: DeserializeOwned>(
    text: &str,
    names: &[&str],
) -> Result<Vec<T>, String> {
    let columns = Vec::from_iter(0..names.len());
    let mut rows = rows(text, SEPARATORS[0]);
    let Some(header) = rows.next().transpose()? else { return Ok(Vec::new()) };
    let read = |row: &StringRecord| cells(row, (&columns, header.len()), names);
    if read(&header).is_ok() {
        return Err(format!("the header is missing; add the line {}", names.join(",")));
    }
    rows.map(|row| read(&row?)).collect()
}

/// Returns true for a number such as `1.200`, which is 1200 where a comma begins a fraction.
fn may_have_thousands(cell: &str) -> bool {
    cell.split_once('.').is_some_and(|(before, after)| {
        matches!((before.parse(), after.len(), after.parse()), (Ok(1..1000_u16), 3, Ok(0_u16..)))
    })
}

fn line_of(row: &StringRecord) -> u64 {
    row.position().map_or(0, csv::Position::line)
}

fn rows(text: &str, separator: u8) -> impl Iterator<Item = Result<StringRecord, String>> {
    let mut builder = ReaderBuilder::new();
    builder.delimiter(separator).has_headers(false).flexible(true).trim(Trim::All);
    let rows = builder.from_reader(text.as_bytes()).into_records();
    let rows = rows.map(|row| row.map_err(|e| e.to_string()));
    rows.filter(|row| !row.as_ref().is_ok_and(|row| row.iter().all(str::is_empty)))
}

/// Reads these columns of a row, whose header has `width` cells.
fn cells<T: DeserializeOwned>(
    row: &StringRecord,
    (columns, width): (&[usize], usize),
    names: &[&str],
) -> Result<T, String> {
    let line = line_of(row);
    if row.iter().skip(width).any(|cell| !cell.is_empty()) {
        return Err(format!(
            "line {line} has more cells than the header; write numbers without commas"
        ));
    }
    let cell = |(column, name): (&usize, &&str)| {
        row.get(*column).ok_or_else(|| format!("line {line}: the column {name} is missing"))
    };
    let cells: StringRecord = columns.iter().zip(names).map(cell).collect::<Result<_, _>>()?;
    if cells[0].eq_ignore_ascii_case("total") {
        return Err(format!("line {line} looks like a sum of the other rows; remove it"));
    }
    cells.deserialize(None).map_err(|error| match error.kind() {
        ErrorKind::Deserialize { err, .. } => {
            let at = err.field().unwrap_or(0) as usize;
            let wanted = match err.kind() {
                DeserializeErrorKind::ParseInt(_) => "a whole number such as 1200",
                _ => "a number such as 1200.5",
            };
            format!("line {line}: {} is {:?}, not {wanted}", names[at], &cells[at])
        }
        _ => error.to_string(),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    type Rows = Result<Vec<(String, f64)>, String>;

    fn read(text: &str) -> Rows {
        let names = ["node", "gone_s"];
        read_columns(text, &names).unwrap_or_else(|| read_first_columns(text, &names))
    }

    #[test]
    fn tables_of_spreadsheets_have_the_same_rows() {
        for text in [
            "node,gone_s\na,1.5",
            "sep=;\r\nGone_s;Node\r\n1.5;a\r\n;\r\n",
            "Outages\n\n\tnode\tgone_s\n\ta\t1.5\n",
            "node, gone_s, note\n  \na, 1.5, x\n",
            "host,from\na,1.5\n",
        ] {
            assert_eq!(read(text), Ok(vec![("a".to_owned(), 1.5)]), "{text}");
        }
    }

    #[test]
    fn errors_name_the_line_and_the_cell() {
        for (text, error) in [
            ("node;gone_s\na;1,200", "line 2: gone_s is \"1,200\", not a number such as 1200.5"),
            (
                "node,gone_s\na,1,5",
                "line 2 has more cells than the header; write numbers without commas",
            ),
            ("node,gone_s\na", "line 2: the column gone_s is missing"),
            ("node,gone_s\na,1\nTotal,1", "line 3 looks like a sum of the other rows; remove it"),
            ("a,1\nb,2", "the header is missing; add the line node,gone_s"),
        ] {
            assert_eq!(read(text), Err(error.to_owned()));
        }
        let error = read("node;gone_s\na;1.200").unwrap_err();
        assert!(error.starts_with("line 2: the point in 1.200 may begin a fraction"), "{error}");
    }
}
