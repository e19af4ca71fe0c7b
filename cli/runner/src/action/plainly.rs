//! Runs an action without a sandbox, in a copy of its files.

use std::fs::File;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use mesh_protocol::name::ValueName;
use mesh_protocol::thunk::Usage;
use mesh_protocol::tree::TreeEntry;
use mesh_recorder::child::code_of;
use mesh_recorder::{Action, ActionEnd, BuildError, ErrorKind};
use mesh_store::Store;
use rustix::process::{Pid, Signal, kill_process_group};

use super::KILLED;
use crate::command::NOT_STARTED;

/// A temporary directory, which is removed even if the action has closed parts of it.
struct Copy(tempfile::TempDir);

impl Drop for Copy {
    fn drop(&mut self) {
        let mut left = vec![self.0.path().to_owned()];
        while let Some(directory) = left.pop() {
            let _ = std::fs::set_permissions(&directory, PermissionsExt::from_mode(0o700));
            let entries = directory.read_dir().into_iter().flatten().flatten();
            left.extend(
                entries.filter(|it| it.file_type().is_ok_and(|it| it.is_dir())).map(|it| it.path()),
            );
        }
    }
}

/// The processes of an action, which end with it.
struct Group(Option<Pid>);

impl Drop for Group {
    fn drop(&mut self) {
        // It may be empty.
        let _ = self.0.map(|group| kill_process_group(group, Signal::KILL));
    }
}

pub(super) async fn run(store: &Store, action: &Action) -> Result<ActionEnd, BuildError> {
    let failed = || BuildError::io("a temporary file");
    let directory = mesh_store::files::private_temporary("mesh-action-").tempdir();
    let copy = Copy(directory.map_err(failed())?);
    let (root, tree) = (copy.0.path().join("root"), action.first_tree(store)?);
    store.trees().export_tree(tree, &root)?;
    let paths = ["stdout", "stderr"].map(|name| copy.0.path().join(name));
    let begin = Instant::now();
    let code = match wait(action, &root, &paths).await {
        Ok(code) => code,
        Err(error) => {
            let text = format!("mesh: {}: {error}\n", action.words[0]);
            std::fs::write(&paths[1], text).map(|()| Some(NOT_STARTED)).map_err(failed())?
        }
    };
    let put = |path: &Path| {
        Ok::<_, BuildError>(store.put_file(&File::open(path).map_err(BuildError::io(path))?)?)
    };
    let usage = Usage { wall_time: begin.elapsed().into(), ..Usage::default() };
    let mut end = ActionEnd::new(code.unwrap_or(KILLED), [put(&paths[0])?, put(&paths[1])?], usage);
    end.is_timed_out = code.is_none();
    for output in action.outputs.values() {
        let path = root.join(output);
        let Ok(found) = path.symlink_metadata() else { continue };
        let entry = if found.is_dir() {
            TreeEntry::Directory(store.trees().put_tree(&path)?)
        } else if found.is_file() {
            TreeEntry::File {
                name: ValueName(put(&path)?),
                executable: found.permissions().mode() & 0o100 != 0,
            }
        } else {
            let text = path.read_link().ok().and_then(|it| it.into_os_string().into_string().ok());
            let unusable =
                || BuildError::new(ErrorKind::Data, format!("its output {output} is no file"));
            TreeEntry::Symlink(text.ok_or_else(unusable)?)
        };
        end.add(store, output, &entry)?;
    }
    Ok(end)
}

/// Returns the exit status, unless the action has reached its time limit.
async fn wait(
    action: &Action,
    root: &Path,
    [stdout, stderr]: &[PathBuf; 2],
) -> io::Result<Option<u8>> {
    let mut command = tokio::process::Command::new(&action.words[0]);
    command.stdin(Stdio::null()).stdout(File::create(stdout)?).stderr(File::create(stderr)?);
    command.args(&action.words[1..]).env_clear().envs(&action.environment);
    let mut child = command.current_dir(root.join(&action.directory)).process_group(0).spawn()?;
    let _group = Group(child.id().and_then(|it| Pid::from_raw(it.cast_signed())));
    let Ok(status) =
        tokio::time::timeout(action.timeout.unwrap_or(Duration::MAX), child.wait()).await
    else {
        return Ok(None);
    };
    Ok(Some(code_of(status?)))
}
