//! Options with which a simulator drives the machines of a member.

/// Options for a simulator, whose streams and gossip lose nothing.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Simulation {
    /// True if the member sends no heartbeats and expects none. The driver reports workers that are
    /// [gone](super::lease::Input::Silent), and calls [`handle_timeout`](super::member::Member::handle_timeout) before any input of the same
    /// microsecond.
    pub is_quiet: bool,
    /// True if the member keeps an offer until it is withdrawn, so that the driver may omit repetitions.
    pub keeps_offers: bool,
    /// True if the driver places every ready thunk, with [`Place`](super::lease::Input::Place).
    pub is_directed: bool,
}
