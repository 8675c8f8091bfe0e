//! The requests of a return for single partitions: looks at the source, fetches here, and writes at the source.

use crate::mirror::ends;
use crate::mirror::source::{Sides, at_source, by_name, followed_partitions};
use chronik_admin::failure::Failure;
use chronik_client::fetcher::{Fetcher, Position, batches, millis, not_now, unreadable};
use chronik_client::leaders::Led;
use chronik_client::records::{Aborted, Unread};
use chronik_client::{Client, ClientError, Isolation, Pending, To, check};
use chronik_core::ids::{LeaderEpoch, Offset};
use chronik_core::metadata::mirror::Mirrored;
use chronik_core::mirror::returning::{Answer, Last, Local, Look, Need, Reading, Return, Write};
use chronik_core::time::{Monotonic, Timestamp};
use chronik_proto_kafka::api::fetch::PartitionData;
use chronik_proto_kafka::api::produce::{PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData};
use chronik_proto_kafka::api::write_txn_markers::{WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest};
use chronik_proto_kafka::{ErrorCode, Uuid};
use chronik_wire::compression::deflate;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const FETCHER: Fetcher = Fetcher {
    isolation: Isolation::ReadCommitted,
    wait: Duration::ZERO,
    bytes_max: 8 << 20,
    partition_bytes_max: 1 << 20,
};
/// Nothing is fetched while this much waits for the source. It also keeps requests below Kafka's limit of 100 MiB.
const BACKLOG_BYTES_MAX: usize = 32 << 20;
/// The time between two looks for partitions that fail or wait.
const LOOK_PAUSE: Duration = Duration::from_millis(100);

/// The indexes of a topic and of its partition.
pub(super) type At = (usize, usize);

/// What this command has written back of one topic.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Written {
    pub records: u64,
    pub markers: u64,
}

pub(super) struct Work {
    pub machine: Return,
    /// By topic, like `written`.
    batch_bytes: Vec<usize>,
    pub written: Vec<Written>,
    /// The leaders at the source that have answered the last looks.
    pub at_source: BTreeMap<At, Led>,
    /// Empty after a failure.
    here: BTreeMap<At, Led>,
    /// The last failure that may pass.
    pub trouble: Option<String>,
    began: Instant,
    next_look: Instant,
}

/// The writes of one request, each with its number of records.
type Parts = Vec<(At, u64)>;
/// What a response says about a write: the base offset of records, or an error. `None` if it lacks the partition.
type Outcome = Option<Result<Option<Offset>, ClientError>>;

impl Work {
    pub fn new(machine: Return, batch_bytes: Vec<usize>) -> Self {
        let (written, began) = (vec![Written::default(); batch_bytes.len()], Instant::now());
        let (at_source, here) = Default::default();
        Self { machine, batch_bytes, written, at_source, here, trouble: None, began, next_look: began }
    }

    pub fn now(&self) -> Monotonic {
        Monotonic(self.began.elapsed())
    }

    /// The topics as this command has last changed them.
    pub fn topics(&self) -> Vec<Mirrored> {
        self.machine.topics().map(|(topic, _)| topic.clone()).collect()
    }

    fn needing(&self, is_wanted: fn(Need) -> bool) -> Vec<At> {
        let all =
            self.machine.topics().enumerate().flat_map(|(topic, (_, all))| (0..all.len()).map(move |it| (topic, it)));
        all.filter(|at| is_wanted(self.machine.need(*at))).collect()
    }

    /// The partitions here, with their leaders.
    pub fn here(&mut self, target: &mut Client) -> Result<&BTreeMap<At, Led>, ClientError> {
        if self.here.is_empty() {
            let topics = self.topics();
            let mut found = ends::look_up(target, &ends::names(&topics))?.topics;
            for (index, topic) in topics.iter().enumerate() {
                // Each change of state begins an epoch. A former leader has the same committed records.
                let partitions = found.remove(&topic.name).into_iter().flatten().filter(|led| led.id.topic == topic.id);
                self.here.extend(
                    partitions.enumerate().map(|(partition, led)| ((index, partition), Led { epoch: -1, ..led })),
                );
            }
            if self.here.len() < topics.iter().map(|topic| topic.mirror.partitions.len()).sum() {
                self.here.clear();
                return Err(ClientError::not_yet("waiting for the metadata of the topics"));
            }
        }
        Ok(&self.here)
    }

    pub fn read_ends(&mut self, target: &mut Client) -> Result<(), ClientError> {
        for (topic, partitions) in ends::all_here(target, &self.topics())?.into_iter().enumerate() {
            for (partition, ends) in partitions.into_iter().enumerate() {
                let [start, stable, end] = [ends.log_start, ends.last_stable, ends.log_end].map(Offset);
                self.machine.read((topic, partition), Local { start, stable, end });
            }
        }
        self.trouble = None;
        Ok(())
    }

