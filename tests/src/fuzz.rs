//! Damages good inputs of a reader and checks that the reader keeps its bounds.
//!
//! A target is a test that passes a function to [`Fuzz::run`], which reads bytes and returns whether it
//! accepted them. No input may cause a panic, an allocation beyond the bound, or more than linear time. The
//! target itself asserts what an accepted input must encode to.
//!
//! ```text
//! tests/corpus/NAME/*  ──┐
//! inputs from code     ──┴─▶ pool ──▶ damage ──▶ read ──┬─ accepted: into the pool
//!                              ▲                        └─ failed: its file is named, for the corpus
//!                              └──────────────────────────
//! ```
//!
//! [`Random`] draws all damage, so `MESH_TESTS_SEED` repeats a run. `MESH_FUZZ_SECONDS` sets the time of each
//! target for a long run.

use std::fs::{self, File};
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use crate::{Random, memory};

/// Number of damaged inputs for a target, unless a time is set.
const CASES: u64 = 2_000;

/// Interval, in cases, at which a piece of the input is repeated until the input has [`LONG_BYTES`].
const LONG_EVERY: u64 = 200;

/// Length at which quadratic time is seconds and linear time is milliseconds, even without optimisation.
const LONG_BYTES: usize = 256 * 1024;

/// Processor time that a reader may take for each byte. Without optimisation, the slowest reader needs a
/// quarter of it, for an option of three characters.
const BYTE_NS: u64 = 10_000;

/// Processor time that a reader may take for any input: the kernel counts it in steps of some milliseconds.
const INPUT_NS: u64 = 50_000_000;

/// Memory that a reader may take for any input: serde allocates up to 1 MiB for a list before it reads it.
const INPUT_BYTES: usize = 4 * 1024 * 1024;

/// Maximum number of accepted inputs in the pool, and maximum length of each.
const POOL_MAX: usize = 512;
const KEPT_BYTES: usize = 4096;

/// Bytes that readers treat in a special way: lengths of the canonical encoding, quotes, continued lines.
const SPECIAL: [&[u8]; 14] = [
    &[251, 255, 255],
    &[252, 255, 255, 255, 255],
    &[252, 255, 255, 255, 3],
    &[253, 255, 255, 255, 255, 255, 255, 255, 127],
    &[255; 8],
    b"\0",
    b"\\",
    b"\\\n",
    b"\"",
    b"'",
    b"(",
    b"/*",
    b"\n",
    "\u{fe}\u{10ffff}".as_bytes(),
];

/// Inputs and bounds of one reader.
#[derive(Debug)]
pub struct Fuzz {
    name: &'static str,
    pool: Vec<Vec<u8>>,
    bytes_per_byte: usize,
}

/// A file with the current input. It remains if the reader aborts this process.
struct Witness {
    path: PathBuf,
    file: File,
}

impl Witness {
    fn new(name: &str) -> Self {
        let made = tempfile::NamedTempFile::with_prefix(format!("mesh-fuzz-{name}-"));
        let (file, path) = made.expect("a temporary file can be made").keep().expect("it stays");
        eprintln!("the current input is in {}", path.display());
        Self { path, file }
    }

    fn hold(&self, input: &[u8]) {
        let written = self.file.write_all_at(input, 0);
        written.and_then(|()| self.file.set_len(input.len() as u64)).expect("it can be written");
    }
}

impl Drop for Witness {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "the reader failed for {}: copy that file into the corpus",
                self.path.display()
            );
        } else {
            let _ = fs::remove_file(&self.path);
        }
    }
}

impl Fuzz {
    /// Creates a target with the inputs in its directory of `tests/corpus`, if it has one.
    pub fn new(name: &'static str) -> Self {
        let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("corpus").join(name);
        let mut paths: Vec<PathBuf> = match fs::read_dir(directory) {
            Ok(entries) => entries.map(|entry| entry.expect("it can be listed").path()).collect(),
            Err(_) => vec![],
        };
        paths.sort();
        let pool = paths.iter().map(|path| fs::read(path).expect("it can be read")).collect();
        Self { name, pool, bytes_per_byte: 64 }
    }

    /// Adds inputs that code creates, such as all messages of a protocol.
    pub fn with(mut self, inputs: impl IntoIterator<Item = Vec<u8>>) -> Self {
        self.pool.extend(inputs);
        self
    }

    /// Sets the number of bytes of memory that the reader may take for each byte of input; the default is 64.
    pub fn memory(mut self, bytes_per_byte: usize) -> Self {
        self.bytes_per_byte = bytes_per_byte;
        self
    }

