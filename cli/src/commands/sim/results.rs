//! Results of simulations: on the terminal, and as JSON.

use std::fs::File;
use std::io::BufReader;

use mesh_simulations::config::Document;
use mesh_simulations::experiment::{Interval, Scenario, SimulationError, UserMeans, mean_interval};
use mesh_simulations::limits::HISTORY_MAX;
use mesh_simulations::provenance::{InputFile, VERSION};
use mesh_simulations::report::{RunReport, SweepReport, answer};
use mesh_simulations::simulation::Summary;
use serde_json::{Map, Value, json};

use super::directory::Directory;
use super::{ensure_complete, figure, finite, simulate, warn};
use crate::args::{SimOutput, SimSweepArgs};
use crate::error::CliError;
use crate::output::{print_data, print_line};
use crate::stderr;
use crate::text::{counted, one_line};

/// Maximum number of rows in the table of users on the terminal.
const USERS_SHOWN: usize = 20;

/// Metrics of each seed.
type Summaries = [(u64, Summary)];

/// Adds all that is needed to repeat the simulations, and their warnings and problems.
pub(super) fn describe(
    json: &mut Value,
    (document, inputs, seeds): (&Document, &[InputFile], &[u64]),
    warnings: &[String],
    problems: impl IntoIterator<Item = String>,
) {
    let file =
        |file: &InputFile| json!({ "path": file.path.to_string_lossy(), "sha256": file.sha256 });
    json["provenance"] = json!({
        "version": VERSION,
        "scenario": document.text(),
        "settings": document.settings(),
        "seeds": seeds,
        "inputs": Vec::from_iter(inputs.iter().map(file)),
    });
    json["warnings"] = json!(warnings);
    json["problems"] = json!(Vec::from_iter(problems));
}

/// Simulates the seeds, writes the files, and prints the metrics or adds them to `json`. Fails afterwards if a
/// simulation reached its horizon.
pub(super) fn report(
    output: &SimOutput,
    (document, scenario, seeds): (&Document, &Scenario, &[u64]),
    mut json: Value,
) -> Result<(), CliError> {
    let (mut runs, users) = simulate(scenario, seeds)?;
    if output.out.is_some() && runs.first.as_ref().is_some_and(|it| it.history.is_partial) {
        let limit = [format!(
            "the files and figures have only the first {HISTORY_MAX} transfers and outages"
        )];
        warn(&limit);
        runs.warnings.extend(limit);
    }
    let columns = means(&runs.summaries).into_iter().map(|(column, mean, half_width)| {
        (column.to_owned(), json!({ "mean": mean, "half_width": half_width }))
    });
    let answer = answer(scenario, &runs.summaries);
    json["title"] = json!(scenario.title);
    json["answer"] = json!(answer);
    json["seeds"] = json!(seeds.len());
    json["columns"] = Value::Object(Map::from_iter(columns));
    let user_means = users.means();
    json["users"] = user_means.iter().map(user_json).collect();
    describe(&mut json, (document, &scenario.inputs, seeds), &runs.warnings, runs.cutoff());
    if let (Some(path), Some(outcome)) = (&output.out, &runs.first) {
        let graph = &scenario.workload.build(seeds[0]).map_err(SimulationError::from)?;
        let report = RunReport { document, scenario, runs: &runs.summaries, graph, outcome };
        let directory = Directory::create(path)?;
        directory.write_tables(&report, seeds[0])?;
        directory.write_users(&users)?;
        let figures = report.figures();
        directory.write_report(&report.html_with(&figures), &figures, &mut json)?;
        stderr::write_line(format_args!("wrote {}", path.display()));
    }
    if output.json {
        print_line(json)?;
    } else {
        // Scripts read the standard output as a table.
        stderr::write_line(format_args!("{answer}"));
        print(&runs.summaries)?;
        if scenario.workload.is_mix() {
            show_users(user_means);
        }
    }
    ensure_complete(runs.cutoff())
}

/// Writes the report of a sweep next to its table, and prints the path of the table or `json`.
pub(super) fn report_sweep(
    args: &SimSweepArgs,
    (document, scenario): (&Document, &Scenario),
    mut json: Value,
) -> Result<(), CliError> {
    let table = args.out.join("summary.csv");
    let file = File::open(&table).map_err(CliError::io(&table))?;
    let report = SweepReport::read(BufReader::new(file), args.over.len());
    let report = report.map_err(|error| CliError::io(&table)(error.into()))?;
    let answer = report.answer(scenario);
    json["answer"] = json!(answer);
    let figures = report.figures(scenario);
    let page = report.html_with(document, scenario, &figures);
    Directory::create(&args.out)?.write_report(&page, &figures, &mut json)?;
    if args.json {
        return print_line(json);
    }
    stderr::write_line(format_args!("{}", one_line(&answer)));
    print_data(table.display())
}

fn user_json(means: &UserMeans<'_>) -> Value {
    let interval =
        |it: Interval| json!({ "mean": finite(it.mean), "half_width": finite(it.half_width) });
    json!({
        "user": means.user,
        "workload": means.workload,
        "response_mean_s": interval(means.response_s),
        "slowdown_mean": interval(means.slowdown),
    })
}

/// Shows the users that wait most, on the standard error.
fn show_users(mut users: Vec<UserMeans<'_>>) {
    // A user without a finished job has no slowdown, and comes first.
    let rank = |it: &UserMeans<'_>| finite(it.slowdown.mean).unwrap_or(f64::INFINITY);
    users.sort_by(|a, b| rank(b).total_cmp(&rank(a)));
    stderr::write_line(format_args!(
        "{:>6} {:>14} {:>16}  workload",
        "user", "slowdown_mean", "response_mean_s"
    ));
    for UserMeans { user, workload, response_s, slowdown, .. } in users.iter().take(USERS_SHOWN) {
        let (slowdown, response_s) = (figure(slowdown.mean), figure(response_s.mean));
        let workload = one_line(workload);
        stderr::write_line(format_args!("{user:>6} {slowdown:>14} {response_s:>16}  {workload}"));
    }
    if users.len() > USERS_SHOWN {
        let more = counted(users.len() - USERS_SHOWN, "more row");
        stderr::write_line(format_args!("{more}; --out writes all to users.csv"));
    }
}

/// Prints one line per column.
fn print(runs: &Summaries) -> Result<(), CliError> {
    for (column, mean, half_width) in means(runs) {
        let interval = half_width.map_or_default(|it| format!(" ± {}", figure(it)));
        print_line(format_args!("{column:<21} {:>14}{interval}", figure(mean)))?;
    }
    Ok(())
}

/// Returns the mean of each column and, for several seeds, half the width of its interval.
fn means(runs: &Summaries) -> Vec<(&'static str, f64, Option<f64>)> {
    let columns: Vec<_> = runs.iter().map(|(_, summary)| summary.columns()).collect();
    let names = columns.first().into_iter().flatten().enumerate();
    let mean = names.map(|(at, (name, _))| {
        let values: Vec<f64> = columns.iter().map(|row| row[at].1).collect();
        let interval = mean_interval(&values);
        (*name, interval.mean, finite(interval.half_width))
    });
    mean.collect()
}
