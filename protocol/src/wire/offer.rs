//! Offers, which requesters gossip: "I have work".
//!
//! Goals: one small message tells a worker whether it can help, and whether it has the trees that
//! the work needs; lost, repeated or reordered offers cost only time. Non-goals: naming thunks (a
//! message per task never goes through gossip), and promises: a worker that claims may find no work
//! left.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::codec::{self, CodecError, Format, Message};
use crate::limits;
use crate::name::ValueName;
use crate::thunk::{self, DeviceCounts, Isolation, Platform};
use crate::wire::claim::Capabilities;

/// Amount of work that a requester has. An empty offer withdraws the previous one.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct Offer {
    /// Sequence number. It grows with each offer of a requester, also across its restarts.
    pub number: u64,
    /// Number of thunks that are ready to run, by class.
    pub ready: BTreeMap<ResourceClass, u32>,
    /// Trees that those thunks need.
    pub trees: BTreeSet<ValueName>,
}

/// Resources that a thunk needs.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash, Serialize, Deserialize)]
pub struct ResourceClass {
    /// Platform of the thunk.
    pub platform: Platform,
    /// Number of cores that the thunk keeps busy.
    pub cores: u16,
    /// Memory in MiB, as the exponent of a power of two (rounded up); `None` if the thunk sets no
    /// limit.
    pub memory_mib_log2: Option<u8>,
    /// Weakest isolation that the thunk and its requester accept.
    pub isolation: Isolation,
    /// Devices that the thunk has for itself.
    pub devices: DeviceCounts,
}

impl ResourceClass {
    /// Stands for thunks that wait for their lost workers, and are no work for others. It fits no machine.
    pub const AWAITED: Self = Self {
        platform: Platform::X86_64Linux,
        cores: u16::MAX,
        memory_mib_log2: Some(63),
        isolation: Isolation::Bare,
        devices: DeviceCounts::NONE,
    };

    /// Returns the class of a thunk with the default limits.
    pub fn for_platform(platform: Platform) -> Self {
        Self::of(&thunk::Limits::for_platform(platform))
    }

    /// Returns the class of a thunk with these limits.
    pub fn of(limits: &thunk::Limits) -> Self {
        let mib = |bytes: u64| bytes.div_ceil(1 << 20).max(1);
        let log2 = |mib: u64| (mib - 1).bit_width() as u8;
        Self {
            platform: limits.platform,
            cores: limits.cpus,
            memory_mib_log2: limits.memory_bytes.map(|bytes| log2(mib(bytes))),
            isolation: limits.isolation,
            devices: DeviceCounts::of(&limits.devices),
        }
    }

    /// Returns the class as an offer has it. Every release reads offers, so `Bare` there also stands for `Mapped`.
    pub fn offered(self) -> Self {
        Self { isolation: self.isolation.max(Isolation::Bare), ..self }
    }

    /// Returns true if a machine may be able to run a class of an offer.
    pub fn may_fit(&self, machine: &Capabilities) -> bool {
        self.fits(&Capabilities { isolation: machine.isolation.max(Isolation::Bare), ..*machine })
    }

    /// Returns true if a machine can run the class. The number of cores does not matter: a thunk
    /// that wants more cores than the machine has gets all of them.
    pub fn fits(&self, machine: &Capabilities) -> bool {
        let memory = self
            .memory_mib_log2
            .map_or(0, |log2| 1_u64.checked_shl(log2.into()).unwrap_or(u64::MAX));
        self.platform == machine.platform
            && memory <= machine.memory_mib
            && self.isolation <= machine.isolation
            && machine.devices.include(&self.devices)
    }
}

impl Offer {
    /// Returns true if the offer has no work, and so withdraws the previous one.
    pub fn is_withdrawal(&self) -> bool {
        self.ready.is_empty()
    }
}

impl Message for Offer {
    const FORMAT: Format = Format { magic: *b"\x89MOFFER\x02", bytes_max: limits::OFFER_BYTES };

    fn check(&self) -> Result<(), CodecError> {
        let classes = self.ready.iter().all(|(class, count)| {
            *count > 0 && class.cores > 0 && class.memory_mib_log2.is_none_or(|log2| log2 < 64)
        });
        let few =
            self.ready.len() <= limits::OFFER_CLASSES && self.trees.len() <= limits::OFFER_TREES;
        codec::require(classes && few, "the offer breaks the rules of its format")
    }
}
