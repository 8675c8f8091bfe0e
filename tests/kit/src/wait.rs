//! Repeats an attempt until it succeeds, and fails the test at a time limit.

use std::fmt::Display;
use std::time::{Duration, Instant};

/// The result of one attempt. `true`, `Some` and `Ok` end the wait.
pub trait Outcome {
    type Value;

    /// The error is the end of the message at the time limit.
    fn into_result(self) -> Result<Self::Value, String>;
}

impl Outcome for bool {
    type Value = ();

    fn into_result(self) -> Result<(), String> {
        self.then_some(()).into_result()
    }
}

impl<T> Outcome for Option<T> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.ok_or_else(String::new)
    }
}

impl<T, E: Display> Outcome for Result<T, E> {
    type Value = T;

    fn into_result(self) -> Result<T, String> {
        self.map_err(|why| format!(": {why}"))
    }
}

/// The time limit of a wait, and the pause between its attempts. A running attempt is not interrupted.
#[derive(Clone, Copy, Debug)]
pub struct Wait {
    limit: Duration,
    pause: Duration,
}

impl Wait {
    /// With a pause of 20 ms.
    pub const fn at_most(limit: Duration) -> Self {
        Self { limit, pause: Duration::from_millis(20) }
    }

    pub const fn pause_ms(self, pause_ms: u64) -> Self {
        Self { pause: Duration::from_millis(pause_ms), ..self }
    }

    /// Blocks the thread. Returns the value of the first attempt that succeeds.
    #[track_caller]
    pub fn until<O: Outcome>(self, what: &str, mut attempt: impl FnMut() -> O) -> O::Value {
        let began = Instant::now();
        loop {
            match attempt().into_result() {
                Ok(value) => return value,
                Err(seen) => self.check_limit(began, what, &seen),
            }
            std::thread::sleep(self.pause);
        }
    }

    /// Like [`Self::until`], in a task.
    pub async fn until_async<O: Outcome>(self, what: &str, mut attempt: impl AsyncFnMut() -> O) -> O::Value {
        let began = Instant::now();
        loop {
            match attempt().await.into_result() {
                Ok(value) => return value,
                Err(seen) => self.check_limit(began, what, &seen),
            }
            tokio::time::sleep(self.pause).await;
        }
    }

    #[track_caller]
    fn check_limit(self, began: Instant, what: &str, seen: &str) {
        assert!(began.elapsed() < self.limit, "not within {:?}: {what}{seen}", self.limit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SHORT: Wait = Wait::at_most(Duration::from_millis(30));

    #[test]
    fn the_first_success_is_returned() {
        let mut numbers = 1..;
        assert_eq!(Wait::at_most(Duration::MAX).until("above 2", || numbers.next().filter(|it| *it > 2)), 3);
    }

    #[test]
    #[should_panic(expected = "not within 30ms: it answers: refused")]
    fn a_blocking_wait_fails_with_the_error() {
        SHORT.until("it answers", || Err::<(), _>("refused"));
    }

    #[tokio::test]
    #[should_panic(expected = "not within 30ms: it answers")]
    async fn an_asynchronous_wait_fails() {
        SHORT.until_async("it answers", async || false).await;
    }
}