    /// Runs the reader on all inputs unchanged, and then on damaged ones.
    ///
    /// # Panics
    /// If the reader breaks a bound, or accepts none of the good inputs.
    pub fn run(mut self, mut read: impl FnMut(&[u8]) -> bool) {
        let mut random = Random::new();
        let witness = Witness::new(self.name);
        let mut take = |input: &[u8]| {
            witness.hold(input);
            check(input, self.bytes_per_byte, &mut read)
        };
        let given = self.pool.len();
        let accepted = self.pool.iter().filter(|input| take(input)).count();
        assert!(accepted > 0, "{} accepts none of {given} inputs", self.name);
        let by_hand = std::env::var("MESH_FUZZ_SECONDS").ok();
        let seconds = by_hand.map(|text| text.parse().expect("MESH_FUZZ_SECONDS is a number"));
        let time = seconds.map(Duration::from_secs);
        let (begun, mut cases) = (Instant::now(), 0);
        while time.map_or(cases < CASES, |time| begun.elapsed() < time) {
            cases += 1;
            let input = damaged(&self.pool, &mut random, cases % LONG_EVERY == 0);
            if take(&input) && input.len() < KEPT_BYTES {
                if self.pool.len() < given + POOL_MAX {
                    self.pool.push(input);
                } else {
                    self.pool[given + random.below(POOL_MAX as u64) as usize] = input;
                }
            }
        }
        eprintln!("{}: {cases} damaged inputs, {given} good ones", self.name);
    }
}

/// Reads an input, checks the bounds, and returns whether the reader accepted it.
fn check(input: &[u8], bytes_per_byte: usize, read: &mut impl FnMut(&[u8]) -> bool) -> bool {
    let begun = processor_ns();
    let (accepted, held) = memory::peak(|| read(input));
    let allowed = INPUT_BYTES + bytes_per_byte * input.len();
    assert!(held <= allowed, "{held} bytes of memory for {} bytes: {allowed} allowed", input.len());
    let allowed = INPUT_NS + BYTE_NS * input.len() as u64;
    let spent = processor_ns() - begun;
    assert!(spent <= allowed, "{spent} ns for {} bytes: {allowed} allowed", input.len());
    accepted
}

/// Returns the processor time of this thread, which other work on the machine does not affect, or 0 where the
/// kernel does not count it.
fn processor_ns() -> u64 {
    let counted = fs::read_to_string("/proc/thread-self/schedstat").unwrap_or_default();
    counted.split(' ').next().and_then(|text| text.parse().ok()).unwrap_or(0)
}

/// Returns an input of the pool after one to four kinds of damage.
fn damaged(pool: &[Vec<u8>], random: &mut Random, is_long: bool) -> Vec<u8> {
    let mut input = random.choose(pool).clone();
    for _ in 0..=random.below(4) {
        damage(&mut input, pool, random);
    }
    if is_long && !input.is_empty() {
        let (from, to) = range(&input, random);
        let piece = input[from..to.min(from + 64)].to_vec();
        let missing = LONG_BYTES.saturating_sub(input.len());
        input.splice(from..from, piece.into_iter().cycle().take(missing));
    }
    input
}

/// Returns a random range that is not empty. The bytes must not be empty.
fn range(bytes: &[u8], random: &mut Random) -> (usize, usize) {
    let from = random.below(bytes.len() as u64) as usize;
    (from, from + 1 + random.below((bytes.len() - from) as u64) as usize)
}

fn damage(bytes: &mut Vec<u8>, pool: &[Vec<u8>], random: &mut Random) {
    if bytes.is_empty() {
        return bytes.push(random.below(256) as u8);
    }
    let (from, to) = range(bytes, random);
    match random.below(8) {
        0 => bytes[from] = random.below(256) as u8,
        1 => bytes[from] ^= 1 << random.below(8),
        2 => bytes.truncate(from),
        3 => drop(bytes.drain(from..to)),
        4 => {
            let special = *random.choose(&SPECIAL);
            bytes.splice(from..from, special.iter().copied());
        }
        5 => {
            let special = *random.choose(&SPECIAL);
            let to = bytes.len().min(from + special.len());
            bytes.splice(from..to, special.iter().copied());
        }
        6 => {
            let piece = bytes[from..to.min(from + KEPT_BYTES)].to_vec();
            let at = random.below(bytes.len() as u64) as usize;
            bytes.splice(at..at, piece);
        }
        _ => {
            let other = random.choose(pool);
            if !other.is_empty() {
                let (start, end) = range(other, random);
                bytes.splice(from..to, other[start..end].iter().copied());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn run(read: impl FnMut(&[u8]) -> bool) {
        Fuzz::new("none").with([b"good \"input\"".to_vec()]).run(read);
    }

    #[test]
    fn a_reader_that_keeps_its_bounds_passes() {
        run(|bytes| std::str::from_utf8(bytes).is_ok());
    }

    #[test]
    #[should_panic(expected = "accepts none")]
    fn a_target_that_accepts_nothing_fails() {
        run(|_| false);
    }

    #[test]
    #[should_panic(expected = "bytes of memory")]
    fn an_allocation_of_an_unchecked_length_fails() {
        run(|bytes| {
            let length = bytes.first_chunk().map_or(0, |length| u32::from_le_bytes(*length));
            std::hint::black_box(Vec::<u8>::with_capacity(length as usize)).is_empty()
        });
    }

    #[test]
    #[should_panic(expected = "ns for")]
    fn quadratic_time_fails() {
        run(|bytes| {
            // Spins, because a fixed amount of work is either too little for a fast machine or long on a slow one.
            let end = processor_ns() + (bytes.len() as u64).pow(2) / 20;
            while (1..end).contains(&processor_ns()) && bytes.len() > KEPT_BYTES {}
            true
        });
    }
}
