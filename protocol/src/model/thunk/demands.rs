//! Demands of a thunk on the machine that runs it: isolation and devices.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::limits;
use crate::typed::choice::{self, UnknownPolicy};

/// Strength of the separation between a job and its machine. The order of the variants is part of released formats.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Isolation {
    /// A root directory and a user of its own, and a filter of system calls.
    Bare,
    /// The same with Landlock. The container around the node protects the host.
    Container,
    /// Namespaces of its own, and a filter of system calls.
    Sandbox,
    /// None: only its paths are mapped to a directory, and the platform around a temporary node protects the host. It is
    /// the weakest level. A thunk cannot name it.
    Mapped,
}

impl Isolation {
    /// All levels with their names.
    pub const ALL: [(&'static str, Self); 4] = [
        ("bare", Self::Bare),
        ("container", Self::Container),
        ("sandbox", Self::Sandbox),
        ("mapped", Self::Mapped),
    ];
}

/// The weakest comes first.
impl Ord for Isolation {
    fn cmp(&self, other: &Self) -> Ordering {
        let rank = |it: &Self| (*it != Self::Mapped, *it as u8);
        rank(self).cmp(&rank(other))
    }
}

impl PartialOrd for Isolation {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for Isolation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(Self::ALL[*self as usize].0)
    }
}

impl FromStr for Isolation {
    type Err = UnknownPolicy;

    fn from_str(name: &str) -> Result<Self, UnknownPolicy> {
        choice::find(&Self::ALL, name)
    }
}

/// Numbers of devices, by `KIND@DRIVER`. The kind is that of the Container Device Interface, such as
/// `nvidia.com/gpu`. The driver is a hash of the files that come with the devices.
pub type Devices = BTreeMap<String, u16>;

/// Returns true if there are few kinds, each with a driver and at least one device.
pub fn are_valid_devices(devices: &Devices) -> bool {
    let is_word = |word: &str| {
        !word.is_empty()
            && word.bytes().all(|it| it.is_ascii_alphanumeric() || b"._-".contains(&it))
    };
    let is_valid = |(name, count): (&String, &u16)| {
        let Some((kind, driver)) = name.split_once('@') else { return false };
        let Some((vendor, class)) = kind.split_once('/') else { return false };
        *count > 0
            && name.len() <= limits::DEVICE_NAME_BYTES
            && [vendor, class, driver].into_iter().all(is_word)
    };
    devices.len() <= limits::DEVICE_KINDS && devices.iter().all(is_valid)
}

/// [`Devices`] in a few bytes, for offers and claims. Kinds are hashed; a collision costs one failed lease.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Hash, Serialize, Deserialize)]
pub struct DeviceCounts([(u32, u16); limits::DEVICE_KINDS]);

impl DeviceCounts {
    /// No devices.
    pub const NONE: Self = Self([(0, 0); limits::DEVICE_KINDS]);

    /// Summarises the first [`limits::DEVICE_KINDS`] kinds.
    pub fn of(devices: &Devices) -> Self {
        let mut counts = Self::NONE;
        for (entry, (name, count)) in counts.0.iter_mut().zip(devices) {
            let [a, b, c, d, ..] = *blake3::hash(name.as_bytes()).as_bytes();
            *entry = (u32::from_le_bytes([a, b, c, d]), *count);
        }
        counts
    }

    /// Returns true if there are at least the wanted devices of each kind.
    pub fn include(&self, wanted: &Self) -> bool {
        wanted.0.iter().all(|(kind, count)| *count == 0 || *count <= self.count(*kind))
    }

    /// Returns the devices that are left when those in `used` are taken.
    pub fn without(self, used: &Self) -> Self {
        Self(self.0.map(|(kind, count)| (kind, count.saturating_sub(used.count(kind)))))
    }

    fn count(&self, kind: u32) -> u16 {
        self.0.iter().find(|(known, _)| *known == kind).map_or(0, |(_, count)| *count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn devices(all: &[(&str, u16)]) -> Devices {
        all.iter().map(|(name, count)| ((*name).to_owned(), *count)).collect()
    }

    #[test]
    fn devices_need_a_kind_a_driver_and_a_number() {
        assert!(are_valid_devices(&devices(&[("nvidia.com/gpu@0af3", 2)])));
        for wrong in [("a/b", 1), ("gpu@1", 1), ("a/b@", 1), ("a/b@1", 0), ("a/b@\u{1b}", 1)] {
            assert!(!are_valid_devices(&devices(&[wrong])), "{wrong:?}");
        }
    }

    #[test]
    fn devices_are_counted_by_kind_and_driver() {
        let counts = |all| DeviceCounts::of(&devices(all));
        let (machine, one) =
            (counts(&[("a/fpga@1", 1), ("a/gpu@1", 2)]), counts(&[("a/gpu@1", 1)]));
        assert!(machine.without(&one).include(&one));
        assert!(!machine.without(&one).without(&one).include(&one));
        assert!(!machine.include(&counts(&[("a/gpu@2", 1)])));
        assert!(DeviceCounts::NONE.include(&DeviceCounts::NONE));
    }
}
