//! The latest offset of each key, as a hash map with a maximum size.
//!
//! The map stores no keys, only 88 bits of their hash: 16 bytes per key, whatever its length. If two keys had the same hash,
//! the last value of one of them would be lost. With seven million keys, the probability of such a collision is below
//! 10⁻¹³. The hash is seeded, so that clients cannot construct keys that collide.
//!
//! **The map grows with the number of keys,** which may be much smaller than the number of records. A small map fits in the
//! processor's caches. The old and the new entries together take no more than the maximum size.

use crate::ids::Offset;
use std::hash::{DefaultHasher, Hasher};

/// The size of an entry.
pub const ENTRY_BYTES: usize = size_of::<u128>();
/// Bits of an entry that hold the distance from the map's first offset, plus one. The others hold a part of the hash.
const DISTANCE_BITS: u32 = 40;
const DISTANCE_MASK: u128 = (1 << DISTANCE_BITS) - 1;
/// At most four of five entries are used. With more, the search for a key that the map does not have takes too long.
const USED_MAX: (usize, usize) = (4, 5);
/// The last step multiplies the size by this number. So the memory for the step costs only a small part of the largest map.
const LAST_STEP: usize = 16;
/// All other steps.
const STEP: usize = 4;
/// Smaller maps need not grow.
const GROWS_FROM: usize = 4096;

/// The map has no capacity for another key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the key map is full")]
pub struct Full;

/// The latest offset of each key in a range of a log.
pub struct KeyMap {
    /// Open addressing with linear probing. Zero is an empty entry.
    entries: Vec<u128>,
    /// The number of entries in the largest map.
    entries_max: usize,
    keys: usize,
    hasher: DefaultHasher,
    from: Offset,
    end: Offset,
}

impl KeyMap {
    /// An empty map for the records from `from` on. It has capacity for `keys` keys, unless that takes more than
    /// `bytes_max` bytes. `seed` must not be predictable.
    pub fn new(from: Offset, keys: u64, bytes_max: u64, seed: [u8; 16]) -> Self {
        let (used, of) = USED_MAX;
        let wanted = (keys / used as u64 + 1).saturating_mul(of as u64);
        let affordable = bytes_max / ENTRY_BYTES as u64;
        let most = |count: u64| usize::try_from(count).unwrap_or(usize::MAX / ENTRY_BYTES);
        let mut entries_max = most(wanted.min(affordable).max(of as u64));
        let mut count = entries_max;
        if count / LAST_STEP >= GROWS_FROM {
            entries_max = most(wanted.min(affordable - affordable / (LAST_STEP as u64 + 1)));
            count = entries_max / LAST_STEP;
            while count / STEP >= GROWS_FROM {
                count /= STEP;
            }
        }
        let mut hasher = DefaultHasher::new();
        hasher.write(&seed);
        Self { entries: vec![0; count], entries_max, keys: 0, hasher, from, end: from }
    }

    /// Moves the entries to a larger map.
    fn grow(&mut self) {
        let next = self.entries.len().saturating_mul(STEP);
        let is_last = next > self.entries_max / LAST_STEP;
        let larger = vec![0; if is_last { self.entries_max } else { next }];
        for entry in std::mem::replace(&mut self.entries, larger).into_iter().filter(|entry| *entry != 0) {
            let index = self.find(entry & !DISTANCE_MASK);
            self.entries[index] = entry;
        }
    }

    /// All records below this offset are in the map.
    pub fn end(&self) -> Offset {
        self.end
    }

    /// Sets the end after all records below it were added.
    pub fn set_end(&mut self, end: Offset) {
        self.end = self.end.max(end);
    }

    pub fn keys(&self) -> usize {
        self.keys
    }

    pub fn bytes(&self) -> usize {
        self.entries.len() * ENTRY_BYTES
    }

    /// The part of the hash that entries hold, in their upper bits.
    fn hash(&self, key: &[u8]) -> u128 {
        let mut hasher = self.hasher.clone();
        hasher.write(key);
        let first = hasher.finish();
        hasher.write_u8(0);
        (u128::from(first) << 64 | u128::from(hasher.finish())) & !DISTANCE_MASK
    }

    /// The index of the entry with this hash, or of the empty entry where it belongs.
    fn find(&self, hash: u128) -> usize {
        let mut index = (((hash >> 64) * self.entries.len() as u128) >> 64) as usize;
        while self.entries[index] != 0 && self.entries[index] & !DISTANCE_MASK != hash {
            index += 1;
            if index == self.entries.len() {
                index = 0;
            }
        }
        index
    }

