//! Checks that workload, platform and engine of a scenario suit each other.

use super::{Kind, Workload};
use crate::config::{ConfigError, Section};
use crate::input::Notes;
use crate::platform::Platform;

impl Workload {
    /// Adapts the workload and the platform to each other, with warnings. Returns an error for what
    /// the engine cannot simulate.
    pub(crate) fn fit(
        &mut self,
        platform: &mut Platform,
        is_protocol: bool,
        root: &Section<'_>,
    ) -> Result<(), ConfigError> {
        let refuse = |what: &str| {
            Err(root.wrong(
                "fidelity",
                format_args!("the protocol does not support {what}"),
                "fast, flow",
            ))
        };
        let mut notes = Notes::default();
        for part in &mut self.parts {
            match &mut part.kind {
                Kind::Jobs(_) if is_protocol => return refuse("batch jobs"),
                Kind::Jobs(jobs) => {
                    jobs.fit(platform, &mut notes)
                        .map_err(|problem| root.wrong("workload", problem, ""))?;
                }
                Kind::Workflow(workflow) => {
                    workflow.fit(platform, if is_protocol { 1 } else { u32::MAX }, &mut notes)
                }
                _ => {}
            }
        }
        notes.into_warnings().into_iter().for_each(|warning| root.warn("workload", warning));
        if is_protocol && platform.simgrid.speeds.iter().any(Option::is_some) {
            return refuse("speed profiles");
        }
        let routes = platform.simgrid.routes.as_ref().filter(|_| !self.is_batch());
        if let Some(routes) = routes.filter(|_| is_protocol || self.has_data()) {
            routes.warnings().iter().for_each(|warning| root.warn("platform", warning));
        }
        Ok(())
    }

    fn has_data(&self) -> bool {
        self.build(1).is_ok_and(|graph| graph.objects().iter().any(|object| object.bytes > 0))
    }

    /// Returns whether the workload consists of batch jobs, which request a run time and have no
    /// user's host.
    pub(crate) fn is_batch(&self) -> bool {
        self.kinds().any(|kind| matches!(kind, Kind::Jobs(_)))
    }

    /// Returns whether tasks may use several cores.
    pub(crate) fn has_wide_tasks(&self) -> bool {
        self.is_batch()
            || self.kinds().any(|kind| matches!(kind, Kind::Workflow(it) if it.has_wide_tasks()))
    }

    /// Returns the time of the last arrival that a file records, in seconds.
    pub(crate) fn recorded_s(&self) -> f64 {
        if let Some(Kind::Jobs(jobs)) = self.kinds().next() { jobs.last_arrival_s() } else { 0.0 }
    }

    fn kinds(&self) -> impl Iterator<Item = &Kind> {
        self.parts.iter().map(|part| &part.kind)
    }
}
