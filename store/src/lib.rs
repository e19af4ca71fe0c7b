//! The store of one machine: objects, trees, reductions and pins, shared by any number of `mesh`
//! processes.
//!
//! Read [`Store`] first. All durable data is in plain files that people can check by hand:
//!
//! - **Objects** are files named after their SHA-256 (`sha256sum` checks them), and never modified.
//! - **The log** has reductions, tombstones, pins and copies, appended with checksums.
//! - **Marks** name [the projects](privacy) from which files and results were made.
//! - Everything else (index, stat cache, executable twins, materialised trees) is derived from
//!   these, and may be deleted while no process is running.
//!
//! **Goals.** Everything confirmed by [`Store::flush`] survives a power failure, and everything
//! recorded survives the death of the process; reading an object returns the bytes that were
//! stored, or an error; processes share one store without a server.
//!
//! **Non-goals.** Protection against the user who owns the files; packing; sharing a store between
//! machines through a network file system.
//!
//! # Writers and readers
//! | data | writer | visible to other processes |
//! |---|---|---|
//! | objects, twins, trees | any process: temporary file, then rename | at once |
//! | log | the process with `log.lock`, for one append | at their next access, which costs one `stat` |
//! | durable mark | the process with its lock | when they open the store |
//! | stat cache, checksums, results of watched commands | any process, one entry at a time | at once |
//! | index on disk (sled) | the process that has `index/lock` | at once: they ask it on a socket |
//! | session files | each process its own | when they collect garbage |
//!
//! # Small objects are not packed
//! Objects are mounted and linked into sandboxes, so each needs an inode. Packing would only help
//! objects that nobody executes or reads as a file: standard output and the like, most of which are
//! empty, and so the same object.

mod blob;
mod build_error;
mod durability;
mod error;
mod fault;
#[cfg(test)]
#[path = "fault/tests.rs"]
mod fault_tests;
pub mod gc;
mod growth;
mod hashes;
mod layout;
mod memo;
mod notice;
mod options;
pub mod privacy;
mod recent_puts;
mod sys;
mod tree;
pub mod verify;

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::SystemTime;

use mesh_protocol::codec::Message;
use mesh_protocol::limits;
pub use mesh_protocol::limits::SYNC_NAME;
use mesh_protocol::name::{Digest, ThunkName};
use mesh_protocol::thunk::{Reduction, Thunk};

use self::blob::Blobs;
pub use self::blob::stat_cache::NamedFile;
pub use self::blob::{Incoming, ObjectCopy, ObjectReader, ReceiveResult};
pub use self::build_error::{BuildError, ErrorKind};
use self::durability::commit::{Committer, Parts};
use self::durability::mark::DurableMark;
use self::durability::recovery;
pub use self::error::{StoreError, is_disk_full};
pub use self::gc::Space;
use self::gc::quota;
pub use self::gc::reachability::Closures;
use self::gc::reachability::CompleteTrees;
use self::gc::session::StoreSession;
use self::growth::Growth;
use self::layout::Layout;
pub use self::layout::relative_blob_path;
use self::memo::Memo;
pub use self::memo::copies::{Builder, Copies};
use self::memo::log::record::Kind;
use self::memo::recorded::Recorded;
pub use self::memo::recorded::Runs;
use self::memo::tables::Table;
pub use self::memo::topics::Topic;
use self::memo::trust::Choices;
pub use self::memo::trust::Trust;
pub use self::memo::withdrawals::{SWEPT_REVOCATIONS, Withdrawals};
use self::notice::Notices;
pub use self::notice::{Notice, RebuildReason};
pub use self::options::{ExportOptions, StoreOptions};
use self::privacy::Privacy;
pub use self::privacy::steps::Steps;
pub use self::sys::open_files::{is_open_elsewhere, wait_for_writers};
pub use self::sys::{OBJECT_MTIME_S, boot_id, files, times};
pub use self::tree::Trees;
pub use self::verify::Health;
pub use self::verify::StoreStats;

/// A handle to an open store. Clones share it, and dropping the last one closes it.
#[derive(Clone, Debug)]
pub struct Store(Arc<StoreInner>);

