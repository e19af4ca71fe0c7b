//! Commands for submitted jobs. This file has `mesh jobs` and `mesh cancel`.

pub(crate) mod deferred;
mod migrate;
pub(crate) mod result;
pub(crate) mod submit;
mod upload;

use mesh_node::control::{Peers, Request};
use mesh_node::submissions::{SubmissionInfo, SubmissionResult, read_submission};
use mesh_protocol::name::ValueName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::wire::submission::ThunkCounts;
use mesh_store::Store;
use serde_json::{Value, json};

use crate::args::{CancelArgs, JsonArgs};
use crate::error::CliError;
use crate::node::{self, members, no_node_error, query, request_node};
use crate::output::print_line;
use crate::stderr;
use crate::text::{one_line, time_until};

/// The jobs of this machine's node, the oldest first, and the members that it knows.
struct JobList {
    jobs: Vec<SubmissionInfo>,
    peers: Peers,
}

impl JobList {
    fn of_node() -> Result<Self, CliError> {
        let mut jobs = query!(Request::Submissions => Submissions)?.ok_or_else(no_node_error)?;
        jobs.sort_by_key(|job| job.saved.submitted_us);
        Ok(Self { jobs, peers: members::peers()? })
    }

    /// Returns the one job whose id begins with these digits.
    fn find(&self, digits: &str) -> Result<&SubmissionInfo, CliError> {
        let is_meant = |job: &&SubmissionInfo| {
            !digits.is_empty() && job.saved.id.to_string().starts_with(digits)
        };
        let none = format!("no job {digits:?}: it may have expired, or been fetched or cancelled");
        let found = node::only(self.jobs.iter().filter(is_meant), ("job", digits), none);
        found.map_err(|error| error.hint("`mesh jobs` lists the jobs"))
    }

    fn is_own(&self, job: &SubmissionInfo) -> bool {
        job.saved.group.owner == self.peers.own
    }

    fn name(&self, peer: PeerId) -> String {
        let member = self.peers.members.iter().find(|member| member.peer == peer);
        let own = (peer == self.peers.own).then_some(&self.peers.name);
        own.or(member.map(|member| &member.name)).cloned().unwrap_or_else(|| peer.short())
    }

    fn keepers(&self, job: &SubmissionInfo) -> Vec<String> {
        job.saved.group.keepers.iter().map(|peer| self.name(*peer)).collect()
    }

    /// Describes a job that has not ended.
    fn progress(&self, job: &SubmissionInfo) -> String {
        let ThunkCounts { finished, left } = job.counts;
        match (&job.problem, job.leader) {
            _ if job.is_lost => "its keepers have dropped it".to_owned(),
            (Some(problem), _) => one_line(problem),
            (None, Some(leader)) => {
                format!(
                    "{finished}/{} steps, led by {}",
                    finished.saturating_add(left),
                    self.name(leader)
                )
            }
            (None, None) => format!("waiting for a majority of {}", self.keepers(job).join(", ")),
        }
    }

    fn line(&self, store: &Store, job: &SubmissionInfo) -> String {
        let saved = &job.saved;
        let mut details = vec![format!("expires in {}", time_until(saved.expires_s))];
        if saved.vote.committed.is_none() {
            details.insert(0, self.progress(job));
        }
        let (state, failure) = state(store, job, self.is_own(job));
        details.splice(0..0, failure);
        if !self.is_own(job) {
            details.push(format!("kept for {}", self.name(saved.group.owner)));
        }
        format!("{}  {state:9}  {}  ({})", saved.id, saved.title, details.join("; "))
    }

    fn json(&self, store: &Store, job: &SubmissionInfo) -> Value {
        let (state, failure) = state(store, job, self.is_own(job));
        json!({
            "job": job.saved.id.to_string(),
            "title": job.saved.title,
            "state": state,
            "failure": failure,
            "owner": self.name(job.saved.group.owner),
            "keepers": self.keepers(job),
            "leader": job.leader.filter(|_| job.saved.vote.committed.is_none()).map(|peer| self.name(peer)),
            "finished": job.counts.finished,
            "left": job.counts.left,
            "expires_s": job.saved.expires_s,
            "problem": job.problem,
        })
    }
}

/// Returns the state of a job, and the reason if it has failed.
fn state(store: &Store, job: &SubmissionInfo, is_own: bool) -> (&'static str, Option<String>) {
    match job.saved.vote.committed.map(|result| failure(store, job, result, is_own)) {
        Some(Ok(None)) => ("succeeded", None),
        Some(Ok(Some(reason))) => ("failed", Some(one_line(&reason))),
        Some(Err(error)) => ("failed", Some(one_line(&error.to_string()))),
        None if job.is_lost => ("lost", None),
        None if job.leader.is_some() => ("running", None),
        None => ("waiting", None),
    }
}

/// Returns the reason why a job that has ended has not done all its work, if there is one.
fn failure(
    store: &Store,
    job: &SubmissionInfo,
    result: ValueName,
    is_own: bool,
) -> Result<Option<String>, CliError> {
    let result = SubmissionResult::read(store, result)?;
    let submission = read_submission(store, job.saved.id)?;
    let shortfall = match submission.continuation.is_empty() {
        true => None,
        false => deferred::shortfall(store, &submission, &result, is_own)?,
    };
    Ok(shortfall.or(result.failure.map(|failure| failure.reason)))
}

pub(crate) fn list(store: &Store, args: &JsonArgs) -> Result<(), CliError> {
    let list = JobList::of_node()?;
    if args.json {
        return print_line(Value::from_iter(list.jobs.iter().map(|job| list.json(store, job))));
    }
    if list.jobs.is_empty() {
        stderr::note!("this node has no jobs; `mesh submit` creates one");
    }
    list.jobs.iter().try_for_each(|job| print_line(list.line(store, job)))
}

pub(crate) fn cancel(args: &CancelArgs) -> Result<(), CliError> {
    let list = JobList::of_node()?;
    let jobs = args.jobs.iter().map(|digits| list.find(digits));
    for job in jobs.collect::<Result<Vec<_>, _>>()? {
        request_node(&Request::RemoveSubmission(job.saved.id))?;
        let done = if list.is_own(job) { "is cancelled" } else { "is no longer kept here" };
        stderr::note!("job {} {done}", job.saved.id);
    }
    Ok(())
}
