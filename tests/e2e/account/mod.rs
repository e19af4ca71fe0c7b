//! The account of a run: progress, closing lines, reports, traces, views, metrics and logs.

mod explain;
mod gain;
mod logging;
pub(crate) mod metrics;
mod progress;
mod trace;
mod views;
mod watched_commands;