    /// Records a failure that may pass, and returns any other.
    fn record_failure(&mut self, failure: Failure) -> Result<(), Failure> {
        let Failure::Unavailable(why) = failure else { return Err(failure) };
        self.trouble = Some(why);
        Ok(())
    }

    /// Does once what each partition needs. Returns whether it has achieved anything. The writes come first, while the lease
    /// is fresh.
    pub fn round(&mut self, sides: &mut Sides) -> Result<bool, Failure> {
        let has_written = self.write(&mut sides.source)?;
        let has_looked = self.look(sides).or_else(|why| self.record_failure(why).map(|()| false))?;
        let has_fetched = self.fetch(&mut sides.target).or_else(|why| self.record_failure(why).map(|()| false))?;
        Ok(has_written || has_looked || has_fetched)
    }

    fn look(&mut self, sides: &mut Sides) -> Result<bool, Failure> {
        let wanted = self.needing(|need| need == Need::Look);
        if wanted.is_empty() || Instant::now() < self.next_look {
            return Ok(false);
        }
        self.next_look = Instant::now() + LOOK_PAUSE;
        let topics = self.topics();
        let found = source_partitions(sides, &topics)?;
        let leaders: Vec<Led> = wanted.iter().map(|(topic, partition)| found[*topic][*partition].clone()).collect();
        let source_ends = ends::log_ends(&mut sides.source, &leaders);
        let local_ends = ends::all_here(&mut sides.target, &topics)?;
        let mut has_looked = false;
        for ((at, led), source_end) in wanted.into_iter().zip(leaders).zip(source_ends) {
            let (local_end, is_needed) = (local_ends[at.0][at.1].log_end, !self.machine.partition(at).is_in_doubt());
            let seen = ends::all(vec![source_end]).and_then(|end| {
                let last =
                    if is_needed { last_batch(&mut sides.source, &led, end[0].min(local_end))? } else { Last::Unread };
                Ok(Look {
                    leader_epoch: LeaderEpoch(led.epoch),
                    source_end: Offset(end[0]),
                    local_end: Offset(local_end),
                    last,
                })
            });
            let now = self.now();
            match seen.map(|look| self.machine.partition(at).looked(now, &look)) {
                Ok(true) => {
                    self.at_source.insert(at, led);
                    has_looked = true;
                }
                Ok(false) if is_needed => self.trouble = Some(format!("the source has not committed the end of {led}")),
                Ok(false) => {}
                Err(why) => self.record_failure(at_source(why))?,
            }
        }
        Ok(has_looked)
    }

    fn fetch(&mut self, target: &mut Client) -> Result<bool, Failure> {
        let mut by_leader: BTreeMap<i32, Vec<(At, Led, Unread)>> = BTreeMap::new();
        for at in self.needing(|need| matches!(need, Need::Fetch { .. })) {
            if let Need::Fetch { from, to } = self.machine.need(at) {
                let led = self.here(target)?[&at].clone();
                by_leader.entry(led.leader).or_default().push((at, led, Unread::new(from.0, to.0)));
            }
        }
        let mut has_fetched = false;
        for wanted in by_leader.into_values() {
            let partitions = self.machine.topics().flat_map(|(_, partitions)| partitions);
            if partitions.map(|partition| partition.backlog_bytes()).sum::<usize>() >= BACKLOG_BYTES_MAX {
                break;
            }
            let positions =
                wanted.iter().map(|(_, led, it)| Position { partition: led, offset: it.next, last_epoch: -1 });
            let fetched = FETCHER.fetch(target, &positions.collect::<Vec<_>>());
            let taken = fetched.and_then(|fetched| {
                wanted.iter().zip(fetched).try_for_each(|((at, led, unread), data)| {
                    has_fetched |= self.take(*at, led, *unread, &data)?;
                    Ok(())
                })
            });
            if let Err(why) = taken {
                self.here.clear();
                self.record_failure(why.into())?;
            }
        }
        Ok(has_fetched)
    }

