//! State of a node's work for other members, and the live block that shows it.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Instant;

use mesh_node::control::NodeNotice;
use mesh_node::leasing::JobEvent;
use mesh_node::node::NodeEvent;
use mesh_protocol::name::ThunkName;
use mesh_protocol::peer::PeerId;
use mesh_protocol::sched::sharing::SharingLimit;

use super::progress_text::{BOLD, RED, STEPS_SHOWN, push_line, push_step};
use crate::text::{counted, describe};

/// Maximum number of lines that wait for the terminal. Further lines replace the oldest.
const NEWS_MAX: usize = 1024;

/// Thunks that run for others, counts, and connected members.
#[derive(Default)]
pub(super) struct ServedWork {
    running: BTreeMap<(PeerId, ThunkName), ServedThunk>,
    done: u64,
    failed: u64,
    members: BTreeSet<PeerId>,
    pause_reason: Option<SharingLimit>,
    news: VecDeque<String>,
}

struct ServedThunk {
    since: Instant,
    /// Name of the member, and the command line.
    text: String,
}

impl ServedWork {
    /// Applies an event.
    pub(super) fn on_event(&mut self, now: Instant, notice: &NodeNotice) {
        match notice {
            NodeNotice::Job(requester, JobEvent::Started { peer, name, thunk }) => {
                let text = format!("{requester}: {}", describe(*name, thunk));
                self.running.insert((*peer, *name), ServedThunk { since: now, text });
            }
            NodeNotice::Job(_, JobEvent::Ended { peer, name, failure }) => {
                self.running.remove(&(*peer, *name));
                match failure {
                    Some(_) => self.failed += 1,
                    None => self.done += 1,
                }
            }
            NodeNotice::Node(NodeEvent::Connected(peer, _)) => drop(self.members.insert(*peer)),
            NodeNotice::Node(NodeEvent::Disconnected(peer)) => drop(self.members.remove(peer)),
            NodeNotice::Held(reason) => self.pause_reason = *reason,
            _ => {}
        }
    }

    /// Queues a line to print above the block.
    pub(super) fn queue_line(&mut self, line: String) {
        if self.news.len() >= NEWS_MAX {
            self.news.pop_front();
        }
        self.news.push_back(line);
    }

    pub(super) fn take_news(&mut self) -> VecDeque<String> {
        std::mem::take(&mut self.news)
    }
}

/// Formats the live block: lines that end in `\n` and are narrower than `width`.
///
/// ```text
/// 2 running for others  41 done  3 members connected
///   12.3s desk: cc src/foo.c
///    0.5s lab: cc src/bar.c
/// ```
pub(super) fn render(work: &ServedWork, now: Instant, width: usize, colour: bool) -> String {
    let mut block = String::new();
    let head = format!("{} running", work.running.len());
    let style = if work.pause_reason.is_some() { RED } else { BOLD };
    push_line(&mut block, &head, &status(work), width, colour.then_some(style));
    let mut running: Vec<&ServedThunk> = work.running.values().collect();
    running.sort_by_key(|running| running.since);
    for ServedThunk { since, text } in running.into_iter().take(STEPS_SHOWN) {
        push_step(&mut block, now.saturating_duration_since(*since), ("", text), width, colour);
    }
    block
}

fn status(work: &ServedWork) -> String {
    let pause = work.pause_reason.map_or_default(|reason| format!("  accepts no steps: {reason}"));
    let mut text = format!(" for others{pause}  {} done", work.done);
    if work.failed > 0 {
        text += &format!("  {} without result", work.failed);
    }
    text + &format!("  {} connected", counted(work.members.len(), "member"))
}

#[cfg(test)]
#[path = "served_work_tests.rs"]
mod tests;
