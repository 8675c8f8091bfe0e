//! Compares the committed records of one partition in both clusters: offsets, times, keys, values and headers.
//!
//! Both clusters compact on their own. So in a compacted topic a record may be missing on one side, if it is a tombstone, or if
//! either side has a later record with its key.

use super::source::{Sides, at_source};
use chronik_admin::failure::Failure;
use chronik_admin::schema::named::NamedSchemas;
use chronik_client::fetcher::{Fetcher, Position, not_now, unreadable};
use chronik_client::leaders::Led;
use chronik_client::records::Unread;
use chronik_client::{Client, ClientError, EARLIEST, Isolation, LATEST, check};
use chronik_proto_kafka::ErrorCode;
use chronik_wire::compression::records::StampedRecord;
use std::collections::{HashMap, VecDeque};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::ops::Range;
use std::time::Duration;

const FETCHER: Fetcher =
    Fetcher { isolation: Isolation::ReadCommitted, wait: Duration::from_millis(500), ..Fetcher::up_to(1 << 20) };

/// The most keys that wait for a later record. They take about 100 MB.
const WAITING_MAX: usize = 3_000_000;

/// A record, with hashes in place of its bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Digest {
    offset: i64,
    time: i64,
    key: Option<u64>,
    value: Option<u64>,
    headers: u64,
}

impl Digest {
    fn of(StampedRecord { offset, timestamp_ms, record }: &StampedRecord<'_>) -> Self {
        let hash = |bytes: &[u8]| {
            let mut hasher = DefaultHasher::new();
            hasher.write(bytes);
            hasher.finish()
        };
        let mut headers = DefaultHasher::new();
        record.headers().for_each(|header| (header.key, header.value).hash(&mut headers));
        let (key, value) = (record.key.map(hash), record.value.map(hash));
        Self { offset: *offset, time: *timestamp_ms, key, value, headers: headers.finish() }
    }
}

/// The result for one partition, in records.
#[derive(Debug, Default)]
pub(super) struct Tally {
    pub equal: u64,
    /// A compaction has removed them on one side.
    pub compacted: u64,
    /// One side of a compacted topic lacks them, and no later record was looked for.
    pub unchecked: u64,
    pub different: u64,
    /// The lowest offset with a difference, and what differs.
    pub first: Option<(i64, &'static str)>,
    /// The schemas that the records here name.
    pub schemas: NamedSchemas,
    /// The records of a compacted topic that one side lacks, by key, until a later one is found.
    waiting: HashMap<u64, (i64, bool)>,
}

fn only(is_at_source: bool) -> &'static str {
    if is_at_source { "only the source has a record" } else { "only this cluster has a record" }
}

impl Tally {
    pub fn differs(&mut self, offset: i64, what: &'static str) {
        self.different += 1;
        self.first = Some(self.first.map_or((offset, what), |first| first.min((offset, what))));
    }

    /// Remembers that a side has this record.
    fn replaces(&mut self, record: &Digest) {
        if !self.waiting.is_empty() && record.key.is_some_and(|key| self.waiting.remove(&key).is_some()) {
            self.compacted += 1;
        }
    }

    /// Judges one offset. At most `room` keys wait.
    fn judge(&mut self, source: Option<Digest>, here: Option<Digest>, is_compacted: bool, room: usize) {
        match (source, here) {
            (Some(one), Some(other)) if one == other => self.equal += 1,
            (Some(one), Some(other)) => {
                let parts = [
                    (one.key != other.key, "the keys differ"),
                    (one.value != other.value, "the values differ"),
                    (one.headers != other.headers, "the headers differ"),
                ];
                self.differs(
                    one.offset,
                    parts.iter().find(|(differs, _)| *differs).map_or("the times differ", |it| it.1),
                );
            }
            (Some(record), None) | (None, Some(record)) => match record.key.filter(|_| record.value.is_some()) {
                _ if !is_compacted => self.differs(record.offset, only(source.is_some())),
                None => self.compacted += 1,
                Some(_) if self.waiting.len() >= room => self.unchecked += 1,
                Some(key) => _ = self.waiting.insert(key, (record.offset, source.is_some())),
            },
            (None, None) => {}
        }
    }

    /// No more records follow.
    fn finish(mut self) -> Self {
        for (offset, is_at_source) in std::mem::take(&mut self.waiting).into_values() {
            self.differs(offset, only(is_at_source));
        }
        self
    }
}

/// Reads one side.
struct Log {
    led: Led,
    unread: Unread,
    /// The offsets below it were deleted before they were read.
    start: i64,
    records: VecDeque<Digest>,
    schemas: NamedSchemas,
}

impl Log {
    fn new(led: &Led, range: &Range<i64>) -> Self {
        Self {
            led: led.clone(),
            unread: Unread::new(range.start, range.end),
            start: range.start,
            records: VecDeque::new(),
            schemas: NamedSchemas::default(),
        }
    }

    /// Repeats an attempt after transient failures, each time with the present leader.
    fn retry(
        &mut self,
        client: &mut Client,
        attempt: fn(&mut Self, &mut Client) -> Result<(), ClientError>,
    ) -> Result<(), ClientError> {
        let mut has_failed = false;
        client.retry_anywhere(|client| {
            if std::mem::replace(&mut has_failed, true) {
                let found = client.look_up_again([&self.led])?.unwrap_or_default();
                self.led = found.into_iter().find(|led| led.id == self.led.id).unwrap_or_else(|| self.led.clone());
            }
            attempt(self, client)
        })
    }