    /// Sets the latest offset of a key. Records are added in the order of their offsets.
    pub fn put(&mut self, key: &[u8], offset: Offset) -> Result<(), Full> {
        let distance = u128::from(offset.since(self.from)) + 1;
        let hash = self.hash(key);
        let mut index = self.find(hash);
        let is_new = self.entries[index] == 0;
        if distance > DISTANCE_MASK {
            return Err(Full);
        }
        let (used, of) = USED_MAX;
        if is_new && self.keys >= self.entries.len() / of * used {
            if self.entries.len() == self.entries_max {
                return Err(Full);
            }
            self.grow();
            index = self.find(hash);
        }
        self.keys += usize::from(is_new);
        self.entries[index] = hash | distance;
        Ok(())
    }

    /// The latest offset of a key; `None` if no record in the map's range has it.
    pub fn latest(&self, key: &[u8]) -> Option<Offset> {
        let distance = self.entries[self.find(self.hash(key))] & DISTANCE_MASK;
        // Fits: at most 40 bits.
        (distance != 0).then(|| self.from + (distance as i64 - 1))
    }
}

impl std::fmt::Debug for KeyMap {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Self { keys, from, end, .. } = self;
        f.debug_struct("KeyMap").field("keys", keys).field("from", from).field("end", end).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    #[test]
    fn the_map_equals_an_ordinary_one_until_it_is_full() {
        for (keys, bytes_max) in [(1_000, u64::MAX), (1 << 40, 16 * 1_000), (0, u64::MAX), (1, 0)] {
            let mut map = KeyMap::new(Offset(500), keys, bytes_max, [7; 16]);
            let mut expected = BTreeMap::new();
            let mut offset = 500;
            let refused = loop {
                let key = format!("key {}", offset * 7 % 5_000);
                match map.put(key.as_bytes(), Offset(offset)) {
                    Ok(()) => drop(expected.insert(key, Offset(offset))),
                    Err(Full) => break key,
                }
                offset += 1;
            };
            assert!(expected.len() as u64 >= keys.min(800), "{keys} keys, {bytes_max} bytes: full at {}", map.keys());
            assert_eq!(map.keys(), expected.len());
            assert_eq!(map.latest(refused.as_bytes()), None);
            for (key, offset) in &expected {
                assert_eq!(map.latest(key.as_bytes()), Some(*offset));
            }
            // Known keys can still be updated.
            let (known, _) = expected.first_key_value().expect("the smallest map has room for a key");
            assert_eq!(map.put(known.as_bytes(), Offset(9_999)), Ok(()));
            assert_eq!(map.latest(known.as_bytes()), Some(Offset(9_999)));
        }
    }

    #[test]
    fn the_map_grows_within_its_memory() {
        let bytes_max = 4 << 20;
        let mut map = KeyMap::new(Offset(0), 1 << 30, bytes_max, [5; 16]);
        assert!(map.bytes() < bytes_max as usize / 16, "a small map must be sufficient for a few keys");
        let (mut end, mut former_bytes) = (0_i64, map.bytes());
        while map.put(&end.to_le_bytes(), Offset(end)) == Ok(()) {
            if map.bytes() != former_bytes {
                assert!((map.bytes() + former_bytes) as u64 <= bytes_max, "{former_bytes} to {} bytes", map.bytes());
                former_bytes = map.bytes();
            }
            end += 1;
        }
        assert!(end as usize * ENTRY_BYTES > bytes_max as usize * 3 / 4, "full at {end}");
        assert!((0..end).all(|key| map.latest(&key.to_le_bytes()) == Some(Offset(key))));
        assert_eq!(map.latest(&end.to_le_bytes()), None);
    }

    #[test]
    fn an_offset_that_is_too_far_from_the_first_one_does_not_fit() {
        let mut map = KeyMap::new(Offset(3), 10, 1 << 20, [0; 16]);
        let last = 3 + (1 << DISTANCE_BITS) - 2;
        assert_eq!(map.put(b"key", Offset(last)), Ok(()));
        assert_eq!(map.latest(b"key"), Some(Offset(last)));
        assert_eq!(map.put(b"key", Offset(last + 1)), Err(Full));
    }

    #[test]
    fn memory_is_limited() {
        assert!(KeyMap::new(Offset(0), u64::MAX, 1 << 20, [0; 16]).bytes() <= 1 << 20);
        assert!(KeyMap::new(Offset(0), 100, u64::MAX, [0; 16]).bytes() < 4_000, "a small log needs a small map");
    }
}
