//! Fetches batches from the leaders of a topic's partitions, and iterates over their records.
//!
//! A partition that cannot be read does not keep the others from being read. [`Troubles`] remembers it.

use super::super::offsets::Place;
use super::super::output::{Failure, printable};
use super::aborted::Aborted;
use super::span::{Span, look_up};
use super::troubles::Troubles;
use chronik_client::compression::records::{StampedRecord, inflate_batch, stamped_records};
use chronik_client::{Client, ClientError, EARLIEST, Isolation, To, Topic, check};
use chronik_core::batch::{Batch, Record};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::{Duration, Instant};

/// The maximum wait for records. It is short, so that signals and heartbeats are handled in time.
const WAIT: Duration = Duration::from_millis(500);

/// The size limits of a response and of one partition in it. The first batch may be larger.
const FETCH_BYTES: i32 = 16 << 20;
const PARTITION_BYTES: i32 = 1 << 20;

/// The maximum decompressed size of a batch, much larger than usual batches.
const INFLATED_BYTES_MAX: usize = 256 << 20;

/// A record with its position.
pub(super) struct Read<'a> {
    pub topic: &'a str,
    pub partition: i32,
    pub offset: i64,
    pub timestamp_ms: i64,
    pub record: Record<'a>,
}

pub(super) struct Reader {
    topic: Topic,
    begin: Place,
    /// Whether to stop at the end that each partition had at first.
    stops_at_end: bool,
    /// Known spans, also of partitions that another member of the group reads at present.
    spans: BTreeMap<i32, Span>,
    /// Partitions to read whose spans are not known yet, with their committed offsets.
    unplaced: BTreeMap<i32, Option<i64>>,
    /// Partition → offset to read next.
    positions: BTreeMap<i32, i64>,
    /// The positions that have changed since [`Reader::take_moved`].
    moved: BTreeMap<i32, i64>,
    troubles: Troubles,
    /// When the leaders were looked up.
    looked_up: Instant,
    /// The next leader to fetch from, in turns.
    turn: usize,
}

impl Reader {
    /// `patience`: how long a partition may fail before the reader gives it up or reports it.
    pub fn new(topic: Topic, begin: Place, stops_at_end: bool, patience: Duration) -> Self {
        Self {
            topic,
            begin,
            stops_at_end,
            spans: BTreeMap::new(),
            unplaced: BTreeMap::new(),
            positions: BTreeMap::new(),
            moved: BTreeMap::new(),
            troubles: Troubles::new(patience, stops_at_end),
            looked_up: Instant::now(),
            turn: 0,
        }
    }

    /// Reads these partitions from now on, each from its committed offset if there is one.
    pub fn assign(&mut self, partitions: impl IntoIterator<Item = (i32, Option<i64>)>) {
        self.unplaced = partitions.into_iter().collect();
        self.positions.clear();
        self.moved.clear();
        self.troubles.forget();
    }

    /// Returns the positions that have changed since the last call.
    pub fn take_moved(&mut self) -> BTreeMap<i32, i64> {
        std::mem::take(&mut self.moved)
    }

    fn move_to(&mut self, partition: i32, position: i64) {
        self.positions.insert(partition, position);
        self.moved.insert(partition, position);
    }

    /// Whether there is nothing left to read: everything up to the end was read, or every partition has failed.
    pub fn is_done(&self) -> bool {
        let is_over = self.stops_at_end || self.troubles.has_given_up();
        is_over
            && self.unplaced.is_empty()
            && self.positions.iter().all(|(at, position)| self.is_at_end(*at, *position))
    }

    fn is_at_end(&self, partition: i32, position: i64) -> bool {
        self.stops_at_end && self.spans.get(&partition).is_some_and(|span| position >= span.end)
    }

    /// Fails if partitions were given up.
    pub fn result(&self) -> Result<(), Failure> {
        self.troubles.result()
    }