#[derive(Debug)]
pub(crate) struct StoreInner {
    pub(crate) layout: Layout,
    pub(crate) blobs: Arc<Blobs>,
    pub(crate) memo: Arc<Memo>,
    pub(crate) recorded: Recorded,
    privacy: Privacy,
    pub(crate) committer: Arc<Committer>,
    pub(crate) complete_trees: CompleteTrees,
    pub(crate) notices: Arc<Notices>,
    pub(crate) choices: Choices,
    // The last field, because the session must outlive everything above.
    pub(crate) session: StoreSession,
}

impl Drop for StoreInner {
    fn drop(&mut self) {
        // `Store::close` reports errors.
        let _ = self.committer.close();
        self.memo.close();
        // If this fails, the size of the store is underestimated until the next collection.
        let _ = quota::note_growth(&self.layout, &self.blobs.growth);
    }
}

impl Store {
    /// Opens the store, and creates it if it does not exist.
    ///
    /// This usually costs a handful of system calls, because the index is opened on first use.
    /// After a power failure, the first call checks the objects that were being written.
    pub fn open(options: StoreOptions) -> Result<Self, StoreError> {
        let layout = Layout::open(&options.root)?;
        let notices = Arc::new(Notices::default());
        let boot_id = options.boot_id.unwrap_or_else(sys::boot_id);
        let session = StoreSession::begin(&layout)?;
        let growth = Growth::new(options.quota_bytes);
        let blobs = Arc::new(Blobs::new(
            layout.clone(),
            Arc::clone(&notices),
            session.start,
            growth,
            boot_id.clone(),
        ));
        let mark = DurableMark::open(&layout)?;
        recovery::recover(&layout, &blobs, &mark, &notices, &boot_id)?;
        let memo = Arc::new(Memo::open(&layout, Arc::clone(&notices), boot_id.clone())?);
        let committer = Arc::new(Committer::new(Parts {
            layout: layout.clone(),
            blobs: Arc::clone(&blobs),
            memo: Arc::clone(&memo),
            mark,
            notices: Arc::clone(&notices),
            boot_id,
            durable: options.durable,
        }));
        Ok(Self(Arc::new(StoreInner {
            recorded: Recorded::open(&layout),
            privacy: Privacy::of_store(layout.root()),
            layout,
            blobs,
            memo,
            committer,
            complete_trees: CompleteTrees::default(),
            notices,
            choices: Choices::default(),
            session,
        })))
    }

    pub(crate) fn inner(&self) -> &StoreInner {
        &self.0
    }

    /// Returns the owners of files and objects.
    pub fn privacy(&self) -> &Privacy {
        &self.0.privacy
    }

