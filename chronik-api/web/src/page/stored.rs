//! Reads whole records by their offsets, for downloads and to send them again.

use super::records::{Fetched, INFLATED_BYTES_MAX, fetch};
use chronik_client::fetcher::not_now;
use chronik_client::leaders::Led;
use chronik_client::uncommitted::Uncommitted;
use chronik_client::{Client, ClientError, EARLIEST, Isolation, LATEST};
use chronik_core::batch::Batch;
use chronik_wire::compression::records::{StampedRecord, inflate_batch, stamped_records};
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
    fn take(&mut self, read: &StampedRecord<'_>, state: Option<Uncommitted>) -> Result<(), String>;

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
    let mut offset_at = |at, isolation| client.retry(|client| client.offsets_at(&[led], at, isolation)?.remove(0));
    let start = offset_at(EARLIEST, Isolation::ReadUncommitted)?;
    let end = offset_at(LATEST, Isolation::ReadUncommitted)?;
    let stable = offset_at(LATEST, Isolation::ReadCommitted)?;
    left.retain(|offset| *offset >= start);
    while let Some(&offset) = left.first() {
        if offset >= end {
            left.clear();
            break;
        }
        for fetched in fetch(client, led, offset, stable)? {
            if let Err(why) = read_batch(&fetched, left, taker) {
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
fn read_batch(fetched: &Fetched, left: &mut BTreeSet<i64>, taker: &mut impl Taker) -> Result<(), String> {
    let Fetched { batch, transaction } = fetched;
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
            taker.take(&read, *transaction)?;
            left.retain(|offset| *offset > read.offset);
            if taker.is_full() {
                return Ok(());
            }
        }
    }
    left.retain(|offset| *offset >= next);
    Ok(())
}
