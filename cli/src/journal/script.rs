//! Sessions in virtual time, for the tests of the journal and its views.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::{Duration, Instant};

use mesh_events::{Event, LeaseTimes, LeaseUpdate, LocalCause};
use mesh_protocol::name::{ThunkName, ValueName};
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::force::ThunkEvent;
use mesh_protocol::thunk::{Thunk, Usage};
use mesh_protocol::time::{Span, Time};
use mesh_protocol::wire::claim::Timeline;
use mesh_sandbox::{Exit, Outcome};

use super::saving::Speeds;
use super::{Entry, Journal, Setting, Summary, Unit};

pub(crate) const BUILD: Setting = Setting {
    unit: Unit::Thunks,
    cores: 2,
    slots: 2,
    jobs: None,
    kind: None,
    has_single_calls: false,
};
pub(crate) const LAB: PeerId = PeerId([7; 32]);

pub(crate) fn thunk() -> Arc<Thunk> {
    let json = r#"{"function": {"executable": "/f", "arguments": ["f"]}, "outputs": {"o": "/o"}}"#;
    Arc::new(Thunk::from_json(json).unwrap())
}

pub(crate) fn usage(wall_ms: u64, cpu_ms: u64) -> Usage {
    Usage {
        wall_time: Span::from_ms(wall_ms),
        cpu_time: Span::from_ms(cpu_ms),
        memory_peak_bytes: 1,
    }
}

pub(crate) fn outcome(usage: Usage) -> Outcome {
    let empty = ValueName::of(b"");
    Outcome {
        exit: Exit::Code(0),
        outputs: BTreeMap::new(),
        missing: Vec::new(),
        stdout: empty,
        stderr: empty,
        usage,
    }
}

pub(crate) fn local_call(word: &str, text: &str, process: Option<u32>) -> Event {
    Event::LocalCall {
        argv: vec![word.to_owned()],
        cause: LocalCause::Unmodelled,
        text: text.to_owned(),
        process,
    }
}

impl Journal {
    pub(crate) fn plan(&mut self, name: ThunkName, description: &str) {
        self.add(self.began, &Event::Planned(name, description.to_owned()));
    }

    pub(crate) fn reuse(&mut self, name: ThunkName) {
        self.add(self.began, &Event::Graph(ThunkEvent::Reused(name)));
    }
}

/// The life of one thunk. Times are in milliseconds.
#[derive(Clone)]
pub(crate) struct Step {
    pub(crate) planned: u64,
    pub(crate) ready: u64,
    /// Period in which [`LAB`] fetches its inputs, if that member runs it.
    pub(crate) fetch: Option<Range<u64>>,
    pub(crate) run: Range<u64>,
    pub(crate) cpu: u64,
}

impl Step {
    /// Returns one that runs here as soon as it is planned.
    pub(crate) fn here(start: u64, length: u64) -> Self {
        Self { planned: start, ready: start, fetch: None, run: start..start + length, cpu: length }
    }

    pub(crate) fn on_lab(start: u64, length: u64) -> Self {
        Self { fetch: Some(start..start), ..Self::here(start, length) }
    }

    /// Makes it ready from the beginning.
    pub(crate) fn queued(self) -> Self {
        Self { planned: 0, ready: 0, ..self }
    }
}

/// Events with their times in milliseconds, in any order.
#[derive(Default)]
pub(crate) struct Script {
    events: Vec<(u64, Event)>,
    /// Number of this machine's cores that are idle throughout.
    pub(crate) idle_cores: u64,
}

impl Script {
    pub(crate) fn of(steps: impl IntoIterator<Item = Step>) -> Self {
        let mut script = Self::default();
        for step in steps {
            script.step(step);
        }
        script
    }

    pub(crate) fn at(&mut self, time: u64, events: impl IntoIterator<Item = Event>) {
        self.events.extend(events.into_iter().map(|event| (time, event)));
    }

    pub(crate) fn plan(&mut self, time: u64) -> ThunkName {
        let name = ThunkName::of(&self.events.len().to_le_bytes());
        self.at(time, [Event::Planned(name, "cc a.c".to_owned())]);
        name
    }

    pub(crate) fn step(&mut self, Step { planned, ready, fetch, run, cpu }: Step) {
        let name = self.plan(planned);
        let at = fetch.as_ref().map(|_| LAB);
        self.at(ready, [Event::Ready(name)]);
        let trip = fetch.map(|fetch| {
            self.at(fetch.start, [Event::Sent(name, thunk(), LAB)]);
            let [granted, received] = [fetch.start, run.end].map(|ms| Time::from_us(1000 * ms));
            let [fetched, started, ended] =
                [fetch.end, run.start, run.end].map(|ms| Span::from_ms(ms - fetch.start));
            LeaseTimes {
                granted,
                received,
                settled: received,
                timeline: Timeline { arrived: granted, fetched, started, ended },
            }
        });
        self.at(run.start, [Event::Started(name, thunk(), at)]);
        let usage = usage(run.end - run.start, cpu);
        let ran = Event::Lease(LeaseUpdate::Ran { thunk: name, at, busy: usage.wall_time, trip });
        let executed = Event::Graph(ThunkEvent::Executed(name));
        self.at(
            run.end,
            [ran, Event::Ended(name, Ok(outcome(usage))), Event::Settled(name), executed],
        );
    }

    /// Adds a thunk that [`LAB`] starts at once, and that a second copy on this machine finishes.
    pub(crate) fn overtaken(&mut self, copy: Range<u64>) {
        let name = self.plan(0);
        let usage = usage(copy.end - copy.start, copy.end - copy.start);
        self.at(
            0,
            [
                Event::Ready(name),
                Event::Sent(name, thunk(), LAB),
                Event::Started(name, thunk(), Some(LAB)),
            ],
        );
        self.at(copy.start, [Event::Lease(LeaseUpdate::Speculated(name))]);
        self.at(
            copy.end,
            [
                Event::Ended(name, Ok(outcome(usage))),
                Event::Lease(LeaseUpdate::Ran {
                    thunk: name,
                    at: None,
                    busy: usage.wall_time,
                    trip: None,
                }),
                Event::Lease(LeaseUpdate::Wasted(name, Span::from_ms(copy.end))),
                Event::Settled(name),
                Event::Graph(ThunkEvent::Executed(name)),
            ],
        );
    }

    pub(crate) fn reused(&mut self, time: u64, usage: Usage, executor: &str) {
        let thunk = self.plan(time);
        self.at(
            time,
            [
                Event::Found { thunk, usage, executor: executor.to_owned() },
                Event::Graph(ThunkEvent::Reused(thunk)),
            ],
        );
    }

    /// Folds the events, each after a round trip through JSON. The session ends with the last one.
    pub(crate) fn play(mut self, setting: Setting, speeds: &mut Speeds) -> (Summary, Vec<Entry>) {
        self.events.sort_by_key(|(time, _)| *time);
        let mut now = Instant::now();
        let mut journal = Journal::new(now, setting);
        let mut entries = Vec::new();
        for (time, event) in self.events {
            now = journal.began + Duration::from_millis(time);
            journal.runs.idle = Span::from_ms(time * self.idle_cores);
            entries.extend(
                journal.add(
                    now,
                    &serde_json::from_str(&serde_json::to_string(&event).unwrap()).unwrap(),
                ),
            );
        }
        (journal.close(now, speeds), entries)
    }
}
