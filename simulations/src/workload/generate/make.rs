//! Build: many compiles, some archives, one link.

use super::{bytes, distribution_or};
use crate::config::{ConfigError, Section, Unit};
use crate::kernel::{Distribution, RandomStream};
use crate::workload::{Builder, Spec};

/// Workload of `kind = "make"`: `units` compiles, each of which reads a source file, headers and
/// the common toolchain; one archive per library; and a link of the archives.
///
/// All compiles of a library share one object with its headers. Real builds fetch more and smaller
/// files of about the same total size.
#[derive(Debug)]
pub(in crate::workload) struct Make {
    units: u32,
    libraries: u32,
    compile: Distribution,
    archive: Distribution,
    link: Distribution,
    memory: Distribution,
    source: Distribution,
    headers: Distribution,
    object: Distribution,
    toolchain: u64,
}

impl Make {
    pub(in crate::workload) fn read(section: &Section<'_>) -> Result<Self, ConfigError> {
        let units = section.integer("units", 1..=1_000_000)?;
        let compile = section.distribution("compile", Unit::Seconds)?;
        let toolchain = section.number("toolchain", Unit::Bytes, 0.0..=f64::MAX)?;
        Ok(Self {
            units: section.need("units", units, "the number of compiles")? as u32,
            libraries: section.integer("libraries", 1..=10_000)?.unwrap_or(1) as u32,
            compile: section.need("compile", compile, "seconds, or a distribution")?,
            archive: distribution_or(section, "archive", Unit::Seconds, 0.05)?,
            link: distribution_or(section, "link", Unit::Seconds, 1.0)?,
            memory: distribution_or(section, "memory", Unit::Bytes, 100e6)?,
            source: distribution_or(section, "source", Unit::Bytes, 20e3)?,
            headers: distribution_or(section, "headers", Unit::Bytes, 600e3)?,
            object: distribution_or(section, "object", Unit::Bytes, 88e3)?,
            toolchain: toolchain.unwrap_or(90.7e6) as u64,
        })
    }

    pub(in crate::workload) fn generate(&self, builder: &mut Builder, rng: &mut RandomStream) {
        let toolchain = builder.common_of_size("toolchain", self.toolchain);
        let mut archives = vec![toolchain];
        for library in 0..self.libraries {
            // The first libraries get the remaining units.
            let units =
                self.units / self.libraries + u32::from(library < self.units % self.libraries);
            let headers = builder.source(bytes(&self.headers, rng));
            let mut objects = vec![toolchain];
            let mut size = 0;
            for _ in 0..units {
                let work = self.compile.sample(rng);
                let memory = bytes(&self.memory, rng);
                let source = builder.source(bytes(&self.source, rng));
                let object = bytes(&self.object, rng);
                size += object;
                let spec = Spec { class: "compile", work_s: work, memory };
                let task = builder.task(spec, &[toolchain, headers, source], &[object]);
                objects.push(builder.output(task));
            }
            let spec = Spec { class: "archive", work_s: self.archive.sample(rng), memory: 0 };
            let task = builder.task(spec, &objects, &[size]);
            archives.push(builder.output(task));
        }
        let memory = bytes(&self.memory, rng);
        let spec = Spec { class: "link", work_s: self.link.sample(rng), memory };
        let program = bytes(&self.object, rng) * u64::from(self.units) / 2;
        builder.task(spec, &archives, &[program]);
    }
}
