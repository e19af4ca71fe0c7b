//! Shows the progress of a submission while the node copies the job to its keepers.

use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use mesh_node::control::Request;
use mesh_node::submissions::UploadInfo;
use mesh_protocol::wire::submission::SubmissionId;
use mesh_store::Store;
use mesh_store::privacy::Cleared;

use crate::error::CliError;
use crate::node::{no_node_error, query};
use crate::stderr;
use crate::text::size;
use crate::ui::{JobLine, Verbosity};

/// Time between two requests for the progress.
const POLL: Duration = Duration::from_millis(500);

/// Time between two lines about the progress where there is no terminal.
const LOG_EVERY: Duration = Duration::from_secs(15);

/// Submits a job that is in the store, and returns the refusals of members.
pub(super) fn run(store: &Store, job: Cleared<SubmissionId>) -> Result<Vec<String>, CliError> {
    let id = *job;
    let mut line = JobLine::new(Verbosity::Normal);
    line.draw(describe(None, &[]));
    let (is_running, ended) = mpsc::channel::<()>();
    std::thread::scope(|scope| {
        scope.spawn(move || {
            let (mut logged, mut total) = (Instant::now(), None);
            while ended.recv_timeout(POLL) == Err(RecvTimeoutError::Timeout) {
                let total = total.get_or_insert_with(|| {
                    store.closures().reachable_bytes(vec![id.0.digest()]).ok()
                });
                let uploads = query!(Request::Uploads(id) => Uploads).ok().flatten();
                let text = describe(*total, &uploads.unwrap_or_default());
                if line.is_live() {
                    line.draw(text);
                } else if logged.elapsed() >= LOG_EVERY {
                    logged = Instant::now();
                    stderr::write_line(text);
                }
            }
            line.close();
        });
        let _is_running = is_running;
        query!(Request::Submit(job) => Submitted)?.ok_or_else(no_node_error)
    })
}

/// Describes the uploads. Members fetch only the inputs that they lack, which may be less than the total.
fn describe(total_bytes: Option<u64>, uploads: &[UploadInfo]) -> String {
    let total = total_bytes.map_or_default(|bytes| format!(" (at most {})", size(bytes)));
    let each = uploads.iter().map(|UploadInfo { member, bytes, is_interrupted }| {
        let state = if *is_interrupted { ", interrupted" } else { "" };
        format!("{member} ({}{state})", size(*bytes))
    });
    let members = match uploads.is_empty() {
        true => "other members".to_owned(),
        false => Vec::from_iter(each).join(", "),
    };
    format!("mesh: copying the inputs{total} to {members}")
}
