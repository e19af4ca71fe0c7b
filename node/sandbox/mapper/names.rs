//! Names in the directory of a job. The engine compiles this file too.

/// Name of the root in the directory of a job.
pub(crate) const ROOT: &str = "root";
/// Name of this library there.
pub(crate) const LIBRARY: &str = "mapper.so";
/// Name of the link whose text is the reason why the job is declined.
pub(crate) const DECLINED: &str = "declined";
/// Name of the file with a line for each program and library that the job has loaded.
pub(crate) const LOADED: &str = "loaded";
/// Lines of that file before each start of a program, and once the library is in it.
pub(crate) const STARTING: &str = "+";
pub(crate) const STARTED: &str = "-";
