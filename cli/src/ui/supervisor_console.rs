//! Implementation of the build supervisor's console.

use std::any::Any;
use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};

use mesh_node::driver::Progress;
use mesh_protocol::name::ThunkName;
use mesh_supervisor::FinishedStep;

use super::BuildConsole;
use crate::commands::stats;
use crate::history;

impl mesh_supervisor::Console for BuildConsole {
    fn is_live(&self) -> bool {
        Self::is_live(self)
    }

    fn planned(&self, thunk: ThunkName, description: &str) {
        Self::planned(self, thunk, description);
    }

    fn reused(&self, thunk: ThunkName) {
        Self::reused(self, thunk);
    }

    fn path_bound(&self, reason: &str) {
        Self::path_bound(self, reason);
    }

    fn local_call(&self, argv: &[String], reason: &str) {
        Self::local_call(self, argv, reason);
    }

    fn failed_call(&self, argv: &[String], reason: &str) {
        self.update(|state, now| state.failed_call(now, argv, reason));
    }

    fn watched_call(&self, argv: &[String], reason: &str, is_reused: bool, outputs: Vec<PathBuf>) {
        self.update(|state, _| state.watched(argv, reason, is_reused, outputs));
    }

    fn on_progress(&self, progress: &Progress) {
        Self::on_progress(self, progress);
    }

    fn print(&self, bytes: &[u8]) {
        Self::print(self, bytes);
    }

    fn note(&self, text: &dyn Display) {
        Self::note(self, text);
    }

    fn warn(&self, text: &dyn Display) {
        Self::print(self, crate::ui::inert::inert(format_args!("mesh: {text}\n")).as_bytes());
    }

    fn with_block_hidden(&self, work: &mut dyn FnMut() -> io::Result<()>) -> io::Result<()> {
        Self::with_block_hidden(self, work)
    }

    fn save(&self, root: &Path, steps: Vec<FinishedStep>) {
        let summary = self.take_summary();
        // The calls themselves are complete.
        let _ = stats::record(&summary, 0);
        let _ = history::record(root, steps, &summary);
    }

    fn hide_block(&self) -> Box<dyn Any + Send> {
        Box::new(Self::hide_block(self))
    }
}
