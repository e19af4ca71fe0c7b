//! Worth of objects: how much longer than others an object stays, because it is expensive to make again.
//!
//! An input is only read again, but an output costs the run of its thunk. The time since the last use of an output is
//! therefore divided by a factor that grows with the CPU time per byte of its result.

use std::time::SystemTime;

use mesh_protocol::name::Digest;
use mesh_protocol::thunk::Reduction;

use super::Space;
use crate::error::StoreError;

/// Rate at which an object that costs no run comes back, in bytes per microsecond.
const RELOAD_RATE: u64 = 100;

/// Maximum factor. A result that is unused for a month then goes before what was used yesterday.
const FACTOR_MAX: u64 = 30;

/// Returns the factor of a result. The square root keeps the last use decisive among similar results.
fn factor(reduction: &Reduction) -> u8 {
    let bytes = reduction.values().fold(1_u64, |sum, it| sum.saturating_add(it.digest().length));
    let ratio = reduction.usage.cpu_time.us().saturating_mul(RELOAD_RATE) / bytes;
    ratio.isqrt().clamp(1, FACTOR_MAX) as u8
}

fn packed(object: Digest, factor: u8) -> u64 {
    u64::from_be_bytes(std::array::from_fn(|at| if at < 7 { object.sha256[at] } else { factor }))
}

/// The factors of all outputs.
pub(super) struct Worth {
    /// Seven bytes of the hash of an output and its factor, sorted.
    of_memo: Vec<u64>,
    now: SystemTime,
}

impl Worth {
    /// Returns the time at which an object counts as last used.
    pub(super) fn last_use(&self, object: Option<Digest>, used: SystemTime) -> SystemTime {
        // Nearly every result has the empty object, whose removal frees nothing.
        if object.is_some_and(|it| it.length == 0) {
            return self.now;
        }
        let highest = |object| {
            let bound = packed(object, u8::MAX);
            let found = *self.of_memo[..self.of_memo.partition_point(|it| *it <= bound)].last()?;
            (found >> 8 == bound >> 8).then_some(found as u8)
        };
        let factor = object.and_then(highest);
        match (factor, self.now.duration_since(used)) {
            (Some(factor @ 2..), Ok(idle)) => self.now - idle / factor.into(),
            _ => used,
        }
    }
}

impl Space<'_> {
    pub(super) fn worth(self) -> Result<Worth, StoreError> {
        let mut of_memo = Vec::new();
        let mut add = |result: &Reduction| {
            let factor = factor(result);
            let outputs = result.values().filter(|it| factor > 1 && it.digest().length > 0);
            of_memo.extend(outputs.map(|it| packed(it.digest(), factor)));
        };
        self.0.for_each_reduction(&mut |it| add(&it))?;
        let mut next = Some(0);
        while let Some(first) = next {
            next = self.0.copies().read_page(first, |_| true, |it| add(&it.reduction))?;
        }
        of_memo.sort_unstable();
        Ok(Worth { of_memo, now: SystemTime::now() })
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use mesh_protocol::name::{ThunkName, ValueName};
    use mesh_protocol::thunk::Usage;
    use mesh_protocol::time::Span;

    use super::*;
    use crate::gc::GcOptions;
    use crate::{StoreOptions, sys};

    const BYTES: usize = 64 * 1024;

    #[test]
    fn expensive_outputs_outlast_cheap_ones_that_were_used_later() {
        let home = tempfile::tempdir().unwrap();
        let open = || crate::Store::open(StoreOptions::new(home.path())).unwrap();
        let store = open();
        // Days since the last use, and CPU time in milliseconds.
        let results = [(5, 900), (5, 900), (1, 0), (99, 900)];
        let objects = Vec::from_iter(results.iter().zip(0..).map(|((days, ms), number)| {
            let object = store.put_bytes(&[number; BYTES]).unwrap();
            let reduction = Reduction {
                thunk: ThunkName::of(&[number]),
                outputs: [].into(),
                stdout: ValueName(object),
                stderr: ValueName(object),
                usage: Usage { cpu_time: Span::from_ms(*ms), ..Usage::default() },
                executor: Reduction::LOCAL.to_owned(),
                finished_at_s: 0,
            };
            store.record(&reduction).unwrap();
            let used = SystemTime::now() - Duration::from_secs(days * 24 * 60 * 60);
            sys::set_access_time(&store.inner().layout.blob(object), used).unwrap();
            object
        }));
        drop(store);
        let store = open();
        store
            .space()
            .gc(&GcOptions { quota_bytes: 2 * BYTES as u64 + 8192, dry_run: false })
            .unwrap();
        let stay = Vec::from_iter(objects.iter().map(|object| store.contains(*object)));
        assert_eq!(stay, [true, true, false, false]);
    }
}
