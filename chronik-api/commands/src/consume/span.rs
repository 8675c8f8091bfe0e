//! Where reading a partition begins and ends.

use chronik_admin::offsets::OffsetSpec;
use chronik_client::fetcher::{Fetcher, Position, not_now, unreadable};
use chronik_client::leaders::{Led, OfPartition};
use chronik_client::records::Unread;
use chronik_client::{Client, ClientError, Isolation, LATEST, check};
use chronik_proto_kafka::ErrorCode;
use chronik_wire::compression::records::StampedRecord;
use std::ops::Range;
use std::time::{Duration, Instant};

/// The most offsets in which records are counted at a time.
const WINDOW_MAX: i64 = 100_000;

#[derive(Clone, Copy, Debug)]
pub(super) struct Span {
    pub begin: OffsetSpec,
    /// Reading ends before this offset, or at the current end if that comes first.
    pub until: OffsetSpec,
    /// Only records before this time, and not before a time in `begin`, are printed.
    /// Timestamps need not rise, so it does not end the reading.
    pub before_ms: Option<i64>,
    pub isolation: Isolation,
}

impl Span {
    pub fn includes(self, record: &StampedRecord<'_>) -> bool {
        let first = if let OffsetSpec::Time(first) = self.begin { first } else { i64::MIN };
        self.before_ms.is_none_or(|before| (first..before).contains(&record.timestamp_ms))
    }

    /// The offsets to read in each partition. They may reach past an open transaction, where the reader waits.
    pub fn look_up(self, client: &mut Client, partitions: &[Led]) -> Vec<OfPartition<Range<i64>>> {
        let mut offsets = |at| client.offsets_of(partitions, at, Isolation::ReadUncommitted);
        let (found, ends) = (offsets(self.begin.timestamp()), offsets(LATEST));
        let limits = if self.until.timestamp() == LATEST { ends.clone() } else { offsets(self.until.timestamp()) };
        // For a reader of committed records, the records of open transactions are new ones. So it counts from their start.
        let is_from_end = matches!(self.begin, OffsetSpec::Latest | OffsetSpec::BeforeEnd(_));
        let stable = match self.isolation {
            Isolation::ReadCommitted if is_from_end => client.offsets_of(partitions, LATEST, self.isolation),
            _ => ends.clone(),
        };
        let range = |(at, led): (usize, &Led)| {
            let (found, stable, end) = (found[at].clone()?, stable[at].clone()?, ends[at].clone()?);
            let limit = self.until.resolve(limits[at].clone()?, end).min(end);
            match self.begin {
                OffsetSpec::BeforeEnd(count) => {
                    Ok(self.last_records(client, led, found..limit.min(stable), count)?..limit)
                }
                OffsetSpec::Latest => Ok(stable.min(found)..limit),
                begin => Ok(begin.resolve(found, end)..limit),
            }
        };
        partitions.iter().enumerate().map(range).collect()
    }

    /// The offset at which the last `count` records of a range begin. Some offsets have no record to print: markers, aborted
    /// records and compacted ones. So the records are counted, backwards in growing windows.
    fn last_records(self, client: &mut Client, led: &Led, range: Range<i64>, count: i64) -> Result<i64, ClientError> {
        let (mut missing, mut from, mut width) = (count, range.end, 0);
        while missing < from - range.start {
            width = missing.max(width * 4).clamp(16, WINDOW_MAX);
            let begin = (from - width).max(range.start);
            let found = self.offsets_of_records(client, led, Unread::new(begin, from))?;
            if let Ok(first) = usize::try_from(found.len() as i64 - missing) {
                return Ok(found.get(first).copied().unwrap_or(from));
            }
            (missing, from) = (missing - found.len() as i64, begin);
        }
        Ok(range.start)
    }

    fn offsets_of_records(self, client: &mut Client, led: &Led, mut unread: Unread) -> Result<Vec<i64>, ClientError> {
        let fetcher =
            Fetcher { isolation: self.isolation, wait: Duration::from_millis(500), ..Fetcher::up_to(1 << 20) };
        let (mut offsets, mut advanced, doing) =
            (Vec::new(), Instant::now(), || format!("counting the records of {led}"));
        while !unread.is_empty() {
            let position = Position { partition: led, offset: unread.next, last_epoch: -1 };
            let (offset, data) = (unread.next, fetcher.fetch(client, &[position])?.pop().unwrap_or_default());
            if ErrorCode(data.error_code) == ErrorCode::OFFSET_OUT_OF_RANGE {
                return Err(not_now(doing(), format!("offset {offset} was deleted meanwhile")));
            }
            check(data.error_code, None, doing)?;
            let read = unread.read(data.records.as_ref(), data.aborted_transactions.as_deref(), |record| {
                offsets.extend(self.includes(record).then_some(record.offset));
                true
            });
            read.map_err(|why| unreadable(led, why))?;
            if unread.next > offset {
                advanced = Instant::now();
            } else if advanced.elapsed() >= client.timeout() {
                return Err(not_now(doing(), "the broker sends no records"));
            }
        }
        Ok(offsets)
    }
}
