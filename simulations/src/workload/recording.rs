//! Recorded builds: measured times and memory of all tool calls, with assumed dependencies and
//! sizes.
//!
//! A recording contains the order, the cost and the output of each call, but not its inputs. The
//! reader assumes:
//!
//! - A compile, or an unknown tool, reads the toolchain, its source, and one object with the
//!   headers of the source's directory. It depends on no other call.
//! - Consecutive `ar` calls without a compile between them share the object files that are in no
//!   archive yet evenly, in the recorded order.
//! - `ranlib` reads the latest archive without an index, `strip` the previous link.
//! - A link reads all earlier archives, and all object files that are in none. This is more than in
//!   reality if a build links several programs.

use std::path::Path;

use serde::Deserialize;

use super::generate::{bytes, distribution_or};
use super::{Builder, ObjectId, Spec};
use crate::config::{ConfigError, Section, Unit};
use crate::input::{Notes, read_columns, read_text};
use crate::kernel::{Distribution, RandomStream};
use crate::limits::INPUT_BYTES_MAX;

/// Workload of `kind = "recording"`.
#[derive(Debug)]
pub struct Recording {
    calls: Vec<Call>,
    toolchain: u64,
    source: Distribution,
    headers: Distribution,
    object: Distribution,
}

#[derive(Debug, Deserialize)]
struct Call {
    kind: String,
    source: String,
    output: String,
    cpu_s: f64,
    max_rss_kib: u64,
}

/// Recordings that are part of the crate.
const BUILTIN: [(&str, &str); 3] = [
    ("redis", include_str!("../../data/build-traces/redis.csv")),
    ("ninja", include_str!("../../data/build-traces/ninja.csv")),
    ("ffmpeg", include_str!("../../data/build-traces/ffmpeg.csv")),
];

/// Sizes of FFmpeg's 1,729 object files: median 88 KB, 213 MB in total.
const OBJECTS: Distribution = Distribution::LogNormal { mean: 123e3, cv: 0.98 };

impl Recording {
    pub(super) fn read(section: &Section<'_>) -> Result<Self, ConfigError> {
        let form = "a CSV file with the columns kind, source, output, cpu_s, max_rss_kib";
        let calls = match section.load("file", form, Self::open)? {
            Some(calls) => calls,
            None => {
                let text = section.choice("build", &BUILTIN)?;
                let names = BUILTIN.map(|(name, _)| name).join(", ");
                let text = section.need("build", text, &format!("{names}; or the key file"))?;
                parse(text, &mut Notes::default())
                    .map_err(|problem| section.wrong("build", problem, ""))?
            }
        };
        let toolchain = section.number("toolchain", Unit::Bytes, 0.0..=f64::MAX)?;
        Ok(Self {
            calls,
            toolchain: toolchain.unwrap_or(90.7e6) as u64,
            source: distribution_or(section, "source", Unit::Bytes, 20e3)?,
            headers: distribution_or(section, "headers", Unit::Bytes, 600e3)?,
            object: section.distribution("object", Unit::Bytes)?.unwrap_or(OBJECTS),
        })
    }

    fn open(path: &Path, notes: &mut Notes) -> Result<Vec<Call>, String> {
        parse(&read_text(path, INPUT_BYTES_MAX)?, notes)
    }

