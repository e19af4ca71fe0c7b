//! Sweeps over grids of settings. An interrupted sweep can be resumed.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use mesh_protocol::name::Digest;
use rayon::prelude::*;

use super::Runs;
use super::scenario::{Scenario, SimulationError};
use super::tables::write_summaries;
use crate::config::{ConfigError, Document};
use crate::limits::CELLS_MAX;
use crate::memory::has_room;
use crate::policy::PolicyChoice;
use crate::provenance::{InputFile, VERSION};
use crate::simulation::Summary;

/// Keys of a scenario, with the values of each.
#[derive(Clone, Debug, Default)]
pub struct Grid {
    axes: Vec<(String, Vec<String>)>,
}

/// Grid over a scenario.
#[derive(Debug)]
pub struct Sweep {
    names: Vec<String>,
    cells: Vec<Cell>,
    seeds: Vec<u64>,
}

/// Combination of values.
#[derive(Debug)]
struct Cell {
    /// Value for each key of the grid.
    values: Vec<String>,
    scenario: Scenario,
    /// Line that identifies everything on which the results depend.
    identity: String,
}

/// Result of a sweep.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Progress {
    /// Number of cells that this call simulated.
    pub run: usize,
    /// Number of cells whose results existed.
    pub found: usize,
}

/// Result of a sweep, with the problems of its cells.
#[derive(Debug)]
pub struct SweepResult {
    /// Numbers of cells.
    pub progress: Progress,
    /// Warnings of all cells, each once.
    pub warnings: Vec<String>,
    /// Cells that reached the horizon, with the reason. The table has their rows.
    pub cutoffs: Vec<String>,
    /// First error of each cell that failed. The table lacks the rows of the seeds that failed.
    pub errors: Vec<SweepError>,
}

/// Result of a cell.
#[derive(Default)]
struct CellResult {
    /// Rows, below their header.
    table: String,
    warnings: Vec<String>,
    cutoff: Option<String>,
    error: Option<SimulationError>,
    is_found: bool,
}

/// Beginnings of the lines that stand between the identity and the table in the file of a cell.
const WARNING: &str = "# warning: ";
const CUTOFF: &str = "# horizon: ";

impl CellResult {
    fn parse(mut text: &str) -> Self {
        let mut result = Self { is_found: true, ..Self::default() };
        while let Some((line, rest)) = text.split_once('\n') {
            match (line.strip_prefix(WARNING), line.strip_prefix(CUTOFF)) {
                (Some(warning), _) => result.warnings.push(warning.to_owned()),
                (_, Some(cutoff)) => result.cutoff = Some(cutoff.to_owned()),
                (None, None) => break,
            }
            text = rest;
        }
        Self { table: text.to_owned(), ..result }
    }

    fn text(&self) -> String {
        let warnings = self.warnings.iter().map(|warning| (WARNING, warning));
        let notes = warnings.chain(self.cutoff.iter().map(|cutoff| (CUTOFF, cutoff)));
        let lines = notes.map(|(kind, note)| format!("{kind}{}\n", note.replace('\n', " ")));
        lines.collect::<String>() + &self.table
    }
}

/// Reason why a sweep stopped.
#[derive(Debug, thiserror::Error)]
pub enum SweepError {
    /// A simulation failed.
    #[error("{cell}: {source}")]
    Simulation {
        /// Settings of the cell.
        cell: String,
        /// Error of the simulation.
        source: SimulationError,
    },
    /// A file could not be read or written.
    #[error("{}: {source}", .path.display())]
    Io {
        /// Path of the file.
        path: PathBuf,
        /// Error of the operating system.
        source: io::Error,
    },
}

impl Grid {
    /// Adds an axis, given as `key=value,value,…`. A value may be a table or an array with commas.
    pub fn add(&mut self, axis: &str) -> Result<(), ConfigError> {
        let wrong = |problem| ConfigError::file(format!("--over {axis}"), problem);
        let (key, values) = axis.split_once('=').ok_or_else(|| wrong("missing \"=\""))?;
        let values: Vec<String> = split(values).map(|value| value.trim().to_owned()).collect();
        if values.iter().any(String::is_empty) {
            return Err(wrong("an empty value"));
        }
        if self.axes.iter().any(|(known, _)| known == key.trim()) {
            return Err(wrong("this key has values already"));
        }
        self.axes.push((key.trim().to_owned(), values));
        Ok(())
    }

