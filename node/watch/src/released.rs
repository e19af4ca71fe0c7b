//! Released names of items that have been renamed. Our own code does not use them.

use std::io;
use std::os::fd::OwnedFd;

use crate::Listener;
pub use crate::{output_pump as output_relay, proxied_calls as relayed_calls};

/// Released name of [`crate::notify::proxy`].
pub mod relay {
    pub use crate::notify::proxy::{ProxyMessage as RelayMessage, *};
}

#[doc(hidden)]
impl Listener {
    pub fn of_relay(descriptor: OwnedFd) -> io::Result<Self> {
        Self::of_proxy(descriptor)
    }
}
