//! Arranges runs in a chart: machines in the order of their first runs, each with rows.

/// Returns the position of a machine in a list, to which it is added if it is new.
pub(crate) fn position<T: PartialEq>(all: &mut Vec<T>, machine: T) -> usize {
    all.iter().position(|known| *known == machine).unwrap_or_else(|| {
        all.push(machine);
        all.len() - 1
    })
}

/// Returns the number, from 1, of the first row that is free at `begin`. `rows` has the time until which each
/// is used.
pub(crate) fn row(rows: &mut Vec<u64>, begin: u64, end: u64) -> usize {
    let row = rows.iter().position(|until| *until <= begin).unwrap_or_else(|| {
        rows.push(end);
        rows.len() - 1
    });
    rows[row] = end;
    row + 1
}
