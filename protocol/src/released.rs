//! Released names of items that have been renamed. Our own code does not use them.

use crate::membership::{Registry, SigningKey};
use crate::overlay::differences::Fingerprint;
use crate::peer::PeerId;
use crate::sched::forwarding::{ForwarderEnd, Lines};
use crate::time::Time;
use crate::wire::admission::Conviction;

pub(crate) mod admission {
    pub use crate::wire::admission::Conviction as Verdict;
}

pub(crate) mod reach {
    pub use crate::reach::Finding as Verdict;
}

pub(crate) mod sched {
    /// Released name of [`crate::sched::forwarding`].
    pub mod relay {
        pub use crate::sched::forwarding::{ForwarderEnd as RelayEnd, *};
    }
}

pub(crate) mod wire {
    pub use crate::wire::forwarding as relay;
}

#[doc(hidden)]
impl<K: SigningKey> Registry<K> {
    pub fn verdicts(&self) -> impl Iterator<Item = &Conviction> {
        self.convictions()
    }

    pub fn with_verdicts(self, convictions: Vec<Conviction>) -> Self {
        self.with_convictions(convictions)
    }

    pub fn learn_verdict(&mut self, conviction: &Conviction) -> bool {
        self.learn_conviction(conviction)
    }
}

#[doc(hidden)]
impl Fingerprint {
    pub fn of_verdict(conviction: &Conviction) -> Self {
        Self::of_conviction(conviction)
    }
}

#[doc(hidden)]
impl Lines {
    pub fn record_relay(&mut self, now: Time, forwarder: PeerId, end: ForwarderEnd) {
        self.record_forwarder(now, forwarder, end);
    }
}
