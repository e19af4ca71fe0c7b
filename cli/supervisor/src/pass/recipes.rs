//! Running recipes of `make` and `ninja`. The commands of a recipe belong together.
//!
//! For example, a recipe compiles a file, and then moves a list of dependencies to its place. If it
//! is interrupted in between, the object looks complete to `make`, and therefore has to be undone.

use std::collections::{BTreeMap, BTreeSet};

use mesh_watch::Pid;
use mesh_watch::process::ancestors::shell_of_recipe;
use mesh_watch::process::is_alive;
use parking_lot::Mutex;

use crate::undo::{OpenRecipes, StepNumber};

/// The latest step of each recipe, by the shell that runs it.
#[derive(Debug, Default)]
pub(crate) struct Recipes(Mutex<BTreeMap<Pid, StepNumber>>);

impl Recipes {
    /// Adds a step of this caller that will be answered. Returns the latest steps of all recipes
    /// that may continue, with their shells.
    pub(crate) fn step(&self, caller: Pid, step: StepNumber) -> OpenRecipes {
        let shell = shell_of_recipe(caller);
        let mut running = self.0.lock();
        running.extend(shell.map(|shell| (shell, step)));
        running.retain(|shell, _| is_alive(*shell));
        running.iter().map(|(shell, step)| (*step, *shell)).collect()
    }

    /// Returns the latest steps of all recipes that may continue.
    pub(crate) fn running(&self) -> BTreeSet<StepNumber> {
        let running = self.0.lock();
        let alive = running.iter().filter(|(shell, _)| is_alive(**shell));
        alive.map(|(_, step)| *step).collect()
    }
}
