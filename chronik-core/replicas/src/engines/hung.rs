//! The engines that stay busy while producers wait for them.

use chronik_core::time::Monotonic;
use chronik_runtime::lock;
use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

/// An engine hangs if no wait for it has succeeded for so long.
pub const HUNG_AFTER: Duration = Duration::from_secs(5);
/// No batch waits for a hung engine for this time. Otherwise each request for it would delay those for other engines.
pub const HUNG_FOR: Duration = Duration::from_secs(30);

struct Busy {
    /// The beginning of the first wait since the last successful one.
    since: Monotonic,
    /// When a batch last waited.
    waited_at: Monotonic,
    hung_until: Option<Monotonic>,
}

/// There is at most one entry for each configured engine.
#[derive(Default)]
pub struct HungEngines(Mutex<BTreeMap<String, Busy>>);

impl HungEngines {
    /// Returns `false` if the engine hangs, so that the batch must not wait.
    pub fn may_wait(&self, engine: &str, now: Monotonic) -> bool {
        let mut engines = lock(&self.0);
        if let Some(busy) = engines.get_mut(engine) {
            match busy.hung_until {
                Some(until) if now < until => return false,
                // The previous wait is recent, so both count together. After an older one, the engine may have recovered.
                None if now < busy.waited_at + HUNG_AFTER => {
                    busy.waited_at = now;
                    return true;
                }
                _ => {}
            }
        }
        engines.insert(engine.to_owned(), Busy { since: now, waited_at: now, hung_until: None });
        true
    }

    pub fn wait_succeeded(&self, engine: &str) {
        lock(&self.0).remove(engine);
    }

    pub fn wait_expired(&self, engine: &str, now: Monotonic) {
        if let Some(busy) = lock(&self.0).get_mut(engine)
            && now >= busy.since + HUNG_AFTER
        {
            busy.hung_until = Some(now + HUNG_FOR);
        }
    }
}
