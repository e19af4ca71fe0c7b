//! Jobs and their results as trees, which the store can pin and members can fetch like any others.
//!
//! | tree | entry `about` | entries `0`, `1` … |
//! |---|---|---|
//! | job | its [`Submission`] | the thunks of its targets |
//! | result | its [`SubmissionResult`] | the outputs and streams |
//!
//! A result also has the entry `effort`, which a stored one may lack.

use std::collections::BTreeSet;

use mesh_node_net::in_place::in_place;
use mesh_protocol::codec::{CodecError, Format, Message};
use mesh_protocol::limits;
use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::thunk::OutputObject;
use mesh_protocol::time::Span;
use mesh_protocol::tree::{Tree, TreeEntry};
use mesh_protocol::wire::submission::{Submission, SubmissionId};
use mesh_sandbox::Exit;
use mesh_store::Store;
use serde::{Deserialize, Serialize};

use super::{SubmissionError, SubmissionsParts, require};
use crate::transfer::Sources;

const ABOUT: &str = "about";
const EFFORT: &str = "effort";

/// Reason for refusing a job because of its size.
pub(super) const TOO_LARGE: &str = "jobs would take more than half of its store";

/// Number of thunks whose inputs are fetched together.
const THUNKS_AT_ONCE: usize = 256;

/// End of a job.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SubmissionResult {
    /// The job. No two jobs have the same result, so that each has a pin of its own.
    pub id: SubmissionId,
    /// Value of each target, if it has one.
    pub outputs: Vec<Option<OutputObject>>,
    /// Standard output and standard error of the targets' thunks, and last of the thunk that failed.
    pub streams: Vec<(ThunkName, [ValueName; 2])>,
    /// First failure.
    pub failure: Option<SubmissionFailure>,
}

/// Failure of a job.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct SubmissionFailure {
    /// Description for people.
    pub reason: String,
    /// End of the program, if it ran on the leader. Workers only send a reason.
    pub exit: Option<Exit>,
}

/// Work that the last leader of a job has had done, on any members.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Effort {
    pub(super) leader: PeerId,
    pub(super) thunks: u32,
    pub(super) cpu_time: Span,
}

impl Message for Effort {
    const FORMAT: Format = Format { magic: *b"\x89MJOBEF\x01", bytes_max: 128 };
}

impl Effort {
    /// Reads the effort for a result.
    pub(super) fn read(store: &Store, result: ValueName) -> Result<Self, SubmissionError> {
        read(store, result, EFFORT)
    }
}

impl Message for SubmissionResult {
    const FORMAT: Format =
        Format { magic: *b"\x89MJOBRS\x02", bytes_max: limits::SUBMISSION_BYTES };
}

impl SubmissionResult {
    /// Reads a result from the store.
    pub fn read(store: &Store, name: ValueName) -> Result<Self, SubmissionError> {
        read(store, name, ABOUT)
    }

    pub(super) fn put(&self, store: &Store, effort: Effort) -> Result<ValueName, SubmissionError> {
        let outputs = self.outputs.iter().flatten().map(|output| match output {
            OutputObject::Tree(name) => TreeEntry::Directory(*name),
            other => file(other.object()),
        });
        let streams = BTreeSet::from_iter(self.streams.iter().flat_map(|(_, both)| *both));
        let named = [describe(store, ABOUT, self)?, describe(store, EFFORT, &effort)?];
        put(store, named, outputs.chain(streams.into_iter().map(file)))
    }
}

/// Stores a job whose thunks are in the store.
pub fn put_submission(
    store: &Store,
    submission: &Submission,
) -> Result<SubmissionId, SubmissionError> {
    let thunks = roots(submission).into_iter().map(|thunk| file(ValueName(thunk.digest())));
    put(store, [describe(store, ABOUT, submission)?], thunks).map(SubmissionId)
}

/// Reads a job from the store.
pub fn read_submission(store: &Store, id: SubmissionId) -> Result<Submission, SubmissionError> {
    read(store, id.0, ABOUT)
}

/// Returns the thunks of a job's targets.
pub(super) fn roots(submission: &Submission) -> BTreeSet<ThunkName> {
    submission.targets.iter().map(|(output, _)| output.thunk).collect()
}

/// Fetches a job with all its thunks and their inputs. If the source is this node, checks that nothing is missing.
pub(super) async fn fetch_graph(
    parts: &SubmissionsParts,
    source: PeerId,
    id: SubmissionId,
) -> Result<(), SubmissionError> {
    let SubmissionsParts { store, transfers, swarm, .. } = parts;
    let sources = if source == swarm.own() { Sources::default() } else { Sources::only(source) };
    transfers.fetch_trees([id.0].into(), &sources).await?;
    let mut seen = roots(&in_place(|| read_submission(store, id))?);
    let mut waiting = Vec::from_iter(seen.iter().copied());
    let (mut counted, mut bytes) = (BTreeSet::new(), 0_u64);
    while !waiting.is_empty() {
        let (mut files, mut trees) = (BTreeSet::new(), BTreeSet::new());
        for name in waiting.split_off(waiting.len().saturating_sub(THUNKS_AT_ONCE)) {
            let thunk = in_place(|| store.read_thunk(name))?;
            let (its_files, its_trees) = thunk.files_and_trees();
            files.extend(its_files);
            trees.extend(its_trees);
            for output in thunk.dependencies().into_iter().filter(|it| seen.insert(it.thunk)) {
                files.insert(ValueName(output.thunk.digest()));
                waiting.push(output.thunk);
            }
            let count = seen.len().max(files.len() + trees.len());
            require(count <= limits::SUBMISSION_THUNKS, "the graph of the job is too large")?;
        }
        let new = files.iter().filter(|name| counted.insert(**name));
        bytes = new.fold(bytes, |sum, name| sum.saturating_add(name.digest().length));
        // The sender need not upload a job that this node would then refuse.
        require(source == swarm.own() || bytes <= store.space().quota_bytes() / 2, TOO_LARGE)?;
        transfers.fetch_both(files, trees, &sources).await?;
    }
    Ok(())
}

fn file(name: ValueName) -> TreeEntry {
    TreeEntry::File { name, executable: false }
}

fn describe(
    store: &Store,
    name: &str,
    content: &impl Message,
) -> Result<(String, TreeEntry), SubmissionError> {
    Ok((name.to_owned(), file(ValueName(store.put_bytes(&content.encode()?)?))))
}

fn put(
    store: &Store,
    named: impl IntoIterator<Item = (String, TreeEntry)>,
    entries: impl Iterator<Item = TreeEntry>,
) -> Result<ValueName, SubmissionError> {
    let entries = entries.enumerate().map(|(number, entry)| (number.to_string(), entry));
    let tree = Tree::new(entries.chain(named).collect());
    Ok(store
        .trees()
        .put_tree_value(&tree.map_err(|error| CodecError::Malformed(error.to_string()))?)?)
}

fn read<M: Message>(store: &Store, tree: ValueName, entry: &str) -> Result<M, SubmissionError> {
    match store.trees().read_tree(tree)?.get(entry) {
        Some(TreeEntry::File { name, .. }) => {
            Ok(M::decode(&store.read(name.digest(), M::FORMAT.bytes_max)?)?)
        }
        _ => Err(CodecError::Malformed(format!("{tree} does not belong to a job")).into()),
    }
}
