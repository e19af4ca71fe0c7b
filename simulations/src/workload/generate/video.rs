//! Video encoding with a serial rebase chain, in the shape of ExCamera (Fouladi et al., NSDI 2017,
//! figure 4).

use super::{bytes, distribution_or};
use crate::config::{ConfigError, Section, Unit};
use crate::kernel::{Distribution, RandomStream};
use crate::workload::{Builder, ObjectId, Spec};

/// Workload of `kind = "video"`: every chunk is encoded independently, and its final state is
/// decoded. The next chunk is encoded again with that state. Within a batch, each chunk is rebased
/// on the previous one.
#[derive(Debug)]
pub(in crate::workload) struct Video {
    chunks: u32,
    batch: u32,
    encode: Distribution,
    decode: Distribution,
    given: Distribution,
    rebase: Distribution,
    raw: Distribution,
    coded: Distribution,
    state: Distribution,
    tools: u64,
}

impl Video {
    pub(in crate::workload) fn read(section: &Section<'_>) -> Result<Self, ConfigError> {
        let chunks = section.integer("chunks", 1..=1_000_000)?;
        let tools = section.number("tools", Unit::Bytes, 0.0..=f64::MAX)?;
        Ok(Self {
            chunks: section.need("chunks", chunks, "the number of chunks")? as u32,
            batch: section.integer("batch", 1..=1_000_000)?.unwrap_or(16) as u32,
            encode: distribution_or(section, "encode", Unit::Seconds, 10.0)?,
            decode: distribution_or(section, "decode", Unit::Seconds, 0.3)?,
            given: distribution_or(section, "given", Unit::Seconds, 2.0)?,
            rebase: distribution_or(section, "rebase", Unit::Seconds, 1.0)?,
            raw: distribution_or(section, "raw", Unit::Bytes, 8e6)?,
            coded: distribution_or(section, "coded", Unit::Bytes, 200e3)?,
            state: distribution_or(section, "state", Unit::Bytes, 1.4e6)?,
            tools: tools.unwrap_or(8.3e6) as u64,
        })
    }

    pub(in crate::workload) fn generate(&self, builder: &mut Builder, rng: &mut RandomStream) {
        let tools = builder.common_of_size("encoder", self.tools);
        let mut chunks = Vec::with_capacity(self.chunks as usize);
        // States of the previous chunk in the current batch: as encoded independently, and as
        // rebased.
        let mut before: Option<(ObjectId, ObjectId)> = None;
        for n in 0..self.chunks {
            if n % self.batch == 0 {
                before = None;
            }
            let (coded, states) = self.chunk(tools, before, builder, rng);
            chunks.push(coded);
            before = Some(states);
        }
        let spec = Spec { class: "concat", work_s: 0.1, memory: 0 };
        let whole = (self.coded.mean() * f64::from(self.chunks)) as u64;
        builder.task(spec, &chunks, &[whole]);
    }

    /// Adds the tasks of a chunk. Returns the coded chunk and its states.
    fn chunk(
        &self,
        tools: ObjectId,
        before: Option<(ObjectId, ObjectId)>,
        builder: &mut Builder,
        rng: &mut RandomStream,
    ) -> (ObjectId, (ObjectId, ObjectId)) {
        let raw = builder.source(bytes(&self.raw, rng));
        let coded = bytes(&self.coded, rng);
        let state = bytes(&self.state, rng);
        let spec = |class, work| Spec { class, work_s: work, memory: 0 };
        let encode = spec("encode", self.encode.sample(rng));
        let alone = builder.task(encode, &[tools, raw], &[coded]);
        let alone = builder.output(alone);
        let decode = spec("decode", self.decode.sample(rng));
        let decoded = builder.task(decode, &[tools, alone], &[state]);
        let decoded = builder.output(decoded);
        let (given, rebase) = (self.given.sample(rng), self.rebase.sample(rng));
        let Some((alone_before, rebased_before)) = before else {
            return (alone, (decoded, decoded));
        };
        let inputs = [tools, raw, alone_before];
        let given = builder.task(spec("encode-given", given), &inputs, &[coded]);
        let inputs = [tools, raw, builder.output(given), rebased_before];
        let rebased = builder.task(spec("rebase", rebase), &inputs, &[coded, state]);
        let rebased = builder.output(rebased);
        (rebased, (decoded, ObjectId(rebased.0 + 1)))
    }
}
