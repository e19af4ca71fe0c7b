//! Decides how long a member waits for another one to copy a job.
//!
//! An upload may take any time while bytes arrive. Time is counted in heartbeats, so that a suspend of this machine
//! does not count as a stall.

use crate::limits;
use crate::time::Span;

/// Record of an upload to one member.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Upload {
    bytes: u64,
    /// Time since the last bytes arrived.
    stalled: Span,
    /// True if an attempt has failed since then.
    is_interrupted: bool,
    /// Time for which the member has been disconnected while others were not.
    deserted: Span,
}

impl Upload {
    /// Returns the number of bytes that have arrived.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Returns true if the last attempt has failed, and no bytes have arrived since.
    pub fn is_interrupted(&self) -> bool {
        self.is_interrupted
    }

    /// Records that further bytes have arrived.
    pub fn advance(&mut self, bytes: u64) {
        if bytes > 0 {
            *self = Self { bytes: self.bytes.saturating_add(bytes), ..Self::default() };
        }
    }

    /// Records that an attempt has failed in a way that may pass.
    pub fn interrupt(&mut self) {
        self.is_interrupted = true;
    }

    /// Records a heartbeat, and returns true if the upload has failed. `is_deserted` is true if the member is
    /// disconnected although another one that could keep the job is connected: then the fault is not on this side.
    pub fn has_failed_after_heartbeat(&mut self, is_deserted: bool) -> bool {
        self.stalled += limits::KEEPER_HEARTBEAT;
        self.deserted =
            if is_deserted { self.deserted + limits::KEEPER_HEARTBEAT } else { Span::ZERO };
        match self.is_interrupted {
            true => self.stalled >= limits::UPLOAD_STALL || self.deserted >= limits::LEADER_LEASE,
            // The member may be writing the inputs to a slow disk.
            false => self.stalled >= limits::FETCH_TIMEOUT,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn seconds_until_failure(mut upload: Upload, is_deserted: bool) -> u64 {
        (1..).find(|_| upload.has_failed_after_heartbeat(is_deserted)).unwrap()
    }

    #[test]
    fn an_upload_lasts_while_bytes_arrive_between_its_outages() {
        let mut upload = Upload::default();
        for _ in 0..1000 {
            upload.interrupt();
            assert!((0..100).all(|_| !upload.has_failed_after_heartbeat(false)));
            upload.advance(1);
        }
        assert_eq!((upload.bytes(), upload.is_interrupted()), (1000, false));
    }

    #[test]
    fn a_stalled_upload_ends_and_sooner_if_other_members_are_there() {
        let mut upload = Upload::default();
        assert_eq!(seconds_until_failure(upload, false), 600);
        upload.interrupt();
        upload.advance(0);
        assert_eq!([false, true].map(|it| seconds_until_failure(upload, it)), [120, 6]);
    }
}
