//! The connection of a sandbox to its requester, from which it gets the variables of its command.

use std::io;

use mesh_protocol::codec::{Format, Message};
use mesh_protocol::disclosure::Environment;
use mesh_protocol::limits;
use mesh_protocol::name::Digest;
use mesh_sandbox::query::{EnvironmentQuery, QueryPipes};
use serde::{Deserialize, Serialize};

/// Description of what a requester answers.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Requester {
    /// Digest of the encoded [`Variables`].
    pub(super) variables: Digest,
    /// False if its machine may be off, so that the command gets no further files.
    pub(super) has_files: bool,
}

impl Message for Requester {
    const FORMAT: Format = Format { magic: *b"\x89MREQST\x01", bytes_max: 64 };
}

/// Environment of the command. It arrives as the answer to a query, so that the worker never stores it.
#[derive(Serialize, Deserialize)]
pub(super) struct Variables(pub(super) Environment);

impl Message for Variables {
    const FORMAT: Format = Format { magic: *b"\x89MVARS\0\x01", bytes_max: limits::ANSWER_BYTES };
}

impl Requester {
    /// Fetches the variables. Also returns the pipes, if the command may ask for files.
    pub(super) fn connect(&self) -> io::Result<(Environment, Option<QueryPipes>)> {
        let mut pipes =
            QueryPipes::take().ok_or_else(|| io::Error::other("it has no requester"))?;
        let query = EnvironmentQuery(self.variables).encode().map_err(io::Error::other)?;
        let answer = pipes.ask(query)?;
        if Digest::of(&answer) != self.variables {
            return Err(io::Error::other("its variables did not arrive"));
        }
        let Variables(environment) = Variables::decode(&answer).map_err(io::Error::other)?;
        Ok((environment, self.has_files.then_some(pipes)))
    }
}