    /// Returns all combinations. The last axis varies fastest.
    fn combinations(&self) -> Vec<Vec<String>> {
        let mut all = vec![Vec::new()];
        for (_, values) in &self.axes {
            let extended = all.iter().flat_map(|head: &Vec<String>| {
                values.iter().map(|value| head.iter().chain([value]).cloned().collect())
            });
            all = extended.collect();
        }
        all
    }

    fn size(&self) -> usize {
        self.axes.iter().fold(1, |product, (_, values)| product.saturating_mul(values.len()))
    }
}

/// Splits a list at the commas that are outside of tables and arrays.
fn split(values: &str) -> impl Iterator<Item = &str> {
    let (mut depth, mut quote, mut is_escaped) = (0_usize, None, false);
    values.split(move |c| {
        match (quote, c) {
            _ if std::mem::take(&mut is_escaped) => {}
            (Some('"'), '\\') => is_escaped = true,
            (Some(open), _) => quote = quote.filter(|_| c != open),
            (None, '"' | '\'') if depth > 0 => quote = Some(c),
            (None, '{' | '[') => depth += 1,
            (None, '}' | ']') => depth = depth.saturating_sub(1),
            (None, _) => {}
        }
        c == ',' && depth == 0
    })
}

impl Sweep {
    /// Reads the scenario for every combination, which reveals mistakes before the first
    /// simulation.
    pub fn new(document: &Document, grid: &Grid, seeds: &[u64]) -> Result<Self, ConfigError> {
        let size = grid.size();
        if size > CELLS_MAX {
            let problem = format!("{size} combinations; at most {CELLS_MAX}");
            return Err(ConfigError::file("--over", problem));
        }
        // Cells with other columns do not fit into one table, even if the version is the same.
        let columns = Summary::default().columns().len();
        let cell = |values: Vec<String>| {
            let mut document = document.clone();
            for ((key, _), value) in grid.axes.iter().zip(&values) {
                document.set(&format!("{key}={value}"))?;
            }
            // Each cell keeps its files, and readers do not check the memory for small ones.
            if !has_room(0) {
                let problem = format!("{size} combinations do not fit into the available memory");
                return Err(ConfigError::file("--over", problem));
            }
            let scenario = Scenario::read(&document)?;
            let hashes: String = scenario.inputs.iter().map(|file| file.sha256.as_str()).collect();
            let identity = format!(
                "# mesh {VERSION} columns {columns} scenario {:016x} inputs {} seeds {seeds:?}",
                document.fingerprint(),
                Digest::of(hashes.as_bytes()).hex()
            );
            Ok(Cell { scenario, values, identity })
        };
        let cells = grid.combinations().into_iter().map(cell).collect::<Result<_, _>>()?;
        let names = grid.axes.iter().map(|(key, _)| key.clone()).collect();
        Ok(Self { names, cells, seeds: seeds.to_vec() })
    }

    /// Returns the number of combinations.
    pub fn len(&self) -> usize {
        self.cells.len()
    }

    /// Returns false: without axes there is one combination.
    pub fn is_empty(&self) -> bool {
        self.cells.is_empty()
    }

    /// Returns the files that the cells have read, each once.
    pub fn inputs(&self) -> Vec<InputFile> {
        let mut files: Vec<_> = self.cells.iter().flat_map(|cell| &cell.scenario.inputs).collect();
        files.sort_by_key(|file| &file.path);
        files.dedup();
        files.into_iter().cloned().collect()
    }

