//! Bag of independent tasks.

use super::{bytes, distribution_or};
use crate::config::{ConfigError, Section, Unit};
use crate::kernel::{Distribution, RandomStream};
use crate::workload::{Builder, Spec};

/// Workload of `kind = "bag"`.
#[derive(Debug)]
pub(in crate::workload) struct Bag {
    tasks: u32,
    work: Distribution,
    memory: Distribution,
    input: Distribution,
    output: Distribution,
    common: u64,
}

impl Bag {
    pub(in crate::workload) fn read(section: &Section<'_>) -> Result<Self, ConfigError> {
        let work = section.distribution("work", Unit::Seconds)?;
        Ok(Self {
            tasks: section.integer("tasks", 1..=16_000_000)?.unwrap_or(1) as u32,
            work: section.need("work", work, "seconds of each task, or a distribution")?,
            memory: distribution_or(section, "memory", Unit::Bytes, 0.0)?,
            input: distribution_or(section, "input", Unit::Bytes, 0.0)?,
            output: distribution_or(section, "output", Unit::Bytes, 0.0)?,
            common: section.number("common", Unit::Bytes, 0.0..=f64::MAX)?.unwrap_or(0.0) as u64,
        })
    }

    /// Returns the number of tasks.
    pub(in crate::workload) fn len(&self) -> usize {
        self.tasks as usize
    }

    pub(in crate::workload) fn generate(&self, builder: &mut Builder, rng: &mut RandomStream) {
        let common = (self.common > 0).then(|| builder.common_of_size("common", self.common));
        for _ in 0..self.tasks {
            let work = self.work.sample(rng);
            let memory = bytes(&self.memory, rng);
            let input = bytes(&self.input, rng);
            let output = bytes(&self.output, rng);
            let own = (input > 0).then(|| builder.source(input));
            let inputs: Vec<_> = common.into_iter().chain(own).collect();
            let outputs: &[u64] = if output > 0 { &[output] } else { &[] };
            builder.task(Spec { class: "task", work_s: work, memory }, &inputs, outputs);
        }
    }
}
