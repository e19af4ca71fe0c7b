//! The ancestors of a process that calls a tool.

use crate::Pid;
use crate::proc::{Stat, Status};

/// Programs that run recipes, and assume that a new file is complete. Of the many files that they
/// look at, they need only the modification times, which mesh reports for placeholders without waiting.
pub const RUN_RECIPES: &[&str] = &["make", "gmake", "ninja", "samu"];

/// Returns the ancestors of a process, its parent first. Reads each of them only when it is asked for.
pub fn ancestors(mut pid: Pid) -> impl Iterator<Item = Pid> {
    const DEPTH_MAX: usize = 32;
    std::iter::from_fn(move || {
        pid = parent_of(pid).filter(|parent| *parent > 1)?;
        Some(pid)
    })
    .take(DEPTH_MAX)
}

fn program_of_parent(pid: Pid) -> Option<String> {
    program_of(ancestors(pid).next()?)
}

/// Returns the file name of the program that a process runs.
pub fn program_of(pid: Pid) -> Option<String> {
    let program = std::fs::read_link(format!("/proc/{pid}/exe")).ok()?;
    Some(program.file_name()?.to_string_lossy().into_owned())
}

/// Returns the shell that runs this caller's recipe, if there is one between it and `make`.
pub fn shell_of_recipe(caller: Pid) -> Option<Pid> {
    let mut shell = None;
    for pid in ancestors(caller) {
        if RUN_RECIPES.contains(&program_of(pid)?.as_str()) {
            return shell;
        }
        shell = Some(pid);
    }
    None
}

/// Returns the job to which a process belongs: itself or the ancestor that the nearest build tool has started.
pub fn job_of(pid: Pid) -> Option<Pid> {
    let mut job = pid;
    for ancestor in ancestors(pid).take_while(|it| *it != std::process::id()) {
        let program = program_of(ancestor)?;
        if RUN_RECIPES.contains(&program.as_str()) || program == "cargo" {
            return Some(job);
        }
        job = ancestor;
    }
    None
}

/// Returns the parent of a process (proc(5), `stat`).
pub fn parent_of(pid: Pid) -> Option<Pid> {
    Some(Stat::of(pid)?.parent)
}

/// Returns the process of a thread.
pub fn process_of(thread: Pid) -> Pid {
    Status::of(thread).and_then(|status| status.process()).unwrap_or(thread)
}

/// Returns a field from the status of a process or thread (proc_pid_status(5)).
pub fn status_of(pid: &str, field: &str) -> Option<String> {
    let [value] = statuses_of(pid, [field]);
    value
}

/// Returns several fields, with one read.
pub fn statuses_of<const N: usize>(pid: &str, fields: [&str; N]) -> [Option<String>; N] {
    let status = Status::of(pid);
    fields.map(|field| status.as_ref()?.field(field).map(str::to_owned))
}

/// Returns the name of the compiler cache or distributor that made this call, if one did.
pub fn launcher_above(pid: Pid) -> Option<String> {
    let parent = program_of_parent(pid)?;
    matches!(parent.as_str(), "ccache" | "sccache" | "distcc" | "icecc").then_some(parent)
}

/// Returns true if the caller's parent limits its time.
pub fn is_timed(pid: Pid) -> bool {
    program_of_parent(pid).is_some_and(|parent| parent == "timeout")
}

/// Returns true for a process of the command. They all descend from this one.
pub fn is_of_command(mut pid: Pid) -> bool {
    let own = std::process::id();
    while let Some(parent) = parent_of(pid).filter(|parent| *parent > 1 && pid != own) {
        if parent == own {
            return true;
        }
        pid = parent;
    }
    false
}

/// Returns the name of a process's program.
pub fn name_of(pid: Pid) -> String {
    std::fs::read_to_string(format!("/proc/{pid}/comm")).unwrap_or_default().trim_end().to_owned()
}
