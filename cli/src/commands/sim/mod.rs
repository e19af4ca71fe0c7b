//! `mesh sim`: simulations of scheduling.

mod directory;
mod replay;
mod results;

use std::fs;
use std::path::Path;

use mesh_simulations::config::{ConfigError, Document};
use mesh_simulations::experiment::{
    Calibration, Comparison, Difference, Grid, Inventory, Runs, Scenario, SimulationError, Sweep,
    SweepError, SweepResult, Users, machine_toml,
};
use mesh_simulations::kernel::SimDuration;
use mesh_simulations::simulation::RunError;

use crate::args::{
    Settings, SimCalibrateArgs, SimCommand, SimCompareArgs, SimRunArgs, SimSweepArgs,
    SimValidateArgs,
};
use crate::error::CliError;
use crate::output::print_line;
use crate::text::counted;
use crate::{exit, stderr};

pub(crate) fn run(command: &SimCommand) -> Result<(), CliError> {
    match command {
        SimCommand::Run(args) => run_scenario(args),
        SimCommand::Replay(args) => replay::run(args),
        SimCommand::Calibrate(args) => calibrate(args),
        SimCommand::Sweep(args) => sweep(args),
        SimCommand::Compare(args) => compare(args),
        SimCommand::Validate(args) => validate(args),
    }
}

fn run_scenario(args: &SimRunArgs) -> Result<(), CliError> {
    let (document, scenario, seeds) = read(&args.scenario, &args.settings, &[])?;
    stderr::write_line(format_args!("{}: {}", scenario.title, counted(seeds.len(), "seed")));
    results::report(&args.output, (&document, &scenario, &seeds), serde_json::json!({}))
}

/// Simulates all seeds and prints the warnings. Fails with the error of the first seed that has one.
fn simulate<'a>(scenario: &'a Scenario, seeds: &[u64]) -> Result<(Runs, Users<'a>), CliError> {
    let (mut runs, users) = Runs::with_users(scenario, seeds);
    warn(&runs.warnings);
    match std::mem::take(&mut runs.errors).into_iter().next() {
        Some((_, error)) => Err(error.into()),
        None => Ok((runs, users)),
    }
}

fn warn(warnings: &[String]) {
    warnings.iter().for_each(|warning| stderr::write_line(format_args!("warning: {warning}")));
}

/// Fails if a simulation reached its horizon.
fn ensure_complete(cutoff: Option<String>) -> Result<(), CliError> {
    cutoff.map_or(Ok(()), |cutoff| Err(CliError::new(exit::FOUND_WRONG, cutoff)))
}

fn calibrate(args: &SimCalibrateArgs) -> Result<(), CliError> {
    // Reports a missing file with its own exit code.
    fs::metadata(&args.trace).map_err(CliError::io(&args.trace))?;
    let span = |ms: f64| SimDuration::from_seconds(ms / 1e3);
    let (submit, lease) = (span(args.submit), span(args.lease));
    let machine = Calibration { cores: args.cores, submit, lease }.machine(&args.trace)?;
    print_line(machine_toml(&machine).trim_end())
}

fn sweep(args: &SimSweepArgs) -> Result<(), CliError> {
    let (document, scenario, seeds) = read(&args.scenario, &args.settings, &[])?;
    let mut grid = Grid::default();
    for axis in &args.over {
        grid.add(axis)?;
    }
    let sweep = Sweep::new(&document, &grid, &seeds)?;
    stderr::write_line(format_args!(
        "{}, {} each",
        counted(sweep.len(), "combination"),
        counted(seeds.len(), "seed")
    ));
    let SweepResult { progress, warnings, cutoffs, errors } = sweep.simulate(&args.out)?;
    warn(&warnings);
    stderr::write_line(format_args!(
        "{} simulated, {} found from an earlier sweep",
        progress.run, progress.found
    ));
    let problems =
        Vec::from_iter(cutoffs.into_iter().chain(errors.iter().map(SweepError::to_string)));
    let mut json = serde_json::json!({ "title": scenario.title, "over": args.over });
    results::describe(&mut json, (&document, &sweep.inputs(), &seeds), &warnings, problems.clone());
    results::report_sweep(args, (&document, &scenario), json)?;
    problems.iter().for_each(|problem| stderr::write_line(format_args!("{problem}")));
    ensure_complete((!problems.is_empty()).then(|| {
        format!(
            "{} of {} did not complete; the table has the rest",
            problems.len(),
            counted(sweep.len(), "combination")
        )
    }))
}

fn compare(args: &SimCompareArgs) -> Result<(), CliError> {
    let (_, first, seeds) = read(&args.first, &args.settings, &args.set_a)?;
    let (_, second, _) = read(&args.second, &args.settings, &args.set_b)?;
    let (first, second) = (simulate(&first, &seeds)?.0, simulate(&second, &seeds)?.0);
    let comparison = Comparison::new(&first.summaries, &second.summaries);
    let cutoff = [("A", first), ("B", second)]
        .iter()
        .find_map(|(name, runs)| Some(format!("{name}, {}", runs.cutoff()?)));
    let sentence = match cutoff {
        Some(_) => {
            "The makespans cannot be compared, because a simulation reached its horizon.".to_owned()
        }
        None => comparison.sentence("A", "B"),
    };
    print_comparison(&comparison, &sentence, args)?;
    ensure_complete(cutoff)
}

