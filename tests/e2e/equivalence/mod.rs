//! Builds under mesh have the files, the output and the exit status of plain builds.

mod corner;
mod random_builds;
mod real_projects;
pub(crate) mod trials;
