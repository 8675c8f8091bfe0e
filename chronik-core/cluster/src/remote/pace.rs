//! Slows all requests of a kind down while the store asks for that. They then begin one after the other, with a gap that
//! doubles with each refusal and halves with each other outcome.

use chronik_core::time::Monotonic;
use chronik_runtime::{Runtime, lock};
use std::sync::Mutex;
use std::time::Duration;

/// The gap after the first refusal. Below it there is none.
const GAP_MIN: Duration = Duration::from_millis(16);
/// So the full speed is back about two seconds after the store.
const GAP_MAX: Duration = Duration::from_secs(1);

/// The number of changes of the gap. Requests that began before a change say nothing about the new gap.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Round(u64);

#[derive(Default)]
pub(super) struct Pace {
    gap: Mutex<(Duration, Round)>,
    /// When the last request began. It is locked by the request that is next.
    last: tokio::sync::Mutex<Monotonic>,
}

impl Pace {
    fn gap(&self) -> Duration {
        lock(&self.gap).0
    }

    /// Waits until a request may begin.
    pub async fn begin(&self, runtime: &Runtime) -> Round {
        if !self.gap().is_zero() {
            let mut last = self.last.lock().await;
            runtime.sleep_until(*last + self.gap()).await;
            *last = runtime.monotonic();
        }
        lock(&self.gap).1
    }

    pub fn end(&self, began: Round, is_refused: bool) {
        let (gap, round) = &mut *lock(&self.gap);
        let next = match is_refused {
            true => (*gap * 2).clamp(GAP_MIN, GAP_MAX),
            false if *gap / 2 < GAP_MIN => Duration::ZERO,
            false => *gap / 2,
        };
        if *round == began && *gap != next {
            *gap = next;
            round.0 += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requests_that_ran_together_change_the_gap_once() {
        let pace = Pace::default();
        let gap_after = |outcomes: &[bool]| {
            let began = lock(&pace.gap).1;
            outcomes.iter().for_each(|is_refused| pace.end(began, *is_refused));
            pace.gap().as_millis()
        };
        assert_eq!(gap_after(&[false, true, true, false]), 16);
        assert_eq!([(); 7].map(|()| gap_after(&[true, true])), [32, 64, 128, 256, 512, 1_000, 1_000]);
        assert_eq!([(); 6].map(|()| gap_after(&[false, true])), [500, 250, 125, 62, 31, 0]);
    }
}
