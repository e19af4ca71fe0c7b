//! The way in which a process reaches the index.
//!
//! The first process that needs the index owns it, and [answers the others](super::remote). When it ends, the next one
//! takes over. A process waits for a silent owner about as long as it would take to read the log, and then does that.

use std::io::ErrorKind;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use super::index::{Index, IndexError, IndexFiles, Query};
use super::log::{Log, LogEvent, Position, Sink};
use super::remote::{Client, Server};
use super::tables::changes_of;
use crate::error::StoreError;
use crate::layout::Layout;
use crate::notice::{Notice, Notices, RebuildReason};
use crate::sys::lock::SharedLock;

/// Time for which a process waits for the owner of the index of an empty log.
const PATIENCE_MIN: Duration = Duration::from_millis(100);

/// Bytes of the log for which it waits a microsecond longer.
const BYTES_PER_US: u64 = 50;

/// Pause between two attempts to reach an owner that starts or ends.
const PAUSE: Duration = Duration::from_millis(2);

/// Number of its patiences for which a process keeps an index in memory, before it tries the one on disk again.
const RETRY_FACTOR: u32 = 100;

#[derive(Debug)]
enum Way {
    Unknown,
    /// This process has read the log. The server ends before the index releases its lock.
    Here(Option<Server>, Box<Index>),
    Owner(Client),
}

/// Log and index of one process.
#[derive(Debug)]
pub(super) struct Access {
    pub(super) log: Log,
    way: Way,
    /// Time at which an index in memory is given up.
    retry_at: Instant,
    /// True if this process may no longer own the index.
    is_closed: bool,
    /// True if the index has to outlast a restart of the machine.
    pub(super) is_lasting: bool,
    this: Weak<Mutex<Self>>,
    layout: Layout,
    notices: Arc<Notices>,
    boot_id: String,
}

/// Identifies the layer that failed.
enum Failure {
    Store(StoreError),
    Index(IndexError),
}

impl Access {
    pub(super) fn new(
        log: Log,
        layout: Layout,
        notices: Arc<Notices>,
        boot_id: String,
    ) -> Arc<Mutex<Self>> {
        Arc::new_cyclic(|this| {
            let (way, retry_at, this) = (Way::Unknown, Instant::now(), Weak::clone(this));
            let (is_closed, is_lasting) = (false, false);
            Mutex::new(Self {
                log,
                way,
                retry_at,
                is_closed,
                is_lasting,
                this,
                layout,
                notices,
                boot_id,
            })
        })
    }

    /// Returns true if the last answer has come from the index on disk.
    pub(super) fn is_on_disk(&self) -> bool {
        !matches!(&self.way, Way::Here(_, index) if !index.has_files())
    }

    /// Answers a query for the whole log, whose current file is then open. `lock` is that of the log.
    pub(super) fn query(&mut self, query: Query, lock: &SharedLock) -> Result<Vec<u8>, StoreError> {
        let (mut since, mut failures) = (None, 0);
        if !self.is_on_disk() && self.retry_at <= Instant::now() {
            self.way = Way::Unknown;
        }
        loop {
            let tried = match &mut self.way {
                Way::Here(..) => self.answer(query).map(Some),
                Way::Owner(client) => match client.ask(query) {
                    Ok((position, answer)) if self.log.follow(position)? => return Ok(answer),
                    // The owner has ended, or the log was compacted meanwhile.
                    outcome => {
                        let is_late = outcome.is_err_and(|it| it.kind() == ErrorKind::WouldBlock);
                        (self.way, failures) = (Way::Unknown, if is_late { 2 } else { failures });
                        Ok(None)
                    }
                },
                Way::Unknown => {
                    let waited = since.get_or_insert_with(Instant::now).elapsed();
                    self.attach(failures < 2 && waited < self.patience(), lock).map(|()| None)
                }
            };
            match tried {
                Ok(Some(answer)) => return Ok(answer),
                Ok(None) => {}
                Err(Failure::Store(error)) => return Err(error),
                Err(Failure::Index(error)) => {
                    self.on_failure(&error);
                    failures += 1;
                }
            }
        }
    }

    fn patience(&self) -> Duration {
        PATIENCE_MIN + Duration::from_micros(self.log.file_bytes() / BYTES_PER_US)
    }

    /// Drops an index that has failed. Nothing marks it as closed, so its next owner deletes it.
    fn on_failure(&mut self, error: &IndexError) {
        self.notices.push(Notice::IndexRebuilt(RebuildReason::Failed(error.to_string())));
        self.way = Way::Unknown;
    }

