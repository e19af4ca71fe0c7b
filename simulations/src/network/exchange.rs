//! Data that the processes of one parallel job exchange.

use foldhash::HashMap;

use super::Topology;
use crate::platform::{HostId, Hosts};

/// Transfers that start together on an idle network, and end together. The busiest link determines
/// their time, as for the parallel tasks of SimGrid (model `ptask_L07`).
#[derive(Debug, Default)]
pub(crate) struct Exchange {
    /// Bytes on each shared link.
    loads: HashMap<usize, f64>,
    /// Latency of the longest route, in seconds.
    pub(crate) latency_s: f64,
    /// Seconds that the busiest link needs.
    pub(crate) busy_s: f64,
}

impl Exchange {
    /// Adds a transfer. Returns an error if there is no route for it.
    pub(crate) fn add(
        &mut self,
        (topology, hosts): (&Topology, &Hosts),
        from: HostId,
        to: HostId,
        bytes: f64,
    ) -> Result<(), String> {
        let mut latency_s = 0.0;
        let distance_s = topology.walk(hosts, from, to, |link| {
            let load = self.loads.entry(link).or_default();
            *load = if topology.is_shared[link] { *load + bytes } else { load.max(bytes) };
            self.busy_s = self.busy_s.max(*load / topology.bandwidth[link]);
            latency_s += topology.latencies_s[link];
        });
        let distance_s =
            distance_s.ok_or_else(|| topology.explain(hosts, from, to).unwrap_or_default())?;
        self.latency_s = self.latency_s.max(latency_s + distance_s);
        Ok(())
    }
}
