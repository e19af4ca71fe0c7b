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
        let mut were_running = false;
        loop {
            std::thread::sleep(OwnCommands::INTERVAL);
            let Some((home, commands)) = update() else { return };
            if std::mem::replace(&mut were_running, commands.count > 0) || commands.count > 0 {
                let _ = ask(&home, &Request::Running(commands));
            }
        }
    };
    // The work does not depend on its views.
    let _ = std::thread::Builder::new().name("mesh-views".to_owned()).spawn(follow);
}
