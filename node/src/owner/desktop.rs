//! The idle hint of logind (org.freedesktop.login1(5)), which desktops set under X11 and Wayland alike.

use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

/// Time between two questions while guests run.
const ASK_EVERY: Duration = Duration::from_secs(1);

/// Time between two questions otherwise, because each starts a process.
const ASK_RARELY: Duration = Duration::from_secs(10);

/// Follows the hint on a thread of its own, because logind may not answer for half a minute. The
/// thread ends when this is dropped.
#[derive(Debug)]
pub(super) struct Desktop(Arc<Flags>);

#[derive(Debug, Default)]
struct Flags {
    is_active: AtomicBool,
    is_urgent: AtomicBool,
}

impl Desktop {
    pub(super) fn follow() -> Self {
        let flags = Arc::new(Flags::default());
        let followed = Arc::downgrade(&flags);
        let thread = std::thread::Builder::new().name("mesh-desktop".to_owned()).spawn(move || {
            let (mut asked, mut has_answered) = (None::<Instant>, false);
            while let Some(flags) = followed.upgrade() {
                let is_urgent = has_answered && flags.is_urgent.load(Ordering::Relaxed);
                if is_urgent || asked.is_none_or(|asked| asked.elapsed() >= ASK_RARELY) {
                    let answer = ask();
                    (asked, has_answered) = (Some(Instant::now()), answer.is_some());
                    flags.is_active.store(answer == Some(true), Ordering::Relaxed);
                }
                drop(flags);
                std::thread::sleep(ASK_EVERY);
            }
        });
        if let Err(error) = thread {
            tracing::warn!(%error, "cannot follow the idle hint of the desktop");
        }
        Self(flags)
    }

    pub(super) fn is_active(&self) -> bool {
        self.0.is_active.load(Ordering::Relaxed)
    }

    pub(super) fn set_urgent(&self, is_urgent: bool) {
        self.0.is_urgent.store(is_urgent, Ordering::Relaxed);
    }
}

/// Returns `None` if the machine has no logind, or no seat.
fn ask() -> Option<bool> {
    let mut command = Command::new("loginctl");
    command.args(["show-seat", "seat0", "--property=IdleHint", "--property=IdleSinceHint"]);
    let output = command.stdin(Stdio::null()).stderr(Stdio::null()).output().ok()?;
    output.status.success().then(|| is_active(&String::from_utf8_lossy(&output.stdout)))
}

/// A desktop that never sets the hint is never idle, and has no time of a last change. It does not count.
fn is_active(properties: &str) -> bool {
    let value = |name| properties.lines().find_map(|line| line.strip_prefix(name));
    value("IdleHint=") == Some("no") && value("IdleSinceHint=").is_some_and(|time| time != "0")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_desktop_that_sets_the_hint_is_active() {
        assert!(is_active("IdleHint=no\nIdleSinceHint=1767000000000000\n"));
        assert!(!is_active("IdleHint=yes\nIdleSinceHint=1767000000000000\n"));
        assert!(!is_active("IdleHint=no\nIdleSinceHint=0\n"));
        assert!(!is_active(""));
    }
}
