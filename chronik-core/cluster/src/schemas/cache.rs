//! A bounded cache of schemas by their id, and their context or subject. It never holds the absence of a schema.

use chronik_core::time::Monotonic;
use chronik_runtime::lock;
use chronik_schema::framing::SchemaId;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

/// What an entry takes beside its value, roughly.
const ENTRY_BYTES: usize = 512;

pub(super) struct Cache<V> {
    bytes_max: usize,
    entries: Mutex<Entries<V>>,
}

struct Entries<V> {
    by_context: BTreeMap<String, BTreeMap<SchemaId, Entry<V>>>,
    /// In the order of their insertion. Entries that are used are inserted again when they expire, so the first is the idlest.
    by_insertion: BTreeMap<u64, (String, SchemaId)>,
    next_insertion: u64,
    bytes: usize,
    generation: u64,
}

struct Entry<V> {
    cached: Cached<V>,
    insertion: u64,
}

pub(super) struct Cached<V> {
    pub value: Arc<V>,
    pub bytes: usize,
    /// From then on it is used only while the leader is being asked, or does not answer.
    pub expires: Monotonic,
    /// When the leader is asked again.
    pub asks_at: Monotonic,
}

impl<V> Cached<V> {
    pub fn new(value: Arc<V>, bytes: usize, expires: Monotonic) -> Self {
        Self { value, bytes, expires, asks_at: expires }
    }
}

impl<V> Clone for Cached<V> {
    fn clone(&self) -> Self {
        Self { value: self.value.clone(), ..*self }
    }
}

impl<V> Entries<V> {
    fn of_generation(generation: u64) -> Self {
        Self { by_context: BTreeMap::new(), by_insertion: BTreeMap::new(), next_insertion: 0, bytes: 0, generation }
    }

    fn remove(&mut self, context: &str, id: SchemaId) {
        let Some(entries) = self.by_context.get_mut(context) else { return };
        let Some(entry) = entries.remove(&id) else { return };
        if entries.is_empty() {
            self.by_context.remove(context);
        }
        self.by_insertion.remove(&entry.insertion);
        self.bytes -= ENTRY_BYTES + entry.cached.bytes;
    }
}

impl<V> Cache<V> {
    pub fn new(bytes_max: usize) -> Self {
        Self { bytes_max, entries: Mutex::new(Entries::of_generation(0)) }
    }

    /// Also returns an entry that has expired.
    pub fn get(&self, context: &str, id: SchemaId) -> Option<Cached<V>> {
        Some(lock(&self.entries).by_context.get(context)?.get(&id)?.cached.clone())
    }

    /// To be read before the leader is asked, for [`Cache::insert`].
    pub fn generation(&self) -> u64 {
        lock(&self.entries).generation
    }

    /// Does nothing if the cache was cleared since `generation`: the value may be older than a deletion. The newest entry stays,
    /// whatever its size.
    pub fn insert(&self, generation: u64, context: &str, id: SchemaId, cached: Cached<V>) {
        let entries = &mut *lock(&self.entries);
        if entries.generation != generation {
            return;
        }
        entries.remove(context, id);
        entries.bytes += ENTRY_BYTES + cached.bytes;
        while entries.bytes > self.bytes_max
            && let Some((_, (context, id))) = entries.by_insertion.pop_first()
        {
            entries.remove(&context, id);
        }
        let insertion = entries.next_insertion;
        entries.next_insertion += 1;
        entries.by_insertion.insert(insertion, (context.to_owned(), id));
        entries.by_context.entry(context.to_owned()).or_default().insert(id, Entry { cached, insertion });
    }

    /// Lets an entry be used until then.
    pub(crate) fn postpone(&self, context: &str, id: SchemaId, until: Monotonic) {
        if let Some(entry) = lock(&self.entries).by_context.get_mut(context).and_then(|it| it.get_mut(&id)) {
            entry.cached.asks_at = entry.cached.asks_at.max(until);
        }
    }

    pub fn remove(&self, context: &str, id: SchemaId) {
        lock(&self.entries).remove(context, id);
    }

    pub fn clear(&self) {
        let mut entries = lock(&self.entries);
        *entries = Entries::of_generation(entries.generation + 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn put(cache: &Cache<i32>, generation: u64, id: i32, bytes: usize) {
        let cached = Cached::new(Arc::new(id), bytes, Monotonic::default());
        cache.insert(generation, "", SchemaId::Number(id), cached);
    }

    fn ids(cache: &Cache<i32>) -> Vec<i32> {
        (0..10).filter_map(|id| Some(*cache.get("", SchemaId::Number(id))?.value)).collect()
    }

    #[test]
    fn the_entries_that_were_inserted_first_make_room() {
        let cache = Cache::new(3 * (ENTRY_BYTES + 100));
        [1, 2, 3, 1, 4].into_iter().for_each(|id| put(&cache, 0, id, 100));
        assert_eq!(ids(&cache), [1, 3, 4]);
        assert!(cache.get("other", SchemaId::Number(1)).is_none());
        put(&cache, 0, 5, 1 << 20);
        assert_eq!(ids(&cache), [5]);
        put(&cache, 0, 6, 100);
        assert_eq!(ids(&cache), [6]);
    }

    #[test]
    fn an_answer_from_before_a_deletion_is_not_kept() {
        let cache = Cache::new(1 << 20);
        let before = cache.generation();
        put(&cache, before, 1, 100);
        cache.clear();
        put(&cache, before, 2, 100);
        put(&cache, cache.generation(), 3, 100);
        assert_eq!(ids(&cache), [3]);
    }
}
