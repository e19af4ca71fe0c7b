//! Finds outputs that another program has written, replaced or removed while their command ran.
//!
//! The trace announces each call of the command that may cause such an event of inotify(7). An event that no call has
//! announced comes from another program. All commands of this process share one queue, because a user has only 128.

use std::collections::HashMap;
use std::ffi::{OsStr, OsString};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use parking_lot::Mutex;
use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};
use rustix::io::Errno;

use crate::model::uncacheable::Uncacheable;

/// Interval at which the queue is emptied, so that it does not overflow while a command computes.
const DRAIN_INTERVAL: Duration = Duration::from_millis(50);

/// The kernel merges equal events that follow each other. An open keeps two closes apart.
const EVENTS: WatchFlags = WatchFlags::CLOSE_WRITE
    .union(WatchFlags::MOVE)
    .union(WatchFlags::DELETE)
    .union(WatchFlags::OPEN);

static QUEUE: Mutex<Option<Queue>> = Mutex::new(None);

struct Queue {
    events: OwnedFd,
    /// The commands that change entries of a directory, by its watch, which follows it through a move.
    watchers: HashMap<i32, Vec<Weak<Mutex<Outputs>>>>,
}

#[derive(Default)]
struct Outputs {
    /// The path of each entry and the number of its events that are still due, by the watch of its directory and its name.
    due: HashMap<i32, HashMap<OsString, (PathBuf, u32)>>,
    finding: Option<Uncacheable>,
}

impl Outputs {
    fn on_event(&mut self, watch: i32, name: &OsStr) {
        match self.due.get_mut(&watch).and_then(|it| it.get_mut(name)) {
            Some((path, 0)) => {
                _ = self.finding.get_or_insert(Uncacheable::ChangedMeanwhile(path.clone().into()))
            }
            Some((_, due)) => *due -= 1,
            None => {}
        }
    }
}

impl Queue {
    fn open() -> std::io::Result<Self> {
        let events = inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?;
        std::thread::Builder::new().name("mesh-outputs".to_owned()).spawn(|| {
            loop {
                std::thread::sleep(DRAIN_INTERVAL);
                QUEUE.lock().iter_mut().for_each(|queue| {
                    queue.drain();
                    queue.prune();
                });
            }
        })?;
        Ok(Self { events, watchers: HashMap::new() })
    }

    fn drain(&self) {
        let mut buffer = [MaybeUninit::uninit(); 4096];
        let mut reader = inotify::Reader::new(&self.events, &mut buffer);
        while let Ok(event) = reader.next() {
            if event.events().contains(ReadFlags::QUEUE_OVERFLOW) {
                for outputs in self.watchers.values().flatten().filter_map(Weak::upgrade) {
                    outputs.lock().finding.get_or_insert(unwatched(Errno::OVERFLOW));
                }
            } else if let Some(name) = event.file_name()
                && !event.events().contains(ReadFlags::OPEN)
            {
                let all = self.watchers.get(&event.wd()).into_iter().flatten();
                for outputs in all.filter_map(Weak::upgrade) {
                    outputs.lock().on_event(event.wd(), OsStr::from_bytes(name.to_bytes()));
                }
            }
        }
    }

    /// Removes the watches of commands that have ended.
    fn prune(&mut self) {
        self.watchers.retain(|watch, all| {
            all.retain(|it| it.strong_count() > 0);
            if all.is_empty() {
                // Fails if the directory is gone.
                let _ = inotify::remove_watch(&self.events, *watch);
            }
            !all.is_empty()
        });
    }
}

fn unwatched(error: impl std::fmt::Display) -> Uncacheable {
    Uncacheable::Failed(format!("cannot watch its outputs with inotify: {error}").into())
}

/// The watch over the outputs of one command. It lasts until this is dropped.
#[derive(Default)]
pub(super) struct Strangers(Arc<Mutex<Outputs>>);

impl Strangers {
    /// Announces a number of events at a path without links. Returns the number that was still due there.
    pub(super) fn expect(&self, place: &Path, count: u32) -> u32 {
        self.try_expect(place, count).unwrap_or_else(|error| {
            // Without the directory, the call fails too.
            if !matches!(Errno::from_io_error(&error), Some(Errno::NOENT | Errno::NOTDIR)) {
                self.0.lock().finding.get_or_insert(unwatched(error));
            }
            0
        })
    }

    fn try_expect(&self, place: &Path, count: u32) -> std::io::Result<u32> {
        let (Some(directory), Some(name)) = (place.parent(), place.file_name()) else {
            return Ok(0);
        };
        let mut queue = QUEUE.lock();
        let queue = match &mut *queue {
            Some(queue) => queue,
            none => none.insert(Queue::open()?),
        };
        // What has happened before the first call is no part of the result.
        queue.drain();
        let watch = inotify::add_watch(&queue.events, directory, EVENTS)?;
        let mut outputs = self.0.lock();
        let names = outputs.due.entry(watch).or_insert_with(|| {
            queue.watchers.entry(watch).or_default().push(Arc::downgrade(&self.0));
            HashMap::new()
        });
        let (_, due) = names.entry(name.to_owned()).or_insert_with(|| (place.to_owned(), 0));
        Ok(std::mem::replace(due, due.saturating_add(count)))
    }

    /// Returns the reason why the outputs may contain the work of another program.
    pub(super) fn uncacheable(&self) -> Option<Uncacheable> {
        QUEUE.lock().iter().for_each(Queue::drain);
        self.0.lock().finding.clone()
    }
}
