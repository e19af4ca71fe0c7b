//! Follows ready work, and completes a [`Run`] for each copy of it that has started.
//!
//! A node reports only the start of the first copy, and the end of the one that counts. The other copy follows from
//! these, and from the time that it has wasted.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

use mesh_events::{CommandEnd, Event, LeaseTimes, LeaseUpdate};
use mesh_protocol::name::ThunkName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::offload::WorkId;
use mesh_protocol::thunk::{OutputObject, Thunk, Usage};
use mesh_protocol::time::Span;
use mesh_sandbox::{Exit, Outcome};

use super::{before, tool_of};
use crate::text::{command_line, describe};

/// Description of a thunk, as far as its plan has one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Label {
    pub(crate) description: Option<Arc<str>>,
    pub(crate) tool: Option<Arc<str>>,
    /// The first thunk whose place it has taken.
    pub(crate) planned: Option<ThunkName>,
}

/// One execution of a thunk or a command.
#[derive(Clone, Debug)]
pub(crate) struct Run {
    pub(crate) subject: Subject,
    pub(crate) description: Arc<str>,
    pub(crate) tool: Arc<str>,
    /// The other member that ran it.
    pub(crate) peer: Option<PeerId>,
    pub(crate) ready: Instant,
    pub(crate) time: Range<Instant>,
    /// Its lease, with the time at which the node reported it.
    pub(crate) lease: Option<(Instant, LeaseTimes)>,
    pub(crate) end: RunEnd,
    /// Number of the steps that could have run at the same time, itself included.
    pub(crate) width: u64,
    /// Idle time of this machine's cores while it ran; until then, their total at its start.
    pub(crate) idle: Span,
}

#[derive(Clone, Debug)]
pub(crate) enum Subject {
    Thunk { name: ThunkName, planned: ThunkName, thunk: Arc<Thunk> },
    Command(CommandEnd),
}

#[derive(Clone, Debug)]
pub(crate) enum RunEnd {
    /// Its program has ended, and that end counts.
    Finished { usage: Usage, failure: Option<String>, outputs: Vec<OutputObject> },
    /// It has no result, for this reason.
    Lost(String),
    /// Its result was not needed, or did not hold here.
    Abandoned,
}

impl Run {
    pub(crate) fn length(&self) -> Span {
        self.time.end.saturating_duration_since(self.time.start).into()
    }

    /// Returns the id of the other member that ran it, or its name if the id is not known.
    pub(crate) fn member(&self) -> Option<String> {
        self.peer.map(|peer| peer.to_string()).or_else(|| self.member_name().map(str::to_owned))
    }

    /// Returns the name of the other member that ran a command.
    pub(crate) fn member_name(&self) -> Option<&str> {
        let Subject::Command(end) = &self.subject else { return None };
        end.member.as_deref()
    }

    /// Returns the periods in which its inputs and its outputs were on their way.
    pub(super) fn transfers(&self) -> impl Iterator<Item = Range<Instant>> {
        self.lease.into_iter().flat_map(|(reported, times)| {
            let queued = times.timeline.started - times.timeline.fetched;
            let granted = before(reported, times.settled - times.granted);
            [granted..before(self.time.start, queued), self.time.end..reported]
        })
    }
}

/// Numbers of the ready steps in each stage.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Stages {
    pub(crate) queued: u64,
    /// A worker has them, and has not started them.
    pub(crate) leased: u64,
    pub(crate) running: u64,
    /// Commands that run in this process.
    pub(crate) commands: u64,
}

