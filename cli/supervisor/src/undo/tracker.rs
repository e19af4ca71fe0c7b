//! Follows each announced change of a build to its result, and writes the notes of the [`super::ledger`].
//!
//! Goal: never attribute a write of another program to the build, however close in time the two are.
//!
//! ```text
//!   announced ──▶ compare the path with the ledger ──▶ pending ──▶ compare again ──▶ settled
//!                            │                                          │
//!                            └─────────────▶ foreign change ◀───────────┘
//! ```
//!
//! The result of a removal, a move or a change of attributes follows from the call, and mesh knows what it writes itself.
//! Only the content that a program writes is unknown. For that, the tracker counts: each open for writing ends in one
//! close, which the kernel queues. A close, a write or a replacement without an announcement is foreign. Neither check
//! depends on the time at which it runs.
//!
//! The kernel queues events by name. A file that is written to under one name while it has another is therefore refused. A write follows its
//! file to a new name at the event of the move.
//!
//! Non-goal: a write by another machine while a program of the build has the file open.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use mesh_frontend::Inode;
use mesh_watch::Pid;
use mesh_watch::process::is_alive;
use parking_lot::{Condvar, Mutex};

use super::directory_events::{DirectoryEvents, Event};
use super::directory_move::Moving;
use super::journal::Journal;
use super::ledger::{Freedom, Ledger, Look, Note, Occupant, Origin, Writer};
use super::record::Record;
use super::{look, writers};

/// Interval between checks of pending changes. If mesh is killed, the results of the last interval are unknown.
const INTERVAL: Duration = Duration::from_millis(5);

/// The same while the build announces nothing. ninja has its log open all the time, and short intervals cost 1 % of a core.
const INTERVAL_MAX: Duration = Duration::from_millis(200);

/// A change that the build is about to make at a path.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) enum Intent {
    /// Creates something other than a regular file.
    Make,
    /// Removes the name.
    Remove,
    /// Moves the file to another name, or exchanges the two.
    Move(PathBuf),
    /// Creates the name as a link to the file at another path.
    Link(PathBuf),
    /// Opens the file for writing, with these flags of open(2).
    Open(i32),
    /// Changes the length of the file.
    Truncate,
    /// Changes permissions, times or the owner.
    Attributes,
    /// mesh writes or removes an output.
    Output,
}

/// A path that another program has changed, with the file that is there.
pub(super) type ForeignChange = (PathBuf, Option<Inode>);

/// The tracker of one undo log.
#[derive(Debug)]
pub(super) struct Tracker {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    state: Mutex<State>,
    has_work: Condvar,
}

#[derive(Debug)]
struct State {
    /// `None` once the tracker has stopped.
    journal: Option<Arc<Journal>>,
    ledger: Ledger,
    pending: Vec<Pending>,
    events: DirectoryEvents,
    /// Foreign changes that the undo log has not received yet.
    foreign: Vec<ForeignChange>,
    has_thread: bool,
}

/// An announced change whose result is not in the ledger.
#[derive(Debug)]
struct Pending {
    /// The thread that makes it.
    by: Pid,
    /// Empty if the change concerns a file under any name.
    path: PathBuf,
    before: Look,
    /// Possible results for the name, that of success first.
    occupants: Vec<Occupant>,
    freedom: Option<Freedom>,
    end: End,
    /// Its system call has returned.
    has_returned: bool,
    /// The name to which the file moves.
    destination: Option<PathBuf>,
    /// The open file has left its old name, and the event of the new one follows.
    is_arriving: bool,
    /// Results for the old and new paths below a directory that moves.
    below: BTreeMap<PathBuf, Occupant>,
}

/// The event with which a change is complete.
#[derive(Debug)]
enum End {
    /// Its system call returns.
    Return,
    /// The file is closed.
    Close { is_closed: bool, is_disturbed: bool },
    /// The last writer closes this file, which has lost its name while it was open.
    LastClose(File),
    /// mesh reports the result.
    Report,
}

