//! The store: its commands, its quota, and the faults of disks and processes.

mod commands;
mod corruption;
mod file_types;
mod full_disk;
mod killed_builds;
mod killed_nodes;
mod locked;
mod lost_files;
mod network_home;
mod quota;
mod shared_store;
