//! Files in the directory of `--out`.

use std::fs::{self, File};
use std::io::{self, BufWriter};
use std::path::Path;

use mesh_simulations::experiment::{
    Users, write_hosts, write_outages, write_summaries, write_tasks, write_transfers,
};
use mesh_simulations::report::{Figure, RunReport, write_trace};
use serde_json::{Value, json};

use crate::error::{CliError, tolerating};
use crate::text::counted;
use crate::{json, stderr};

/// Directory for the results of a run or a sweep.
pub(super) struct Directory<'a>(&'a Path);

impl<'a> Directory<'a> {
    pub(super) fn create(path: &'a Path) -> Result<Self, CliError> {
        fs::create_dir_all(path).map_err(CliError::io(path))?;
        Ok(Self(path))
    }

    fn write<T, E: Into<io::Error>>(
        &self,
        name: &str,
        write: impl FnOnce(BufWriter<File>) -> Result<T, E>,
    ) -> Result<T, CliError> {
        let path = self.0.join(name);
        let written =
            File::create(&path).and_then(|file| write(BufWriter::new(file)).map_err(Into::into));
        written.map_err(CliError::io(&path))
    }

    fn write_text(&self, name: &str, text: &str) -> Result<(), CliError> {
        let path = self.0.join(name);
        fs::write(&path, text).map_err(CliError::io(&path))
    }

    /// Writes the metrics of all seeds, and the tables and the trace of the first one.
    pub(super) fn write_tables(&self, report: &RunReport<'_>, seed: u64) -> Result<(), CliError> {
        let RunReport { scenario, runs, graph, outcome, .. } = *report;
        let rows = runs.iter().map(|(seed, summary)| (&[][..], *seed, summary));
        self.write("summary.csv", |file| write_summaries(file, &[], rows))?;
        self.write("tasks.csv", |file| write_tasks(file, graph, outcome))?;
        self.write("hosts.csv", |file| write_hosts(file, &scenario.platform, seed))?;
        self.write("transfers.csv", |file| write_transfers(file, &outcome.history))?;
        self.write("outages.csv", |file| write_outages(file, &outcome.history))?;
        let omitted =
            self.write("trace.json", |file| write_trace(file, scenario, seed, (graph, outcome)))?;
        if omitted > 0 {
            stderr::write_line(format_args!(
                "{}: omitted {} because of its size limit",
                self.0.join("trace.json").display(),
                counted(omitted, "task")
            ));
        }
        Ok(())
    }

    pub(super) fn write_users(&self, users: &Users<'_>) -> Result<(), CliError> {
        self.write("users.csv", |file| users.write(file))
    }

    /// Writes the page, its figures, and `json`, to which it adds a list of the figures.
    pub(super) fn write_report(
        &self,
        page: &str,
        figures: &[Figure],
        json: &mut Value,
    ) -> Result<(), CliError> {
        self.remove_figures()?;
        for figure in figures {
            self.write_text(&file_name(figure.name), &figure.svg)?;
        }
        let describe =
            |it: &Figure| json!({ "name": it.name, "title": it.title, "caption": it.caption });
        json["figures"] = figures.iter().map(describe).collect();
        self.write_text("report.html", page)?;
        self.write_text("run.json", &format!("{json:#}\n"))
    }

    /// Removes the figures that `run.json` lists. They would pass for figures of the new results.
    fn remove_figures(&self) -> Result<(), CliError> {
        let earlier = fs::read(self.0.join("run.json")).ok();
        let earlier: Value =
            earlier.and_then(|it| serde_json::from_slice(&it).ok()).unwrap_or_default();
        let listed = json::items(&earlier["figures"]).iter();
        for name in
            listed.filter_map(|figure| figure["name"].as_str()).filter(|it| !it.contains('/'))
        {
            let path = self.0.join(file_name(name));
            tolerating(io::ErrorKind::NotFound, fs::remove_file(&path))
                .map_err(CliError::io(&path))?;
        }
        Ok(())
    }
}

fn file_name(figure: &str) -> String {
    format!("{figure}.svg")
}
