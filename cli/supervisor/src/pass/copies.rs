//! Copies of placeholders. A plain `cp` or `install` of one need not wait: its target becomes a further placeholder of the
//! same step, and the process executes `true` instead.

use std::ffi::OsString;
use std::fs::Metadata;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesh_frontend::{Inode, OverwriteMode, PlannedOutput, has_default_acl};
use mesh_watch::Pid;
use mesh_watch::process::ancestors::statuses_of;
use mesh_watch::process::state::{ResourceLimits, has_variable};

use super::saving::this_thread;
use super::{ExecutionMode, Pass};
use crate::placeholder::Permissions;
use crate::step::Step;
use crate::undo::Intent;

/// Directories of the system's own `cp`, `install` and `true`.
const SYSTEM: &[&str] = &["/usr/bin", "/bin"];

/// Permissions that `install` gives by default.
const INSTALLED: u32 = 0o755;

/// A call of `cp` or `install` with one source.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(super) struct FileCopy {
    source: PathBuf,
    target: PathBuf,
    /// Permissions of the target; `None` for `cp`.
    mode: Option<u32>,
}

impl FileCopy {
    /// Recognises the start of a program. Returns `None` for all options with further effects.
    pub(super) fn of(program: &Path, words: impl FnOnce() -> Vec<OsString>) -> Option<Self> {
        let mut mode = match program.file_name()?.to_str()? {
            "install" => Some(INSTALLED),
            "cp" => None,
            _ => return None,
        };
        SYSTEM.iter().find(|it| program.parent() == Some(Path::new(it)))?;
        let octal = |text: &str| {
            u32::from_str_radix(text, 8).ok().filter(|it| *it <= 0o777 && !text.starts_with('+'))
        };
        let (mut words, mut files) = (words().into_iter().skip(1), Vec::new());
        while let Some(word) = words.next() {
            match (word.to_str()?, mode) {
                (file, _) if !file.starts_with('-') => files.push(PathBuf::from(file)),
                // With `POSIXLY_CORRECT`, it would be a file.
                _ if !files.is_empty() => return None,
                ("-f", None) | ("-c", Some(_)) => {}
                ("-m", Some(_)) => mode = Some(octal(words.next()?.to_str()?)?),
                (option, Some(_)) => mode = Some(octal(option.strip_prefix("-m")?)?),
                _ => return None,
            }
        }
        let [source, target] = files.try_into().ok()?;
        Some(Self { source, target, mode })
    }
}

/// Returns the program that takes the place of a finished copy.
pub(super) fn no_operation() -> Option<std::fs::File> {
    SYSTEM.iter().find_map(|directory| std::fs::File::open(Path::new(directory).join("true")).ok())
}

impl FileCopy {
    /// Returns true if the source of a copy that this process starts is a placeholder of a running step.
    pub(super) fn may_defer(&self, pass: &Pass, pid: Pid) -> bool {
        pass.mode == ExecutionMode::Lazy
            && mesh_watch::can_redirect()
            && self.source_of(pass, pid).is_some()
    }

    fn source_of(&self, pass: &Pass, pid: Pid) -> Option<(Metadata, Arc<Step>)> {
        let source =
            std::fs::metadata(Path::new(&format!("/proc/{pid}/cwd")).join(&self.source)).ok()?;
        let step = pass.state.lock().by_placeholder.get(&Inode::of(&source)).cloned()?;
        Some((source, step))
    }

    /// Writes the placeholder for a copy. Returns `None` if the real program has to run. Blocks.
    pub(super) fn defer(&self, pass: &Pass, pid: Pid) -> Option<()> {
        let (source, step) = self.source_of(pass, pid)?;
        let output = pass.files.placeholders.output(Inode::of(&source))?;
        let planned = step.outputs.iter().find(|it| it.tag == output.tag && it.required)?;
        if step.prediction.get().is_some_and(|it| it.tag == output.tag)
            || source.mode() & 0o400 == 0
        {
            return None;
        }
        let umask = Self::umask_if_alike(pass, pid)?;
        let path = target_of(self, pid)?;
        let permissions = self.permissions_of(
            pass,
            &source,
            umask,
            PlannedOutput { path: path.clone(), ..planned.clone() },
        )?;
        let transaction = pass.transaction.as_ref().filter(|it| it.undo.covers(&path))?;
        pass.files.placeholders.can_guard(&path).then_some(())?;
        let _writing = pass.writing().ok()?;
        let from = Path::new(&format!("/proc/{pid}/cwd")).join(&self.source);
        let copier = pass.context.flows.lock().of_process(pid);
        pass.context.store.privacy().inquiry().mark_moved(&from, &path, &copier);
        step.add_copy(Inode::of(&source), || {
            let undo = &transaction.undo;
            let saved = undo.change(this_thread(), (&path, false), Intent::Output, || {
                undo.save_entry(&path, None)
            });
            let created = saved
                .ok()
                .and_then(|()| pass.files.placeholders.create(&path, output, permissions).ok());
            undo.settle(this_thread());
            pass.state.lock().by_placeholder.insert(created?, Arc::clone(&step));
            created
        })
    }

