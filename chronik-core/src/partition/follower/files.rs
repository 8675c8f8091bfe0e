//! Receives a sealed segment of the leader as a file.
//!
//! The log does not change until the file is complete and checked, so a transfer can be abandoned until then. The producer states
//! and leader epochs as of the file's end are built from the headers of its batches while it arrives. They replace the follower's
//! state when the log has the file. Then the follower attaches again.
//!
//! **A file is tried once.** After an abandoned transfer, the follower asks for the batches of that segment. So it also makes
//! progress if its sessions are shorter than a transfer, and the leader notices if its copy is damaged.

use super::{Effect, Follower, Phase, continues};
use crate::batch::{EndMarker, Header};
use crate::ids::Offset;
use crate::partition::epochs::Epochs;
use crate::partition::producers::Producers;
use crate::replication::FilePart;
use crate::time::Now;
use crate::wal::{FileInfo, LogState};

/// What the host does for a transfer. It carries out one step at a time, in order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FileStep {
    /// Store the bytes, and report with [`Follower::file_written`] or [`Follower::file_failed`]. Position 0 begins a file.
    Write(FilePart),
    /// Add the file to the log, sync the log, and report with [`Follower::installed`].
    Install,
    /// Delete the file. Earlier steps are void.
    Discard,
}

/// The header of a batch in a file, and its transaction marker if it is one.
pub type BatchInFile = (Header, Option<EndMarker>);

/// A transfer in progress.
#[derive(Debug)]
pub(super) struct Receiving {
    file: FileInfo,
    received_bytes: u64,
    written_bytes: u64,
    /// The end of the batches that are written, and the state as of that offset.
    end: Offset,
    pub producers: Producers,
    epochs: Epochs,
}

impl Follower {
    /// Handles the next bytes of a file.
    pub fn file_part(&mut self, now: Now, part: FilePart) {
        if self.phase != Phase::Streaming || part.epoch != self.epoch {
            return;
        }
        let file = part.file;
        if part.position == 0 {
            self.discard_file();
            if file.base == self.log_end && self.files_from <= file.base && file.base < file.end {
                self.files_from = file.end;
                let (producers, epochs) = (self.producers.clone(), self.epochs.clone());
                let receiving =
                    Receiving { file, received_bytes: 0, written_bytes: 0, end: file.base, producers, epochs };
                self.receiving = Some(Box::new(receiving));
            }
        }
        let bytes = part.bytes.len() as u64;
        let is_next = |receiving: &&mut Box<Receiving>| {
            (receiving.file, receiving.received_bytes) == (file, part.position)
                && (1..=file.bytes - part.position).contains(&bytes)
        };
        let Some(receiving) = self.receiving.as_mut().filter(is_next) else { return self.wait(now) };
        receiving.received_bytes += bytes;
        self.received_bytes += bytes;
        self.unwritten_bytes += bytes;
        self.effects.push_back(Effect::File(FileStep::Write(part)));
    }

    /// The bytes of a [`FileStep::Write`] are stored. They have completed these batches.
    pub fn file_written(&mut self, now: Now, bytes: u64, batches: &[BatchInFile]) {
        let Some(receiving) = &mut self.receiving else { return };
        receiving.written_bytes += bytes;
        self.unwritten_bytes -= bytes;
        let (written, received) = (receiving.written_bytes, receiving.received_bytes);
        debug_assert!(written <= received, "{written} bytes of a file are written, but {received} were received");
        for (header, marker) in batches {
            if !continues(header, self.log_start..receiving.end, &receiving.epochs, self.epoch) {
                return self.wait(now);
            }
            // The leader sends only files of committed records.
            receiving.producers.record(header, *marker, now.wall, receiving.file.end);
            receiving.epochs.record(header.leader_epoch, receiving.end);
            receiving.end = header.next_offset();
        }
        if receiving.written_bytes < receiving.file.bytes {
            self.restore_credit();
            self.report();
        } else if receiving.end == receiving.file.end {
            self.phase = Phase::Installing;
            self.effects.push_back(Effect::File(FileStep::Install));
        } else {
            self.wait(now);
        }
    }

    /// The bytes of a [`FileStep::Write`] were not stored, or the file is invalid.
    pub fn file_failed(&mut self, now: Now) {
        if self.receiving.is_some() {
            self.wait(now);
        }
    }

    /// A [`FileStep::Install`] has ended. The log has this state, with or without the file.
    pub fn installed(&mut self, log: LogState) {
        let Some(receiving) = self.receiving.take() else { return };
        self.phase = Phase::Detached;
        if log.end == receiving.file.end {
            (self.log_end, self.producers, self.epochs) = (log.end, receiving.producers, receiving.epochs);
            self.leader_high_watermark = self.leader_high_watermark.max(log.end);
            self.durable_end = self.durable_end.max(log.durable_end);
            self.trimmed(self.log_start);
            self.written(log.written_end);
        }
        if self.session {
            self.attach();
        }
    }

    /// Abandons the transfer, if there is one.
    pub fn discard_file(&mut self) {
        if let Some(receiving) = self.receiving.take() {
            self.unwritten_bytes -= receiving.received_bytes - receiving.written_bytes;
            self.effects.push_back(Effect::File(FileStep::Discard));
        }
    }
}
