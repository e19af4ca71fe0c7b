//! `mesh doctor`

mod membership;
mod reach;
mod trials;

use std::path::PathBuf;

use mesh_frontend::{Tool, tool_names_in};
use mesh_node::doctor::{Check, Status, probe};

use crate::args::DoctorArgs;
use crate::error::CliError;
use crate::exit;
use crate::output::print_line;
use crate::text::counted;

pub(crate) fn run(args: &DoctorArgs) -> Result<(), CliError> {
    let checks = checks();
    if !args.json {
        print_line(verdict(&checks, args.verbose))?;
    }
    for check in &checks {
        if args.json {
            print_line(serde_json::json!({
                "name": check.name,
                "status": word(check.status),
                "detail": check.detail,
                "hint": check.hint,
            }))?;
        } else if args.verbose || check.status != Status::Works {
            print_line(line(check))?;
        }
    }
    let broken = checks.iter().filter(|check| check.status == Status::Broken);
    let names: Vec<&str> = broken.map(|check| check.name.as_str()).collect();
    if names.is_empty() {
        return Ok(());
    }
    let count = counted(names.len() as u64, "check");
    Err(CliError::new(exit::UNAVAILABLE, format_args!("{count} failed: {}", names.join(", "))))
}

fn verdict(checks: &[Check], lists_all: bool) -> String {
    let count = |status| checks.iter().filter(|check| check.status == status).count();
    let verdict = match (count(Status::Broken), count(Status::Limited)) {
        (0, 0) => "mesh works on this machine".to_owned(),
        (0, limited) => {
            format!("mesh works on this machine, with {}", counted(limited, "limitation"))
        }
        (broken, _) => format!("mesh has {} on this machine", counted(broken, "problem")),
    };
    let more = if lists_all { "" } else { "; -v lists all" };
    format!("{verdict} ({} of {} checks passed{more})", count(Status::Works), checks.len())
}

/// Returns the features of this machine, which explain failures, and then the trials, which decide.
fn checks() -> Vec<Check> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let directories: Vec<PathBuf> = std::env::split_paths(&path).collect();
    let tools = tool_names_in(&directories);
    let mut checks = probe();
    checks.extend([compilers(&tools), opens(), paths()]);
    let trials = trials::run(tools.iter().any(|name| name == "cc"));
    if trials.iter().any(|trial| trial.name == trials::THUNK && trial.status == Status::Works) {
        // Another engine does without the features that sandboxes lack.
        let broken = checks.iter_mut().filter(|check| check.status == Status::Broken);
        broken.for_each(|check| check.status = Status::Limited);
    }
    checks.extend(membership::checks());
    checks.extend(trials);
    checks
}

fn check(name: &str, status: Status, detail: String, hint: &'static str) -> Check {
    Check { name: name.to_owned(), status, detail, hint }
}

/// Returns the check of something without which mesh is limited. Only then does it have the hint.
fn feature(name: &str, works: bool, detail: &str, hint: &'static str) -> Check {
    let (status, hint) = if works { (Status::Works, "") } else { (Status::Limited, hint) };
    check(name, status, detail.to_owned(), hint)
}

/// Lists the tools in `PATH` that mesh has models of.
fn compilers(found: &[String]) -> Check {
    let has_compiler = found.iter().any(|name| Tool::of(name).is_some_and(Tool::is_compiler));
    let detail = if found.is_empty() { "none in PATH" } else { &found.join(" ") };
    feature("modelled tools", has_compiler, detail, "install a compiler: apt-get install gcc")
}

/// Checks whether the kernel lets mesh watch a lazy build.
fn opens() -> Check {
    let works = mesh_watch::can_listen();
    let hint = "watching needs permission to read the memory of child processes, and seccomp user \
        notification, which only one program can use: run mesh outside of another mesh \
        build, and in WSL 2 without networkingMode=mirrored";
    feature(
        "watching builds",
        works,
        if works { "builds are lazy" } else { "builds are eager" },
        hint,
    )
}

/// Checks whether mesh can interpose tools that a build calls by absolute path.
fn paths() -> Check {
    let works = mesh_watch::can_redirect();
    let detail = match works {
        true => "interposed",
        false if mesh_supervisor::can_bind() => "clang and those that you may replace run locally",
        false => "run locally",
    };
    let hint = "needs x86-64, and permission for ptrace; see docs/reference/build.md";
    feature("tools called by path", works, detail, hint)
}

fn word(status: Status) -> &'static str {
    match status {
        Status::Works => "works",
        Status::Limited => "limited",
        Status::Broken => "broken",
    }
}

fn line(check: &Check) -> String {
    let hint =
        if check.hint.is_empty() { String::new() } else { format!("\n         {}", check.hint) };
    format!("{:7}  {}: {}{hint}", word(check.status), check.name, check.detail)
}
