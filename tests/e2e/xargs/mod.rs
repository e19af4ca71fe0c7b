//! `mesh xargs`: one command for many items.

mod basics;
mod command_lines;
mod gnu_compatibility;
mod job_log;
mod second_copy;
