//! Counts the thunks of a session, by tool calls.
//!
//! A tool call is one thunk for the user, but the force machine may know it by two names: that of the thunk
//! as it was written and, once its dependencies are values, that of the thunk with these values. Each name
//! therefore has a number of *shares*: the tool calls that are complete when it is. A substitution moves them
//! to the other name. When that thunk ends, one share counts as its result, and the others as reused, because
//! they ran nothing.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use mesh_events::{Event, LeaseUpdate};
use mesh_protocol::name::ThunkName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::force::ThunkEvent;

use super::Entry;
use super::runs::Label;
use super::summary::{Summary, add_reason};
use crate::text::printable;

/// Maximum number of names of a step: as it was planned, with values as inputs, and relocated.
const VARIANTS_MAX: usize = 3;

/// Tools that change a file which another step has made.
const EDITORS: [&str; 3] = ["objcopy", "ranlib", "strip"];

/// Result of a thunk.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum ThunkEnd {
    Executed,
    Reused,
    Failed,
}

/// State of one name.
#[derive(Default)]
struct Name {
    /// Number of tool calls that are complete when this thunk is.
    shares: u64,
    /// True if a tool call asked for this name, and was counted.
    asked: bool,
    end: Option<ThunkEnd>,
    /// The thunk that has taken its place, and the shares that went there.
    variant: Option<ThunkName>,
    passed: u64,
    label: Label,
    /// Member that ran it for the node.
    ran: Option<Option<PeerId>>,
    /// Set if another member knew its result; the member that ran it.
    learned: Option<Option<PeerId>>,
}

#[derive(Default)]
pub(super) struct Thunks {
    names: HashMap<ThunkName, Name>,
    total: u64,
    /// Changes of the counts that the current event has caused.
    changes: Vec<(ThunkName, ThunkEnd, i64)>,
}

impl Thunks {
    pub(super) fn add(&mut self, event: &Event, summary: &mut Summary, entries: &mut Vec<Entry>) {
        match event {
            Event::Planned(name, description) => self.plan(*name, description),
            Event::PathBound { reason, advice } => {
                add_reason(&mut summary.path_bound, reason, 1);
                advice.iter().for_each(|advice| add_reason(&mut summary.advice, advice, 1));
            }
            Event::Graph(ThunkEvent::Needed(name)) | Event::Started(name, ..) => {
                _ = self.need(*name)
            }
            Event::Graph(ThunkEvent::Substituted(name, by)) => self.substitute(*name, *by),
            Event::Graph(ThunkEvent::PathBound(name, relocated)) => {
                add_reason(&mut summary.path_bound, "the output contains the path", 1);
                self.take_back(*name, *relocated);
            }
            Event::Graph(ThunkEvent::Reused(name)) => self.end(*name, ThunkEnd::Reused),
            Event::Graph(ThunkEvent::Executed(name)) => self.end(*name, ThunkEnd::Executed),
            Event::Graph(ThunkEvent::Failed(name, _)) => self.end(*name, ThunkEnd::Failed),
            Event::Learned(name, by) => {
                self.unfinished(*name).into_iter().for_each(|it| it.learned = Some(*by))
            }
            Event::Lease(LeaseUpdate::Ran { thunk, at, busy, .. }) => {
                if let Some(name) = self.unfinished(*thunk) {
                    name.ran = Some(*at);
                    summary.shares.entry(*at).or_default().busy += *busy;
                }
            }
            _ => {}
        }
        for (name, end, change) in self.changes.drain(..) {
            self.names[&name].count(end, change, summary);
            entries.extend(
                (0..change).filter(|_| end == ThunkEnd::Reused).map(|_| Entry::ReusedThunk(name)),
            );
        }
    }

    /// Lets the next call with this name count too.
    pub(super) fn reopen(&mut self, name: ThunkName) {
        if self.is_open(name) {
            self.names.entry(name).or_default().asked = false;
        } else {
            self.names.remove(&name);
        }
    }

    pub(super) fn total(&self) -> u64 {
        self.total
    }

    pub(super) fn label(&self, name: ThunkName) -> Label {
        self.names.get(&name).map_or_default(|it| it.label.clone())
    }

    pub(super) fn tool(&self, name: ThunkName) -> &str {
        self.names.get(&name).and_then(|it| it.label.tool.as_deref()).unwrap_or_default()
    }

    /// Returns true if a tool call waits for this name.
    pub(super) fn is_open(&self, name: ThunkName) -> bool {
        self.names.get(&name).is_some_and(|it| it.shares > 0)
    }

    /// Returns the thunks whose results were reused, or those of the last ones that took their places.
    pub(super) fn reused(&self) -> BTreeSet<ThunkName> {
        let is_reused = |name: &&ThunkName| {
            let variants =
                std::iter::successors(self.names.get(name), |it| self.names.get(&it.variant?));
            variants.take(VARIANTS_MAX).find_map(|it| it.end) == Some(ThunkEnd::Reused)
        };
        self.names.keys().filter(is_reused).copied().collect()
    }

