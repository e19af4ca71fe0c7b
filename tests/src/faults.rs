//! Faults that begin and end at random, drawn from a seed.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use crate::{Random, TestMesh, name};

/// Maximum time between two changes, unless a test sets another.
const PAUSE_MS_MAX: u64 = 800;

/// A fault of a node.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// Killed with `kill -9`, and started again when the fault ends.
    Killed,
    /// Killed with `kill -9`, and started again at once.
    Restarted,
    /// Interrupted with `SIGINT`, and started again when the fault ends.
    Interrupted,
    /// Stopped with `SIGSTOP` until the fault ends: its connections stay open and silent.
    Frozen,
    /// Partitioned from the others, together with all nodes that have this fault: frames are lost silently.
    CutOff,
    /// Unplugged: the interface has no carrier.
    Unplugged,
    /// This percentage of frames is lost, in each direction.
    Lossy(u32),
    /// Frames are delayed by this many milliseconds, in each direction.
    Slow(u32),
    /// Shut down regularly, and started again when the fault ends.
    Stopped,
    /// Frozen and unplugged, like a laptop whose lid is closed.
    Suspended,
    /// Moved to another address, and back when the fault ends.
    Moved,
    /// The link carries this number of megabits per second.
    Narrow(u32),
    /// `mesh gc --clear` removes all objects that are not in use.
    Collected,
}

impl Fault {
    /// The kinds of faults that suit pauses of less than a second.
    pub const ALL: [Self; 8] = [
        Self::Killed,
        Self::Restarted,
        Self::Interrupted,
        Self::Frozen,
        Self::CutOff,
        Self::Unplugged,
        Self::Lossy(5),
        Self::Slow(50),
    ];

    fn begin(self, members: &mut TestMesh, number: usize) {
        match self {
            Self::Killed => members.take(number).kill(),
            Self::Restarted => {
                members.take(number).kill();
                members.start(number);
            }
            Self::Interrupted => members.node(number).ask_to_end(),
            Self::Frozen => members.node(number).freeze(),
            Self::CutOff => {}
            Self::Unplugged => members.network().unplug(number),
            Self::Lossy(percent) => members.network().lose(number, percent),
            Self::Slow(milliseconds) => drop(members.network().delay(number, milliseconds)),
            Self::Stopped => members.take(number).interrupt(),
            Self::Suspended => {
                members.node(number).freeze();
                members.network().unplug(number);
            }
            Self::Moved => members.network().move_host(number, true),
            Self::Narrow(megabits) => members.network().limit_rate(number, megabits),
            Self::Collected => drop(members.home(number).ok(["gc", "--clear"])),
        }
    }

    fn end(self, members: &mut TestMesh, number: usize) {
        match self {
            Self::Killed | Self::Stopped => members.start(number),
            Self::Restarted | Self::CutOff | Self::Collected => {}
            Self::Interrupted => {
                // Its shutdown may still be running.
                members.take(number).kill();
                members.start(number);
            }
            Self::Frozen => members.node(number).thaw(),
            Self::Unplugged => members.network().plug(number),
            Self::Lossy(_) => members.network().lose(number, 0),
            Self::Slow(_) => drop(members.network().delay(number, 0)),
            Self::Suspended => {
                members.node(number).thaw();
                members.network().plug(number);
            }
            Self::Moved => members.network().move_host(number, false),
            Self::Narrow(_) => members.network().lift_rate(number),
        }
    }
}

/// Random faults of some nodes. The seed determines the faults and their times; the progress of the nodes at
/// these times depends on the machine.
#[derive(Debug)]
pub struct Chaos {
    random: Random,
    victims: Vec<usize>,
    faults: Vec<Fault>,
    current: BTreeMap<usize, Fault>,
    /// Number of nodes that have no fault at any time.
    spared: usize,
    pause_ms_max: u64,
    started: Instant,
}

impl Chaos {
    /// Creates faults of the kinds in [`Fault::ALL`] for these nodes. At any time, at least one of the nodes has none.
    pub fn new(random: Random, victims: Vec<usize>) -> Self {
        let (faults, current) = (Fault::ALL.to_vec(), BTreeMap::new());
        Self {
            random,
            victims,
            faults,
            current,
            spared: 1,
            pause_ms_max: PAUSE_MS_MAX,
            started: Instant::now(),
        }
    }

    /// Restricts the faults to these kinds.
    #[must_use]
    pub fn of(mut self, faults: &[Fault]) -> Self {
        self.faults = faults.to_vec();
        self
    }

    /// Sets the maximum time between two changes, and the number of nodes that have no fault at any time.
    #[must_use]
    pub fn paced(self, pause_ms_max: u64, spared: usize) -> Self {
        Self { pause_ms_max, spared, ..self }
    }

    /// Returns the present fault of a node.
    pub fn fault_of(&self, number: usize) -> Option<Fault> {
        self.current.get(&number).copied()
    }

    /// Returns the time until the next change.
    pub fn pause(&mut self) -> Duration {
        Duration::from_millis(self.random.below(self.pause_ms_max))
    }

    /// Begins or ends one fault.
    #[track_caller]
    pub fn step(&mut self, members: &mut TestMesh) {
        let number = *self.random.choose(&self.victims);
        let fault = *self.random.choose(&self.faults);
        if let Some(fault) = self.current.remove(&number) {
            self.note(number, fault, "ends");
            self.cut_off(members);
            fault.end(members, number);
        } else if self.current.len() + self.spared < self.victims.len() {
            self.note(number, fault, "begins");
            if !matches!(fault, Fault::Restarted | Fault::Collected) {
                self.current.insert(number, fault);
            }
            self.cut_off(members);
            fault.begin(members, number);
        }
    }

    /// Ends all faults.
    #[track_caller]
    pub fn end(mut self, members: &mut TestMesh) {
        for (number, fault) in std::mem::take(&mut self.current) {
            self.cut_off(members);
            fault.end(members, number);
        }
    }

    fn cut_off(&self, members: &mut TestMesh) {
        let cut_off = self.current.iter().filter(|(_, fault)| **fault == Fault::CutOff);
        let cut_off: Vec<usize> = cut_off.map(|(number, _)| *number).collect();
        members.network().partition(&cut_off);
    }

    fn note(&self, number: usize, fault: Fault, what: &str) {
        let ms = self.started.elapsed().as_millis();
        eprintln!("{ms:>6} ms: {}: {fault:?} {what}", name(number));
    }
}
