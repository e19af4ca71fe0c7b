//! Follows the snapshots of this machine's node across its restarts, for `mesh top` and `mesh dashboard`.

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use mesh_node::control::{AskError, Subscription};
use serde_json::Value;
use tokio::time::timeout;

use crate::error::CliError;
use crate::node::no_node_error;
use crate::views::statistics::Statistics;

/// Interval between attempts to reach the node.
const RETRY_EVERY: Duration = Duration::from_secs(1);

const NO_NODE: &str = "no node runs on this machine; `mesh join --detach` starts one";
const SILENT: &str = "this machine's node does not answer; it may be suspended";

/// Subscribes at the node of a home.
pub(super) async fn subscribe(home: &Path) -> Result<Subscription, CliError> {
    Subscription::open(home).await?.ok_or_else(no_node_error)
}

/// Adds the time saved to a snapshot. Only the records of sessions show it, and the node has none.
pub(super) fn with_saving(home: &Path, mut pool: Value) -> Value {
    if let Some(keys) = pool.as_object_mut() {
        keys.insert("saved_ms".to_owned(), Statistics::read(home).saved_ms.into());
    }
    pool
}

/// Passes on each snapshot as JSON, or the reason why there is none, until the future is dropped.
pub(super) async fn follow(home: &Path, mut receive: impl FnMut(Result<String, String>)) -> ! {
    loop {
        match Subscription::open(home).await {
            Ok(Some(mut subscription)) => loop {
                match timeout(Subscription::PATIENCE.into(), subscription.next()).await {
                    Ok(Some(json)) => receive(Ok(json)),
                    Ok(None) => break,
                    Err(_) => break receive(Err(SILENT.to_owned())),
                }
            },
            Ok(None) => receive(Err(NO_NODE.to_owned())),
            Err(AskError::Io(error)) if error.kind() == ErrorKind::TimedOut => {
                receive(Err(SILENT.to_owned()))
            }
            Err(error) => receive(Err(CliError::from(error).to_string())),
        }
        tokio::time::sleep(RETRY_EVERY).await;
    }
}
