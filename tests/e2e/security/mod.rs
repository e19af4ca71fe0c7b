//! Hostile peers, and secrets that must stay on their machine.

mod hostile;
mod restrictions;
mod secrets;