impl Stages {
    pub(super) fn all(self) -> u64 {
        self.queued + self.leased + self.running + self.commands
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Queued,
    Leased,
    Running,
    Ended,
}

/// A thunk between [`Event::Ready`] and [`Event::Settled`].
struct ReadyThunk {
    since: Instant,
    stage: Stage,
    /// The first copy of its last attempt.
    first: Option<Box<Run>>,
    /// Member that got a lease while that copy ran.
    second: Option<PeerId>,
    /// The node's report on a copy that has succeeded.
    ran: Option<(Option<PeerId>, Span, Option<LeaseTimes>)>,
    /// True if the first copy was abandoned, and the node has yet to report that.
    was_overtaken: bool,
}

#[derive(Default)]
pub(crate) struct Runs {
    thunks: HashMap<ThunkName, ReadyThunk>,
    /// Numbers of these, by [`Stage`].
    counts: [u64; 4],
    /// Commands that run in this process: their starts, the idle time until then, their widths and their words.
    here: BTreeMap<WorkId, (Instant, Span, u64, String)>,
    offered: HashMap<ThunkName, WorkId>,
    /// Runs of offered commands, until it is known whether their results hold.
    unadopted: BTreeMap<WorkId, Run>,
    /// Total idle time of this machine's cores. The caller updates it before starts and ends.
    pub(crate) idle: Span,
    /// Start of the first run.
    pub(crate) first_start: Option<Instant>,
}

impl Runs {
    /// Applies an event. Returns the runs that it completes, the one that counts last.
    pub(super) fn add(
        &mut self,
        now: Instant,
        event: &Event,
        label: impl Fn(ThunkName) -> Label,
    ) -> Vec<Run> {
        let mut runs = Vec::new();
        match event {
            Event::Ready(name) => _ = self.enter(now, *name, Stage::Queued),
            Event::Sent(name, _, to) => match self.thunks.get_mut(name) {
                Some(ready) if ready.stage == Stage::Running => ready.second = Some(*to),
                _ => _ = self.enter(now, *name, Stage::Leased),
            },
            Event::Started(name, thunk, at) => self.start(now, (*name, thunk), *at, label(*name)),
            Event::Ended(name, Ok(outcome)) => {
                let outputs = outcome.outputs.values().cloned().collect();
                self.finish(now, *name, (outcome.usage, failure_of(outcome), outputs), &mut runs);
            }
            Event::Ended(name, Err(reason)) => {
                runs.extend(self.stop(now, *name, RunEnd::Lost(reason.clone())))
            }
            Event::FellBack { thunk, text, .. } => {
                runs.extend(self.stop(now, *thunk, RunEnd::Lost(text.clone())))
            }
            Event::Lease(update) => runs.extend(self.on_lease(now, update)),
            Event::Settled(name) => self.settle(now, *name, &mut runs),
            Event::CommandStarted(id, words) => {
                let (width, text) = (self.stages().all() + 1, command_line(words.iter()));
                self.here.insert(*id, (now, self.idle, width, text));
            }
            Event::CommandDropped(id) => _ = self.here.remove(id),
            Event::CommandOffered(id, name) => {
                runs.extend(self.abandon(*id));
                self.offered.insert(*name, *id);
            }
            Event::CommandReturned { id: Some(id), .. } => runs.extend(self.abandon(*id)),
            Event::CommandEnded(end) => runs.extend(self.end_command(now, end)),
            _ => {}
        }
        runs
    }

    /// Returns true if an event is about the thunk of a command.
    pub(crate) fn is_of_command(&self, event: &Event) -> bool {
        let (Event::Started(thunk, ..)
        | Event::Sent(thunk, ..)
        | Event::Lease(LeaseUpdate::Ran { thunk, .. })) = event
        else {
            return false;
        };
        self.offered.contains_key(thunk)
    }

    pub(crate) fn stages(&self) -> Stages {
        let [queued, leased, running, _] = self.counts;
        Stages { queued, leased, running, commands: self.here.len() as u64 }
    }

    /// Returns the running thunks, the oldest first.
    pub(crate) fn running(&self) -> Vec<&Run> {
        let running = self.thunks.values().filter(|it| it.stage == Stage::Running);
        let mut runs = Vec::from_iter(running.filter_map(|it| it.first.as_deref()));
        runs.sort_by_key(|run| run.time.start);
        runs
    }

    /// Returns the commands that run in this process, each with its start.
    pub(crate) fn commands(&self) -> impl ExactSizeIterator<Item = (&str, Instant)> {
        self.here.values().map(|(start, .., text)| (text.as_str(), *start))
    }

    /// Returns the start of the oldest thunk or command that runs.
    pub(super) fn running_since(&self) -> Option<Instant> {
        let thunk = self.running().first().map(|run| run.time.start);
        self.here.values().map(|(start, ..)| *start).chain(thunk).min()
    }

    fn enter(&mut self, now: Instant, name: ThunkName, stage: Stage) -> &mut ReadyThunk {
        self.counts[stage as usize] += 1;
        let known = self.thunks.entry(name).and_modify(|it| {
            self.counts[std::mem::replace(&mut it.stage, stage) as usize] -= 1;
        });
        known.or_insert(ReadyThunk {
            since: now,
            stage,
            first: None,
            second: None,
            ran: None,
            was_overtaken: false,
        })
    }

    fn start(
        &mut self,
        now: Instant,
        (name, thunk): (ThunkName, &Arc<Thunk>),
        peer: Option<PeerId>,
        label: Label,
    ) {
        self.first_start.get_or_insert(now);
        let planned = label.planned.unwrap_or(name);
        let run = Run {
            subject: Subject::Thunk { name, planned, thunk: Arc::clone(thunk) },
            description: label.description.unwrap_or_else(|| describe(name, thunk).into()),
            tool: label.tool.unwrap_or_default(),
            peer,
            ready: self.thunks.get(&name).map_or(now, |it| it.since),
            time: now..now,
            lease: None,
            end: RunEnd::Abandoned,
            width: self.stages().all(),
            idle: self.idle,
        };
        let ready = self.enter(now, name, Stage::Running);
        ready.first = Some(Box::new(run));
        ready.second = None;
    }

    /// Requeues a thunk. Returns its first copy with this end, if that runs.
    fn stop(&mut self, now: Instant, name: ThunkName, end: RunEnd) -> Option<Run> {
        let was_running = self.thunks.get(&name)?.stage == Stage::Running;
        let ready = self.enter(now, name, Stage::Queued);
        let first = *ready.first.clone().filter(|_| was_running)?;
        ready.since = now;
        Some(Run { time: first.time.start..now, end, ..first })
    }