    /// Returns whether the response had anything.
    fn take(&mut self, at: At, led: &Led, mut unread: Unread, data: &PartitionData) -> Result<bool, ClientError> {
        let from = unread.next;
        check(data.error_code, None, || format!("reading offset {from} of {led}"))?;
        let mut aborted = Aborted::new(data.aborted_transactions.as_deref().unwrap_or_default());
        let mut reading = Reading::new(Offset(from), self.batch_bytes[at.0]);
        for batch in batches(data.records.as_ref()) {
            let read = batch.and_then(|batch| {
                let codec = batch.header.attributes.compression().unwrap_or_default();
                unread.read_batch(&batch, aborted.contains(&batch), |it| {
                    reading.push(Offset(it.offset), Timestamp(it.timestamp_ms), codec, &it.record);
                    true
                })
            });
            read.map_err(|why| unreadable(led, why))?;
        }
        self.machine.partition(at).fetched(reading.finish(Offset(unread.next)));
        Ok(unread.next > from)
    }

    /// Sends one write for each partition that has one, and waits for all answers.
    fn write(&mut self, source: &mut Client) -> Result<bool, Failure> {
        let mut markers: BTreeMap<i32, (Parts, WriteTxnMarkersRequest)> = BTreeMap::new();
        let mut records: BTreeMap<i32, Vec<_>> = BTreeMap::new();
        for at in self.needing(|need| need == Need::Write) {
            let led = &self.at_source[&at];
            match self.machine.write(at, self.now()) {
                Some(Write::Marker { producer, epoch: producer_epoch, .. }) => {
                    let topic = WritableTxnMarkerTopic {
                        name: (&*led.topic).into(),
                        partition_indexes: vec![led.id.partition],
                        ..Default::default()
                    };
                    let (parts, request) = markers.entry(led.leader).or_default();
                    parts.push((at, 0));
                    let abort = WritableTxnMarker { producer_id: producer.0, producer_epoch, ..Default::default() };
                    request.markers.push(WritableTxnMarker { topics: vec![topic], ..abort });
                }
                Some(Write::Records { batch, codec, .. }) => {
                    records.entry(led.leader).or_default().push((at, batch, codec))
                }
                None => {}
            }
        }
        let (wait, mut sent_markers, mut sent_records) = (source.timeout(), Vec::new(), Vec::new());
        // Connecting, throttles and compression take time, and markers must be sent within the lease.
        for (leader, (parts, request)) in markers {
            match source.prepare(To::Node(leader)) {
                Ok(()) if parts.first().is_some_and(|(at, _)| self.machine.write(*at, self.now()).is_none()) => {}
                Ok(()) => sent_markers.push((parts, source.send(To::Node(leader), &request, i16::MAX, wait))),
                Err(why) => {
                    parts.iter().for_each(|(at, _)| self.machine.partition(*at).answered(Answer::Failed));
                    self.record_failure(at_source(why))?;
                }
            }
        }
        for (leader, batches) in records {
            let mut request = ProduceRequest { acks: -1, timeout_ms: millis(wait), ..Default::default() };
            let mut parts = Parts::new();
            for (at, batch, codec) in batches {
                let (led, compressed) = (&self.at_source[&at], deflate(codec, &batch.records, None));
                let batch = batch.with_records(codec, compressed.map_err(ClientError::Compression)?);
                parts.push((at, batch.header.records_count.unsigned_abs().into()));
                if request.topic_data.last().is_none_or(|last| *last.name != *led.topic) {
                    let (name, topic_id) = ((&*led.topic).into(), Uuid(led.id.topic.0));
                    request.topic_data.push(TopicProduceData { name, topic_id, partition_data: Vec::new() });
                }
                let records = Some([batch.header.to_bytes().to_vec().into(), batch.records].into_iter().collect());
                let data = PartitionProduceData { index: led.id.partition, records };
                if let Some(topic) = request.topic_data.last_mut() {
                    topic.partition_data.push(data);
                }
            }
            sent_records.push((parts, source.send(To::Node(leader), &request, i16::MAX, wait)));
        }
        let mut has_written = false;
        for (parts, sent) in sent_markers {
            has_written |= self.settle(source, parts, sent, |response, led| {
                let topics = response.markers.iter().flat_map(|it| &it.topics).filter(|it| *it.name == *led.topic);
                let found = topics.flat_map(|it| &it.partitions).find(|it| it.partition_index == led.id.partition)?;
                Some(check(found.error_code, None, || format!("writing a marker to {led}")).map(|()| None))
            })?;
        }
        for (parts, sent) in sent_records {
            has_written |= self.settle(source, parts, sent, base_offset)?;
        }
        Ok(has_written)
    }

