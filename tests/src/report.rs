//! Reads the reports of `mesh build --report FILE`.

use std::fs;
use std::path::Path;

use serde_json::Value;

/// The figures of one build.
#[derive(Clone, Debug)]
pub struct Report {
    /// Calls that became thunks, each thunk counted once.
    pub thunks: u64,
    /// Thunks that ran.
    pub executed: u64,
    /// Thunks whose result was in the memo.
    pub reused: u64,
    /// Thunks that failed.
    pub failed: u64,
    /// Calls of watched tools.
    pub watched: u64,
    /// Calls of watched tools whose results were reused.
    pub watched_reused: u64,
    /// True if a call that was answered early failed, so that the build ran twice.
    pub is_rolled_back: bool,
    /// Calls that ran locally, as if mesh were absent.
    pub local: Vec<Local>,
    /// The whole report.
    pub json: Value,
}

/// A call that did not become a thunk.
#[derive(Clone, Debug)]
pub struct Local {
    /// Arguments of the call, with the program.
    pub argv: Vec<String>,
    /// Reason why it ran locally.
    pub reason: String,
}

impl Report {
    /// Reads the report at `path`.
    #[track_caller]
    pub fn read(path: &Path) -> Self {
        let text = fs::read_to_string(path)
            .unwrap_or_else(|error| panic!("cannot read the report {}: {error}", path.display()));
        let json: Value = serde_json::from_str(&text).unwrap_or_else(|e| panic!("{e}: {text}"));
        let count =
            |key: &str| json[key].as_u64().unwrap_or_else(|| panic!("no count {key} in {json}"));
        let local = json["local"].as_array().unwrap_or_else(|| panic!("no local in {json}"));
        Self {
            thunks: count("thunks"),
            executed: count("executed"),
            reused: count("reused"),
            failed: count("failed"),
            watched: count("watched"),
            watched_reused: count("watched_reused"),
            is_rolled_back: json["ahead"]["taken_back"] == true,
            local: local.iter().map(Local::of).collect(),
            json,
        }
    }

    /// Returns the counts as one line, for messages.
    pub fn counts(&self) -> String {
        let Self { executed, reused, failed, watched, watched_reused, .. } = self;
        format!(
            "{executed} executed, {reused} reused, {failed} failed, {} local, {watched} watched \
             ({watched_reused} reused){}",
            self.local.len(),
            if self.is_rolled_back { ", rolled back" } else { "" }
        )
    }

    /// Returns the local calls with their reasons, one a line, for messages.
    pub fn reasons(&self) -> String {
        let lines = self.local.iter().map(|l| format!("{}: {}", l.argv.join(" "), l.reason));
        lines.collect::<Vec<_>>().join("\n")
    }
}

impl Local {
    fn of(json: &Value) -> Self {
        let words = json["argv"].as_array().unwrap_or_else(|| panic!("no argv in {json}"));
        let word = |word: &Value| word.as_str().unwrap_or_default().to_owned();
        Self { argv: words.iter().map(word).collect(), reason: word(&json["reason"]) }
    }
}