    pub(super) fn generate(&self, builder: &mut Builder, rng: &mut RandomStream) {
        let mut made = Made::default();
        for (at, call) in self.calls.iter().enumerate() {
            let toolchain = builder.common_of_size("toolchain", self.toolchain);
            let (mut inputs, size) = match call.kind.as_str() {
                "ar" => {
                    let objects = made.remove_loose(sharers(&self.calls[at..]));
                    let size = objects.iter().map(|(_, bytes)| bytes).sum();
                    (objects.into_iter().map(|(object, _)| object).collect(), size)
                }
                "ranlib" => {
                    made.remove_plain_archive().map_or((Vec::new(), 0), |(a, size)| (vec![a], size))
                }
                "link" | "compile-link" => {
                    let all = made.indexed.iter().chain(&made.plain).chain(&made.loose);
                    let size: u64 = all.clone().map(|(_, bytes)| bytes).sum();
                    (all.map(|(object, _)| *object).collect(), size / 2)
                }
                "strip" => made.linked.map_or((Vec::new(), 0), |(l, size)| (vec![l], size / 4)),
                _ => self.leaf(call, &mut made, builder, rng),
            };
            inputs.push(toolchain);
            let memory = call.max_rss_kib.saturating_mul(1024);
            let spec = Spec { class: &call.kind, work_s: call.cpu_s, memory };
            let outputs = [size];
            let task = builder.task(spec, &inputs, if size > 0 { &outputs } else { &[] });
            builder.name(task, if call.output.is_empty() { &call.source } else { &call.output });
            if size > 0 {
                made.add(&call.kind, builder.output(task), size);
            }
        }
    }

    /// Returns the inputs of a call that depends on no other, and the size of its output.
    fn leaf(
        &self,
        call: &Call,
        made: &mut Made,
        builder: &mut Builder,
        rng: &mut RandomStream,
    ) -> (Vec<ObjectId>, u64) {
        let directory = call.source.rsplit_once('/').map_or("", |(directory, _)| directory);
        let known = made.headers.iter().find(|(name, _)| name == directory);
        let headers = match known {
            Some(&(_, object)) => object,
            None => {
                let object = builder.source(bytes(&self.headers, rng));
                made.headers.push((directory.to_owned(), object));
                object
            }
        };
        let source = builder.source(bytes(&self.source, rng));
        let size = if call.output.is_empty() { 0 } else { bytes(&self.object, rng).max(1) };
        (vec![headers, source], size)
    }
}

/// Outputs of the calls so far, with their sizes.
#[derive(Default)]
struct Made {
    loose: Vec<(ObjectId, u64)>,
    /// Archives before `ranlib`.
    plain: Vec<(ObjectId, u64)>,
    /// Archives after `ranlib`.
    indexed: Vec<(ObjectId, u64)>,
    linked: Option<(ObjectId, u64)>,
    /// Headers by directory, of which there are few.
    headers: Vec<(String, ObjectId)>,
}

impl Made {
    fn remove_loose(&mut self, sharers: usize) -> Vec<(ObjectId, u64)> {
        let share = self.loose.len().div_ceil(sharers.max(1));
        self.loose.drain(..share).collect()
    }

    /// Returns the latest archive without an index, or else one with an index.
    fn remove_plain_archive(&mut self) -> Option<(ObjectId, u64)> {
        self.plain.pop().or_else(|| self.indexed.pop())
    }

    fn add(&mut self, kind: &str, object: ObjectId, bytes: u64) {
        match kind {
            "ar" => self.plain.push((object, bytes)),
            "ranlib" => self.indexed.push((object, bytes)),
            "link" | "compile-link" => self.linked = Some((object, bytes)),
            "strip" => {}
            _ => self.loose.push((object, bytes)),
        }
    }
}

/// Returns the number of `ar` calls before the next compile.
fn sharers(calls: &[Call]) -> usize {
    let steps = ["ar", "ranlib", "link", "compile-link", "strip"];
    let run = calls.iter().take_while(|call| steps.contains(&call.kind.as_str()));
    run.filter(|call| call.kind == "ar").count()
}

fn parse(text: &str, notes: &mut Notes) -> Result<Vec<Call>, String> {
    // In the order of the fields.
    let names = ["kind", "source", "output", "cpu_s", "max_rss_kib"];
    let calls: Vec<Call> = read_columns(text, (&names, 3), notes)?;
    if let Some(call) = calls.iter().find(|call| !(0.0..=1e9).contains(&call.cpu_s)) {
        return Err(format!("{}: {} CPU seconds", call.source, call.cpu_s));
    }
    if calls.is_empty() {
        return Err("no calls".to_owned());
    }
    Ok(calls)
}
