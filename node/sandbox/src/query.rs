//! The job's end of the pipes through which it asks its requester for inputs that its thunk does not name.
//!
//! A thunk asks for the pipes by setting [`PIPES_VARIABLE`]. A node then replaces the value with their descriptors.
//! They are not a socket, because the ioctls of a socket describe the network in which it was created.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, OwnedFd};

use mesh_protocol::codec::{Format, Message};
use mesh_protocol::limits;
use mesh_protocol::name::{Digest, ValueName};
use mesh_protocol::thunk::Thunk;
use mesh_watch::notify::inherited;
use rustix::io::{Errno, FdFlags};
use serde::{Deserialize, Serialize};

/// Variable with the descriptors for reading and for writing, separated by a comma.
pub const PIPES_VARIABLE: &str = "MESH_QUERY_PIPES";

/// Returns true if the job of a thunk may send queries.
pub fn has_queries(thunk: &Thunk) -> bool {
    thunk.spec().function.environment.contains_key(PIPES_VARIABLE)
}

/// Name of a file in an output directory with which such a job shows that its result describes a failure. The job of a
/// failed test succeeds, because its report is wanted.
pub const FAILURE_MARK: &str = "failed";

/// Message from a job to its node. It is sent as a frame: the length as a little-endian `u32`, then the content.
#[derive(Debug, Serialize, Deserialize)]
pub enum JobRequest {
    /// Forwards a query to the requester. The reply is a frame with the answer.
    Ask(Vec<u8>),
    /// Fetches objects from the requester, unless the node has them. There is no reply.
    Fetch(BTreeSet<ValueName>),
    /// Reads an object that was fetched. The reply is its content.
    Read(ValueName),
}

impl Message for JobRequest {
    const FORMAT: Format = Format { magic: *b"\x89MQUERY\x01", bytes_max: limits::QUERY_BYTES };
}

/// Query for the encoded variables of a job's command, by their digest. They are no input of its thunk, because
/// workers store inputs.
#[derive(Debug, Serialize, Deserialize)]
pub struct EnvironmentQuery(pub Digest);

impl Message for EnvironmentQuery {
    const FORMAT: Format = Format { magic: *b"\x89MENVIR\x01", bytes_max: 64 };
}

/// Lets the program of a job inherit the pipes, and names them in its environment.
pub(crate) fn pass_on(pipes: &[OwnedFd; 2], environment: &mut Vec<String>) -> Result<(), Errno> {
    let [replies, requests] = pipes.each_ref().map(AsRawFd::as_raw_fd);
    environment.retain(|variable| variable.split('=').next() != Some(PIPES_VARIABLE));
    environment.push(format!("{PIPES_VARIABLE}={replies},{requests}"));
    pipes.iter().try_for_each(|pipe| rustix::io::fcntl_setfd(pipe, FdFlags::empty()))
}

/// Connection of a job to its node. If a request cannot be fulfilled, the node kills the job.
#[derive(Debug)]
pub struct QueryPipes {
    replies: File,
    requests: File,
}

impl QueryPipes {
    /// Returns the pipes of this job, if it has them, to the first caller.
    pub fn take() -> Option<Self> {
        let numbers = std::env::var(PIPES_VARIABLE).ok()?;
        let (replies, requests) = numbers.split_once(',')?;
        Some(Self { replies: inherited(replies)?.into(), requests: inherited(requests)?.into() })
    }

    /// Sends a query to the requester, and returns the answer.
    pub fn ask(&mut self, query: Vec<u8>) -> io::Result<Vec<u8>> {
        self.send(&JobRequest::Ask(query))?;
        let mut length = [0; 4];
        self.replies.read_exact(&mut length)?;
        let mut answer = vec![0; u32::from_le_bytes(length) as usize];
        self.replies.read_exact(&mut answer).map(|()| answer)
    }

    /// Has the node fetch objects, all at the same time.
    pub fn fetch(&mut self, names: BTreeSet<ValueName>) -> io::Result<()> {
        self.send(&JobRequest::Fetch(names))
    }

    /// Returns the content of an object that was fetched. It must be read to its end.
    pub fn read(&mut self, name: ValueName) -> io::Result<impl Read + '_> {
        self.send(&JobRequest::Read(name))?;
        Ok((&self.replies).take(name.digest().length))
    }

    fn send(&mut self, request: &JobRequest) -> io::Result<()> {
        let bytes = request.encode().map_err(io::Error::other)?;
        self.requests.write_all(&[&(bytes.len() as u32).to_le_bytes(), &bytes[..]].concat())
    }
}
