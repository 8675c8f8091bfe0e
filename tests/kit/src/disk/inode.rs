//! A file: its current content, and the changes needed to restore its durable content.
//!
//! **Undo instead of redo.** Nearly all writes are synced and never restored. Storing the overwritten bytes, which are none for
//! an append, needs one copy, and a sync discards them. The durable content is only computed when the power fails.
//!
//! **Failed syncs** are reported once, as by a kernel: the data that was not written is still visible and counts as written.
//! Only data that is written again reaches the device with a later sync.

use chronik_base::rng::Rng;
use std::io;
use std::sync::Arc;

/// The bytes that a write has replaced.
#[derive(Clone, Debug)]
enum Replaced {
    /// This number of zeros, as in a preallocated file.
    Zeros(usize),
    Bytes(Vec<u8>),
}

/// An unsynced change, as the operation that reverts it.
#[derive(Clone, Debug)]
enum Undo {
    /// Reverts a write of `written` bytes at `at`, in a file of this length.
    Write { at: usize, written: usize, replaced: Replaced, length: usize },
    /// Reverts a change of length from `length`, which removed `cut`.
    SetLen { length: usize, cut: Vec<u8> },
}

/// An unsynced change, as the operation that repeats it.
#[derive(Clone, Debug)]
enum Change {
    Write { at: usize, bytes: Vec<u8> },
    SetLen(usize),
}

/// The device's content of a file whose visible content differs after a failed sync.
#[derive(Clone, Debug)]
struct Device {
    bytes: Vec<u8>,
    /// The changes that the next sync writes.
    dirty: Vec<Change>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct Inode {
    now: Vec<u8>,
    /// The changes since the durable content. Empty if `device` has the durable content.
    changes: Vec<Undo>,
    /// Set after a failed sync until all data that it lost was written again.
    device: Option<Device>,
    /// How many of the unsynced changes are in the device's cache.
    cached_changes: usize,
    /// Data was lost outside a sync of this file, and no call for the file has reported that.
    has_unreported_loss: bool,
    /// Each open handle has a clone.
    open: Arc<()>,
}

/// Tests run unoptimised. There `Vec::resize` and iterators take a step for each byte, so slices are copied and compared.
static ZEROS: [u8; 4096] = [0; 4096];

fn resize(bytes: &mut Vec<u8>, to: usize) {
    bytes.truncate(to);
    bytes.reserve(to - bytes.len());
    while bytes.len() < to {
        bytes.extend_from_slice(&ZEROS[..ZEROS.len().min(to - bytes.len())]);
    }
}

fn write_over(bytes: &mut Vec<u8>, at: usize, new: &[u8]) {
    resize(bytes, bytes.len().max(at + new.len()));
    bytes[at..at + new.len()].copy_from_slice(new);
}

impl Change {
    fn apply(&self, bytes: &mut Vec<u8>) {
        match self {
            Change::Write { at, bytes: new } => write_over(bytes, *at, new),
            Change::SetLen(to) => resize(bytes, *to),
        }
    }
}

impl Replaced {
    fn extend(&mut self, more: &[u8]) {
        match self {
            Self::Zeros(count) if more.chunks(ZEROS.len()).all(|chunk| ZEROS.starts_with(chunk)) => {
                *count += more.len()
            }
            Self::Zeros(count) => {
                let mut bytes = vec![0; *count];
                bytes.extend_from_slice(more);
                *self = Self::Bytes(bytes);
            }
            Self::Bytes(bytes) => bytes.extend_from_slice(more),
        }
    }
}

impl Inode {
    pub fn durable(bytes: Vec<u8>) -> Self {
        Self { now: bytes, ..Self::default() }
    }

    /// The same file on another disk, where it is not open.
    pub fn copy(&self) -> Self {
        Self { open: Arc::default(), ..self.clone() }
    }

    pub fn bytes(&self) -> &[u8] {
        &self.now
    }

    pub fn len(&self) -> usize {
        self.now.len()
    }

    /// Counts a handle of this file until it is dropped.
    pub fn open(&self) -> Arc<()> {
        self.open.clone()
    }

