//! Passes [the owners](mesh_store::privacy) of a call's inputs to its outputs.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use mesh_frontend::{Call, FileSource, Files, LocalReason, PlannedThunk, ReadError};
use mesh_protocol::disclosure::Withheld;
use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::thunk::Thunk;
use mesh_recorder::flows::mark_unwatched;
use mesh_store::Store;
use mesh_store::privacy::{Inquiry, Owners};
use mesh_watch::Pid;
use parking_lot::Mutex;

use super::Pass;

/// Remembers that a file has a secret, which a later build may not have among its variables.
pub(super) fn note_copied_secret(store: &Store, reason: &LocalReason) {
    if let LocalReason::Withheld(Withheld::Copied { place, name }) = reason
        && Path::new(place).is_absolute()
    {
        store.privacy().inquiry().mark(place.as_ref(), &Owners::of_variable(name));
    }
}

impl Pass {
    /// Records the owners of a step and its outputs, before either exists.
    pub(super) fn own_step(&self, call: &Call, pid: Pid, name: ThunkName, planned: &PlannedThunk) {
        let store = &self.context.store;
        let mut inquiry = store.privacy().inquiry();
        let of_call = self.owners_of_call(&mut inquiry, call, pid);
        let owners = store.steps().own_step(&mut inquiry, (name, &planned.thunk), of_call);
        planned.outputs.iter().for_each(|output| inquiry.mark(&output.path, &owners));
        // The caller prints what the tool has printed.
        let restricted = inquiry.restricted(owners);
        self.context.flows.lock().receive(pid, &restricted);
    }

    /// Does the same for a call whose tool runs by itself, unless its system calls will show its files.
    pub(super) fn own_local_call(&self, call: &Call, pid: Pid) {
        if !self.context.is_service && mesh_watch::is_available() {
            return;
        }
        let mut inquiry = self.context.store.privacy().inquiry();
        let mut owners = self.owners_of_call(&mut inquiry, call, pid);
        // A model finds headers even if it makes no thunk of them.
        let files = NotedFiles(&self.files, Mutex::default());
        self.context.frontends.plan(call, &files);
        files.1.lock().iter().for_each(|file| _ = owners.add(&inquiry.of_path(file)));
        let owners = mark_unwatched(&mut inquiry, &call.working_directory, &call.arguments, owners);
        self.context.flows.lock().receive(pid, &owners);
    }

    /// Returns the owners of what a call has besides the inputs of its thunk.
    pub(super) fn owners_of_call(&self, inquiry: &mut Inquiry, call: &Call, pid: Pid) -> Owners {
        if self.context.is_service {
            self.context.store.privacy().meet_caller(pid);
        }
        let directory = &call.working_directory;
        let mut owners =
            inquiry.of_work_in(directory, call.environment.get("PWD").map(AsRef::as_ref));
        owners.add(&self.context.flows.lock().of_process(pid));
        let responses =
            call.arguments.iter().filter_map(|it| Some(directory.join(it.split_once('@')?.1)));
        let input = call.input.as_ref().map(|_| format!("/proc/{pid}/fd/0").into());
        responses
            .chain(input)
            .filter(|it| it.is_file())
            .for_each(|it| _ = owners.add(&inquiry.of_path(&it)));
        owners
    }
}

/// Files with the paths of those that were used.
struct NotedFiles<'a>(&'a dyn Files, Mutex<Vec<PathBuf>>);

impl Files for NotedFiles<'_> {
    fn source(&self, path: &Path) -> io::Result<Option<FileSource>> {
        self.1.lock().push(path.to_owned());
        self.0.source(path)
    }

    fn read(&self, path: &Path) -> Result<Arc<[u8]>, ReadError> {
        self.1.lock().push(path.to_owned());
        self.0.read(path)
    }

    fn put(&self, bytes: &[u8]) -> io::Result<ValueName> {
        self.0.put(bytes)
    }

    fn thunk(&self, name: ThunkName) -> Option<Thunk> {
        self.0.thunk(name)
    }
}