    /// Returns the thunks of [`EDITORS`], each with its tool.
    pub(super) fn editors(&self) -> BTreeMap<ThunkName, &'static str> {
        let editor =
            |it: &Name| EDITORS.into_iter().find(|tool| it.label.tool.as_deref() == Some(*tool));
        self.names.iter().filter_map(|(name, it)| Some((*name, editor(it)?))).collect()
    }

    fn unfinished(&mut self, name: ThunkName) -> Option<&mut Name> {
        self.names.get_mut(&name).filter(|it| it.end.is_none())
    }

    fn plan(&mut self, name: ThunkName, description: &str) {
        let Name { label, end, .. } = self.names.entry(name).or_default();
        label.tool.get_or_insert_with(|| {
            description.split_whitespace().next().unwrap_or_default().into()
        });
        label.description = end.is_none().then(|| Arc::from(printable(description)));
        self.ask(name);
    }

    /// Counts a thunk that the force machine needs, unless its name is known from a substitution or a call.
    fn need(&mut self, name: ThunkName) -> &mut Name {
        if !self.names.contains_key(&name) {
            self.ask(name);
        }
        self.names.entry(name).or_default()
    }

    /// Counts a name as one tool call, however often it is asked for.
    fn ask(&mut self, name: ThunkName) {
        if !std::mem::replace(&mut self.names.entry(name).or_default().asked, true) {
            self.total += 1;
            self.share(name, 1);
        }
    }

    fn substitute(&mut self, name: ThunkName, by: ThunkName) {
        let replaced = self.need(name);
        replaced.variant = Some(by);
        let shares = std::mem::take(&mut replaced.shares);
        replaced.passed = shares;
        let Label { description, tool, planned } = replaced.label.clone();
        let label = &mut self.names.entry(by).or_default().label;
        label.description = label.description.take().or(description);
        label.tool = label.tool.take().or(tool);
        label.planned.get_or_insert(planned.unwrap_or(name));
        self.share(by, shares);
    }

    /// Ignores the result of a relocated thunk, which the original one cannot use.
    fn take_back(&mut self, name: ThunkName, relocated: ThunkName) {
        self.names.entry(name).or_default().variant = None;
        if let Some(end) = self.names.get(&relocated).and_then(|it| it.end) {
            self.changes.push((relocated, end, -1));
            self.share(name, 1);
        }
    }

    /// Adds shares to `name`, or counts them at once if it has ended.
    fn share(&mut self, name: ThunkName, shares: u64) {
        let known = self.names.entry(name).or_default();
        match known.end {
            None => known.shares += shares,
            Some(ThunkEnd::Failed) => {
                self.changes.push((name, ThunkEnd::Failed, shares.cast_signed()))
            }
            Some(_) => self.changes.push((name, ThunkEnd::Reused, shares.cast_signed())),
        }
    }

    /// Removes the shares of a name from its variant, unless they were counted there. Returns their number.
    fn recall(&mut self, name: ThunkName) -> u64 {
        let (count, mut last) = (self.need(name).passed, name);
        for _ in 1..VARIANTS_MAX {
            last = self.unfinished(last).and_then(|it| it.variant).unwrap_or(last);
        }
        let Some(holder) = self.unfinished(last).filter(|_| last != name) else { return 0 };
        let count = count.min(holder.shares);
        holder.shares -= count;
        count
    }

    fn end(&mut self, name: ThunkName, end: ThunkEnd) {
        // A member may know the result under this name while its variant is still looked up.
        let recalled = if end == ThunkEnd::Reused { self.recall(name) } else { 0 };
        let known = self.need(name);
        if known.end.is_none() {
            known.shares += recalled;
            known.end = Some(end);
            if let Some(others) = std::mem::take(&mut known.shares).checked_sub(1) {
                self.changes.push((name, end, 1));
                self.share(name, others);
            }
        }
    }
}

impl Name {
    /// Changes all counts of the tool calls that have ended in this way.
    fn count(&self, end: ThunkEnd, change: i64, summary: &mut Summary) {
        let apply = |count: &mut u64| *count = count.saturating_add_signed(change);
        apply(&mut summary.thunks);
        match end {
            ThunkEnd::Executed => {
                apply(&mut summary.executed);
                self.ran
                    .iter()
                    .for_each(|at| apply(&mut summary.shares.entry(*at).or_default().executed));
            }
            ThunkEnd::Reused => {
                apply(&mut summary.reused);
                self.learned.iter().for_each(|by| apply(summary.learned.entry(*by).or_default()));
                summary.learned.retain(|_, count| *count > 0);
            }
            ThunkEnd::Failed => apply(&mut summary.failed),
        }
        if let Some(counts) = self.label.tool.as_deref().and_then(|tool| summary.tool(tool)) {
            apply(if end == ThunkEnd::Reused { &mut counts.reused } else { &mut counts.run });
        }
    }
}
