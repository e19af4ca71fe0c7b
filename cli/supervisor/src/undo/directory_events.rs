//! Writes to files and replacements of files, by any program, in the order in which they happened (inotify(7)).

use std::collections::HashMap;
use std::ffi::OsStr;
use std::io;
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use rustix::fs::inotify::{self, CreateFlags, ReadFlags, WatchFlags};

/// Size of the buffer for events, in bytes. One event has at most 272.
const BUFFER_BYTES: usize = 4096;

/// An event in a watched directory.
#[derive(Debug)]
pub(super) enum Event {
    /// A program has written to this file.
    Written(PathBuf),
    /// The last descriptor of one open for writing was closed.
    Closed(PathBuf),
    /// This name was removed, or leads to another file.
    Replaced(PathBuf),
    /// The kernel has dropped events.
    Lost,
}

/// A queue of events. It uses no resources of the kernel until it watches a directory.
#[derive(Debug, Default)]
pub(super) struct DirectoryEvents {
    queue: Option<OwnedFd>,
    directories: HashMap<i32, PathBuf>,
}

impl DirectoryEvents {
    /// Adds a directory. Adding it again has no effect.
    pub(super) fn watch(&mut self, directory: &Path) -> io::Result<()> {
        let queue = match &self.queue {
            Some(queue) => queue,
            None => self.queue.insert(inotify::init(CreateFlags::CLOEXEC | CreateFlags::NONBLOCK)?),
        };
        // The kernel merges equal events that follow each other. A write between two closes keeps them apart.
        let events = WatchFlags::MODIFY
            | WatchFlags::CLOSE_WRITE
            | WatchFlags::DELETE
            | WatchFlags::MOVE
            | WatchFlags::EXCL_UNLINK;
        let watch = inotify::add_watch(queue, directory, events)?;
        self.directories.insert(watch, directory.to_owned());
        Ok(())
    }

    /// Returns the events since the last call. Does not wait.
    pub(super) fn take(&self) -> Vec<Event> {
        let Some(queue) = &self.queue else { return Vec::new() };
        let mut buffer = [MaybeUninit::uninit(); BUFFER_BYTES];
        let (mut reader, mut events) = (inotify::Reader::new(queue, &mut buffer), Vec::new());
        while let Ok(event) = reader.next() {
            let flags = event.events();
            if flags.contains(ReadFlags::QUEUE_OVERFLOW) {
                events.push(Event::Lost);
            }
            let place = self.directories.get(&event.wd()).zip(event.file_name());
            events.extend(place.map(|(directory, name)| {
                let path = directory.join(OsStr::from_bytes(name.to_bytes()));
                match flags {
                    _ if flags.contains(ReadFlags::MODIFY) => Event::Written(path),
                    _ if flags.contains(ReadFlags::CLOSE_WRITE) => Event::Closed(path),
                    _ => Event::Replaced(path),
                }
            }));
        }
        events
    }
}
