//! `mesh xargs`: one command for many items.

mod basics;
mod command_lines;
mod gnu_compatibility;
mod second_copy;
