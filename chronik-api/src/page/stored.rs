//! Reads whole records by their offsets, for downloads and to send them again.

use super::records::{FETCH_BYTES, FETCH_WAIT, INFLATED_BYTES_MAX};
use chronik_client::compression::records::{StampedRecord, inflate_batch, stamped_records};
use chronik_client::fetcher::{Fetcher, Position, batches, not_now, unreadable};
use chronik_client::leaders::Led;
use chronik_client::{Client, ClientError, EARLIEST, Isolation, LATEST, check};
use chronik_core::batch::Batch;
use std::collections::BTreeSet;

/// The largest record: its key, value and headers. With escapes, its line of JSON can be six times as long.
pub(super) const RECORD_BYTES_MAX: usize = 8 << 20;
/// The memory that a header takes while its line is built: a JSON object with two names.
const HEADER_BYTES: usize = 768;

/// What is done with the records.
pub(super) trait Taker {
    /// Is called before the records of a batch are taken.
    fn begin(&mut self, _: &Batch) {}

    /// The error is a message for users.
    fn take(&mut self, read: &StampedRecord<'_>) -> Result<(), String>;

    /// Whether reading ends before all offsets are dealt with.
    fn is_full(&self) -> bool {
        false
    }
}

pub(super) fn too_large(offset: i64) -> String {
    format!("the record at offset {offset} needs more than {} MiB", RECORD_BYTES_MAX >> 20)
}

/// Deals with at least one of the offsets in `left`, from the lowest, and removes those. An offset may have no record. The inner
/// error is a message for users.
pub(super) fn read(
    client: &mut Client,
    led: &Led,
    left: &mut BTreeSet<i64>,
    taker: &mut impl Taker,
) -> Result<Result<(), String>, ClientError> {
    let mut offset_at =
        |at: i64| client.retry(|client| client.offsets_at(&[led], at, Isolation::ReadUncommitted)?.remove(0));
    let start = offset_at(EARLIEST)?;
    let end = offset_at(LATEST)?;
    left.retain(|offset| *offset >= start);
    let fetcher = Fetcher { isolation: Isolation::ReadUncommitted, wait: FETCH_WAIT, ..Fetcher::up_to(FETCH_BYTES) };
    while let Some(&offset) = left.first() {
        if offset >= end {
            left.clear();
            break;
        }
        let position = Position { partition: led, offset, last_epoch: -1 };
        let data = fetcher.fetch(client, &[position])?.pop().unwrap_or_default();
        check(data.error_code, None, || format!("reading {led}"))?;
        for batch in batches(data.records.as_ref()) {
            let batch = match batch {
                Ok(batch) => batch,
                Err(why) if left.contains(&offset) => return Err(unreadable(led, why)),
                Err(_) => break,
            };
            if let Err(why) = read_batch(&batch, left, taker) {
                return Ok(Err(why));
            }
            if taker.is_full() && !left.contains(&offset) {
                return Ok(Ok(()));
            }
        }
        if left.contains(&offset) {
            return Err(not_now(format!("reading {led}"), format!("the broker sends no records at offset {offset}")));
        }
    }
    Ok(Ok(()))
}

/// Deals with the offsets up to the end of a batch, or until the taker is full.
fn read_batch(batch: &Batch, left: &mut BTreeSet<i64>, taker: &mut impl Taker) -> Result<(), String> {
    let next = batch.header.next_offset().0;
    if left.first().is_some_and(|first| *first < next) && !batch.header.attributes.is_control() {
        let body = inflate_batch(batch, INFLATED_BYTES_MAX)?;
        taker.begin(batch);
        for read in stamped_records(&batch.header, &body) {
            let read = read?;
            if !left.contains(&read.offset) {
                continue;
            }
            let length = |bytes: Option<&[u8]>| bytes.unwrap_or_default().len();
            let headers = read.record.headers().map(|header| header.key.len() + length(header.value) + HEADER_BYTES);
            if length(read.record.key) + length(read.record.value) + headers.sum::<usize>() > RECORD_BYTES_MAX {
                return Err(too_large(read.offset));
            }
            taker.take(&read)?;
            left.retain(|offset| *offset > read.offset);
            if taker.is_full() {
                return Ok(());
            }
        }
    }
    left.retain(|offset| *offset >= next);
    Ok(())
}
