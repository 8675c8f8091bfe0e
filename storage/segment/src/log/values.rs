//! Small values that are stored with a log, and its change to format 2. Both are written to the control file by a job that
//! is not ordered with appends.

use super::write::Outcomes;
use super::{Answer, SegmentLog};
use crate::control::{Control, VALUES_BYTES_MAX};
use crate::disk::Shortage;
use crate::extent::TABLES_SINCE;
use crate::index;
use crate::segment::Segment;
use crate::threads::Lane;
use bytes::Bytes;
use chronik_base::pending::{Done, Started};
use chronik_base::wal::{Cause, WalError};
use std::collections::BTreeMap;

pub(super) struct Values {
    pub stored: BTreeMap<String, Bytes>,
    queued: Vec<Put>,
    /// A job is writing `queued`.
    pub is_writing: bool,
    pub tables: Tables,
}

pub(super) struct Put {
    pub entries: Vec<(String, Option<Bytes>)>,
    pub done: Done<Answer<()>>,
}

/// Whether a log's extents may have tables. Appends do not wait for the control file: they use format 1 meanwhile.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Tables {
    No,
    /// From the first run on that suits a table.
    Allowed,
    /// The control file is being changed.
    Requested,
    Yes,
}

impl Values {
    pub fn of(control: &Control) -> Self {
        let tables = if control.has_tables { Tables::Yes } else { Tables::No };
        Self { stored: control.values.clone(), queued: Vec::new(), is_writing: false, tables }
    }

    pub fn allow_format(&mut self, format: i16) {
        if self.tables == Tables::No && format >= TABLES_SINCE {
            self.tables = Tables::Allowed;
        }
    }
}

impl SegmentLog {
    /// Writes the control file after [`Tables::Requested`] was set. If that fails, the next large run requests it again.
    pub(super) fn store_format(&self) {
        let _no_caller_waits = self.order_put(Put { entries: Vec::new(), done: Done::ignored() });
    }

    pub(super) fn order_put(&self, put: Put) -> Started<Answer<()>> {
        let mut inner = self.inner();
        if let Err(error) = inner.check_open() {
            return Started::Now(Err(error));
        }
        inner.values.queued.push(put);
        if !std::mem::replace(&mut inner.values.is_writing, true) {
            drop(inner);
            if let Some(log) = self.arc() {
                self.shared.threads.run(Lane::Work, Box::new(move || log.put_queued()));
            }
        }
        Started::Later
    }

    /// Writes the queued small values, all in one file update, until none are queued.
    fn put_queued(&self) {
        loop {
            let mut inner = self.inner();
            let puts = std::mem::take(&mut inner.values.queued);
            if puts.is_empty() {
                inner.values.is_writing = false;
                drop(inner);
                return self.close_if_durable();
            }
            let requests_tables = inner.values.tables == Tables::Requested;
            drop(inner);
            let mut outcomes = Outcomes::default();
            let mut fitting = Vec::new();
            let mut directory = self.directory();
            let mut values = directory.control.values.clone();
            for put in puts {
                let before = values.clone();
                for (key, value) in &put.entries {
                    match value {
                        Some(value) => values.insert(key.clone(), value.clone()),
                        None => values.remove(key),
                    };
                }
                let bytes: usize = values.iter().map(|(key, value)| key.len() + value.len()).sum();
                if bytes > VALUES_BYTES_MAX {
                    values = before;
                    let cause = Cause::new(format!("a log's small values may have at most {VALUES_BYTES_MAX} bytes"));
                    outcomes.other(put.done, Err(WalError::Io(cause)));
                } else {
                    fitting.push(put);
                }
            }
            let stored = self.change_control(&mut directory, |control| {
                control.values = values.clone();
                control.has_tables |= requests_tables;
            });
            if requests_tables {
                self.inner().values.tables = if directory.control.has_tables { Tables::Yes } else { Tables::Allowed };
            }
            drop(directory);
            let answer = match stored {
                Ok(()) => {
                    self.inner().values.stored = values;
                    self.index_for_checkpoint();
                    Ok(())
                }
                Err(error) => match Shortage::of(&error) {
                    Some(Shortage::Space) => Err(WalError::Full),
                    Some(_) if self.is_usable() => {
                        outcomes.deliver();
                        return self.requeue_puts(fitting);
                    }
                    _ => Err(WalError::Io(Cause::new(error))),
                },
            };
            fitting.into_iter().for_each(|put| outcomes.other(put.done, answer.clone()));
            outcomes.deliver();
        }
    }

    /// The broker stores a value so that the next start need not read the records. The engine should not read them either. An index
    /// file is written whole, so it waits until the new data is larger than the file.
    fn index_for_checkpoint(&self) {
        let is_due = |last: &Segment| {
            last.boundary.header - last.covered_bytes > index::file_bytes(last.covered_bytes).max(index::BLOCK_BYTES)
        };
        let is_due = self.inner().segments.back().is_some_and(is_due);
        if is_due && self.is_usable() {
            self.write_indexes();
        }
    }

    /// Queues values again that could not be written because of a missing resource other than disk space. They are
    /// written together with newer ones.
    fn requeue_puts(&self, mut puts: Vec<Put>) {
        let mut inner = self.inner();
        puts.append(&mut inner.values.queued);
        inner.values.queued = puts;
        drop(inner);
        if let Some(log) = self.arc() {
            self.shared.run_later(Lane::Work, move || log.put_queued());
        }
    }
}