    pub fn is_open(&self) -> bool {
        Arc::strong_count(&self.open) > 1
    }

    pub fn read(&self, buffer: &mut [u8], at: usize) -> usize {
        let from = at.min(self.now.len());
        let read = buffer.len().min(self.now.len() - from);
        buffer[..read].copy_from_slice(&self.now[from..from + read]);
        read
    }

    pub fn write<'a>(&mut self, parts: impl Iterator<Item = &'a [u8]>, at: usize) -> usize {
        if let Some(device) = &mut self.device {
            let bytes = parts.collect::<Vec<_>>().concat();
            let written = bytes.len();
            write_over(&mut self.now, at, &bytes);
            device.dirty.push(Change::Write { at, bytes });
            return written;
        }
        let length = self.now.len();
        if length < at {
            resize(&mut self.now, at);
        }
        let mut position = at;
        let mut replaced = Replaced::Zeros(0);
        for part in parts {
            let over = part.len().min(self.now.len() - position);
            replaced.extend(&self.now[position..position + over]);
            self.now[position..position + over].copy_from_slice(&part[..over]);
            self.now.extend_from_slice(&part[over..]);
            position += part.len();
        }
        let written = position - at;
        self.changes.push(Undo::Write { at, written, replaced, length });
        written
    }

    pub fn set_len(&mut self, to: usize) {
        if let Some(device) = &mut self.device {
            resize(&mut self.now, to);
            device.dirty.push(Change::SetLen(to));
            return;
        }
        let length = self.now.len();
        let cut = self.now.get(to..).map(<[u8]>::to_vec).unwrap_or_default();
        resize(&mut self.now, to);
        self.changes.push(Undo::SetLen { length, cut });
    }

    pub fn sync(&mut self) {
        self.write_back();
        self.flush();
    }

    fn unsynced_changes(&self) -> usize {
        self.device.as_ref().map_or(self.changes.len(), |device| device.dirty.len())
    }

    /// Gives the changes to the device's cache.
    pub fn write_back(&mut self) {
        self.cached_changes = self.unsynced_changes();
    }

    /// Makes the changes in the device's cache durable.
    pub fn flush(&mut self) {
        let cached = std::mem::take(&mut self.cached_changes);
        let Some(device) = &mut self.device else {
            self.changes.drain(..cached);
            return;
        };
        device.dirty.drain(..cached).for_each(|change| change.apply(&mut device.bytes));
        if device.dirty.is_empty() && device.bytes == self.now {
            self.device = None;
        }
    }

    /// Like [`Self::fail_sync`], outside a sync of this file.
    pub fn fail_write_back(&mut self) {
        self.has_unreported_loss |= self.unsynced_changes() > self.cached_changes;
        self.fail_sync();
    }

    /// Fails once after [`Self::fail_write_back`].
    pub fn report_loss(&mut self) -> io::Result<()> {
        if std::mem::take(&mut self.has_unreported_loss) {
            return Err(io::Error::other("the device has refused a write"));
        }
        Ok(())
    }

    /// Makes the visible content durable, also what a failed sync has lost.
    pub fn store(&mut self) {
        self.cached_changes = 0;
        self.changes.clear();
        self.device = None;
    }

    /// A sync has failed. The visible content stays, but the data is lost.
    pub fn fail_sync(&mut self) {
        // What the device has accepted before is not affected.
        if self.cached_changes > 0 {
            self.flush();
        }
        match &mut self.device {
            Some(device) => device.dirty.clear(),
            None if self.changes.is_empty() => {}
            None => {
                let changes = std::mem::take(&mut self.changes);
                let mut durable = Self { now: self.now.clone(), changes, ..Self::default() };
                durable.take_back();
                self.device = Some(Device { bytes: durable.now, dirty: Vec::new() });
            }
        }
    }

    /// Flips a bit of the durable content.
    pub fn rot(&mut self, at: usize, bit: u8) {
        let device = self.device.iter_mut().map(|device| &mut device.bytes);
        for byte in device.chain([&mut self.now]).filter_map(|bytes| bytes.get_mut(at)) {
            *byte ^= 1 << (bit % 8);
        }
    }