    fn offset_at(&self, client: &mut Client, timestamp: i64) -> Result<i64, ClientError> {
        client.offsets_at(&[&self.led], timestamp, Isolation::ReadCommitted)?.remove(0)
    }

    fn fetch(&mut self, client: &mut Client) -> Result<(), ClientError> {
        let (led, offset) = (&self.led, self.unread.next);
        // The response is empty if a quota is used up. The client then waits before its next request.
        let Some(data) = FETCHER.fetch(client, &[Position { partition: led, offset, last_epoch: -1 }])?.pop() else {
            return Ok(());
        };
        if ErrorCode(data.error_code) == ErrorCode::OFFSET_OUT_OF_RANGE {
            let start = self.offset_at(client, EARLIEST)?;
            if start > offset {
                (self.start, self.unread.next) = (start, start);
                return Ok(());
            }
        }
        check(data.error_code, None, || format!("reading offset {offset} of {led}"))?;
        let keep = |record: &StampedRecord<'_>| {
            self.records.push_back(Digest::of(record));
            self.schemas.add_record(&record.record);
            true
        };
        let aborted = data.aborted_transactions.as_deref();
        self.unread.read(data.records.as_ref(), aborted, keep).map_err(|why| unreadable(led, why))?;
        match self.unread.next > offset {
            true => Ok(()),
            false => Err(not_now(format!("reading offset {offset} of {led}"), "the leader returns no records")),
        }
    }

    /// The offset of the next record.
    fn peek(&mut self, client: &mut Client) -> Result<Option<i64>, ClientError> {
        while self.records.is_empty() && !self.unread.is_empty() {
            self.retry(client, Self::fetch)?;
        }
        Ok(self.records.front().map(|record| record.offset))
    }

    /// Reads on to the present end.
    fn extend(&mut self, client: &mut Client) -> Result<(), ClientError> {
        self.retry(client, |log, client| log.offset_at(client, LATEST).map(|end| log.unread.end = end))
    }
}

/// One partition in both clusters.
pub(super) struct Pair<'a> {
    pub source: &'a Led,
    pub here: &'a Led,
    pub is_compacted: bool,
}

impl Pair<'_> {
    /// Compares offsets that are stable on both sides. With `looks_for_keys`, it may read on to the ends of both logs. `tick`
    /// is called with each offset that has a record.
    pub fn compare(
        &self,
        sides: &mut Sides,
        range: Range<i64>,
        looks_for_keys: bool,
        tick: &mut dyn FnMut(i64),
    ) -> Result<Tally, Failure> {
        let (mut source, mut here) = (Log::new(self.source, &range), Log::new(self.here, &range));
        let (mut tally, room) = (Tally::default(), if looks_for_keys { WAITING_MAX } else { 0 });
        let mut is_extended = false;
        while !is_extended || !tally.waiting.is_empty() {
            let next = [source.peek(&mut sides.source).map_err(at_source)?, here.peek(&mut sides.target)?];
            let Some(offset) = next.into_iter().flatten().min() else {
                if tally.waiting.is_empty() || std::mem::replace(&mut is_extended, true) {
                    break;
                }
                source.extend(&mut sides.source).map_err(at_source)?;
                here.extend(&mut sides.target)?;
                continue;
            };
            let [one, other] = [&mut source, &mut here].map(|log| log.records.pop_front_if(|it| it.offset == offset));
            one.iter().chain(&other).for_each(|record| tally.replaces(record));
            if (source.start.max(here.start)..range.end).contains(&offset) {
                tally.judge(one, other, self.is_compacted, room);
            }
            tick(offset);
        }
        tally.schemas = here.schemas;
        Ok(tally.finish())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(offset: i64, key: u64) -> Digest {
        Digest { offset, time: 1, key: Some(key), value: Some(7), headers: 0 }
    }

    fn tally(offsets: &[(Option<Digest>, Option<Digest>)], is_compacted: bool, room: usize) -> Tally {
        let mut tally = Tally::default();
        for (one, other) in offsets {
            one.iter().chain(other).for_each(|record| tally.replaces(record));
            tally.judge(*one, *other, is_compacted, room);
        }
        tally.finish()
    }

    #[test]
    fn each_part_of_a_record_is_compared() {
        let one = record(3, 1);
        for (other, what) in [
            (Some(Digest { key: None, ..one }), "the keys differ"),
            (Some(Digest { value: None, ..one }), "the values differ"),
            (Some(Digest { headers: 1, ..one }), "the headers differ"),
            (Some(Digest { time: 2, ..one }), "the times differ"),
            (None, "only the source has a record"),
        ] {
            let tally = tally(&[(Some(record(2, 1)), Some(record(2, 1))), (Some(one), other)], false, 9);
            assert_eq!((tally.equal, tally.different, tally.first), (1, 1, Some((3, what))));
        }
    }

    #[test]
    fn a_compacted_topic_may_only_lack_tombstones_and_replaced_records() {
        let tombstone = Digest { value: None, ..record(3, 3) };
        let offsets = [
            (Some(record(0, 1)), None),
            (None, Some(record(1, 2))),
            (None, Some(record(2, 3))),
            (None, Some(tombstone)),
            (Some(record(4, 1)), Some(record(4, 1))),
        ];
        let all = tally(&offsets, true, 9);
        assert_eq!((all.equal, all.compacted, all.unchecked, all.different), (1, 3, 0, 1));
        assert_eq!(all.first, Some((1, "only this cluster has a record")));
        let some = tally(&offsets, true, 1);
        assert_eq!((some.equal, some.compacted, some.unchecked, some.different), (1, 2, 2, 0));
    }
}