    /// Simulates every cell and writes `summary.csv`, whatever happens in single cells. Each cell
    /// writes a file in `cells/`, from which an interrupted sweep resumes. The files identify the
    /// scenario, its settings, the seeds, and the contents of the files that the scenario names.
    pub fn simulate(&self, directory: &Path) -> Result<SweepResult, SweepError> {
        let cells = directory.join("cells");
        fs::create_dir_all(&cells).map_err(at(&cells))?;
        let done: Vec<Result<CellResult, SweepError>> = self
            .cells
            .par_iter()
            .enumerate()
            .map(|(n, cell)| self.run_cell(cell, &cells.join(format!("{n:05}.csv"))))
            .collect();
        let mut summary = String::new();
        let mut progress = Progress { run: 0, found: 0 };
        let (mut warnings, mut cutoffs, mut errors) = (Vec::new(), Vec::new(), Vec::new());
        for (cell, result) in self.cells.iter().zip(done) {
            let mut result = result?;
            *(if result.is_found { &mut progress.found } else { &mut progress.run }) += 1;
            if result.is_found && matches!(cell.scenario.policy, PolicyChoice::External(_)) {
                result.warnings.push(RESUMED_EXTERNAL.to_owned());
            }
            result.warnings.retain(|warning| !warnings.contains(warning));
            warnings.extend(result.warnings);
            let settings = self.names.iter().zip(&cell.values);
            let name =
                Vec::from_iter(settings.map(|(key, value)| format!("{key}={value}"))).join(" ");
            cutoffs.extend(result.cutoff.map(|cutoff| format!("{name}: {cutoff}")));
            errors.extend(result.error.map(|source| SweepError::Simulation { cell: name, source }));
            // Every cell has a header; the table needs one.
            let rows = result.table.split_once('\n').map_or("", |(_, rows)| rows);
            summary.push_str(if summary.is_empty() { &result.table } else { rows });
        }
        write_whole(&directory.join("summary.csv"), &summary)?;
        Ok(SweepResult { progress, warnings, cutoffs, errors })
    }

    fn run_cell(&self, cell: &Cell, path: &Path) -> Result<CellResult, SweepError> {
        let head = format!("{}\n", cell.identity);
        match fs::read_to_string(path) {
            Ok(text) if text.starts_with(&head) => {
                return Ok(CellResult::parse(&text[head.len()..]));
            }
            Ok(_) => {}
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(at(path)(error)),
        }
        let (runs, _) = Runs::with_users(&cell.scenario, &self.seeds);
        let names: Vec<&str> = self.names.iter().map(String::as_str).collect();
        let rows = runs.summaries.iter().map(|(seed, s)| (cell.values.as_slice(), *seed, s));
        let mut table = Vec::new();
        write_summaries(&mut table, &names, rows).map_err(|e| at(path)(io::Error::other(e)))?;
        let result = CellResult {
            table: String::from_utf8_lossy_owned(table),
            cutoff: runs.cutoff(),
            warnings: runs.warnings,
            error: runs.errors.into_iter().next().map(|(_, error)| error),
            is_found: false,
        };
        // An error may have a cause outside of the scenario, so the next sweep tries again.
        if result.error.is_none() {
            write_whole(path, &(head + &result.text()))?;
        }
        Ok(result)
    }
}

const RESUMED_EXTERNAL: &str = "results of an external policy come from an earlier sweep: the files that its command \
    names and the scripts beside them are unchanged; if it reads other files that have changed, use a new directory";

/// Replaces a file atomically, so that an interrupted sweep leaves no partial file.
fn write_whole(path: &Path, text: &str) -> Result<(), SweepError> {
    let part = path.with_extension("part");
    fs::write(&part, text).map_err(at(&part))?;
    fs::rename(&part, path).map_err(at(path))
}

fn at(path: &Path) -> impl FnOnce(io::Error) -> SweepError {
    let path = path.to_owned();
    move |source| SweepError::Io { path, source }
}

#[cfg(test)]
mod tests {
    #[test]
    fn commas_inside_of_tables_and_arrays_separate_no_values() {
        let values = Vec::from_iter(super::split(r#"it's,{a = 1, b = "},\""},[1, [2, ']']],x"#));
        assert_eq!(values, ["it's", r#"{a = 1, b = "},\""}"#, "[1, [2, ']']]", "x"]);
    }
}
