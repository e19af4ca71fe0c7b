//! Rows of a list that are probably not what their author meant. They are only reported: the commands stay those of
//! GNU parallel.

use std::collections::BTreeMap;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;
use std::sync::Arc;

use mesh_protocol::typed::text::MARKS;
use parking_lot::Mutex;

use super::{Lists, Records};
use crate::item::Items;

/// Number of rows that a message names.
const ROWS_SHOWN: usize = 3;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Oddity {
    Mark,
    LastReturn,
    InnerReturn,
    Empty,
    Padded,
    Ragged,
    Header,
}

impl Oddity {
    /// Returns what a row has, and what the user can do.
    fn texts(self) -> (&'static str, &'static str) {
        match self {
            Self::Mark => ("a byte order mark", "mesh removes it from a file that -a names"),
            Self::LastReturn => {
                ("a carriage return", "it is part of the item; `tr -d '\\r'` removes it")
            }
            Self::InnerReturn => ("a carriage return", "if it separates items, add -d '\\r'"),
            Self::Empty => ("an empty item", "-r skips empty rows"),
            Self::Padded => ("a blank at an end of the item", "it is part of the item"),
            Self::Ragged => {
                ("another number of columns than row 1", "check --colsep, quotes and titles")
            }
            Self::Header => ("the header again", "it counts as an item"),
        }
    }
}

/// The first rows with one oddity, and the number of all.
#[derive(Default)]
struct Rows {
    first: Vec<String>,
    count: usize,
}

/// Findings in the rows that have been read. Clones share them.
#[derive(Clone, Default)]
pub(in crate::xargs) struct Oddities(Arc<Mutex<BTreeMap<(PathBuf, Oddity), Rows>>>);

impl Oddities {
    /// Returns the same records of the list `name`, and checks each as it passes.
    pub(super) fn check(&self, name: PathBuf, records: Records, lists: &Lists) -> Records {
        let (found, mut first) = (self.clone(), None::<Items>);
        let &Lists { skips_blank, has_header, .. } = lists;
        Box::new(records.zip(1_u64..).map(move |(record, row)| {
            let items = record?;
            let any = |test: fn(&[u8]) -> bool| items.iter().any(|it| test(it.as_bytes()));
            let first = first.get_or_insert_with(|| items.clone());
            let is_header = has_header && row == 1;
            let oddity = [
                (Oddity::Empty, !any(|it| !it.trim_ascii().is_empty())),
                (Oddity::Mark, !is_header && any(|it| it.starts_with(MARKS[0]))),
                (
                    Oddity::InnerReturn,
                    any(|it| it.windows(2).any(|it| it[0] == b'\r' && it[1] != b'\n')),
                ),
                (Oddity::LastReturn, !is_header && any(|it| it.ends_with(b"\r"))),
                (Oddity::Ragged, items.len() != first.len()),
                (Oddity::Header, has_header && row > 1 && items == *first),
                (Oddity::Padded, !is_header && any(|it| it.trim_ascii().len() < it.len())),
            ];
            let oddity = oddity.into_iter().find_map(|(oddity, applies)| applies.then_some(oddity));
            if let Some(oddity) = oddity.filter(|it| !(skips_blank && *it == Oddity::Empty)) {
                let mut found = found.0.lock();
                let rows = found.entry((name.clone(), oddity)).or_default();
                rows.first.extend((rows.count < ROWS_SHOWN).then(|| row.to_string()));
                rows.count += 1;
            }
            Ok(items)
        }))
    }

    /// Returns one message for each kind of finding in each list.
    pub(in crate::xargs) fn messages(&self) -> Vec<String> {
        let found = self.0.lock();
        Vec::from_iter(found.iter().map(|((name, oddity), Rows { first, count })| {
            let ((what, advice), first) = (oddity.texts(), first.join(", "));
            let rows = match count {
                1 => format!("row {first} has"),
                2..=ROWS_SHOWN => format!("rows {first} have"),
                _ => format!("rows {first} and {} more have", count - ROWS_SHOWN),
            };
            format!("{}: {rows} {what}; {advice}", name.display())
        }))
    }
}
