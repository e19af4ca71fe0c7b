//! Hostile peers, and secrets that must stay on their machine.

mod hostile;
mod privacy;
mod restrictions;
mod secrets;
