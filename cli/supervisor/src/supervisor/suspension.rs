//! Ctrl-Z: mesh stops after the programs of its build.
//!
//! An editor restores the terminal before it stops itself. Both need answers of mesh, which therefore has to run a
//! moment longer.

use std::io;
use std::time::{Duration, Instant};

use mesh_watch::process::processes::is_in_own_group;
use mesh_watch::process::signal::suspend;
use mesh_watch::process::state::{ignores, is_about_to_stop};
use rustix::process::Signal;
use tokio::signal::unix::{SignalKind, signal};

use crate::pass::Pass;

/// Maximum time for the programs to stop. A handler may also decide to continue.
const STOPS_WITHIN: Duration = Duration::from_secs(2);

/// Interval between looks at the programs.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// Stops this process after each `SIGTSTP`. Returns only if it ignores that signal, or cannot listen to it.
pub(super) async fn follow(pass: &Pass) -> io::Result<()> {
    let listen = |number: Signal| signal(SignalKind::from_raw(number.as_raw()));
    while !ignores(std::process::id(), Signal::TSTP) {
        // A new listener each time, because a handler may send the signal to the whole group again.
        listen(Signal::TSTP)?.recv().await;
        let mut continued = listen(Signal::CONT)?;
        let _hidden = pass.context.console.hide_block();
        tokio::select! {
            _ = continued.recv() => continue,
            () = programs_stop(pass) => {}
        }
        pass.output.catch_up();
        suspend();
        tokio::time::sleep(LOOK_EVERY).await;
    }
    Ok(())
}

async fn programs_stop(pass: &Pass) {
    let began = Instant::now();
    let is_late = |pid| is_in_own_group(pid) && is_about_to_stop(pid);
    while began.elapsed() < STOPS_WITHIN && pass.processes.alive().into_iter().any(is_late) {
        tokio::time::sleep(LOOK_EVERY).await;
    }
}
