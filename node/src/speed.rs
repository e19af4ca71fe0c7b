//! The speed of one core, which a node states in its claims, so that a requester can place its first build well.

use std::time::{Duration, Instant};

use mesh_protocol::random::Random;

/// Time of one pass on the reference machine, a current server.
const REFERENCE: Duration = Duration::from_micros(1000);

/// Number of passes. The fastest counts: each is short, so that some run without an interruption even under load.
const PASSES: usize = 12;

/// Number of passes of each later measurement, and the number of measurements of which the best counts. A core that
/// shares its hardware with others, as in a virtual machine, has half of its speed for seconds at a time.
const LATER_PASSES: usize = 3;
const MEASUREMENTS: usize = 8;

const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(15 * 60);

const TEXT_BYTES: usize = 64 * 1024;
const LEVEL: i32 = 7;

/// Returns the speed of this core in thousandths of the reference; `None` if the benchmark cannot run.
///
/// It compresses text. Like a compiler, that branches much and reads memory at random.
pub(crate) fn measure() -> Option<u32> {
    best_of(PASSES)
}

fn best_of(passes: usize) -> Option<u32> {
    let (text, mut compressor) = (text(), zstd::bulk::Compressor::new(LEVEL).ok()?);
    let mut packed = Vec::with_capacity(2 * TEXT_BYTES);
    let mut best = Duration::MAX;
    for _ in 0..passes {
        let start = Instant::now();
        compressor.compress_to_buffer(&text, &mut packed).ok()?;
        best = best.min(start.elapsed());
    }
    u32::try_from((1000 * REFERENCE.as_nanos()).checked_div(best.as_nanos())?).ok()
}

/// Measures again and again, ever more rarely, because a node often starts while its machine is busy.
/// It ends when `set_speed` returns false.
pub(crate) async fn follow(first: Option<u32>, set_speed: impl Fn(u32) -> bool) {
    let (mut pause, mut recent) = (PAUSE_MIN, [first; MEASUREMENTS]);
    loop {
        tokio::time::sleep(pause).await;
        pause = PAUSE_MAX.min(2 * pause);
        recent.rotate_right(1);
        recent[0] = tokio::task::spawn_blocking(|| best_of(LATER_PASSES)).await.ok().flatten();
        // Other work on the same core only ever lowers a result.
        if !recent.into_iter().flatten().max().is_some_and(&set_speed) {
            return;
        }
    }
}

/// Returns the same random words on every machine.
fn text() -> Vec<u8> {
    let mut random = Random::new(0);
    let words =
        Vec::from_iter((0..512).map(|_| format!("{:x} ", random.bits() >> random.below(56))));
    let mut text = Vec::new();
    while text.len() < TEXT_BYTES {
        text.extend_from_slice(words[random.below(words.len() as u64) as usize].as_bytes());
    }
    text
}

/// Returns the number of cores that this process may use.
pub fn cores() -> u32 {
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    u32::try_from(cores).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_low_result_is_replaced_at_once_and_a_high_one_after_several_measurements() {
        for (first, is_kept) in [(1, false), (u32::MAX, true)] {
            let (sender, speeds) = mpsc::sync_channel(MEASUREMENTS);
            follow(Some(first), move |speed| sender.try_send(speed).is_ok()).await;
            let mut wanted = [is_kept; MEASUREMENTS];
            wanted[MEASUREMENTS - 1] = false;
            assert_eq!(Vec::from_iter(speeds.iter().map(|it| it == first)), wanted);
        }
    }
}
