//! Mark of the `stat` calls that the preload makes, which the filter of a build recognises.

/// Index of the argument with the mark. `newfstatat` uses only the first four.
pub const ARGUMENT: usize = 5;

/// Random number. The kernel ignores it, and no other program has it there by accident, because a
/// new program starts with empty registers.
pub const MARK: u64 = 0xb7d5_3e92_c46f_a81d;

/// Upper bound for the modification time that a placeholder has on the disk, in seconds since 1970. The preload repeats a
/// call for such a file without the mark, so that the supervisor can answer with the time of its step.
pub const BACKDATED_BEFORE_S: u64 = 1_000_000_000;

/// Upper bound for the size of a placeholder, in bytes.
pub const PLACEHOLDER_BYTES_MAX: u64 = 256;