    /// Returns the umask of a process whose files would be like those that mesh creates.
    fn umask_if_alike(pass: &Pass, pid: Pid) -> Option<u32> {
        let [umask, user, group] = statuses_of(&pid.to_string(), ["Umask", "Uid", "Gid"]);
        let is_alike = [user, group] == statuses_of("self", ["Uid", "Gid"])
            && ResourceLimits::of(pid) == pass.limits
            // Libraries such as that of fakeroot would miss the copy.
            && !has_variable(pid, "FAKEROOTKEY");
        u32::from_str_radix(&umask?, 8).ok().filter(|_| is_alike)
    }

    /// Returns the permissions of the target, unless a placeholder cannot take its place.
    fn permissions_of(
        &self,
        pass: &Pass,
        source: &Metadata,
        umask: u32,
        target: PlannedOutput,
    ) -> Option<Permissions> {
        let is_guarded = pass.guards.iter().any(|guard| guard.is_active());
        if is_guarded || has_default_acl(target.path.parent()?) {
            return None;
        }
        let Ok(existing) = target.path.symlink_metadata() else {
            let mode = source.mode() & 0o777 & !umask;
            let is_final = pass.files.placeholders.has_final_mode(source);
            return Some(match self.mode {
                Some(mode) => Permissions::Final(mode),
                None if is_final => Permissions::Final(mode),
                None => Permissions::Predicted(mode),
            });
        };
        // `install` removes the target, and `cp` writes into it.
        let executable = existing.mode() & 0o111 != 0;
        let written = PlannedOutput { executable, overwrite: OverwriteMode::InPlace, ..target };
        let is_plain = || existing.mode() & 0o7200 == 0o200 && !pass.results().keeps_file(&written);
        let is_replaceable = existing.is_file()
            && Inode::of(&existing) != Inode::of(source)
            && (self.mode.is_some() || is_plain());
        is_replaceable.then(|| Permissions::Final(self.mode.unwrap_or(existing.mode() & 0o777)))
    }
}

/// Returns the path of the file that a copy creates.
fn target_of(copy: &FileCopy, pid: Pid) -> Option<PathBuf> {
    let given = std::fs::read_link(format!("/proc/{pid}/cwd")).ok()?.join(&copy.target);
    let is_file_name = |path: &Path| {
        path.file_name().is_some_and(|name| path.as_os_str().as_bytes().ends_with(name.as_bytes()))
    };
    let path = if given.is_dir() { given.join(copy.source.file_name()?) } else { given };
    let directory = path.parent()?.canonicalize().ok()?;
    // These paths lead elsewhere for each process, and no undo log covers them.
    let is_special = [&copy.source, &path, &directory]
        .iter()
        .any(|it| it.starts_with("/proc") || it.starts_with("/dev"));
    (is_file_name(&copy.source) && is_file_name(&path) && !is_special)
        .then_some(directory.join(path.file_name()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_plain_copies_of_one_file_are_recognised() {
        for (line, mode) in [
            ("/bin/cp a b", Some(None)),
            ("/usr/bin/cp -f a b", Some(None)),
            ("/usr/bin/install a b", Some(Some(0o755))),
            ("/usr/bin/install -c -m 644 a b", Some(Some(0o644))),
            ("/usr/bin/install -m0500 a b", Some(Some(0o500))),
            ("/usr/bin/install -m 4755 a b", None),
            ("/usr/bin/install -m +7 a b", None),
            ("/usr/bin/install -s a b", None),
            ("/bin/cp -p a b", None),
            ("/bin/cp a b -f", None),
            ("/bin/cp a b c", None),
            ("/opt/cp a b", None),
        ] {
            let words = Vec::from_iter(line.split(' ').map(OsString::from));
            let found = FileCopy::of(Path::new(&words[0]), || words.clone());
            assert_eq!(found.map(|it| it.mode), mode, "{line}");
        }
    }
}