    /// Returns its quota and its collection of garbage.
    pub fn space(&self) -> Space<'_> {
        Space(self)
    }

    /// Returns what its objects reach.
    pub fn closures(&self) -> Closures<'_> {
        Closures(self)
    }

    /// Returns its trees.
    pub fn trees(&self) -> Trees<'_> {
        Trees(self)
    }

    /// Returns the owners of its steps and results.
    pub fn steps(&self) -> Steps<'_> {
        Steps(self)
    }

    /// Returns its observed runs.
    pub fn runs(&self) -> Runs<'_> {
        Runs(self)
    }

    /// Returns its checks and statistics.
    pub fn health(&self) -> Health<'_> {
        Health(self)
    }

    /// Returns the directory of the store.
    pub fn root(&self) -> &Path {
        self.0.layout.root()
    }

    /// Returns notices about side effects since the last call.
    pub fn take_notices(&self) -> Vec<Notice> {
        self.0.notices.take()
    }

    /// Returns the warnings among [`Store::take_notices`] as one line; `None` if there are none.
    pub fn notice(&self) -> Option<String> {
        let notices = self.take_notices().into_iter().filter(Notice::is_warning);
        let lines: Vec<String> = notices.map(|notice| notice.to_string()).collect();
        (!lines.is_empty()).then(|| lines.join("; "))
    }

    /// Stores bytes as an object.
    pub fn put_bytes(&self, bytes: &[u8]) -> Result<Digest, StoreError> {
        let length = bytes.len() as u64;
        let stored = self.space().with_space(length, || self.0.blobs.put_bytes(bytes));
        self.space().check_growth();
        stored
    }

    /// Stores bytes as an object, if they match its name.
    pub fn put_named(&self, digest: Digest, bytes: &[u8]) -> Result<ReceiveResult, StoreError> {
        if Digest::of(bytes) != digest {
            return Ok(ReceiveResult::Refused);
        }
        self.space().with_space(digest.length, || self.0.blobs.put_hashed(digest, bytes))?;
        self.space().check_growth();
        Ok(ReceiveResult::Stored)
    }

    /// Stores the whole content of an open file, whatever its position. Shares blocks with the file
    /// where the file system supports it. Uses little memory.
    pub fn put_file(&self, file: &File) -> Result<Digest, StoreError> {
        self.put_file_while(file, &|| Ok(()))
    }

    /// Like [`Store::put_file`], but stops when `go_on`, which is called for each piece, returns an
    /// error. Nothing is left behind then.
    pub fn put_file_while(
        &self,
        file: &File,
        go_on: &dyn Fn() -> std::io::Result<()>,
    ) -> Result<Digest, StoreError> {
        let length = file.metadata().map_or(0, |metadata| metadata.len());
        let stored = self.space().with_space(length, || self.0.blobs.put_file(file, go_on));
        self.space().check_growth();
        stored
    }

    /// Returns true if the object is in the store, with the right length. Marks it as used, so that
    /// it is not collected while this store is open.
    pub fn contains(&self, digest: Digest) -> bool {
        self.0.blobs.contains(digest)
    }

    /// Opens an object for a reader that does not check the bytes. All of them are checked before
    /// this returns.
    pub fn open_checked(&self, digest: Digest) -> Result<ObjectReader, StoreError> {
        self.0.blobs.reader(digest)
    }

    /// Converts an error of an [`ObjectReader`] to one that names the object's file.
    pub fn read_error(&self, digest: Digest, source: io::Error) -> StoreError {
        StoreError::io("read", &layout::relative_blob_path(digest), source)
    }

    /// Checks an object and returns its path, relative to the root, for a job that reads the file
    /// itself.
    pub fn checked_blob(&self, digest: Digest) -> Result<PathBuf, StoreError> {
        self.0.blobs.ensure_verified(digest)?;
        Ok(layout::relative_blob_path(digest))
    }

    /// Opens an object for reading. The reader must check the bytes.
    pub fn open_blob(&self, digest: Digest) -> Result<File, StoreError> {
        self.0.blobs.open(digest)
    }

    /// Reads and checks a whole object.
    pub fn read(&self, digest: Digest, max_bytes: u64) -> Result<Vec<u8>, StoreError> {
        self.0.blobs.read(digest, max_bytes)
    }

    /// Returns the path of an executable twin of the object, relative to the root, and creates it
    /// if necessary.
    ///
    /// Nobody has the twin open for writing, not even a child that was forked while it was written.
    /// So it can be executed without `ETXTBSY`. On file systems without leases, that cannot be
    /// checked, and it may be busy for a moment.
    pub fn executable_blob(&self, digest: Digest) -> Result<PathBuf, StoreError> {
        self.0.blobs.executable(digest)
    }

    /// Writes an object to a file of the user: creates a new file beside `dest`, checks the bytes
    /// while copying them, and renames the file. Never creates a link, because users edit their
    /// files. Replaces a symbolic link at `dest`.
    pub fn export(
        &self,
        digest: Digest,
        dest: &Path,
        options: &ExportOptions,
    ) -> Result<(), StoreError> {
        self.0.blobs.export(digest, dest, options)
    }

    /// Returns the reduction of a thunk, if it is known and all its values are in the store, with
    /// the entries of trees.
    pub fn find_reduction(&self, thunk: ThunkName) -> Result<Option<Arc<Reduction>>, StoreError> {
        let found = self.find_recorded(thunk)?;
        Ok(found.filter(|reduction| self.closures().is_complete(reduction)).map(Arc::new))
    }

    /// Returns the reduction of a thunk, even if some of its values are not in the store.
    pub fn find_recorded(&self, thunk: ThunkName) -> Result<Option<Reduction>, StoreError> {
        let Some(found) = self.0.memo.reduction(thunk)? else { return Ok(None) };
        Ok(self.trust().admits(&found)?.then_some(found))
    }

    /// Returns the rules by which the results of other members are found.
    pub fn trust(&self) -> Trust<'_> {
        Trust(self)
    }

    /// Returns all thunks with known reductions, whether or not their values are in the store.
    pub fn reduced_thunks(&self) -> Result<Vec<ThunkName>, StoreError> {
        let mut thunks = Vec::new();
        self.for_each_reduction(&mut |it| thunks.push(it.thunk))?;
        thunks.sort_unstable();
        Ok(thunks)
    }

    /// Returns the thunks that have got a reduction in about the last `bytes` of the log, the latest last.
    pub fn last_reduced_thunks(&self, bytes: u64) -> Result<Vec<ThunkName>, StoreError> {
        self.0.memo.last_thunks(bytes)
    }

    /// Calls `take` with every reduction, even if it is unconfirmed or lacks values.
    pub fn for_each_reduction(&self, take: &mut dyn FnMut(Reduction)) -> Result<(), StoreError> {
        self.0.memo.for_each(Table::Reductions, &mut |entry| {
            entry.reduction()?.into_iter().for_each(&mut *take);
            Ok(())
        })
    }

    /// Records a reduction. All processes see it at once, and it survives the end of this process.
    /// It is on the disk within moments while this process runs, and after [`Store::flush`].
    pub fn record(&self, reduction: &Reduction) -> Result<(), StoreError> {
        let bytes =
            reduction.encode().map_err(|source| StoreError::form(reduction.thunk, source))?;
        self.append(Kind::Reduction, reduction.thunk.digest(), &bytes)?;
        crate::memo::topics::file(self, reduction);
        Ok(())
    }

    /// Returns true if the last reduction of a thunk was revoked, so that the thunk has to run again even if
    /// another member has a result.
    pub fn is_forgotten(&self, thunk: ThunkName) -> Result<bool, StoreError> {
        self.0.memo.is_forgotten(thunk)
    }

    /// Revokes the reduction of a thunk. A later one is valid again.
    pub fn forget(&self, thunk: ThunkName) -> Result<(), StoreError> {
        self.append(Kind::Forget, thunk.digest(), &[])
    }

    /// Protects an object, and everything reachable from it, from garbage collection. Inputs and
    /// reduction of a thunk are reachable from it. The note says why, and is truncated to 1,024
    /// bytes.
    pub fn pin(&self, digest: Digest, note: &str) -> Result<(), StoreError> {
        let fits = |end: &usize| note.is_char_boundary(*end);
        let end = (0..=note.len().min(limits::PIN_NOTE_BYTES)).rev().find(fits).unwrap_or(0);
        self.append(Kind::Pin, digest, &note.as_bytes()[..end])
    }

    /// Removes a pin.
    pub fn unpin(&self, digest: Digest) -> Result<(), StoreError> {
        self.append(Kind::Unpin, digest, &[])
    }

    /// Returns all pins with their notes.
    pub fn pins(&self) -> Result<BTreeMap<Digest, String>, StoreError> {
        self.0.memo.pins()
    }

    pub(crate) fn append(&self, kind: Kind, digest: Digest, body: &[u8]) -> Result<(), StoreError> {
        self.0.memo.append(kind, digest, body)?;
        self.0.committer.request(kind);
        Ok(())
    }

    /// Ends the current epoch. Objects last used before the previous epoch become collectable, as
    /// far as this process is concerned. Long-running processes call this while nothing that they
    /// started needs such objects.
    pub fn renew(&self, now: SystemTime) -> Result<(), StoreError> {
        let ended = self.0.blobs.begin_epoch(now);
        self.0.session.set_start(ended)
    }

    /// Writes everything that this process stored and recorded to the disk. Afterwards, it survives
    /// a power failure. This also waits for the data of other programs on the same disk.
    pub fn flush(&self) -> Result<(), StoreError> {
        self.0.committer.flush()
    }

    /// Writes new pins and revocations to the disk, and releases the index on disk to the next process,
    /// even while clones of this handle exist. For the end of a process that does not wait for its
    /// threads. Ends the session, and collects garbage if the store exceeds its quota.
    pub fn close(&self) -> Result<(), StoreError> {
        self.0.privacy.seal();
        let flushed = self.0.committer.close();
        self.0.session.end();
        self.space().collect_before_exit();
        self.0.memo.close();
        flushed.and(self.0.privacy.close())
    }

    /// Closes the store like [`Store::close`], but skips everything that may take long, for a
    /// process that must end at once. A power failure within moments may lose its pins and revocations.
    pub fn close_quickly(&self) {
        self.0.privacy.seal();
        self.0.session.end();
        self.0.memo.close();
    }

    /// Reads a thunk.
    pub fn read_thunk(&self, name: ThunkName) -> Result<Thunk, StoreError> {
        let bytes = self.read(name.digest(), limits::THUNK_BYTES)?;
        Thunk::decode(&bytes).map_err(|source| StoreError::form(name, source))
    }
}
