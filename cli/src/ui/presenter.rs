//! The console as the presenter of a build's supervisor.

use std::any::Any;
use std::fmt::Display;
use std::io;
use std::path::Path;

use mesh_events::Events;
use mesh_supervisor::FinishedStep;

use super::BuildConsole;
use crate::history;
use crate::text::inert;
use crate::views::Ending;

impl mesh_supervisor::Presenter for BuildConsole {
    fn is_live(&self) -> bool {
        Self::is_live(self)
    }

    fn events(&self) -> Events {
        Self::events(self)
    }

    fn print(&self, bytes: &[u8]) {
        Self::print(self, bytes);
    }

    fn note(&self, text: &dyn Display) {
        Self::note(self, text);
    }

    fn warn(&self, text: &dyn Display) {
        Self::print(self, inert(format_args!("mesh: {text}\n")).as_bytes());
    }

    fn with_block_hidden(&self, work: &mut dyn FnMut() -> io::Result<()>) -> io::Result<()> {
        Self::with_block_hidden(self, work)
    }

    fn save(&self, root: &Path, steps: Vec<FinishedStep>) {
        let summary = self.account().close(None, root);
        // The calls themselves are complete.
        let causes = history::record(root, steps, &summary).unwrap_or_default();
        let code = Some(u8::from(summary.failed > 0));
        let _ = self.account().publish(&summary, Ending { code, causes, build: None });
    }

    fn hide_block(&self) -> Box<dyn Any + Send> {
        Box::new(Self::hide_block(self))
    }
}
