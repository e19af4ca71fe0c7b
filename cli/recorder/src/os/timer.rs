//! Timer for futures that a plain thread polls, such as the thread of a call.

use std::time::Duration;

use tokio::task::JoinSet;

/// Waits for this time, or forever if the runtime shuts down. Outside of a task, tokio's own timer would panic then.
pub async fn sleep(time: Duration) {
    let mut timer = JoinSet::new();
    timer.spawn(async move { tokio::time::sleep(time).await });
    if !matches!(timer.join_next().await, Some(Ok(()))) {
        std::future::pending().await
    }
}

#[cfg(test)]
mod tests {
    use std::task::{Context, Waker};

    use super::*;

    #[test]
    fn a_timer_that_outlives_its_runtime_neither_panics_nor_ends() {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
        let handle = runtime.handle().clone();
        let _entered = handle.enter();
        let mut context = Context::from_waker(Waker::noop());
        let [mut early, mut late] = [3600, 0].map(|s| Box::pin(sleep(Duration::from_secs(s))));
        assert!(early.as_mut().poll(&mut context).is_pending());
        drop(runtime);
        assert!(early.as_mut().poll(&mut context).is_pending());
        assert!(late.as_mut().poll(&mut context).is_pending());
    }
}
