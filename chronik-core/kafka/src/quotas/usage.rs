//! What clients have used of their quotas.
//!
//! Connections hold references to the entries of their clients, so there are at most a few entries per connection. What
//! closed connections have used is kept until it no longer matters, for at most [`UNREFERENCED_MAX`] entries. A client that invents
//! names could exceed that, but it has a new quota with each name anyway.

use chronik_core::quota::Expires;
use chronik_core::time::Monotonic;
use chronik_runtime::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// The maximum number of entries that no connection refers to, about 500 bytes each.
const UNREFERENCED_MAX: usize = 20_000;
/// Below this number of entries, none is dropped.
const CLEANUP_MIN: usize = 1_000;

/// What the clients with the same key have used.
pub type Usage<T> = Arc<Mutex<T>>;
/// What all clients have used, by what they have in common.
#[derive(Debug)]
pub struct UsageTable<K, T>(Mutex<Entries<K, T>>);

#[derive(Debug)]
struct Entries<K, T> {
    by_key: BTreeMap<K, Usage<T>>,
    /// Entries are dropped when there are this many.
    cleanup_at: usize,
}

impl<K, T> Default for UsageTable<K, T> {
    fn default() -> Self {
        Self(Mutex::new(Entries { by_key: BTreeMap::new(), cleanup_at: CLEANUP_MIN }))
    }
}

impl<K: Ord, T: Default + Expires> UsageTable<K, T> {
    pub fn of(&self, key: K, now: Monotonic) -> Usage<T> {
        let Entries { by_key, cleanup_at } = &mut *lock(&self.0);
        if let Some(known) = by_key.get(&key) {
            return known.clone();
        }
        if by_key.len() >= *cleanup_at {
            by_key.retain(|_, usage| Arc::strong_count(usage) > 1 || !lock(usage).is_expired(now));
            if by_key.len() >= UNREFERENCED_MAX {
                by_key.retain(|_, usage| Arc::strong_count(usage) > 1);
            }
            // Each entry is looked at a few times at most.
            *cleanup_at = (2 * by_key.len()).max(CLEANUP_MIN);
        }
        by_key.entry(key).or_default().clone()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::quota::Rate;
    use std::time::Duration;

    #[test]
    fn expired_entries_are_dropped_unless_a_connection_refers_to_them() {
        let table = UsageTable::<usize, Rate>::default();
        let now = Monotonic::default();
        let held = table.of(0, now);
        for name in 1..CLEANUP_MIN {
            lock(&table.of(name, now)).add(now, 1.0, 1.0);
        }
        let later = now + Duration::from_secs(60);
        table.of(CLEANUP_MIN, later);
        assert_eq!(lock(&table.0).by_key.len(), 2);
        assert!(Arc::ptr_eq(&held, &table.of(0, later)));
    }

    #[test]
    fn the_number_of_entries_is_bounded() {
        let table = UsageTable::<usize, Rate>::default();
        let now = Monotonic::default();
        for name in 0..3 * UNREFERENCED_MAX {
            lock(&table.of(name, now)).add(now, 1.0, 1.0);
            assert!(lock(&table.0).by_key.len() <= 2 * UNREFERENCED_MAX);
        }
    }
}
