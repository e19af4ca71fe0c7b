//! Plans how all system calls in a program or library come to the mapper.
//!
//! A system call needs one of two pairs of bytes. Each such pair in executable memory has to be accounted for, or the
//! job is declined:
//!
//! - it is a part of other instructions, or data that no instruction leads to;
//! - it is a call whose number is a constant, and harmless; or
//! - it is a call in a function that the unwind table describes, and gets a [detour](detours).
//!
//! Non-goal: a program that hides a call, by entering a function at a place that the function itself does not name.

mod detours;
mod flow;
mod image;

use std::collections::BTreeSet;
use std::fs::File;
use std::ops::Range;

use self::detours::Detours;
use self::flow::Flow;
use self::image::Image;

const UNREADABLE: &str = "is no program or library that mesh can read";
const UNMAPPED: &str = "makes a system call that cannot be redirected";

/// Returns the answer to [`ASK_PLAN`](super::names::ASK_PLAN), or what is wrong with the file.
pub(super) fn plan(file: &File, offset: u64, length: u64) -> Result<Vec<u8>, &'static str> {
    let image = Image::of(file, offset, length).ok_or(UNREADABLE)?;
    let mut detours = Detours::new(image.start);
    let (mut decoded, mut unclear) = (0..0, BTreeSet::new());
    for pair in image.pairs().ok_or(UNREADABLE)? {
        if decoded.contains(&pair) {
            continue;
        }
        if let Some(function) = image.function_at(pair) {
            let bytes = image.read(&function).ok_or(UNREADABLE)?;
            let flow = Flow::of(&bytes, function.start, vec![function.start])
                .with_cases(|it| image.cases(it));
            if flow.is_plain() {
                flow.calls().try_for_each(|call| detours.add(&flow, call)).ok_or(UNMAPPED)?;
                decoded = function;
                continue;
            }
        }
        decoded = image.region_at(pair);
        unclear.insert((decoded.start, decoded.end));
    }
    check_unclear(&image, &Vec::from_iter(unclear.into_iter().map(|(start, end)| start..end)))?;
    Ok(detours.encode(&image.code))
}

/// Checks sorted regions that may mix code and data, and so must not be changed. Execution may begin at each address
/// that the file mentions.
fn check_unclear(image: &Image<'_>, regions: &[Range<u64>]) -> Result<(), &'static str> {
    let mentions = image.mentions(regions).ok_or(UNREADABLE)?;
    for region in regions {
        let bytes = image.read(region).ok_or(UNREADABLE)?;
        let entries = mentions.range(region.clone()).copied().chain([region.start]).collect();
        let flow = Flow::of(&bytes, region.start, entries);
        let is_safe = |flow: &Flow<'_>| flow.calls().all(|call| flow.is_dead_end(&call));
        // The first check spares a large program, such as one in Go, the search for its tables.
        if !is_safe(&flow) || !is_safe(&flow.with_cases(|it| image.cases(it))) {
            return Err(UNMAPPED);
        }
    }
    Ok(())
}
