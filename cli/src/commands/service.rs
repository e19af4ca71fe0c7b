//! `mesh service`: a systemd user unit that runs `mesh join`.
//!
//! The node reads its settings from the configuration file, so that they can change without a new unit.

mod unit;

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use mesh_node::net::membership::Membership;
use mesh_protocol::name::Digest;
use mesh_store::files;

use self::unit::{MARK, Unit};
use crate::args::ServiceInstallArgs;
use crate::error::CliError;
use crate::output::{self, print_bytes};
use crate::{environment, exit, home, programs, stderr};

/// Name of the unit of a user's first home.
const FIRST: &str = "mesh";

/// Name of the unit that starts a detached node again.
const OF_DETACHED: &str = "mesh-detached";

/// Variables that select the directories of state and settings. The unit sets them to their current values.
const VARIABLES: [&str; 3] = ["MESH_HOME", "XDG_DATA_HOME", "XDG_CONFIG_HOME"];

pub(crate) fn install(args: &ServiceInstallArgs) -> Result<(), CliError> {
    let text = text()?;
    if args.print {
        return print_bytes(text.as_bytes());
    }
    let name = name()?;
    let path = path(&name)?;
    is_there_and_ours(&path)?;
    write(&path, &text)?;
    stderr::note!("wrote {}", path.display());
    if name != FIRST {
        stderr::hint!(
            "mesh.service runs the node of another home; this one needs its own port (`listen` in its settings)"
        );
    }
    if Membership::open(&home::directory()?)?.is_none() {
        stderr::hint!(
            "this machine is not a member of a mesh yet; run `mesh join TICKET` once in a terminal"
        );
    }
    match systemctl(&["daemon-reload"]) {
        Some(_) => {
            stderr::hint!(
                "to start it now and at each login: systemctl --user enable --now {name}"
            );
            stderr::hint!("to keep it running while you are not logged in: loginctl enable-linger");
        }
        None => stderr::hint!(
            "systemctl was not found; where systemd runs: systemctl --user enable --now {name}"
        ),
    }
    Ok(())
}

pub(crate) fn uninstall() -> Result<(), CliError> {
    let name = name()?;
    let path = path(&name)?;
    if !is_there_and_ours(&path)? {
        let text = format!(
            "the service is not installed for this MESH_HOME: {} does not exist",
            path.display()
        );
        return Err(CliError::new(exit::NOT_FOUND, text));
    }
    // systemctl cannot disable a unit whose file is missing.
    let ended = systemctl(&["disable", "--now", &format!("{name}.service")]);
    fs::remove_file(&path).map_err(CliError::io(&path))?;
    stderr::note!("removed {}", path.display());
    match ended {
        Some(true) => drop(systemctl(&["daemon-reload"])),
        Some(false) => stderr::hint!(
            "systemctl could not stop the service; if the node still runs, stop it with `mesh stop`"
        ),
        None => stderr::hint!(
            "systemctl was not found; if the node still runs, stop it with `mesh stop`"
        ),
    }
    Ok(())
}

/// Has systemd start the node of the user's default home after a restart of the machine. Returns when it does so.
pub(super) fn start_at_boot() -> Option<&'static str> {
    (!environment::is_set("MESH_HOME")).then_some(())?;
    if !systemctl(&["is-enabled", FIRST])? {
        let path = path(OF_DETACHED).ok()?;
        is_there_and_ours(&path).and_then(|_| write(&path, &text()?)).ok()?;
        if systemctl(&["enable", OF_DETACHED]) != Some(true) {
            // The file has no effect.
            let _ = fs::remove_file(path);
            return None;
        }
    }
    let was_off = is_lingering_off();
    let lingers = run("loginctl", &["--no-ask-password", "enable-linger"]) == Some(true);
    if let Some(mark) = lingering_mark().filter(|_| was_off && lingers) {
        // Without the mark, lingering stays on.
        let _ = write(&mark, "");
    }
    Some(if lingers { "when this machine starts" } else { "when you log in" })
}

/// Reverses [`start_at_boot`].
pub(super) fn cancel_start_at_boot() {
    let is_default = !environment::is_set("MESH_HOME");
    if let Some(path) =
        path(OF_DETACHED).ok().filter(|it| is_default && is_there_and_ours(it).unwrap_or(false))
    {
        systemctl(&["disable", OF_DETACHED]);
        // Without its link, the file has no effect.
        let _ = fs::remove_file(path);
    }
}

/// Stops the unit of a detached node that has ended. A unit that is only disabled still repeats a start that has failed.
pub(super) fn stop_detached() {
    if environment::is_set("MESH_HOME") {
        return;
    }
    systemctl(&["stop", OF_DETACHED]);
    // `start_at_boot` may have left the node to this unit.
    if name().is_ok_and(|it| it == FIRST) && systemctl(&["is-enabled", FIRST]) == Some(true) {
        systemctl(&["stop", FIRST]);
    }
    if lingering_mark().is_some_and(|mark| fs::remove_file(mark).is_ok()) {
        let is_off = !has_own_units()
            && run("loginctl", &["--no-ask-password", "disable-linger"]) == Some(true);
        stderr::write_line(match is_off {
            true => "mesh: turned lingering off, as it was before `mesh join --detach`",
            false => {
                "hint: lingering stays on; if no service of yours needs it: loginctl disable-linger"
            }
        });
    }
}

