//! Reports to the rules what a compaction writes, and what a follower receives as a file.

use super::observed::{Reporter, logged_batches};
use crate::facts::{Fact, LoggedBatch, Replica};
use crate::keyed::{KeyedRecord, keyed_records};
use chronik_core::ids::Offset;
use chronik_core::payload::Payload;
use chronik_core::wal::{IncomingFile, Replacement, Run, WalError};
use std::ops::Range;

pub struct ObservedReplacement {
    inner: Box<dyn Replacement>,
    replica: Replica,
    reporter: Reporter,
    range: Range<Offset>,
    batches: Vec<LoggedBatch>,
    records: Vec<KeyedRecord>,
}

impl ObservedReplacement {
    pub fn new(inner: Box<dyn Replacement>, replica: Replica, reporter: Reporter, range: Range<Offset>) -> Self {
        Self { inner, replica, reporter, range, batches: Vec::new(), records: Vec::new() }
    }
}

impl Replacement for ObservedReplacement {
    fn append(&mut self, run: Run) -> Result<(), WalError> {
        self.batches.extend(logged_batches(&run.bytes).unwrap_or_default());
        self.records.extend(keyed_records(&run.bytes).unwrap_or_default());
        self.inner.append(run)
    }

    /// Reports the new batches first, because a reader may get them before this returns. If the replacement fails, the
    /// log keeps the old ones, which the rules know too.
    fn commit(self: Box<Self>) -> Result<(), WalError> {
        let Self { inner, replica, reporter, range, batches, records } = *self;
        let offsets = records.iter().map(|record| record.offset).collect();
        reporter.report(Fact::Compacted { replica, from: range.start, upto: range.end, batches, records });
        inner.commit()?;
        reporter.report(Fact::Holds { replica, from: range.start, upto: range.end, records: offsets });
        Ok(())
    }
}

pub struct ObservedFile {
    pub inner: Box<dyn IncomingFile>,
    pub replica: Replica,
    pub reporter: Reporter,
    pub batches: Vec<LoggedBatch>,
}

impl IncomingFile for ObservedFile {
    fn write(&mut self, bytes: &[u8], each_run: &mut dyn FnMut(&[u8])) -> Result<(), WalError> {
        self.inner.write(bytes, &mut |run| {
            self.batches.extend(logged_batches(&Payload::copied(run)).unwrap_or_default());
            each_run(run);
        })
    }

    /// A log that has failed may have the file when it is opened again, as it may have any append.
    fn commit(self: Box<Self>) -> Result<(), WalError> {
        let Self { inner, replica, reporter, batches } = *self;
        let committed = inner.commit();
        if let Ok(()) | Err(WalError::Failed(_)) = committed {
            reporter.report(Fact::ReceivedFile);
            batches.into_iter().for_each(|run| reporter.report(Fact::Appended { replica, run }));
        }
        committed
    }
}
