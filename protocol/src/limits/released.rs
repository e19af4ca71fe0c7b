//! Released names of items that have been renamed, or no longer have an effect. Our own code does not use them.

pub use super::{
    CONVICTIONS_KEPT as VERDICTS_KEPT, CONVICTIONS_PER_JUDGE as VERDICTS_PER_JUDGE,
    FORWARDERS_AVOIDED as RELAYS_AVOIDED, FORWARDING_ANNOUNCED as RELAY_ANNOUNCED,
    FORWARDING_ASK_BYTES as RELAY_ASK_BYTES, FORWARDING_ATTEMPTS as RELAY_ATTEMPTS,
    FORWARDING_BYTES_MIN as RELAY_BYTES_MIN, FORWARDING_NOTICE as RELAY_NOTICE,
    FORWARDING_OBJECT_BYTES as RELAY_OBJECT_BYTES, FORWARDING_PAUSE as RELAY_PAUSE,
    FORWARDING_RANGES as RELAY_RANGES, FORWARDING_RECEIVERS as RELAY_RECEIVERS,
    FORWARDING_SETTLED as RELAY_SETTLED,
};
use crate::time::Span;

/// Waiting time in a worker's queue after which release 0.3.0 moved a lease to an idle slot.
pub const LEASE_STALE: Span = Span::from_ms(120);

/// Part of a batch's run time that second copies could waste in release 0.3.0, as a divisor.
pub const COPY_BUDGET_DIVISOR: u64 = 25;

/// Run time that they could waste however small the batch was.
pub const COPY_BUDGET_MIN: Span = Span::from_s(20);
