//! Released items that have moved, or whose successors return their reasons as enums.

use mesh_protocol::name::ThunkName;
pub use mesh_store::{BuildError, ErrorKind};

use crate::model::command::RecordedCommand;
use crate::replay::inputs::{InputChecker, Inputs};
use crate::team::{Team, TeamVerdict, TeamVerdicts};

impl InputChecker {
    /// Returns the text of [`Self::changed`].
    pub fn change(&mut self, inputs: &Inputs) -> Option<String> {
        self.changed(inputs).map(|input| input.to_string())
    }
}

impl Team {
    /// Returns [`Self::suite_key`], with the reason as text.
    pub fn name_of_suite(&self, listing: &RecordedCommand) -> Result<ThunkName, String> {
        self.suite_key(listing).map_err(|reason| reason.to_string())
    }
}

impl TeamVerdicts<'_> {
    /// Returns [`Self::find`], with the reason as text.
    pub fn of(&mut self, name: &str, source: &str) -> Option<Result<TeamVerdict, String>> {
        Some(self.find(name, source)?.map_err(|reason| reason.to_string()))
    }
}
