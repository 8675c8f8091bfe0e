//! Tells waiting requests and fetch sessions that a replica or a share partition has changed.
//!
//! A registration ends with the first change. So a replica has at most one for each request or session, and a [`Watch`] has at
//! most one key for each of its registrations.

use chronik_runtime::lock;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use tokio::sync::Notify;

/// Collects which of many replicas have changed.
#[derive(Default)]
pub struct Watch {
    changed: Mutex<Vec<u64>>,
    pub wake: Notify,
}

impl Watch {
    /// The keys of the replicas that have changed since the last call.
    pub fn take(&self) -> Vec<u64> {
        std::mem::take(&mut *lock(&self.changed))
    }

    fn report(&self, key: u64) {
        lock(&self.changed).push(key);
        self.wake.notify_one();
    }
}

/// The number of changes that a replica had before its state was read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Seen(u64);

/// The registrations at one replica.
#[derive(Default)]
pub struct Watchers {
    /// Raised under the lock.
    changes: AtomicU64,
    registered: Mutex<Vec<Watcher>>,
}

enum Watcher {
    Request(Arc<Notify>),
    Keyed(Weak<Watch>, u64),
}

impl Watchers {
    pub fn seen(&self) -> Seen {
        Seen(self.changes.load(Ordering::Acquire))
    }

    /// Reports `key` at the first change after `seen`, which may have happened already. Of several keys for one watch, the
    /// highest remains.
    pub fn watch(&self, watch: &Arc<Watch>, key: u64, seen: Seen) {
        let mut registered = lock(&self.registered);
        if self.seen() != seen {
            drop(registered);
            return watch.report(key);
        }
        let known = registered.iter_mut().find_map(|watcher| match watcher {
            Watcher::Keyed(known, key) if known.as_ptr() == Arc::as_ptr(watch) => Some(key),
            _ => None,
        });
        match known {
            Some(known) => *known = key.max(*known),
            None => add(&mut registered, Watcher::Keyed(Arc::downgrade(watch), key)),
        }
    }

    pub fn wake_on_change(&self, wake: &Arc<Notify>) {
        let mut registered = lock(&self.registered);
        if !registered.iter().any(|watcher| matches!(watcher, Watcher::Request(known) if Arc::ptr_eq(known, wake))) {
            add(&mut registered, Watcher::Request(wake.clone()));
        }
    }

    pub fn wake(&self) {
        let woken = {
            let mut registered = lock(&self.registered);
            self.changes.fetch_add(1, Ordering::Release);
            std::mem::take(&mut *registered)
        };
        for watcher in woken {
            match watcher {
                Watcher::Request(wake) => wake.notify_one(),
                Watcher::Keyed(watch, key) => watch.upgrade().into_iter().for_each(|watch| watch.report(key)),
            }
        }
    }
}

fn add(registered: &mut Vec<Watcher>, watcher: Watcher) {
    // Those that have ended are removed at the next change. Without changes they would accumulate.
    if registered.len() == registered.capacity() {
        registered.retain(|watcher| match watcher {
            Watcher::Request(wake) => Arc::strong_count(wake) > 1,
            Watcher::Keyed(watch, _) => watch.strong_count() > 0,
        });
    }
    registered.push(watcher);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_is_reported_once_also_if_it_precedes_the_registration() {
        let (watchers, watch) = (Watchers::default(), Arc::<Watch>::default());
        let seen = watchers.seen();
        [1, 3, 2].into_iter().for_each(|key| watchers.watch(&watch, key, seen));
        assert!(watch.take().is_empty());
        (0..2).for_each(|_| watchers.wake());
        assert_eq!(watch.take(), [3]);
        watchers.watch(&watch, 4, seen);
        assert_eq!(watch.take(), [4]);
    }

    #[test]
    fn ended_registrations_do_not_accumulate() {
        let watchers = Watchers::default();
        for key in 0..100 {
            watchers.watch(&Arc::default(), key, watchers.seen());
            watchers.wake_on_change(&Arc::default());
        }
        assert!(lock(&watchers.registered).len() <= 4);
    }
}
