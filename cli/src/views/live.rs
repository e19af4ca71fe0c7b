//! Keeps the views of a running session current. Events do not suffice, because a long step has none.

use std::path::PathBuf;

use mesh_node::control::{Request, ask};
use mesh_node::leasing::OwnCommands;

#[derive(Default)]
pub(super) struct Live {
    has_changed: bool,
    has_thread: bool,
}

impl Live {
    pub(super) fn record_change(&mut self) {
        self.has_changed = true;
    }

    /// Returns true if the caller has to [`follow`] the session.
    pub(super) fn needs_thread(&mut self) -> bool {
        self.has_changed && !std::mem::replace(&mut self.has_thread, true)
    }

    /// Returns whether anything has changed since the last call; `None`, which ends the thread, unless the session is open.
    pub(super) fn take_change(&mut self, is_open: bool) -> Option<bool> {
        self.has_thread = is_open;
        let has_changed = std::mem::take(&mut self.has_changed);
        is_open.then_some(has_changed)
    }
}

/// Calls `update` at intervals until it returns nothing, and passes the commands that it returns to the node of their home.
pub(super) fn follow(update: impl Fn() -> Option<(PathBuf, OwnCommands)> + Send + 'static) {
    let follow = move || {
        // The node that has to learn when none runs any more.
        let mut told: Option<PathBuf> = None;
        loop {
            std::thread::sleep(OwnCommands::INTERVAL);
            let (current, before) = (update(), told.take());
            let has_ended = current.is_none();
            let running = current.filter(|(_, commands)| commands.count > 0);
            let none = || Some((before?, OwnCommands::new(0, std::iter::empty())));
            if let Some((home, commands)) = running.or_else(none) {
                told = (commands.count > 0).then(|| home.clone());
                let _ = ask(&home, &Request::Running(commands));
            }
            if has_ended {
                return;
            }
        }
    };
    // The work does not depend on its views.
    let _ = std::thread::Builder::new().name("mesh-views".to_owned()).spawn(follow);
}
