//! The owner's load as an input of tests, to whose nodes all other tests would be a busy owner.

/// Variable with the path of a file that has the number of busy cores. An empty file, such as `/dev/null`, means none.
const VARIABLE: &str = "MESH_TESTS_LOAD";

/// Returns the number of cores that the owner keeps busy, if a test supplies it. The real processes, terminals and
/// battery of this machine are then no signs of an owner.
pub fn supplied_load() -> Option<u32> {
    let text = super::read_path(&std::env::var(VARIABLE).ok()?)?;
    Some(text.trim().parse().unwrap_or(0))
}