    /// Tries once to own the index or to reach its owner. Without `uses_disk`, reads the log into memory.
    fn attach(&mut self, uses_disk: bool, lock: &SharedLock) -> Result<(), Failure> {
        let directory = self.layout.path("index");
        let (mut server, mut index, mut position) = (None, Index::default(), None);
        if uses_disk {
            let claimed = IndexFiles::claim(&self.layout, &self.boot_id);
            let Some(files) = claimed.map_err(|it| Failure::Index(it.into()))? else {
                match Client::connect(&directory, self.patience()) {
                    Ok(client) => self.way = Way::Owner(client),
                    Err(_) => std::thread::sleep(PAUSE),
                }
                return Ok(());
            };
            if !self.is_closed {
                let this = Weak::clone(&self.this);
                // Without a socket, the others read the log.
                server = Server::start(&directory, move |it| this.upgrade()?.lock().serve(it)).ok();
                (index, position) = Index::open(files, &self.notices).map_err(Failure::Index)?;
            }
        }
        if !self.log.follow(position.unwrap_or(([0; 16], 0))).map_err(Failure::Store)? {
            index.clear().map_err(Failure::Index)?;
        }
        self.way = Way::Here(server, Box::new(index));
        self.retry_at = Instant::now() + self.patience() * RETRY_FACTOR;
        self.feed(|log, sink| log.refresh_and_repair(lock, sink))
    }

    /// Answers another process, as long as this one owns the index.
    fn serve(&mut self, query: Query) -> Option<(Position, Vec<u8>)> {
        matches!(self.way, Way::Here(Some(_), _)).then_some(())?;
        let answer = self.answer(query).inspect_err(|failure| {
            if let Failure::Index(error) = failure {
                self.on_failure(error);
            }
        });
        Some((self.log.position(), answer.ok()?))
    }

    fn answer(&mut self, query: Query) -> Result<Vec<u8>, Failure> {
        if self.log.has_changed() {
            self.feed(|log, sink| log.refresh(sink))?;
        }
        let Way::Here(_, index) = &self.way else {
            unreachable!("only its callers change the way")
        };
        index.answer(query).map_err(Failure::Index)
    }

    /// Changes the log with `run`, after a query. An index that fails is replaced at the next one.
    pub(super) fn write(
        &mut self,
        run: impl FnOnce(&mut Log, Sink<'_>) -> Result<(), StoreError>,
    ) -> Result<(), StoreError> {
        match self.feed(run) {
            Err(Failure::Store(error)) => return Err(error),
            Err(Failure::Index(error)) => self.on_failure(&error),
            Ok(()) => {}
        }
        Ok(())
    }

    /// Reads the log with `run`, and applies the records to the index if that is here.
    fn feed(
        &mut self,
        run: impl FnOnce(&mut Log, Sink<'_>) -> Result<(), StoreError>,
    ) -> Result<(), Failure> {
        let Way::Here(_, index) = &mut self.way else {
            return run(&mut self.log, &mut |_| Ok(())).map_err(Failure::Store);
        };
        let mut applied = Ok(());
        let read = run(&mut self.log, &mut |event| {
            if applied.is_ok() {
                applied = match event {
                    LogEvent::Reset => index.clear(),
                    LogEvent::Record(location, record) => {
                        changes_of(location, &record).iter().try_for_each(|it| index.apply(it))
                    }
                };
            }
            Ok(())
        });
        // After a failed read, the position is that before it. Applying records twice is harmless.
        match (applied.and_then(|()| index.settle()), read) {
            (Ok(()), read) => read.map_err(Failure::Store),
            (Err(error), Ok(())) => Err(Failure::Index(error)),
            (Err(error), Err(other)) => {
                self.on_failure(&error);
                Err(Failure::Store(other))
            }
        }
    }

    /// Releases the index to the next process.
    pub(super) fn close(&mut self) {
        self.is_closed = true;
        if let Way::Here(server, index) = std::mem::replace(&mut self.way, Way::Unknown) {
            drop(server);
            // The index must not be ahead of the log after a power failure.
            let is_lasting = self.is_lasting && self.log.file().0.sync_data().is_ok();
            // Without the mark, the next owner rebuilds the index, which is slower but correct.
            let _ = index.close(self.log.position(), is_lasting);
        }
    }
}