impl Tracker {
    pub(super) fn new(journal: Arc<Journal>) -> Self {
        let state = State {
            journal: Some(journal),
            ledger: Ledger::default(),
            pending: Vec::new(),
            events: DirectoryEvents::default(),
            foreign: Vec::new(),
            has_thread: false,
        };
        Self { shared: Arc::new(Shared { state: Mutex::new(state), has_work: Condvar::new() }) }
    }

    /// Adds a change that the thread `by` is about to make. Returns the foreign changes that were found since the last call.
    pub(super) fn announce(
        &self,
        by: Pid,
        path: &Path,
        intent: &Intent,
    ) -> io::Result<Vec<ForeignChange>> {
        let mut state = self.shared.state.lock();
        if state.journal.is_none() {
            return Ok(Vec::new());
        }
        state.advance(|pending| pending.by == by, |pending| pending.path == path)?;
        state.announce(by, path, intent)?;
        if *intent != Intent::Output {
            if !state.has_thread {
                let shared = Arc::clone(&self.shared);
                let thread = std::thread::Builder::new().name("mesh-undo".to_owned());
                thread.spawn(move || shared.follow())?;
                state.has_thread = true;
            }
            self.shared.has_work.notify_one();
        }
        Ok(std::mem::take(&mut state.foreign))
    }

    /// Adds the entries of a directory whose move was just announced. Returns foreign changes, as [`Self::announce`] does.
    pub(super) fn announce_below(
        &self,
        directory: &Path,
        entries: &[Moving],
    ) -> io::Result<Vec<ForeignChange>> {
        let mut state = self.shared.state.lock();
        let is_inside = |it: &Pending| it.path.starts_with(directory) && it.path != directory;
        state.advance(|it| !is_alive(it.by), is_inside)?;
        if state.pending.iter().any(|it| is_inside(it) && it.is_open()) {
            return Err(io::Error::other(
                "a move of a directory with a file that is open for writing",
            ));
        }
        let mut below = BTreeMap::new();
        for Moving { from, to, .. } in entries {
            let occupant = state.compare(from, false)?.occupant();
            state.compare(to, false)?;
            below.extend([(from.clone(), Occupant::Nothing), (to.clone(), occupant)]);
        }
        state.write(below.iter().map(|(path, it)| Note::MayHold(path.clone(), *it)).collect())?;
        if let Some(moving) = state.pending.iter_mut().rfind(|it| it.path == directory) {
            moving.below = below;
        }
        Ok(std::mem::take(&mut state.foreign))
    }

    /// Withdraws the change that the thread `by` has just announced, because it has to wait.
    pub(super) fn withdraw(&self, by: Pid) -> io::Result<()> {
        self.shared.state.lock().settle(|pending| pending.by == by && !pending.has_returned)
    }

    /// Records the result of an [`Intent::Output`].
    pub(super) fn wrote(&self, path: &Path, look: &Look) -> io::Result<()> {
        let mut state = self.shared.state.lock();
        state.pending.retain(|it| !matches!(it.end, End::Report) || it.path != path);
        state.record(path, look)
    }

    /// Announces that mesh writes into an open file.
    pub(super) fn filling(&self, file: &File) -> io::Result<()> {
        let mut state = self.shared.state.lock();
        let before = look::of(&file.metadata()?, None);
        let freedom = Some(Freedom::Content(Writer::Step));
        state.add(Pending { freedom, ..Pending::new(0, Path::new(""), before, End::Report) })
    }

    /// Records the result of [`Self::filling`]. Calls `look` while no other change of the file can be settled.
    pub(super) fn filled(&self, look: impl FnOnce() -> io::Result<Look>) -> io::Result<()> {
        let mut state = self.shared.state.lock();
        let look = look()?;
        state.pending.retain(|it| !it.is_filling() || it.before.inode() != look.inode());
        state.record(Path::new(""), &look)
    }

    /// Settles all changes of a thread of mesh, which has completed them.
    pub(super) fn settle_all_of(&self, by: Pid) -> io::Result<()> {
        self.shared.state.lock().settle(|pending| pending.by == by)
    }