/// Returns the file that exists if mesh has turned lingering on.
fn lingering_mark() -> Option<PathBuf> {
    Some(home::directory().ok()?.join(mesh_node::owner::DIRECTORY).join("lingering"))
}

/// Returns true only if logind says so.
fn is_lingering_off() -> bool {
    let user = rustix::process::getuid().as_raw().to_string();
    let shown = Command::new("loginctl").args(["show-user", &user, "--property=Linger"]).output();
    shown.is_ok_and(|it| it.stdout.trim_ascii() == b"Linger=no")
}

/// Returns true if the user has units or Podman's Quadlets, which may rely on lingering by now.
fn has_own_units() -> bool {
    let Ok(settings) = home::config_directory() else { return true };
    let entries =
        |path: PathBuf| fs::read_dir(path).into_iter().flatten().flatten().map(|it| it.path());
    let mut all = ["systemd/user", "containers/systemd"]
        .into_iter()
        .flat_map(|it| entries(settings.join(it)));
    all.any(|path| !path.is_dir() || entries(path).next().is_some())
}

fn text() -> Result<String, CliError> {
    let program = programs::own()?;
    let directories =
        VARIABLES.into_iter().filter_map(|name| Some((name, environment::variable(name)?)));
    let mut environment = Vec::new();
    for (name, directory) in directories {
        let absolute = std::path::absolute(&directory).map_err(CliError::io(&directory))?;
        environment.push((name, absolute));
    }
    Unit { program: &program, environment: &environment }.text().map_err(
        |unit::Unwritable(path)| {
            let text =
                format!("a unit cannot contain the path {}: it is not plain text", path.display());
            CliError::new(exit::DATA, text)
        },
    )
}

/// Returns the name of this home's unit: [`FIRST`], unless another home has that one.
fn name() -> Result<String, CliError> {
    let home = resolved(&home::directory()?);
    let own = format!("{FIRST}-{}", &Digest::of(home.as_os_str().as_encoded_bytes()).hex()[..8]);
    let first = files::read_followed(&path(FIRST)?, UNIT_BYTES_MAX).unwrap_or_default();
    let first = String::from_utf8_lossy(&first);
    let its_home = home::directory_with(|name| match VARIABLES.contains(&name) {
        true => unit::variable(&first, name).map(Into::into),
        false => std::env::var_os(name).map(Into::into),
    });
    let is_taken = first.starts_with(MARK) && its_home.is_ok_and(|it| resolved(&it) != home);
    Ok(if is_taken || path(&own)?.exists() { own } else { FIRST.to_owned() })
}

/// Returns one spelling for all paths of a directory, which need not exist.
fn resolved(directory: &Path) -> PathBuf {
    let resolved = directory.canonicalize().or_else(|_| std::path::absolute(directory));
    resolved.unwrap_or_else(|_| directory.to_owned()).components().collect()
}

fn path(name: &str) -> Result<PathBuf, CliError> {
    Ok(home::config_directory()?.join(format!("systemd/user/{name}.service")))
}

/// Maximum size of a unit file; `mesh service install` writes less.
const UNIT_BYTES_MAX: u64 = 64 * 1024;

/// Returns false if there is no unit. Fails if `mesh service install` did not write it.
fn is_there_and_ours(path: &Path) -> Result<bool, CliError> {
    match files::read_followed(path, UNIT_BYTES_MAX) {
        Ok(text) if text.starts_with(MARK.as_bytes()) => Ok(true),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        Err(error) if error.kind() != io::ErrorKind::InvalidData => Err(CliError::io(path)(error)),
        Ok(_) | Err(_) => {
            let text = format!("{} was not written by mesh service install", path.display());
            let hint = "move it away; `mesh service install --print` prints the new unit";
            Err(CliError::new(exit::FOUND_WRONG, text).hint(hint))
        }
    }
}

/// Replaces the file atomically.
fn write(path: &Path, text: &str) -> Result<(), CliError> {
    let directory = path.parent().unwrap_or(Path::new("/"));
    fs::create_dir_all(directory).map_err(CliError::io(directory))?;
    output::file::replace(path, 0o600, |file| file.write_all(text.as_bytes()))
        .map_err(CliError::io(path))
}

/// Runs `systemctl --user`. Returns whether it succeeded, or `None` if it does not exist.
fn systemctl(arguments: &[&str]) -> Option<bool> {
    run("systemctl", &[&["--user"], arguments].concat())
}

fn run(program: &str, arguments: &[&str]) -> Option<bool> {
    let mut command = Command::new(program);
    command.args(arguments);
    let ended = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).status();
    match ended {
        Ok(status) => Some(status.success()),
        Err(error) if error.kind() == io::ErrorKind::NotFound => None,
        Err(_) => Some(false),
    }
}
