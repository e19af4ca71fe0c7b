//! Notices that the end of a child process may have made a watched call fail (see [`mesh_sandbox::notify::restart`]).
//!
//! The kernel numbers the calls of a listener consecutively, and delivers them in that order. An interrupted call therefore
//! leaves a gap, which the next call reveals. It is harmless if the call is restarted.

use mesh_sandbox::notify::restart::Handler;

/// Signs of interruptions in the calls of one listener.
#[derive(Debug, Default)]
pub(super) struct Interruptions {
    next_id: Option<u64>,
    has_handler: bool,
    has_gap: bool,
}

impl Interruptions {
    /// Notes a received call, and the handler that it sets.
    pub(super) fn note(&mut self, id: u64, handler: Option<Handler>) {
        let expected = self.next_id.replace(id.wrapping_add(1));
        self.has_gap |= self.has_handler && expected.is_some_and(|expected| expected != id);
        self.has_handler |= handler == Some(Handler::Interrupts);
    }

    /// Notes a call that was interrupted after it was received, which leaves no gap.
    pub(super) fn note_unanswered(&mut self) {
        self.has_gap |= self.has_handler;
    }

    /// Returns the reason to distrust the result of the command, if there is one.
    pub(super) fn doubt(&self) -> Option<&'static str> {
        self.has_gap.then_some("a signal may have interrupted one of its system calls")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_gap_after_an_interrupting_handler_raises_a_doubt() {
        for (handler, ids, is_doubted) in [
            (Handler::Interrupts, [u64::MAX - 5, u64::MAX, 0], false),
            (Handler::Interrupts, [7, 8, 10], true),
            (Handler::Harmless, [7, 8, 10], false),
        ] {
            let mut interruptions = Interruptions::default();
            for (id, handler) in ids.into_iter().zip([None, Some(handler), None]) {
                interruptions.note(id, handler);
            }
            assert_eq!(interruptions.doubt().is_some(), is_doubted, "{handler:?} {ids:?}");
        }
    }
}
