//! Applies the last comparison of the clocks ([`chronik_core::vitals::clock`]) to all readings of the wall clock.

use super::{Runtime, lock};
use chronik_core::ids::NodeId;
use chronik_core::problems::findings::of_clock;
use chronik_core::time::{Now, Timestamp};
use chronik_core::vitals::clock::{self, Clocks, Reading};
use std::mem::discriminant;
use std::sync::Mutex;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

const NO_ESTIMATE: i64 = i64::MIN;
/// How often a single broker looks for a jump. Between two looks, expiry follows the monotonic clock.
const LOOK_EVERY: Duration = Duration::from_secs(1);

pub(super) struct AgreedTime {
    reading: Mutex<Reading>,
    /// A copy that requests read without a lock.
    estimate: AtomicI64,
}

impl Default for AgreedTime {
    fn default() -> Self {
        Self { reading: Mutex::new(Reading::OWN), estimate: NO_ESTIMATE.into() }
    }
}

impl AgreedTime {
    #[inline]
    pub fn correct(&self, own: Now) -> Now {
        match self.estimate.load(Ordering::Relaxed) {
            NO_ESTIMATE => own,
            estimate => Now { wall: clock::corrected(own, estimate), ..own },
        }
    }
}

impl Runtime {
    /// The clocks of this machine.
    pub(crate) fn own_now(&self) -> Now {
        self.0.platform.now()
    }

    /// The time for each expiry that cannot be undone. Zero until the clocks have been compared.
    #[doc(hidden)]
    pub fn expiry_time(&self) -> Timestamp {
        clock::expiry_time(self.now(), self.clocks().reached)
    }

    /// The time by which credentials expire. The clock of a single peer must not end them.
    pub(crate) fn credential_time(&self) -> Timestamp {
        match self.clocks().trouble {
            Some(clock::Trouble::Disagreement { .. }) => self.own_now().wall,
            _ => self.wall(),
        }
    }

    pub(crate) fn corrected_file_time(&self, time: Timestamp) -> Timestamp {
        let own = self.own_now();
        clock::file_time(time, own.wall, self.0.time.correct(own).wall)
    }

    pub(crate) fn clocks(&self) -> Reading {
        *lock(&self.0.time.reading)
    }

    pub(crate) fn set_clocks(&self, own: NodeId, reading: Reading) {
        self.0.time.estimate.store(reading.estimate.unwrap_or(NO_ESTIMATE), Ordering::Relaxed);
        let before = std::mem::replace(&mut *lock(&self.0.time.reading), reading).trouble;
        let new = reading.trouble.filter(|now| before.is_none_or(|before| discriminant(&before) != discriminant(now)));
        if let Some(problem) = new.and_then(|trouble| of_clock(own, trouble)) {
            tracing::warn!("{} {}", problem.what, problem.todo);
        }
    }

    /// Runs forever on a single broker. `hold`: see [`Clocks::new`].
    pub(crate) async fn watch_own_clock(self, own: NodeId, hold: Duration) {
        let mut clocks = Clocks::new(own, hold);
        loop {
            self.set_clocks(own, clocks.compare(self.own_now(), &[own]));
            self.sleep(LOOK_EVERY).await;
        }
    }
}
