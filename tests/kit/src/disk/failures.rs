//! Faults of single operations, and of stored data.

use super::{SimDisk, State};
use chronik_base::rng::Rng;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

/// The kind of an operation, which determines the faults that may occur.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    /// Opening an existing file.
    Open,
    /// Reading.
    Look,
    /// Creating a file.
    Create,
    /// Allocating space, for data or for a name.
    Take,
    /// A change that needs no additional space.
    Change,
    /// Syncing a file.
    Sync,
    /// Syncing a directory, which needs a descriptor.
    SyncNames,
}

/// The cause of failures.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// The device fails the operation.
    Device,
    Space,
    /// Like `Room`, but only the sync reports it, and the data is lost.
    SpaceWhenSynced,
    Descriptors,
    Memory,
}

impl Cause {
    fn concerns(self, operation: Operation) -> bool {
        match self {
            Self::Device => true,
            Self::Space => matches!(operation, Operation::Create | Operation::Take),
            Self::SpaceWhenSynced => operation == Operation::Sync,
            Self::Descriptors => matches!(operation, Operation::Open | Operation::Create | Operation::SyncNames),
            Self::Memory => !matches!(operation, Operation::Sync | Operation::SyncNames),
        }
    }

    fn error(self) -> io::Error {
        match self {
            Self::Device => io::Error::other("the device has failed at this"),
            Self::Space | Self::SpaceWhenSynced => io::ErrorKind::StorageFull.into(),
            // EMFILE, for which the standard library has no stable name.
            Self::Descriptors => io::Error::from_raw_os_error(24),
            Self::Memory => io::ErrorKind::OutOfMemory.into(),
        }
    }
}

/// Operations fail with this probability while this is set.
#[derive(Clone, Debug)]
pub struct Failures {
    pub rng: Rng,
    /// Failures per thousand operations.
    pub per_mille: u64,
    pub lacks: Cause,
}

impl Failures {
    pub(super) fn fail_if_due(&mut self, operation: Operation) -> io::Result<()> {
        if !self.lacks.concerns(operation) || !self.rng.per_mille(self.per_mille) {
            return Ok(());
        }
        Err(self.lacks.error())
    }
}

/// Power that lasts for a number of calls that change a disk. Afterwards these calls fail without an effect, until the
/// process is ended. Clones share the number.
#[derive(Clone, Debug)]
pub struct Power(Arc<AtomicI64>);

impl Power {
    pub fn for_calls(calls: u64) -> Self {
        Self(Arc::new(AtomicI64::new(i64::try_from(calls).unwrap_or(i64::MAX))))
    }

    pub fn has_ended(&self) -> bool {
        self.0.load(Ordering::Relaxed) < 0
    }

    pub(super) fn fail_if_due(&self, operation: Operation) -> io::Result<()> {
        if matches!(operation, Operation::Open | Operation::Look) || self.0.fetch_sub(1, Ordering::Relaxed) > 0 {
            return Ok(());
        }
        Err(io::Error::other("the power is off"))
    }
}

/// The base offset in a segment's file name.
fn base_of(name: &str) -> Option<i64> {
    name.strip_suffix(".log")?.parse().ok()
}

/// The sealed segments of a log below the committed offset that is stored beside the log. Damage to them cannot be
/// mistaken for an incomplete write.
fn old_segments(state: &State, log: &str, committed: i64) -> Vec<u64> {
    let Some(files) = state.now.get(log) else { return Vec::new() };
    let mut segments: Vec<(i64, u64)> =
        files.iter().filter_map(|(name, number)| Some((base_of(name)?, *number))).collect();
    segments.sort_unstable();
    segments.windows(2).filter(|pair| pair[1].0 <= committed).map(|pair| pair[0].1).collect()
}

impl SimDisk {
    /// Empties the last segment of a log if it begins below this offset and its length is not stored elsewhere. Returns
    /// whether there was one.
    pub fn empty_last_segment(&self, log: &str, below: i64) -> bool {
        let mut state = self.state();
        let State { inodes, now, .. } = &mut *state;
        let journals: Vec<u64> = now.get("").into_iter().flatten().map(|(_, number)| *number).collect();
        let Some(files) = now.get(log) else { return false };
        let Some((name, number)) = files.iter().rfind(|(name, _)| name.ends_with(".log")) else { return false };
        let base = name.trim_end_matches(".log");
        if files.contains_key(&format!("{base}.index")) || base.parse::<i64>().is_ok_and(|base| base >= below) {
            return false;
        }
        if let Some(inode) = inodes.get_mut(number) {
            *inode = super::Inode::default();
        }
        // The journal must not restore it: all data of other logs is written to their files.
        inodes.values_mut().for_each(super::Inode::store);
        for journal in journals {
            inodes.insert(journal, super::Inode::default());
        }
        true
    }

    /// Flips a bit in an old segment or an index of the log. Returns the position, if there is such a file.
    pub fn rot(&self, log: &str, committed: i64, rng: &mut Rng) -> Option<String> {
        let mut state = self.state();
        let mut fit = old_segments(&state, log, committed);
        let indexes = state.now.get(log)?.iter().filter(|(name, _)| name.ends_with(".index"));
        fit.extend(indexes.map(|(_, number)| *number));
        let number = *rng.pick(&fit)?;
        let name = state.now.get(log)?.iter().find(|(_, known)| **known == number)?.0.clone();
        let inode = state.inodes.get_mut(&number).filter(|inode| inode.len() > 0)?;
        let (at, bit) = (rng.below(inode.len() as u64), rng.below(8));
        inode.rot(usize::try_from(at).ok()?, bit as u8);
        Some(format!("bit {bit} of byte {at} of {name}"))
    }

    /// Misdirects the next write to an index of the log into one of its old segments. Returns whether there is one.
    pub fn misdirect(&self, log: &str, committed: i64, rng: &mut Rng) -> bool {
        let mut state = self.state();
        let Some(into) = rng.pick(&old_segments(&state, log, committed)).copied() else { return false };
        let Some(length) = state.inodes.get(&into).map(super::Inode::len) else { return false };
        let at = usize::try_from(rng.below(length as u64)).unwrap_or(0);
        state.misdirected = Some((log.to_owned(), into, at));
        true
    }

    /// Deletes an old segment of the log, often the first one.
    pub fn lose_segment(&self, log: &str, committed: i64, rng: &mut Rng) {
        let mut state = self.state();
        let old = old_segments(&state, log, committed);
        let lost = if rng.once_in(2) { old.first() } else { rng.pick(&old) };
        let State { now, durable, .. } = &mut *state;
        for files in [now.get_mut(log), durable.get_mut(log)].into_iter().flatten() {
            files.retain(|_, number| Some(&*number) != lost);
        }
    }

    /// Deletes a log's files, so that it is replicated again.
    pub fn throw_away(&self, log: &str) {
        let mut state = self.state();
        state.now.remove(log);
        state.durable.remove(log);
        state.unsynced.remove(log);
    }
}