    /// Restores the durable content. Returns the reverted changes, the last one first.
    fn take_back(&mut self) -> Vec<Change> {
        if let Some(device) = self.device.take() {
            self.now = device.bytes;
            return device.dirty.into_iter().rev().collect();
        }
        let mut taken = Vec::new();
        while let Some(change) = self.changes.pop() {
            taken.push(match change {
                Undo::Write { at, written, replaced, length } => {
                    let bytes = self.now[at..at + written].to_vec();
                    match replaced {
                        Replaced::Zeros(count) => self.now[at..at + count].copy_from_slice(&vec![0; count]),
                        Replaced::Bytes(before) => self.now[at..at + before.len()].copy_from_slice(&before),
                    }
                    self.now.truncate(length);
                    Change::Write { at, bytes }
                }
                Undo::SetLen { length, cut } => {
                    let to = self.now.len();
                    self.now.truncate(length);
                    self.now.extend_from_slice(&cut);
                    resize(&mut self.now, length);
                    Change::SetLen(to)
                }
            });
        }
        taken
    }

    /// Keeps the synced changes. With `rng`, each other change may survive completely or in part.
    pub fn cut_power(&mut self, rng: Option<&mut Rng>) {
        self.cached_changes = 0;
        self.has_unreported_loss = false;
        let taken = self.take_back();
        let Some(rng) = rng else { return };
        for change in taken.into_iter().rev() {
            match (rng.below(4), change) {
                (0, _) => {}
                (1, Change::Write { at, bytes }) => {
                    let part = usize::try_from(rng.below(bytes.len() as u64 + 1)).unwrap_or(0);
                    self.write(std::iter::once(&bytes[..part]), at);
                }
                (_, Change::Write { at, bytes }) => drop(self.write(std::iter::once(&bytes[..]), at)),
                (_, Change::SetLen(to)) => self.set_len(to),
            }
        }
        self.sync();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(inode: &mut Inode, bytes: &[u8], at: usize) {
        inode.write(bytes.chunks(2), at);
    }

    #[test]
    fn only_synced_data_survives() {
        let mut inode = Inode::default();
        write(&mut inode, b"durable", 0);
        inode.sync();
        write(&mut inode, b"RAB", 2);
        write(&mut inode, b"longer", 5);
        inode.set_len(4);
        write(&mut inode, b"behind a hole", 9);
        inode.set_len(40);
        inode.take_back();
        assert_eq!(inode.now, b"durable");
    }

    #[test]
    fn data_of_a_failed_sync_is_visible_but_not_durable_until_rewritten() {
        let mut inode = Inode::default();
        write(&mut inode, b"durable", 0);
        inode.sync();
        write(&mut inode, b", lost", 7);
        inode.fail_sync();
        write(&mut inode, b"!", 13);
        inode.sync();
        assert_eq!(inode.now, b"durable, lost!");
        let mut left = inode.clone();
        left.take_back();
        assert_eq!(left.now, b"durable\0\0\0\0\0\0!");
        write(&mut inode, b", lost", 7);
        inode.sync();
        assert!(inode.device.is_none());
        inode.take_back();
        assert_eq!(inode.now, b"durable, lost!");
    }

    #[test]
    fn stored_content_is_durable_even_after_a_failed_sync() {
        let mut inode = Inode::default();
        write(&mut inode, b"lost", 0);
        inode.fail_sync();
        inode.store();
        inode.take_back();
        assert_eq!(inode.now, b"lost");
    }

    #[test]
    fn a_power_failure_keeps_a_prefix_of_each_write() {
        let mut seen = std::collections::BTreeSet::new();
        for seed in 0..200 {
            let mut inode = Inode::default();
            write(&mut inode, b"ab", 0);
            inode.sync();
            write(&mut inode, b"XY", 1);
            inode.cut_power(Some(&mut Rng::new(seed)));
            seen.insert(inode.now);
        }
        let all: [&[u8]; 3] = [b"aXY", b"aX", b"ab"];
        assert_eq!(seen, all.into_iter().map(<[u8]>::to_vec).collect());
    }
}