    /// Passes the answers of one request to its partitions.
    fn settle<R: chronik_proto_kafka::Request>(
        &mut self,
        source: &mut Client,
        parts: Parts,
        sent: Result<Pending<R>, ClientError>,
        read: fn(&R::Response, &Led) -> Outcome,
    ) -> Result<bool, Failure> {
        let response = match sent.and_then(|pending| source.receive(pending)) {
            Ok(response) => response,
            Err(why) => {
                parts.iter().for_each(|(at, _)| self.machine.partition(*at).answered(Answer::Lost));
                return self.record_failure(at_source(why)).map(|()| false);
            }
        };
        let mut has_written = false;
        for (at, records) in parts {
            let answer = match read(&response, &self.at_source[&at]) {
                Some(Ok(offset)) => {
                    self.written[at.0].records += records;
                    self.written[at.0].markers += u64::from(records == 0);
                    has_written = true;
                    Answer::Written(offset)
                }
                Some(Err(why)) => self.record_failure(refused(why)).map(|()| Answer::Failed)?,
                None => Answer::Lost,
            };
            self.machine.partition(at).answered(answer);
        }
        Ok(has_written)
    }
}

/// The partitions of each topic at the source. Fails if a topic there is not the one that was mirrored.
pub(super) fn source_partitions(sides: &mut Sides, topics: &[Mirrored]) -> Result<Vec<Vec<Led>>, Failure> {
    let answer = sides.source_metadata(&ends::names(topics))?;
    let found = by_name(&answer);
    let of_topic = |topic @ Mirrored { name, mirror, .. }: &Mirrored| {
        if let Some(all) = followed_partitions(topic, &found)?.filter(|all| all.len() >= mirror.partitions.len()) {
            return Ok(all);
        }
        Err(match sides.why_gone(topic) {
            Some(reason) => Failure::failed(format!("topic {name} cannot return: {reason}")).with_hint(
                "Its records are still here. `chronik mirror failover` gives up the way back without the source.",
            ),
            None => at_source(ClientError::not_yet(&format!("waiting for the metadata of topic {name}"))),
        })
    };
    topics.iter().map(of_topic).collect()
}

/// What the leader has just below `end`.
fn last_batch(source: &mut Client, led: &Led, end: i64) -> Result<Last, ClientError> {
    if end == 0 {
        return Ok(Last::Deleted);
    }
    // Only the first partition of a request is sure to get a batch of any size.
    let position = Position { partition: led, offset: end - 1, last_epoch: -1 };
    let Some(data) = Fetcher::up_to(1).fetch(source, &[position])?.pop() else { return Ok(Last::Unread) };
    let doing = || format!("reading the last batch of {led}");
    if ErrorCode(data.error_code) == ErrorCode::OFFSET_OUT_OF_RANGE {
        let start = source.offsets_at(&[led], chronik_client::EARLIEST, Isolation::default())?.remove(0)?;
        return if start >= end { Ok(Last::Deleted) } else { Err(not_now(doing(), "the leader refuses its offset")) };
    }
    check(data.error_code, None, doing)?;
    Ok(batches(data.records.as_ref())
        .next()
        .and_then(Result::ok)
        .map_or(Last::Unread, |batch| Last::Batch(batch.header)))
}

fn base_offset(response: &ProduceResponse, led: &Led) -> Outcome {
    // Depending on its version, a response has the ids of topics or their names.
    let is_of_topic = |name: &str, id: Uuid| if name.is_empty() { id.0 == led.id.topic.0 } else { *name == *led.topic };
    let topics = response.responses.iter().filter(|it| is_of_topic(&it.name, it.topic_id));
    let found = topics.flat_map(|it| &it.partition_responses).find(|it| it.index == led.id.partition)?;
    let doing = || format!("writing records to {led}");
    Some(check(found.error_code, found.error_message.as_ref(), doing).map(|()| Some(Offset(found.base_offset))))
}

/// Converts the source's refusal of a write. One that is due to an earlier write passes with the next look.
fn refused(why: ClientError) -> Failure {
    let hint = match why.code().unwrap_or(ErrorCode::NONE) {
        ErrorCode::OUT_OF_ORDER_SEQUENCE_NUMBER
        | ErrorCode::DUPLICATE_SEQUENCE_NUMBER
        | ErrorCode::INVALID_PRODUCER_EPOCH
        | ErrorCode::UNKNOWN_PRODUCER_ID
        | ErrorCode::UNKNOWN_SERVER_ERROR => return Failure::Unavailable(at_source(why).text().to_owned()),
        ErrorCode::TOPIC_AUTHORIZATION_FAILED => "The user needs WRITE on the topic, and no rule may deny it.",
        ErrorCode::CLUSTER_AUTHORIZATION_FAILED => {
            "The user needs ALTER on the cluster; before Kafka 3.8, CLUSTER_ACTION."
        }
        ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE | ErrorCode::INVALID_RECORD => {
            "Change the topic's configuration at the source, so that it takes this record. If its registry lacks the \
             schema, run `chronik schema export --to URL` instead."
        }
        _ => return at_source(why),
    };
    at_source(why).with_hint(hint)
}
