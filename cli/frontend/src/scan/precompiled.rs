//! The search for a precompiled header of GCC (GCC manual, "Using Precompiled Headers").

use std::rc::Rc;

use object::read::ReadRef as _;

use super::finder::{Finder, Found};
use super::{Precompiled, Unit};
use crate::reason::{LocalReason, PlanResult};
use crate::view::{DirId, View};

/// Returns the precompiled versions of a header, of which the compiler may use one. Their directories need not contain the
/// header itself. `from` is the directory of the including file for `"…"`.
pub(super) fn search(
    view: &View<'_>,
    unit: &Unit<'_>,
    finder: &mut Finder<'_>,
    from: Option<DirId>,
    name: &str,
) -> PlanResult<Vec<Rc<Found>>> {
    let Some(wanted) = unit.precompiled else { return Ok(Vec::new()) };
    let (search, gch, mut found) = (unit.search, format!("{name}.gch"), Vec::new());
    let start = if from.is_some() { 0 } else { search.quote.len() };
    let end = match finder.header(view, from, name)? {
        Some(header) => header.position.map_or(0, |position| position + 1),
        None => search.len(),
    };
    let ordered = from.into_iter().chain((start..end).map(|position| search.at(position)));
    for directory in search.unordered.iter().copied().chain(ordered) {
        match finder.in_directory(view, directory, &gch)? {
            Some(file) => found.push(file),
            None => found.extend(select(view, finder, wanted, directory, &gch)?),
        }
    }
    Ok(found)
}

/// Selects the file for the language from a directory of precompiled headers, such as those of qmake.
///
/// GCC tries the files in the order of the file system, which is another one in a sandbox. So only one may be valid, and
/// the others must be skipped without a message.
fn select(
    view: &View<'_>,
    finder: &mut Finder<'_>,
    wanted: Precompiled,
    from: DirId,
    directory: &str,
) -> PlanResult<Option<Rc<Found>>> {
    // The fifth byte names the language (`get_ident` in GCC's `c-pch.cc`).
    let beginning = if wanted.is_cxx { b"gpch+" } else { b"gpchC" };
    let mut selected = None;
    for name in finder.names_in(view, from, directory) {
        let unclear = || LocalReason::PrecompiledHeader(directory.to_owned());
        let file =
            finder.in_directory(view, from, &format!("{directory}/{name}"))?.ok_or_else(unclear)?;
        let fits = (&view.read_parts(&file.resolved.real)?).read_at(0) == Ok(beginning);
        if fits && selected.replace(file).is_some() || !fits && wanted.warns {
            return Err(unclear().into());
        }
    }
    Ok(selected)
}
