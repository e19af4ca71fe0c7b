//! Evidence that this machine stays on, by which other members choose the keepers of jobs and of results.

use std::time::Duration;

use mesh_protocol::sched::failover::Steadiness;
use rustix::time::{ClockId, clock_gettime};
use tokio::time::Instant;

/// Returns the evidence for a node that has started at this time.
pub fn since(started: Instant) -> Steadiness {
    let read = |clock| Duration::try_from(clock_gettime(clock)).unwrap_or_default();
    // Only the first of these clocks runs during a suspend.
    let suspended = read(ClockId::Boottime).saturating_sub(read(ClockId::Monotonic));
    let sleeps = has_battery() || suspended > Duration::from_secs(10);
    Steadiness { sleeps, uptime: started.elapsed().into() }
}

/// Returns true if this machine has a battery. Those of mice and pens have the scope `Device`.
fn has_battery() -> bool {
    let mut supplies = std::fs::read_dir("/sys/class/power_supply").into_iter().flatten().flatten();
    supplies.any(|supply| {
        let read = |file| std::fs::read_to_string(supply.path().join(file)).unwrap_or_default();
        read("type").trim() == "Battery" && read("scope").trim() != "Device"
    })
}
