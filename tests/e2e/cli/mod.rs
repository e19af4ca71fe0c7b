//! The command line: its settings, input and output, and what releases and the manual promise.

mod config;
mod confined;
mod examples;
mod first_attempts;
mod pipes;
mod released;
mod released_uses;
mod sim;
mod user_input;
