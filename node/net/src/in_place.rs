//! Blocking calls from tasks: those that wait for the disk or for a lock of another process.

use tokio::runtime::{Handle, RuntimeFlavor};

/// Runs a blocking call on this thread, and moves the thread's other tasks to another thread. The
/// calling task itself waits: a loop that others depend on should spawn a blocking task instead.
pub fn in_place<T>(call: impl FnOnce() -> T) -> T {
    match Handle::try_current().map(|runtime| runtime.runtime_flavor()) {
        Ok(RuntimeFlavor::MultiThread) => tokio::task::block_in_place(call),
        // `block_in_place` panics on a runtime with one thread, and without a runtime there are no
        // other tasks.
        _ => call(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn other_tasks_run_during_a_blocking_call() {
        let (sender, receiver) = mpsc::channel();
        let waits = tokio::spawn(async move { in_place(move || receiver.recv().unwrap()) });
        // The runtime has a single worker thread.
        let other = tokio::spawn(async move { sender.send("done").unwrap() });
        assert_eq!(waits.await.unwrap(), "done");
        other.await.unwrap();
    }

    #[tokio::test]
    async fn a_blocking_call_works_on_a_runtime_with_one_thread() {
        assert_eq!(in_place(|| 1), 1);
    }
}
