//! The driver's part in the transfer of sealed segments as files.
//!
//! A leader sends a segment as a file if the follower's log ends where the segment begins, all its records are committed, and both
//! engines support it. The parts of a file use the same credit and the same throttles as batches. The stream ends with the file.
//! [`crate::partition::follower::files`] describes the follower.

use super::{HostEffect, PartitionDriver, Role};
use crate::ids::{NodeId, Offset};
use crate::partition::follower::files::{BatchInFile, FileStep};
use crate::replication::{FilePart, Message, Permit};
use crate::time::Now;
use crate::wal::{Chunk, SealedFile, Wal, WalError};

/// The state of a leader for a follower that takes files.
pub(super) struct Sending {
    /// Segments that begin before this offset are sent as batches.
    from: Offset,
    /// The file that is being sent, the number of bytes that were sent, and the permit for the file.
    file: Option<(Box<dyn SealedFile>, u64, Permit)>,
}

/// What is read next for a follower.
pub(super) enum Next<'a> {
    /// Batches that end at or below this offset.
    Batches(Offset),
    /// This file, from this position on.
    File(&'a dyn SealedFile, u64),
}

impl Sending {
    pub fn new(from: Offset) -> Self {
        Self { from, file: None }
    }

    /// `next` is the first offset that was not sent.
    pub fn next(
        &mut self,
        log: &dyn Wal,
        next: Offset,
        high_watermark: Offset,
        log_end: Offset,
        permit: impl FnOnce() -> Option<Permit>,
    ) -> Next<'_> {
        // A follower that is in sync has all committed records, so its reads do not pay for the search.
        if self.file.is_none() && next < high_watermark {
            let found = log.segmented().and_then(|log| log.sealed_file(next.max(self.from)));
            match found.filter(|file| file.info().end <= high_watermark) {
                Some(file) if file.info().base == next => match permit() {
                    Some(permit) => self.file = Some((file, 0, permit)),
                    None => return Next::Batches(file.info().end),
                },
                Some(file) => return Next::Batches(file.info().base),
                None => {}
            }
        }
        self.file.as_ref().map_or(Next::Batches(log_end), |(file, position, _)| Next::File(&**file, *position))
    }

    pub fn has_file(&self) -> bool {
        self.file.is_some()
    }
}

impl<K> PartitionDriver<K> {
    /// Sends a part of a file that was read. After an error, the segment is sent as batches, whose reads show whether the log is
    /// damaged.
    pub(super) fn has_read_file(&mut self, to: NodeId, outcome: Result<Chunk, WalError>, permit: Permit, now: Now) {
        let (Role::Leader(leader), Some(sending)) = (&mut self.role, self.sending.get_mut(&to)) else { return };
        let Some((source, position, of_file)) = sending.file.take() else { return };
        let file = source.info();
        let Ok(chunk) = outcome else {
            sending.from = file.end;
            return;
        };
        let bytes = chunk.bytes.to_bytes();
        let sent = position + bytes.len() as u64;
        leader.sent_file_part(now.monotonic, to, bytes.len() as u64);
        if sent < file.bytes {
            sending.file = Some((source, sent, of_file));
        } else {
            leader.end_stream(to);
        }
        let part = FilePart { epoch: leader.epoch(), file, position, bytes };
        self.send(to, Message::FilePart(part), Some(permit));
    }

    /// The follower's credit bounds the queue.
    pub(super) fn queue_file_step(&mut self, step: FileStep) {
        if self.file_steps.is_empty() {
            self.outward.push(HostEffect::FileSteps);
        }
        if step == FileStep::Discard {
            self.file_steps.clear();
        }
        self.file_steps.push_back(step);
    }

    /// The host takes a step when it has reported the result of the previous one.
    pub fn next_file_step(&mut self) -> Option<FileStep> {
        self.file_steps.pop_front()
    }

    /// The result of a [`FileStep::Write`] of so many bytes: the batches that it has completed, or `None` if it has failed.
    pub fn file_written(&mut self, bytes: u64, batches: Option<&[BatchInFile]>, now: Now) {
        let is_void = self.file_steps.front() == Some(&FileStep::Discard);
        if let (Role::Follower(follower, _), false) = (&mut self.role, is_void) {
            match batches {
                Some(batches) => follower.file_written(now, bytes, batches),
                None => follower.file_failed(now),
            }
        }
        self.run(now);
    }

    /// A [`FileStep::Install`] has ended, with or without success.
    pub fn installed(&mut self, now: Now) {
        let log = self.log.state();
        self.log_changed(|follower| follower.installed(log), now);
    }
}
