//! Time limits for peers. They count only the time in which this process runs: after a pause, the peer's answer may be waiting in
//! a socket, or the peer may have been paused as well.

use std::time::Duration;

/// A pause counts as this long at most. It is a small part of each limit.
const STEP: Duration = Duration::from_millis(250);

pub(crate) async fn sleep(time: Duration) {
    let mut left = time;
    while !left.is_zero() {
        let step = left.min(STEP);
        tokio::time::sleep(step).await;
        left -= step;
    }
}

/// Returns `None` if the work takes longer.
pub(crate) async fn timeout<T>(time: Duration, work: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        done = work => Some(done),
        () = sleep(time) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::time::{Instant, advance};

    #[tokio::test(start_paused = true)]
    async fn a_pause_counts_as_one_step() {
        let limit = Duration::from_secs(3);
        let pause = Duration::from_secs(60);
        let began = Instant::now();
        let (done, ()) = tokio::join!(biased; timeout(limit, std::future::pending::<()>()), advance(pause));
        assert_eq!(done, None);
        assert_eq!(began.elapsed(), pause + limit - STEP);
    }
}