    /// Settles the changes of the build's programs, which have ended.
    pub(super) fn settle_programs(&self) -> io::Result<()> {
        self.shared.state.lock().advance(|_| true, |_| true)
    }

    /// Stops tracking. Writes no note from now on.
    pub(super) fn stop(&self) {
        let mut state = self.shared.state.lock();
        state.journal = None;
        state.pending.clear();
        self.shared.has_work.notify_one();
    }
}

impl Drop for Tracker {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Shared {
    /// Settles changes after which the build announces nothing more. Blocks until the tracker stops.
    fn follow(&self) {
        let mut state = self.state.lock();
        let mut announced = Instant::now();
        while state.journal.is_some() {
            if state.pending.is_empty() {
                self.has_work.wait(&mut state);
                announced = Instant::now();
                continue;
            }
            let rest = (announced.elapsed() / 8).min(INTERVAL_MAX).saturating_sub(INTERVAL);
            if !rest.is_zero() && !self.has_work.wait_for(&mut state, rest).timed_out() {
                announced = Instant::now();
            }
            parking_lot::MutexGuard::unlocked(&mut state, || std::thread::sleep(INTERVAL));
            // Without a note, the result stays unknown, and a rollback keeps a copy of it.
            let _ = state.advance(|pending| !is_alive(pending.by), |_| true);
        }
        // Closing the queue takes milliseconds, for which no system call should wait.
        let events = std::mem::take(&mut state.events);
        drop(state);
        drop(events);
    }
}

impl Pending {
    fn new(by: Pid, path: &Path, before: Look, end: End) -> Self {
        let path = path.to_owned();
        Self {
            by,
            path,
            before,
            occupants: Vec::new(),
            freedom: None,
            end,
            has_returned: false,
            destination: None,
            is_arriving: false,
            below: BTreeMap::new(),
        }
    }

    fn is_filling(&self) -> bool {
        matches!(self.end, End::Report) && self.path.is_empty()
    }

    fn is_open(&self) -> bool {
        matches!(self.end, End::Close { is_closed: false, .. } | End::LastClose(_))
    }

    fn concerns(&self, path: &Path, inode: Option<Inode>) -> bool {
        !path.is_empty() && self.path == path || inode.is_some() && self.before.inode() == inode
    }

    /// Returns the notes that allow its results.
    fn notes(&self) -> impl Iterator<Item = Note> {
        let names = self.occupants.iter().map(|it| Note::MayHold(self.path.clone(), *it));
        let file = self.before.inode().zip(self.freedom);
        names.chain(file.map(|(inode, freedom)| Note::MayChange(inode, freedom)))
    }
}

impl State {
    fn announce(&mut self, by: Pid, path: &Path, intent: &Intent) -> io::Result<()> {
        if let (Intent::Open(_), Some(directory)) = (intent, path.parent()) {
            // Before the first look, so that no write falls between the two.
            match self.events.watch(directory) {
                Err(error) if error.kind() == io::ErrorKind::NotADirectory => return Ok(()),
                watched => watched?,
            }
        }
        let before = self.compare(path, matches!(intent, Intent::Open(_) | Intent::Attributes))?;
        // The file of an earlier move has left, so that further events of this name are about another one.
        let has_left = |it: &&mut Pending| it.path == path && it.before.inode() != before.inode();
        self.pending.iter_mut().filter(has_left).for_each(|it| it.destination = None);
        if matches!(intent, Intent::Remove | Intent::Output) {
            self.follow_by_inode(path, before)?;
        }
        let is_there = before != Look::Nothing;
        let mut new = Pending::new(by, path, before, End::Return);
        // A change that has to fail is left out: it would excuse one by another program.
        match intent {
            Intent::Make if !is_there => new.occupants = vec![Occupant::Special],
            Intent::Remove if is_there => new.occupants = vec![Occupant::Nothing],
            Intent::Move(to) if is_there && to != path => {
                if let Some(directory) = to.parent().filter(|_| self.is_open(path)) {
                    self.events.watch(directory)?;
                    // The open has created its file, and must not excuse a further one under the old name.
                    let writes = self
                        .pending
                        .iter_mut()
                        .filter(|it| it.path == path && matches!(it.end, End::Close { .. }));
                    writes.for_each(|it| it.occupants.clear());
                    self.record(path, &before)?;
                }
                new.destination = Some(to.clone());
                let replaced = self.compare(to, false)?;
                self.follow_by_inode(to, replaced)?;
                let occupants = vec![before.occupant()];
                self.add(Pending { occupants, ..Pending::new(by, to, replaced, End::Return) })?;
                new.occupants = vec![Occupant::Nothing, replaced.occupant()];
            }
            Intent::Link(from) if !is_there => new.occupants = self.sources(from)?,
            Intent::Open(flags) if opens_file(*flags, &before) => {
                new.end = End::Close { is_closed: false, is_disturbed: false };
                new.occupants.extend((!is_there).then_some(Occupant::New(Writer::Program)));
                new.freedom = Some(Freedom::Content(Writer::Program));
            }
            Intent::Truncate if is_there => new.freedom = Some(Freedom::Content(Writer::Program)),
            Intent::Attributes if before.inode().is_some() => {
                new.freedom = Some(Freedom::Attributes);
            }
            Intent::Attributes if is_there => new.occupants = vec![Occupant::Special],
            Intent::Output => {
                (new.end, new.occupants) = (End::Report, vec![Occupant::New(Writer::Step)]);
            }
            _ => return Ok(()),
        }
        self.add(new)
    }

