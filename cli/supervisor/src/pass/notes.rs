//! Gives the plan of a call the notes of other members, and files its own one.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use mesh_frontend::{Call, FileSource, Files, ReadError};
use mesh_protocol::limits;
use mesh_protocol::name::{Tag, ThunkName, ValueName};
use mesh_protocol::thunk::Thunk;
use mesh_store::privacy::Cleared;
use mesh_watch::Pid;

use super::Pass;

/// Number of late answers after which a pass no longer asks.
const LATE_MAX: u32 = 8;

/// The files of a pass, for one call.
pub(super) struct TeamFiles<'a> {
    pub(super) pass: &'a Pass,
    pub(super) call: &'a Call,
    pub(super) pid: Pid,
}

/// Number of the late answers in a pass.
#[derive(Debug, Default)]
pub(super) struct LateNotes(AtomicU32);

impl TeamFiles<'_> {
    /// Returns the key of a note if the team may be asked for it.
    fn for_look_up(&self, key: ThunkName) -> Option<Cleared<ThunkName>> {
        let Self { pass, call, pid } = *self;
        (pass.session.driver().has_leasing()
            && pass.late_notes.0.load(Ordering::Relaxed) < LATE_MAX)
            .then_some(())?;
        let mut inquiry = pass.context.store.privacy().inquiry();
        let owners = pass.owners_of_call(&mut inquiry, call, pid);
        Some(inquiry.check(&owners, false).ok()?.with(key))
    }
}

impl Files for TeamFiles<'_> {
    fn source(&self, path: &Path) -> io::Result<Option<FileSource>> {
        self.pass.files.source(path)
    }

    fn read(&self, path: &Path) -> Result<Arc<[u8]>, ReadError> {
        self.pass.files.read(path)
    }

    fn put(&self, bytes: &[u8]) -> io::Result<ValueName> {
        self.pass.files.put(bytes)
    }

    fn thunk(&self, name: ThunkName) -> Option<Thunk> {
        self.pass.files.thunk(name)
    }

    fn output(&self, thunk: ThunkName, tag: &Tag) -> Option<ValueName> {
        self.pass.files.output(thunk, tag)
    }

    fn note(&self, key: ThunkName) -> Option<Vec<u8>> {
        let (pass, known) = (self.pass, || self.pass.files.stored.note(key));
        (!pass.context.reruns()).then_some(())?;
        known().or_else(|| {
            let key = self.for_look_up(key)?;
            let ask = async {
                tokio::time::timeout(
                    limits::RECALL_WAIT.into(),
                    pass.session.driver().fetch_note(key),
                )
                .await
            };
            if pass.runtime.block_on(ask).is_err() {
                pass.late_notes.0.fetch_add(1, Ordering::Relaxed);
            }
            known()
        })
    }
}
