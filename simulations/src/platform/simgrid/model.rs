//! Parts of a platform that follow SimGrid, and its models of TCP.

use std::sync::Arc;

use super::Routes;
use crate::config::{ConfigError, Section, Unit};
use crate::platform::Profile;

/// Parts of a platform that follow SimGrid's models.
#[derive(Clone, Debug, Default)]
pub struct SimGrid {
    /// Routes of a platform file, which replace the links of the groups.
    pub(crate) routes: Option<Arc<Routes>>,
    /// Model of TCP; `None` for equal shares.
    pub(crate) tcp: Option<Tcp>,
    /// Share of their speed that the hosts of each group have over time; empty without a file.
    pub(crate) speeds: Vec<Option<Arc<Profile>>>,
}

/// Flow model of TCP, in which a transfer's share of a link is inversely proportional to its
/// latency.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Tcp {
    /// Bytes in flight per round trip; infinite if unlimited.
    pub(crate) window: f64,
    /// True if acknowledgements use bandwidth on the way back.
    pub(crate) cross_traffic: bool,
    pub(crate) latency_factor: f64,
    pub(crate) bandwidth_factor: f64,
    /// Bytes whose time on each link counts as latency when shares are computed.
    pub(crate) queued_bytes: f64,
}

impl Tcp {
    /// Model of Casanova and Marchal (2002), with the defaults of SimGrid.
    const CM02: Self = Self {
        window: 4_194_304.0,
        cross_traffic: true,
        latency_factor: 1.0,
        bandwidth_factor: 1.0,
        queued_bytes: 0.0,
    };
    /// SimGrid's default model, which corrects CM02 by measured factors.
    const LV08: Self = Self {
        latency_factor: 13.01,
        bandwidth_factor: 0.97,
        queued_bytes: 20_537.0,
        ..Self::CM02
    };

    /// Reads the keys of `[platform]` that select the model.
    pub(crate) fn read(section: &Section<'_>) -> Result<Option<Self>, ConfigError> {
        let models = [("max-min", None), ("cm02", Some(Self::CM02)), ("lv08", Some(Self::LV08))];
        let Some(model) = section.choice("network", &models)?.flatten() else {
            return match ["window", "cross_traffic"].into_iter().find(|key| section.has(key)) {
                Some(key) => Err(section.wrong(
                    key,
                    "without a model of TCP",
                    "only with network = \"cm02\" or \"lv08\"",
                )),
                None => Ok(None),
            };
        };
        let window = section.number("window", Unit::Bytes, 0.0..=f64::MAX)?.unwrap_or(model.window);
        Ok(Some(Self {
            window: if window > 0.0 { window } else { f64::INFINITY },
            cross_traffic: section.bool("cross_traffic")?.unwrap_or(model.cross_traffic),
            ..model
        }))
    }
}
