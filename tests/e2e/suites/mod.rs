//! `mesh test`: suites of tests on the mesh.

mod basics;
mod doubts;
mod edits;
mod inputs;
mod nothing_lost;
mod plugins;
mod real_suites;
mod reports;
mod runner_compatibility;
mod shared_start;
mod surroundings;
mod whole_files;
