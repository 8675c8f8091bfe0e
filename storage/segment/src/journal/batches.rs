//! Builds a batch from waiting rounds, writes it and syncs it. One batch at a time is written, under the journal's lock.
//!
//! The bytes come from the tails of the logs where possible, and go to the device without the page cache: only a replay reads
//! them again.

use super::format::{BLOCK_BYTES, Draft, ENTRY_BYTES};
use super::segments::{Entered, Postponed};
use super::{BATCH_BYTES_MAX, Journal, JournalOutcome, NotWritten, PendingRound, Slot, State};
use crate::disk::{DiskFile, Shortage, write_all};
use crate::shared::Shared;
use chronik_base::ids::LogId;
use std::collections::BTreeMap;
use std::io::{self, IoSlice};
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// Largest round that waits for the next batch if one is full: a producer's batch of the default size, with headers. Many larger
/// rounds are faster in parallel syncs of their own files.
const NEXT_BATCH_PART_BYTES_MAX: u64 = 20 << 10;
/// A larger batch takes at most one in this many bytes of a file, so that the segments of the other file have time for
/// their syncs. With the default size and syncs of 2 ms, the journal then takes 4 GB/s.
const LARGE_BATCH_PART: u64 = 8;

impl Journal {
    /// Separates the rounds for the journal from those to be synced in their own files.
    pub fn choose(&self, rounds: Vec<PendingRound>, takes_medium: bool) -> (Vec<PendingRound>, Vec<PendingRound>) {
        let is_shared = rounds.iter().filter(|one| one.round.is_small()).count() > 1;
        let suits =
            |bytes| bytes <= self.small_round_bytes || takes_medium && is_shared && self.bandwidth.admits(bytes);
        rounds.into_iter().partition(|one| one.round.is_small() && suits(one.round.bytes()))
    }

    /// Makes rounds durable, as many as the journal accepts.
    pub fn write(&self, shared: &Arc<Shared>, coalesced: Vec<PendingRound>) -> JournalOutcome {
        let mut outcomes = JournalOutcome::default();
        let (mut files, failed_syncs) = (Vec::with_capacity(coalesced.len()), shared.disk.failed_syncs());
        let wanted: u64 = coalesced.iter().map(|one| 3 * ENTRY_BYTES as u64 + one.round.bytes()).sum();
        let mut state = self.state();
        let bytes_max = self.next_batch_bytes_max(&state);
        let mut draft = state.spare.take().unwrap_or_else(Draft::new);
        draft.clear(wanted.min(bytes_max) as usize);
        for one in coalesced {
            let log = one.log.id();
            let mut part = one.log.part_of(&one.round);
            let excess = part.take_if(|part| {
                draft.file_bytes(ENTRY_BYTES * part.ranges().count() + part.bytes() as usize) > bytes_max
            });
            if excess.is_some_and(|part| part.bytes() <= NEXT_BATCH_PART_BYTES_MAX) && !draft.is_empty() {
                outcomes.next_batch.push(one);
                continue;
            }
            let taken = part.and_then(|part| {
                let Some(held) = state.hold(log, &part, self.files_max) else {
                    self.record_refusal(shared, &mut state);
                    return None;
                };
                // After a failure, the log's own sync will report the problem of the file.
                let read =
                    |position, buffer: &mut [u8]| one.log.read_part(&part, position, buffer).then_some(()).ok_or(());
                draft.push_bytes(log, part.segment.base, part.ranges(), read).ok()?;
                Some(held)
            });
            match taken {
                Some(file) => {
                    outcomes.durable.push(one);
                    files.push(file);
                }
                None => outcomes.left.push(one),
            }
        }
        let written = if draft.is_empty() { Ok(()) } else { self.append(shared, &mut state, &mut draft) };
        state.spare = Some(draft);
        // A batch whose write has failed may be in the file, too.
        state.clearing.logs.extend(outcomes.durable.iter().map(|one| one.log.id()));
        match written {
            Ok(()) => {
                for (one, file) in outcomes.durable.iter_mut().zip(files) {
                    one.round.is_in_journal = true;
                    state.enter(&one.log, file, failed_syncs);
                }
            }
            Err(_) => outcomes.left.extend(outcomes.durable.drain(..).chain(outcomes.next_batch.drain(..))),
        }
        debug_assert!(outcomes.next_batch.is_empty() || !outcomes.durable.is_empty(), "a full batch has no round");
        outcomes
    }