    /// Returns the files to which a link to `from` may lead: the entry itself, or the target of a symbolic link.
    fn sources(&mut self, from: &Path) -> io::Result<Vec<Occupant>> {
        let mut sources = Vec::new();
        for follow in [false, true] {
            if let Some(path) = super::resolve(from, follow) {
                if self.is_open(&path) {
                    return Err(io::Error::other("a link to a file that is open for writing"));
                }
                sources.push(self.compare(&path, false)?.occupant());
            }
        }
        match sources.is_empty() && from.is_file() {
            true => Err(io::Error::other("a link to a file without a name")),
            false => Ok(sources),
        }
    }

    fn is_open(&self, path: &Path) -> bool {
        self.pending.iter().any(|it| it.path == path && it.is_open())
    }

    /// Returns the new name of a file whose move is pending.
    fn destination_of(&self, path: &Path) -> Option<&PathBuf> {
        self.pending.iter().rev().find_map(|it| it.destination.as_ref().filter(|_| it.path == path))
    }

    /// Applies the event of a name to the writes whose file the build moves. Returns true if there are any.
    fn follow_move(&mut self, path: &Path) -> bool {
        let (destination, mut is_expected) = (self.destination_of(path).cloned(), false);
        let is_write = |it: &&mut Pending| matches!(it.end, End::Close { .. }) && it.path == path;
        for write in self.pending.iter_mut().filter(is_write) {
            if std::mem::take(&mut write.is_arriving) {
                is_expected = true;
            } else if let Some(to) = &destination {
                write.path.clone_from(to);
                (write.is_arriving, is_expected) = (true, true);
            }
        }
        if is_expected && destination.is_some() {
            // A later file under the old name may get the same inode number. The ledger has this note even if the journal fails.
            let _ = self.record(path, &Look::Nothing);
        }
        is_expected
    }

    /// Removes a pending change, and records its result.
    fn complete(&mut self, at: usize) -> io::Result<()> {
        let Pending { path, below, end, .. } = self.pending.remove(at);
        if let End::LastClose(file) = end {
            return self.record(&path, &look::at_open(&file));
        }
        below.keys().chain([&path]).try_for_each(|path| self.compare(path, false).map(drop))
    }