fn print_comparison(
    comparison: &Comparison,
    sentence: &str,
    args: &SimCompareArgs,
) -> Result<(), CliError> {
    if args.json {
        let differences: Vec<_> = comparison.differences.iter().map(difference_json).collect();
        return print_line(serde_json::json!({
            "pairs": comparison.pairs,
            "sentence": sentence,
            "differences": differences,
        }));
    }
    print_line(sentence)?;
    if comparison.differences.is_empty() {
        return Ok(());
    }
    print_line(format_args!(
        "\n{:<21} {:>14} {:>14} {:>14} {:>12}",
        "", "A", "B", "B - A", "± 95 %"
    ))?;
    for Difference { column, first, second, difference } in &comparison.differences {
        let (mean, half_width) = (difference.mean, difference.half_width);
        print_line(format_args!(
            "{column:<21} {:>14} {:>14} {:>14} {:>12}",
            figure(*first),
            figure(*second),
            figure(mean),
            figure(half_width)
        ))?;
    }
    Ok(())
}

/// Seed for which `validate` builds the workload: the first one that `run` uses.
const FIRST_SEED: u64 = 1;

fn validate(args: &SimValidateArgs) -> Result<(), CliError> {
    let scenario = Scenario::read(&document(&args.scenario, &args.set)?)?;
    warn(&scenario.warnings);
    let found = Inventory::new(&scenario, FIRST_SEED)?;
    if found.unplaceable > 0 {
        let problem = match found.unplaceable {
            1 => "1 task needs more memory than any host has".to_owned(),
            count => format!("{count} tasks need more memory than any host has"),
        };
        return Err(ConfigError::file(args.scenario.display(), problem).into());
    }
    if args.json {
        return print_line(serde_json::json!({
            "title": scenario.title,
            "hosts": found.hosts,
            "cores": found.cores,
            "jobs": found.jobs,
            "tasks": found.tasks,
            "objects": found.objects,
            "bytes": found.bytes,
            "work_s": found.work_s,
            "critical_path_s": found.critical_path_s,
            "warnings": scenario.warnings,
        }));
    }
    print_line(&scenario.title)?;
    print_line(format_args!("{}, {}", counted(found.hosts, "host"), counted(found.cores, "core")))?;
    let Inventory { jobs, tasks, objects, bytes, .. } = found;
    let [jobs, tasks, objects] =
        [(jobs, "job"), (tasks, "task"), (objects, "object")].map(|(n, noun)| counted(n, noun));
    print_line(format_args!("{jobs}, {tasks}, {objects} with {bytes} bytes"))?;
    print_line(format_args!(
        "{} s of work, longest chain {} s",
        figure(found.work_s),
        figure(found.critical_path_s)
    ))
}

fn difference_json(difference: &Difference) -> serde_json::Value {
    serde_json::json!({
        "column": difference.column,
        "first": difference.first,
        "second": difference.second,
        "difference": difference.difference.mean,
        "half_width": finite(difference.difference.half_width),
        "effect": finite(difference.effect()),
        "clear": difference.is_clear(),
    })
}

/// Formats a number with at least five digits.
fn figure(number: f64) -> String {
    match number.abs() {
        size if size >= 10_000.0 => format!("{number:.0}"),
        size if size >= 10.0 => format!("{number:.3}"),
        _ => format!("{number:.5}"),
    }
}

/// Returns `None` for infinity, which JSON cannot represent.
fn finite(number: f64) -> Option<f64> {
    number.is_finite().then_some(number)
}

fn document(path: &Path, settings: &[String]) -> Result<Document, CliError> {
    // Reports a missing file with its own exit code.
    if path != Path::new("-") {
        fs::metadata(path).map_err(CliError::io(path))?;
    }
    let mut document = Document::read(path)?;
    for setting in settings {
        document.set(setting)?;
    }
    Ok(document)
}

fn read(
    path: &Path,
    settings: &Settings,
    own: &[String],
) -> Result<(Document, Scenario, Vec<u64>), CliError> {
    let document = document(path, &[&settings.set[..], own].concat())?;
    let scenario = Scenario::read(&document)?;
    let seeds = seeds(&scenario, settings);
    Ok((document, scenario, seeds))
}

fn seeds(scenario: &Scenario, settings: &Settings) -> Vec<u64> {
    (u64::from(settings.first_seed)..)
        .take(settings.seeds.unwrap_or(scenario.seeds) as usize)
        .collect()
}

impl From<ConfigError> for CliError {
    fn from(error: ConfigError) -> Self {
        Self::new(exit::DATA, error)
    }
}

impl From<SimulationError> for CliError {
    fn from(error: SimulationError) -> Self {
        let code = match error {
            SimulationError::TooLarge(_) | SimulationError::Run(RunError::Route(_)) => exit::DATA,
            SimulationError::Run(_) => exit::FOUND_WRONG,
        };
        Self::new(code, error)
    }
}

impl From<SweepError> for CliError {
    fn from(error: SweepError) -> Self {
        match error {
            SweepError::Io { path, source } => Self::io(path)(source),
            SweepError::Simulation { .. } => Self::new(exit::FOUND_WRONG, error),
        }
    }
}