    /// The limit of the next batch. One above [`Self::batch_bytes_max`] never leaves more than that unused in a file.
    fn next_batch_bytes_max(&self, state: &State) -> u64 {
        let large = BATCH_BYTES_MAX.saturating_mul(self.scale as u64).min(state.file_bytes / LARGE_BATCH_PART);
        let room = state.file_bytes.saturating_sub(state.slots[state.active].position);
        let limit = if room < self.batch_bytes_max { large } else { large.min(room) };
        limit.max(self.batch_bytes_max)
    }

    /// Writes a batch and syncs it. Continues in the other file if this one is full.
    pub(super) fn append(&self, shared: &Arc<Shared>, state: &mut State, draft: &mut Draft) -> Result<(), NotWritten> {
        if state.failed {
            return Err(NotWritten::Failed);
        }
        let bytes = draft.file_bytes(0);
        let mut overwritten = None;
        if state.slots[state.active].position + bytes > state.file_bytes {
            let other = 1 - state.active;
            if state.slots[other].file.is_none() || !state.slots[other].is_synced() {
                self.ready.store(false, Ordering::Relaxed);
                return Err(NotWritten::Full);
            }
            overwritten = Some(std::mem::take(&mut state.slots[other].logs));
            state.begin(other);
            state.slots[state.active].postponed = Postponed::new(state.due_in(state.active));
            state.active = other;
            state.clearing.rotations += 1;
        }
        if state.slots[state.active].position == 0 && state.slots[1 - state.active].position > 0 && bytes > BLOCK_BYTES
        {
            self.write_batch(shared, state, &mut Draft::new(), overwritten.take())?;
        }
        self.write_batch(shared, state, draft, overwritten)
    }

    /// `overwritten` are the logs of the file's former generation.
    fn write_batch(
        &self,
        shared: &Arc<Shared>,
        state: &mut State,
        draft: &mut Draft,
        overwritten: Option<BTreeMap<LogId, Entered>>,
    ) -> Result<(), NotWritten> {
        let (slot, bytes) = (&mut state.slots[state.active], draft.file_bytes(0));
        let Some(file) = slot.file.clone() else { return Err(NotWritten::Full) };
        debug_assert!(!state.failed, "a batch is written to a journal whose contents are unknown");
        debug_assert!(slot.position + bytes <= state.file_bytes, "{bytes} bytes do not fit at {}", slot.position);
        let batch = draft.finish(slot.generation, slot.sequence);
        // Smaller batches are left out, which saves a single record the clock.
        let began = if bytes > self.small_round_bytes { shared.threads.now() } else { None };
        let written = slot.write(&*file, batch, &mut state.needs_page_cache);
        match written.and_then(|()| file.sync_data()) {
            Ok(()) => {
                if let Some(began) = began {
                    self.bandwidth
                        .record_write_time(bytes, shared.threads.now().unwrap_or(began).saturating_sub(began));
                }
                slot.position += bytes;
                slot.sequence += 1;
                state.batches += 1;
                self.sync_postponed(shared, state);
                Ok(())
            }
            // The affected logs sync their own files, which reports problems of the device.
            Err(error) => {
                // The data that was to be overwritten may still exist and is not invalidated.
                slot.logs.extend(overwritten.into_iter().flatten());
                if Shortage::of(&error).is_some() {
                    // The next batch is written to the same position.
                    return Err(NotWritten::Unavailable(error));
                }
                state.failed = true;
                self.ready.store(false, Ordering::Relaxed);
                Err(NotWritten::Failed)
            }
        }
    }
}

impl Slot {
    /// Writes the next batch, directly if that is possible now.
    fn write(&mut self, file: &dyn DiskFile, batch: &[u8], needs_page_cache: &mut bool) -> io::Result<()> {
        if !*needs_page_cache {
            match self.write_directly(file, batch) {
                Ok(true) => return Ok(()),
                Ok(false) => {}
                Err(error) if error.kind() == io::ErrorKind::Unsupported => {
                    *needs_page_cache = true;
                    self.direct = None;
                }
                Err(error) => return Err(error),
            }
        }
        write_all(file, batch, self.position)
    }

    /// Returns `false` if no descriptor is free, or if the file has taken only a part.
    fn write_directly(&mut self, file: &dyn DiskFile, batch: &[u8]) -> io::Result<bool> {
        let direct = match &self.direct {
            Some(direct) => direct,
            None => match file.open_direct() {
                Ok(direct) => self.direct.insert(direct),
                Err(error) if Shortage::of(&error).is_some() => return Ok(false),
                Err(_) => return Err(io::ErrorKind::Unsupported.into()),
            },
        };
        Ok(direct.write_at(&[IoSlice::new(batch)], self.position)? == batch.len())
    }
}