    /// Continues to follow a file that is open for writing, although it is about to lose its name.
    fn follow_by_inode(&mut self, path: &Path, look: Look) -> io::Result<()> {
        let is_write = |it: &Pending| matches!(it.end, End::Close { .. }) && it.path == path;
        let Some(by) = self.pending.iter().find(|it| is_write(it)).map(|it| it.by) else {
            return Ok(());
        };
        let Some(file) = look::open(path, libc::O_NOFOLLOW) else { return Ok(()) };
        self.pending.retain(|it| !is_write(it));
        self.record(path, &look)?;
        let new = Pending::new(by, Path::new(""), look, End::LastClose(file));
        let freedom = Some(Freedom::Content(Writer::Program));
        self.add(Pending { freedom, has_returned: true, ..new })
    }

    fn add(&mut self, pending: Pending) -> io::Result<()> {
        self.write(pending.notes().collect())?;
        self.pending.push(pending);
        Ok(())
    }

    /// Settles the selected changes, whatever their state is.
    fn settle(&mut self, is_selected: impl Fn(&Pending) -> bool) -> io::Result<()> {
        while let Some(at) = self.pending.iter().position(&is_selected) {
            self.complete(at)?;
        }
        Ok(())
    }

    /// Settles the changes that are complete. `has_returned` selects those whose calls have returned, and `may_ask`
    /// those for which it is worth asking the kernel whether their file is still open.
    fn advance(
        &mut self,
        has_returned: impl Fn(&Pending) -> bool,
        may_ask: impl Fn(&Pending) -> bool,
    ) -> io::Result<()> {
        for pending in &mut self.pending {
            pending.has_returned = pending.has_returned || has_returned(pending);
        }
        // No close arrives for an open that has failed. Asked first, so that the closes of the others are in the queue.
        let is_unused = |it: &Pending| it.is_open() && may_ask(it) && self.is_unused(it);
        let unused = Vec::from_iter(self.pending.iter().map(is_unused));
        self.receive_events();
        for (pending, _) in self.pending.iter_mut().zip(&unused).filter(|(_, unused)| **unused) {
            match &mut pending.end {
                End::Close { is_closed, .. } => *is_closed = true,
                _ => pending.freedom = None,
            }
        }
        let mut at = 0;
        while let Some(pending) = self.pending.get(at) {
            let path = pending.path.clone();
            match &pending.end {
                End::Return
                    if pending.has_returned || may_ask(pending) && self.is_done(pending) =>
                {
                    self.complete(at)?;
                }
                End::Close { .. } if !self.is_open(&path) => {
                    self.settle_write(&path)?;
                }
                End::LastClose(_) if pending.freedom.is_none() => self.complete(at)?,
                _ => at += 1,
            }
        }
        Ok(())
    }

    /// Returns true if nobody has the file of a write open.
    fn is_unused(&self, write: &Pending) -> bool {
        // The question takes a lease, which would make an open with `O_NONBLOCK` fail.
        let is_opening = |it: &Pending| {
            it.is_open() && !it.has_returned && it.concerns(&write.path, write.before.inode())
        };
        !self.pending.iter().any(is_opening)
            && self.destination_of(&write.path).is_none()
            && !match &write.end {
                End::LastClose(file) => {
                    writers::has_writer(format!("/proc/self/fd/{}", file.as_raw_fd()).as_ref())
                }
                _ => writers::has_writer(&write.path),
            }
    }

    /// Returns true if the result of a change is visible, although its thread has made no further call.
    fn is_done(&self, change: &Pending) -> bool {
        let others =
            self.pending.iter().filter(|it| it.concerns(&change.path, change.before.inode()));
        let now = look::at(&change.path, |_| false);
        others.count() == 1
            && !now.matches(&change.before)
            && change.occupants.first().is_none_or(|success| success.fits(&now))
    }

