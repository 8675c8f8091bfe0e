//! A drive with a volatile write cache. It can refuse writes, lose power, and have a limited bandwidth.
//!
//! An image file has the durable blocks. The drive also recognises the values of the test's records, so that a test can ask at
//! each acknowledgement whether the record was flushed.

use chronik_base::rng::Rng;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

/// Enough for a journal. The image is sparse.
pub const DRIVE_BYTES: u64 = 1 << 30;
/// The unit of the cache. A power cut keeps or loses each block as a whole.
const BLOCK_BYTES: usize = 4096;
/// Pauses up to this length cost no bandwidth. They come from the timer and from the way of a request through the kernel.
const FREE_PAUSE: Duration = Duration::from_millis(2);

/// A value repeats these bytes and its number.
const LABEL_START: [u8; 4] = *b"<no>";
const LABEL_BYTES: usize = 8;

/// The value of the record with this number. The drive finds it from 1 KiB on.
pub fn value(number: u32, bytes: usize) -> Vec<u8> {
    [LABEL_START, number.to_be_bytes()].concat().repeat(bytes / LABEL_BYTES)
}

/// The records that have a part in this data.
fn numbers_in(data: &[u8]) -> impl Iterator<Item = u32> {
    data.as_chunks::<512>().0.iter().filter_map(|sector| {
        let label = sector[..2 * LABEL_BYTES].windows(LABEL_BYTES).find(|label| label.starts_with(&LABEL_START))?;
        label.last_chunk().copied().map(u32::from_be_bytes)
    })
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refuses {
    Nothing,
    /// The writes of each record whose number is a multiple of this. The file system goes on working.
    RecordsEvery(u32),
    Everything,
}

pub struct Drive {
    image: File,
    /// Blocks that are not flushed, by position.
    cache: BTreeMap<u64, Vec<u8>>,
    /// Without power, the drive still answers, so that it can be unmounted. It stores nothing.
    pub has_power: bool,
    pub refuses: Refuses,
    pub refused_writes: usize,
    pub flushed_records: BTreeSet<u32>,
    /// The limit for writes.
    pub bytes_per_second: Option<u64>,
    /// When the last write has ended under that limit.
    busy_until: Instant,
}

impl Drive {
    pub fn new(image: File) -> Self {
        Self {
            image,
            cache: BTreeMap::new(),
            has_power: true,
            refuses: Refuses::Nothing,
            refused_writes: 0,
            flushed_records: BTreeSet::new(),
            bytes_per_second: None,
            busy_until: Instant::now(),
        }
    }

    fn wait_for_bandwidth(&mut self, bytes: usize) {
        let Some(rate) = self.bytes_per_second else { return };
        let begins = self.busy_until.max(Instant::now() - FREE_PAUSE);
        self.busy_until = begins + Duration::from_secs_f64(bytes as f64 / rate as f64);
        std::thread::sleep(self.busy_until.saturating_duration_since(Instant::now()));
    }

    /// The whole blocks around a range, and the position of the range in them.
    fn blocks_around(&self, position: u64, bytes: usize) -> (Vec<u8>, usize) {
        let skipped = position as usize % BLOCK_BYTES;
        let first = position - skipped as u64;
        let mut blocks = vec![0; (skipped + bytes).next_multiple_of(BLOCK_BYTES)];
        self.image.read_exact_at(&mut blocks, first).expect("the image can be read");
        for (at, block) in self.cache.range(first..first + blocks.len() as u64) {
            blocks[(at - first) as usize..][..BLOCK_BYTES].copy_from_slice(block);
        }
        (blocks, skipped)
    }

    pub fn read(&self, position: u64, bytes: usize) -> Vec<u8> {
        let (blocks, skipped) = self.blocks_around(position, bytes);
        blocks[skipped..][..bytes].to_vec()
    }

    /// Returns whether the drive accepts the write.
    pub fn write(&mut self, position: u64, data: &[u8]) -> bool {
        let is_refused = match self.refuses {
            Refuses::Nothing => false,
            Refuses::RecordsEvery(step) => numbers_in(data).any(|number| number.is_multiple_of(step)),
            Refuses::Everything => true,
        };
        if is_refused {
            self.refused_writes += 1;
            return false;
        }
        self.wait_for_bandwidth(data.len());
        let (mut blocks, skipped) = self.blocks_around(position, data.len());
        blocks[skipped..][..data.len()].copy_from_slice(data);
        let positions = (position - skipped as u64..).step_by(BLOCK_BYTES);
        self.cache.extend(positions.zip(blocks.chunks(BLOCK_BYTES).map(<[u8]>::to_vec)));
        true
    }

    pub fn flush(&mut self) {
        if self.has_power {
            for (position, block) in std::mem::take(&mut self.cache) {
                self.image.write_all_at(&block, position).expect("the image can be written");
                self.flushed_records.extend(numbers_in(&block));
            }
        }
    }

    /// A random half of the cached blocks becomes durable.
    pub fn cut_power(&mut self, rng: &mut Rng) {
        for (position, block) in &self.cache {
            if rng.once_in(2) {
                self.image.write_all_at(block, *position).expect("the image can be written");
            }
        }
        self.has_power = false;
        self.refuses = Refuses::Nothing;
    }

    pub fn restore_power(&mut self) {
        self.cache.clear();
        self.has_power = true;
    }
}