    /// Sends one fetch request to one leader and passes each record to `each`. If `each` returns false, the record was
    /// not consumed and the poll ends.
    pub fn poll(
        &mut self,
        client: &mut Client,
        mut each: impl FnMut(&Read<'_>) -> Result<bool, Failure>,
    ) -> Result<(), Failure> {
        self.find_leaders(client)?;
        self.place(client)?;
        let mut leaders: Vec<i32> = self.readable().map(|(_, leader, _)| leader).collect();
        leaders.sort_unstable();
        leaders.dedup();
        if leaders.is_empty() {
            // A member without partitions only waits, and so does a reader of partitions that fail.
            std::thread::sleep(if self.troubles.is_empty() { WAIT } else { WAIT / 5 });
            return Ok(());
        }
        let leader = leaders[self.turn % leaders.len()];
        self.turn = self.turn.wrapping_add(1);
        if leader < 0 {
            let without: Vec<i32> = self.readable().filter(|(_, leader, _)| *leader < 0).map(|(at, ..)| at).collect();
            return without.into_iter().try_for_each(|at| self.fail(at, &ClientError::not_yet(&self.doing(at))));
        }
        // With several leaders, a wait at one delays the records of the others.
        let wait = if leaders.len() == 1 { WAIT } else { WAIT / 10 };
        let request = self.request(client.isolation, leader, wait);
        let fetched = client.ask_waiting(To::Node(leader), &request, i16::MAX, wait).and_then(|answer| {
            check(answer.error_code, None, || format!("fetching from {}", self.topic.name))?;
            Ok(answer)
        });
        let answer = match fetched {
            Ok(answer) => answer,
            Err(why) => {
                let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
                return partitions.try_for_each(|at| self.fail(at.partition, &why));
            }
        };
        for partition in answer.responses.into_iter().flat_map(|topic| topic.partitions) {
            match check(partition.error_code, None, || self.doing(partition.partition_index)) {
                Ok(()) => self.troubles.end(&self.topic.name, partition.partition_index)?,
                Err(why) => {
                    self.handle_error(client, &partition, why)?;
                    continue;
                }
            }
            if !self.walk(partition, &mut each)? {
                break;
            }
        }
        Ok(())
    }

    fn doing(&self, partition: i32) -> String {
        format!("fetching from {} partition {partition}", self.topic.name)
    }

    fn fail(&mut self, partition: i32, why: &ClientError) -> Result<(), Failure> {
        match self.troubles.begin(&self.topic.name, partition, why)? {
            Some(why) => self.give_up(partition, why),
            None => Ok(()),
        }
    }

    fn give_up(&mut self, partition: i32, why: String) -> Result<(), Failure> {
        self.positions.remove(&partition);
        self.unplaced.remove(&partition);
        let others = !(self.positions.is_empty() && self.unplaced.is_empty());
        Ok(self.troubles.give_up(partition, why, others)?)
    }

    /// Looks up the leaders again if there is a partition that fails.
    fn find_leaders(&mut self, client: &mut Client) -> Result<(), Failure> {
        if self.troubles.is_empty() || self.looked_up.elapsed() < WAIT {
            return Ok(());
        }
        self.looked_up = Instant::now();
        match client.describe_topic(&self.topic.name, false) {
            Ok(described) => self.topic = Topic::new(&self.topic.name, &described),
            // No broker answers. The partitions that fail say so.
            Err(why) if why.code().is_none() && why.is_transient() => {}
            Err(why) => return Err(why.into()),
        }
        Ok(())
    }

    /// Finds the positions of the partitions that have none.
    fn place(&mut self, client: &mut Client) -> Result<(), Failure> {
        let is_due = |partition| self.unplaced.contains_key(&partition) && self.troubles.may_try(partition);
        // The first time, find the beginnings of all partitions: in a group, others may follow later.
        let missing = self.topic.with(|partition| !self.spans.contains_key(&partition));
        if missing.leaders.keys().any(|partition| is_due(*partition)) {
            for (partition, found) in look_up(client, &missing, self.begin) {
                match found {
                    Ok(span) => drop(self.spans.insert(partition, span)),
                    Err(why) if self.unplaced.contains_key(&partition) => self.fail(partition, &why)?,
                    Err(_) => {}
                }
            }
        }
        // Partitions that were added to the topic in the meantime.
        let unknown: Vec<i32> =
            self.unplaced.keys().copied().filter(|at| !self.topic.leaders.contains_key(at)).collect();
        unknown.into_iter().try_for_each(|at| self.fail(at, &ClientError::not_yet(&self.doing(at))))?;
        let Self { spans, unplaced, positions, .. } = self;
        unplaced.retain(|partition, committed| {
            let position = spans.get(partition).map(|span| committed.unwrap_or(span.begin));
            positions.extend(position.map(|position| (*partition, position)));
            position.is_none()
        });
        Ok(())
    }

    /// The partitions that can be fetched now, with leader and position.
    fn readable(&self) -> impl Iterator<Item = (i32, i32, i64)> {
        let leader = |partition: &i32| self.topic.leaders.get(partition).copied().unwrap_or(-1);
        let all = self.positions.iter().map(move |(partition, position)| (*partition, leader(partition), *position));
        all.filter(|(partition, _, position)| {
            self.troubles.may_try(*partition) && !self.is_at_end(*partition, *position)
        })
    }

    fn request(&self, isolation: Isolation, leader: i32, wait: Duration) -> FetchRequest {
        let of_leader = self.readable().filter(|(_, its_leader, _)| *its_leader == leader);
        let partition = |(partition, _, fetch_offset)| FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes: PARTITION_BYTES,
            ..Default::default()
        };
        let mut partitions: Vec<_> = of_leader.map(partition).collect();
        let first = self.turn % partitions.len().max(1);
        partitions.rotate_left(first);
        FetchRequest {
            max_wait_ms: i32::try_from(wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes: 1,
            max_bytes: FETCH_BYTES,
            isolation_level: isolation as i8,
            topics: vec![FetchTopic { topic: self.topic.name.as_str().into(), topic_id: self.topic.id, partitions }],
            ..Default::default()
        }
    }

    fn handle_error(&mut self, client: &mut Client, answer: &PartitionData, why: ClientError) -> Result<(), Failure> {
        let index = answer.partition_index;
        if why.code() != Some(ErrorCode::OFFSET_OUT_OF_RANGE) {
            return self.fail(index, &why);
        }
        let earliest = match client.offsets_or_errors(&self.topic.with(|at| at == index), EARLIEST).remove(&index) {
            Some(Ok(earliest)) => earliest,
            Some(Err(why)) => return self.fail(index, &why),
            None => return self.fail(index, &why),
        };
        let position = self.positions.get(&index).copied().unwrap_or(0);
        let name = printable(&self.topic.name);
        if position > earliest && answer.high_watermark >= 0 && position > answer.high_watermark {
            let end = answer.high_watermark;
            let why = format!("offset {position} of {name} partition {index} does not exist yet: it ends at {end}");
            return self.give_up(index, why);
        }
        writeln!(
            io::stderr(),
            "chronik: {name} partition {index} begins at {earliest} now; offset {position} is gone"
        )?;
        self.move_to(index, earliest);
        Ok(())
    }

    /// Passes all records from the current position to `each`. Returns false if one was not consumed.
    fn walk(
        &mut self,
        fetched: PartitionData,
        each: &mut impl FnMut(&Read<'_>) -> Result<bool, Failure>,
    ) -> Result<bool, Failure> {
        let partition = fetched.partition_index;
        let topic = self.topic.name.clone();
        let damaged = |why: String| format!("a batch of {topic} partition {partition} cannot be read: {why}");
        let mut aborted = Aborted::new(fetched.aborted_transactions.as_deref().unwrap_or_default());
        let mut records = fetched.records.map(|records| records.to_bytes()).unwrap_or_default();
        let mut position = self.positions.get(&partition).copied().unwrap_or(0);
        // Brokers may truncate the last batch at the size limit. The next fetch returns it completely.
        while let Ok(batch) = Batch::split_from(&mut records) {
            let header = batch.header;
            if !batch.is_intact() {
                let why = damaged(format!("its checksum is wrong at offset {}", header.base_offset));
                return self.give_up(partition, why).map(|()| true);
            }
            let is_aborted = aborted.contains(&batch);
            if header.next_offset().0 <= position {
                continue;
            }
            // Skip control batches, which contain no user records.
            if !header.attributes.is_control() && !is_aborted {
                let body = match inflate_batch(&batch, INFLATED_BYTES_MAX) {
                    Ok(body) => body,
                    Err(why) => return self.give_up(partition, damaged(why)).map(|()| true),
                };
                for record in stamped_records(&header, &body) {
                    let StampedRecord { offset, timestamp_ms, record } = match record {
                        Ok(record) => record,
                        Err(why) => return self.give_up(partition, damaged(why)).map(|()| true),
                    };
                    if offset < position {
                        continue;
                    }
                    let read = Read { topic: &topic, partition, offset, timestamp_ms, record };
                    if !each(&read)? {
                        self.move_to(partition, position);
                        return Ok(false);
                    }
                    position = offset.saturating_add(1);
                }
            }
            position = header.next_offset().0;
            self.move_to(partition, position);
        }
        Ok(true)
    }
}