    /// Counts the events of files that the build has opened for writing.
    fn receive_events(&mut self) {
        for event in self.events.take() {
            if matches!(&event, Event::Replaced(path) if self.follow_move(path)) {
                continue;
            }
            let path = match &event {
                Event::Written(path) | Event::Closed(path) | Event::Replaced(path) => Some(path),
                Event::Lost => None,
            };
            let is_concerned = |it: &Pending| path.is_none_or(|path| it.path == *path);
            let is_write = |it: &Pending| matches!(it.end, End::Close { .. });
            let has_other = self.pending.iter().any(|it| is_concerned(it) && !is_write(it));
            let open = self.pending.iter_mut().find(|it| is_concerned(it) && it.is_open());
            match (&event, open) {
                (Event::Closed(_), Some(Pending { end: End::Close { is_closed, .. }, .. })) => {
                    *is_closed = true;
                }
                (Event::Written(_), Some(_)) => {}
                (Event::Written(_) | Event::Replaced(_), _) if has_other => {}
                _ => {
                    for pending in self.pending.iter_mut().filter(|it| is_concerned(it)) {
                        if let End::Close { is_disturbed, .. } = &mut pending.end {
                            *is_disturbed = true;
                        }
                    }
                }
            }
        }
    }

    /// Settles the writes to a path, after as many closes as the build has announced opens.
    fn settle_write(&mut self, path: &Path) -> io::Result<()> {
        let look = look::at(path, |_| true);
        let is_opened =
            self.pending.iter().any(|it| it.is_open() && it.concerns(path, look.inode()));
        let is_shared = !is_opened && look.is_regular() && writers::has_foreign_writer(path);
        // A foreign write that the look has seen is in the queue by now.
        self.receive_events();
        let mut is_foreign = is_shared || self.ledger.origin(path, &look) == Origin::Foreign;
        self.pending.retain(|pending| match pending.end {
            End::Close { is_disturbed, .. } if pending.path == path => {
                is_foreign |= is_disturbed;
                false
            }
            _ => true,
        });
        if is_foreign {
            self.record_foreign(path, &look)?;
        }
        self.record(path, &look)
    }

    /// Compares a path with the ledger, and records its state.
    fn compare(&mut self, path: &Path, wants_digest: bool) -> io::Result<Look> {
        let look = look::at(path, |inode| wants_digest || self.ledger.has_digest(inode));
        let is_disturbed = |it: &Pending| {
            it.path == path && matches!(it.end, End::Close { is_disturbed: true, .. })
        };
        if self.ledger.origin(path, &look) == Origin::Foreign
            || self.pending.iter().any(is_disturbed)
        {
            self.record_foreign(path, &look)?;
        }
        self.record(path, &look)?;
        Ok(look)
    }

    fn record_foreign(&mut self, path: &Path, look: &Look) -> io::Result<()> {
        self.foreign.push((path.to_owned(), look.inode()));
        self.write(vec![Note::Foreign(path.to_owned(), look.inode())])
    }

    /// Records a state, which pending changes may still alter. An empty path stands for no name.
    fn record(&mut self, path: &Path, look: &Look) -> io::Result<()> {
        let has_name = !path.is_empty();
        let mut notes =
            Vec::from_iter(look.notes(path).filter(|it| has_name || matches!(it, Note::Is(..))));
        for pending in self.pending.iter_mut().filter(|it| it.concerns(path, look.inode())) {
            if pending.before == Look::Nothing && pending.is_open() && look.is_regular() {
                // The open has created this file.
                pending.before = *look;
            }
            notes.extend(pending.notes());
        }
        let moving = self.pending.iter().filter_map(|it| it.below.get(path));
        notes.extend(moving.map(|it| Note::MayHold(path.to_owned(), *it)));
        self.write(notes)
    }

    fn write(&mut self, notes: Vec<Note>) -> io::Result<()> {
        let Some(journal) = &self.journal else { return Ok(()) };
        notes.iter().for_each(|note| self.ledger.apply(note));
        journal.write_all(notes.into_iter().map(Record::Note))
    }
}

/// Returns true if an open with these flags can give write access to a regular file.
fn opens_file(flags: i32, before: &Look) -> bool {
    let exclusive = libc::O_CREAT | libc::O_EXCL;
    match before {
        Look::Nothing => flags & libc::O_CREAT != 0,
        _ => before.is_regular() && flags & exclusive != exclusive,
    }
}
