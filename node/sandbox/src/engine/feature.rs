//! The features that the probe tests, and their names in its results.

/// A feature that an engine needs.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Feature {
    /// `CLONE_NEWUSER`.
    UserNamespaces,
    /// `CLONE_NEWNS`.
    MountNamespaces,
    /// `CLONE_NEWPID`.
    ProcessNamespaces,
    /// `CLONE_NEWNET`.
    NetworkNamespaces,
    /// `CLONE_NEWIPC`.
    IpcNamespaces,
    /// `CLONE_NEWUTS`.
    HostNamespaces,
    /// `CLONE_NEWCGROUP`.
    CgroupNamespaces,
    /// Mounting a tmpfs.
    Tmpfs,
    /// Mounting an overlay.
    Overlays,
    /// Mounting a `/proc` of its own.
    Proc,
    /// Bringing up the loopback interface.
    Loopback,
    /// Filters of seccomp.
    Filters,
    /// User notification of seccomp.
    Notification,
    /// Adjusting `oom_score_adj`.
    OomScores,
    /// Setting the host name.
    HostName,
    /// Changing from root to an ordinary user.
    DropRoot,
    /// The whole engine of namespaces.
    Sandbox,
    /// The whole container engine.
    Container,
}

const NAMES: [(Feature, &str); 18] = [
    (Feature::UserNamespaces, "user namespaces"),
    (Feature::MountNamespaces, "mount namespaces"),
    (Feature::ProcessNamespaces, "process namespaces"),
    (Feature::NetworkNamespaces, "network namespaces"),
    (Feature::IpcNamespaces, "ipc namespaces"),
    (Feature::HostNamespaces, "host name namespaces"),
    (Feature::CgroupNamespaces, "control group namespaces"),
    (Feature::Tmpfs, "file systems in memory"),
    (Feature::Overlays, "overlays"),
    (Feature::Proc, "a private /proc"),
    (Feature::Loopback, "loopback"),
    (Feature::Filters, "system call filters"),
    (Feature::Notification, "system call notification"),
    (Feature::OomScores, "memory scores"),
    (Feature::HostName, "a host name"),
    (Feature::DropRoot, "stop being root"),
    (Feature::Sandbox, "a whole sandbox"),
    (Feature::Container, "the container engine"),
];

impl Feature {
    /// Returns its name in a [`ProbeResult`](super::ProbeResult), which people read too.
    pub fn name(self) -> &'static str {
        NAMES.iter().find(|(it, _)| *it == self).map_or("", |(_, name)| name)
    }

    /// Returns the feature with this name.
    pub fn named(name: &str) -> Option<Self> {
        NAMES.iter().find(|(_, it)| *it == name).map(|(feature, _)| *feature)
    }
}
