//! Applies the last comparison of the clocks ([`chronik_core::outlier::clock`]) to all readings of the wall clock.

use crate::{Runtime, lock};
use chronik_core::ids::NodeId;
use chronik_core::outlier::clock::{self, Clocks, Leeway, Reading};
use chronik_core::outlier::downtime::{Holds, Stored};
use chronik_core::problems::findings::of_clock;
use chronik_core::time::{Now, Timestamp};
use std::mem::discriminant;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::time::Duration;

const NO_ESTIMATE: i64 = i64::MIN;
/// How often a single broker looks for a jump. Between two looks, expiry follows the monotonic clock.
const LOOK_EVERY: Duration = Duration::from_secs(1);

pub(super) struct AgreedTime {
    reading: Mutex<Reading>,
    holds: Mutex<Holds>,
    /// A copy that requests read without a lock.
    estimate: AtomicI64,
    /// The own clock has differed from the majority for longer than it takes to set all clocks.
    is_known_wrong: AtomicBool,
}

impl Default for AgreedTime {
    fn default() -> Self {
        Self {
            reading: Mutex::new(Reading::OWN),
            holds: Mutex::default(),
            estimate: NO_ESTIMATE.into(),
            is_known_wrong: false.into(),
        }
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
    pub fn own_now(&self) -> Now {
        self.0.platform.now()
    }

    /// See [`crate::Platform::slept`]. Read it before the clocks, so that a sleep in between is excused at the next comparison.
    pub fn slept(&self) -> Duration {
        self.0.platform.slept()
    }

    /// Like [`Runtime::now`], for checking the timestamps of records.
    #[inline]
    pub fn now_with_leeway(&self) -> (Now, Leeway) {
        let own = self.own_now();
        let now = self.0.time.correct(own);
        if now.wall == own.wall || self.0.time.is_known_wrong.load(Ordering::Relaxed) {
            return (now, Leeway::default());
        }
        (now, Leeway::between(own.wall, now.wall))
    }

    pub fn set_clock_known_wrong(&self, is_known_wrong: bool) {
        self.0.time.is_known_wrong.store(is_known_wrong, Ordering::Relaxed);
    }

    /// The time for each expiry that cannot be undone. Zero until the clocks have been compared.
    pub fn expiry_time(&self) -> Timestamp {
        clock::expiry_time(self.now(), self.clocks().reached)
    }

    /// Like [`Runtime::expiry_time`], if all downtimes are believed.
    pub fn expiry_time_without_holds(&self) -> Timestamp {
        let reached = lock(&self.0.time.reading).reached;
        clock::expiry_time(self.now(), reached)
    }

    /// Whether expiry ignores a downtime now.
    pub fn holds_expiry(&self) -> bool {
        let reading = *lock(&self.0.time.reading);
        lock(&self.0.time.holds).apply(reading, self.own_now()) != reading
    }

    /// Call it before anything expires.
    pub fn resume_expiry(&self, own: NodeId, stored: &Stored, hold: Duration) {
        *lock(&self.0.time.holds) = Holds::resume(stored, self.own_now(), hold);
        if let Some(problem) = self.clocks().trouble.and_then(|trouble| of_clock(own, trouble)) {
            tracing::warn!("{} {}", problem.what, problem.todo);
        }
    }

    /// For the next process. `None` if it can ask several voters.
    pub fn expiry_to_store(&self) -> Option<Stored> {
        let time = self.clocks().is_single().then(|| self.expiry_time_without_holds())?;
        Some(lock(&self.0.time.holds).to_stored(self.monotonic(), time))
    }

    /// The time by which credentials expire. The clock of a single peer must not end them.
    pub fn credential_time(&self) -> Timestamp {
        match self.clocks().trouble {
            Some(clock::Trouble::Disagreement { .. }) => self.own_now().wall,
            _ => self.wall(),
        }
    }

    pub fn corrected_file_time(&self, time: Timestamp) -> Timestamp {
        let own = self.own_now();
        clock::file_time(time, own.wall, self.0.time.correct(own).wall)
    }

    pub fn clocks(&self) -> Reading {
        let reading = *lock(&self.0.time.reading);
        lock(&self.0.time.holds).apply(reading, self.own_now())
    }

    pub fn set_clocks(&self, own: NodeId, reading: Reading) {
        self.0.time.estimate.store(reading.estimate.unwrap_or(NO_ESTIMATE), Ordering::Relaxed);
        let before = std::mem::replace(&mut *lock(&self.0.time.reading), reading).trouble;
        let new = reading.trouble.filter(|now| before.is_none_or(|before| discriminant(&before) != discriminant(now)));
        if let Some(problem) = new.and_then(|trouble| of_clock(own, trouble)) {
            tracing::warn!("{} {}", problem.what, problem.todo);
        }
    }

    /// Runs forever on a single broker. `hold`: see [`Clocks::new`].
    pub async fn watch_own_clock(self, own: NodeId, hold: Duration) {
        let mut clocks = Clocks::new(own, hold);
        loop {
            // A restart of the task would forget a jump, and expiry would follow it.
            let _is_repeated = self.tasks().named("clock").call(|| {
                clocks.excuse_sleep(self.slept());
                self.set_clocks(own, clocks.compare(self.own_now(), &[own]));
            });
            self.sleep(LOOK_EVERY).await;
        }
    }
}