    fn finish(
        &mut self,
        now: Instant,
        name: ThunkName,
        (usage, failure, outputs): (Usage, Option<String>, Vec<OutputObject>),
        runs: &mut Vec<Run>,
    ) {
        let Some(ReadyThunk { first: Some(first), ran, .. }) = self.thunks.get(&name) else {
            return;
        };
        // The report on another member's copy precedes its end.
        let (peer, _, lease) = ran.unwrap_or_default();
        let mut run = Run {
            time: first.time.start..now,
            lease: lease.map(|it| (now, it)),
            end: RunEnd::Finished { usage, failure, outputs },
            width: first.width.max(self.stages().all()),
            idle: self.idle - first.idle,
            ..(**first).clone()
        };
        if std::mem::replace(&mut run.peer, peer) != peer {
            runs.extend(self.stop(now, name, RunEnd::Abandoned));
            run.time.start = before(now, usage.wall_time).max(run.time.start);
        }
        if let Some(LeaseTimes { received, settled, timeline, .. }) = lease {
            let end = before(now, settled - received);
            run.time = before(end, timeline.ended - timeline.started)..end;
        }
        self.enter(now, name, Stage::Ended).was_overtaken = !runs.is_empty();
        match self.offered.get(&name) {
            Some(id) => _ = self.unadopted.insert(*id, run),
            None => runs.push(run),
        }
    }

    fn on_lease(&mut self, now: Instant, update: &LeaseUpdate) -> Option<Run> {
        match *update {
            LeaseUpdate::Ran { thunk, at, busy, trip } => {
                self.thunks.get_mut(&thunk)?.ran = Some((at, busy, trip))
            }
            LeaseUpdate::PutBack { thunk, .. }
                if self.thunks.get(&thunk)?.stage == Stage::Leased =>
            {
                self.enter(now, thunk, Stage::Queued);
            }
            LeaseUpdate::Wasted(thunk, length) if length > Span::ZERO => {
                let ready = self.thunks.get_mut(&thunk).filter(|it| it.stage == Stage::Ended)?;
                let first =
                    *ready.first.clone().filter(|_| !std::mem::take(&mut ready.was_overtaken))?;
                return Some(Run { peer: ready.second, time: before(now, length)..now, ..first });
            }
            _ => {}
        }
        None
    }

    fn settle(&mut self, now: Instant, name: ThunkName, runs: &mut Vec<Run>) {
        // The node reports no end of a second copy that has outlived the first.
        if let Some((_, wall_time, _)) =
            self.thunks.get(&name).filter(|it| it.stage != Stage::Ended).and_then(|it| it.ran)
        {
            self.finish(
                now,
                name,
                (Usage { wall_time, ..Usage::default() }, None, Vec::new()),
                runs,
            );
        }
        runs.extend(self.stop(now, name, RunEnd::Abandoned));
        if let Some(ready) = self.thunks.remove(&name) {
            self.counts[ready.stage as usize] -= 1;
        }
    }

    /// Forgets the offer of a command, and returns its run as one that does not count.
    fn abandon(&mut self, id: WorkId) -> Option<Run> {
        self.offered.retain(|_, command| *command != id);
        self.unadopted.remove(&id).map(|run| Run { end: RunEnd::Abandoned, ..run })
    }

    fn end_command(&mut self, now: Instant, end: &CommandEnd) -> Option<Run> {
        let width = self.stages().all();
        let here = end.id.and_then(|id| self.here.remove(&id));
        let offered = end.id.and_then(|id| self.abandon(id));
        if end.is_reused {
            return offered;
        }
        let (start, idle, first_width, _) =
            here.unwrap_or((before(now, end.time), self.idle, u64::MAX, String::new()));
        let run = Run {
            subject: Subject::Command(end.clone()),
            description: command_line(end.argv.iter()).into(),
            tool: tool_of(&end.argv).into(),
            peer: None,
            ready: start,
            time: start..now,
            lease: None,
            end: RunEnd::Finished {
                usage: end.usage,
                failure: (end.code != 0).then(|| format!("exit status {}", end.code)),
                outputs: Vec::new(),
            },
            width: width.max(first_width),
            idle: self.idle - idle,
        };
        Some(match offered {
            Some(Run { peer, time, lease, width, idle, .. }) => {
                Run { peer, time, lease, width, idle, ..run }
            }
            None => run,
        })
    }
}

/// Returns the way in which a job has failed.
fn failure_of(outcome: &Outcome) -> Option<String> {
    Some(match outcome.exit {
        _ if outcome.is_success() => return None,
        Exit::Code(0) => "an output is missing".to_owned(),
        Exit::Code(code) => format!("exit status {code}"),
        Exit::Signal(signal) => format!("signal {signal}"),
        Exit::TimedOut => "time limit".to_owned(),
        Exit::OutOfMemory => "out of memory".to_owned(),
        Exit::TooLarge(_) => "its outputs are too large".to_owned(),
    })
}
