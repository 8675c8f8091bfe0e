//! Writes the records that a share group has rejected or failed to process to its dead-letter topic (KIP-1191).
//!
//! A record stays unfinished until its letter is committed, and temporary errors are retried without a limit. So no letter is
//! lost if a broker fails, but one may be written twice. If the topic can never take a letter, its record is archived with a
//! warning. A batch that the topic refuses is halved until the refused letters are alone, so the others are written.

use super::partition::Led;
use crate::compression::records::{inflate_batch, stamped_records};
use crate::kafka::own_requests::OwnRequests;
use crate::kafka::resolve;
use crate::partitions::partition::Source;
use bytes::Bytes;
use chronik_core::batch::{Batch, Builder, HEADER_BYTES, RecordOut, batches};
use chronik_core::ids::Offset;
use chronik_core::metadata::Topic;
use chronik_core::metadata::controller::NewTopic;
use chronik_core::metadata::group_config::ShareGroupConfig;
use chronik_core::share::partition::{Cause, Counts, Delivered};
use chronik_core::time::Timestamp;
use chronik_core::wal::ReadRange;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::produce::{PartitionProduceData, ProduceRequest, TopicProduceData};
use chronik_schema::framing::{KEY_HEADER, VALUE_HEADER};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

const ENABLE: &str = "errors.deadletterqueue.group.enable";
/// The pause after a temporary error.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How long a write may take.
const TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes of one read, and of one batch of letters.
const BATCH_BYTES: usize = 512 << 10;
/// The most bytes of a letter: less than nodes forward to each other.
const LETTER_BYTES_MAX: usize = 7 << 20;
/// At least the bytes of a letter without its key, its value, and the names of its topic and its group.
const LETTER_OVERHEAD_BYTES: usize = 320;
/// At least the bytes of a header with a schema id, without its value.
const SCHEMA_HEADER_BYTES: usize = VALUE_HEADER.len() + 6;

enum Failure {
    Temporary(String),
    /// The topic takes no letters, or not all of a batch.
    Permanent(String),
}

/// Records that need letters.
type Failed = (Delivered, Option<Cause>);

/// A key or a value.
struct Part {
    bytes: Bytes,
    /// The value of the header that names its schema. The bytes cannot be decoded without it.
    schema_id: Option<Bytes>,
}

impl Part {
    /// What it adds to a letter.
    fn size_bytes(&self) -> usize {
        self.bytes.len() + self.schema_id.as_ref().map_or(0, |id| SCHEMA_HEADER_BYTES + id.len())
    }
}

/// The keys and values of records, by offset.
type Originals = BTreeMap<i64, (Option<Part>, Option<Part>)>;

/// Writes the letters of a share partition, forever.
pub(super) async fn run(led: &Led, own: &OwnRequests) -> Infallible {
    let (group, topic, partition) = (&led.key.group, led.replica.topic(), led.replica.index());
    loop {
        let failed = led.dead_letters().await;
        let config = own.broker.metadata.image().share_group_config(group);
        let done_before = match write_some(led, own, &config, &failed).await {
            Ok(next) => next,
            Err(Failure::Temporary(why)) => {
                tracing::warn!(group, topic, partition, "dead letters cannot be written now, and are retried: {why}");
                own.broker.runtime.sleep(RETRY_PAUSE).await;
                continue;
            }
            Err(Failure::Permanent(why)) => {
                let records: i64 = failed.iter().map(|(it, _)| it.offsets.end - it.offsets.start).sum();
                let first = failed.first().map(|(it, _)| it.offsets.start);
                tracing::warn!(group, topic, partition, first, records, "failed records get no dead letters: {why}");
                led.count(Counts { lost_letters: records.unsigned_abs(), ..Counts::default() });
                i64::MAX
            }
        };
        led.change(|records| {
            records.archive(failed.into_iter().map(|(it, _)| it.offsets.start..it.offsets.end.min(done_before)))
        });
    }
}

/// The dead-letter topic, if the group may write to it.
async fn find_topic(own: &OwnRequests, name: &str) -> Result<Arc<Topic>, Failure> {
    let (broker, settings) = (&own.broker, &own.broker.config.groups.share);
    let refuse = |why: String| Err(Failure::Permanent(why));
    if name.is_empty() {
        return refuse("the group has no errors.deadletterqueue.topic.name any more".to_owned());
    }
    if !name.starts_with(&settings.dead_letter_prefix) {
        let prefix = &settings.dead_letter_prefix;
        return refuse(format!(
            "{name} does not begin with {prefix}; use another topic, or change groups.share.dead_letter_prefix"
        ));
    }
    let may_create = settings.create_dead_letter_topics;
    if may_create && broker.metadata.image().topic(name).is_none() {
        let configs = vec![(ENABLE.to_owned(), Some("true".to_owned()))];
        if let Some((_, code)) =
            broker.creation.create(vec![NewTopic { configs, ..NewTopic::with_defaults(name) }]).await.first()
        {
            return Err(Failure::Temporary(format!("{name} cannot be created: {code}")));
        }
    }
    match broker.metadata.image().topic(name) {
        Some(topic) if topic.mirror_state().is_some_and(|state| !state.accepts_writes()) => Err(Failure::Temporary(
            format!("{name} is mirrored and takes no records now; switch it, or give the group another topic"),
        )),
        Some(topic) if topic.config.takes_dead_letters => Ok(topic.clone()),
        Some(_) => {
            refuse(format!("{name} is no dead-letter topic; run `chronik topic configure {name} {ENABLE}=true`"))
        }
        None if may_create => Err(Failure::Temporary(format!("{name} is being created"))),
        None => refuse(format!("{name} does not exist; create it with {ENABLE}=true")),
    }
}

/// Writes one batch of letters. Returns the offset before which all failed records have their letters.
async fn write_some(
    led: &Led,
    own: &OwnRequests,
    config: &ShareGroupConfig,
    failed: &[Failed],
) -> Result<i64, Failure> {
    let topic = find_topic(own, &config.dead_letter_topic).await?;
    let (originals, read_end) = match config.copies_records {
        true => read_originals(led, own, failed).await.map_err(Failure::Temporary)?,
        false => (Originals::new(), i64::MAX),
    };
    let room = topic.config.max_message_bytes.min(LETTER_BYTES_MAX);
    let overhead = LETTER_OVERHEAD_BYTES + led.key.group.len() + led.replica.topic().len();
    let (mut letters, mut size, mut next) = (Vec::new(), HEADER_BYTES, read_end);
    let offsets =
        failed.iter().flat_map(|(it, cause)| it.offsets.clone().map(|offset| (offset, it.deliveries, *cause)));
    for (offset, deliveries, cause) in offsets.take_while(|(offset, ..)| *offset < read_end) {
        let (key, value) = originals.get(&offset).map_or((None, None), |(key, value)| (key.as_ref(), value.as_ref()));
        let bytes = overhead + key.map_or(0, Part::size_bytes) + value.map_or(0, Part::size_bytes);
        size += bytes;
        if !letters.is_empty() && size > room.min(BATCH_BYTES) {
            next = offset;
            break;
        }
        let fits = HEADER_BYTES + bytes <= room;
        if !fits {
            tracing::warn!(
                group = led.key.group,
                topic = led.replica.topic(),
                partition = led.replica.index(),
                offset,
                "a dead letter has no value: its {bytes} bytes exceed the {room} that {} takes; raise its max.message.bytes",
                topic.name
            );
        }
        let key = key.filter(|key| HEADER_BYTES + overhead + key.size_bytes() <= room);
        // The cause is not stored. Before its last delivery, a record can only have been rejected.
        let cause = cause.or((deliveries < config.limits.deliveries_max).then_some(Cause::Rejected));
        letters.push(Letter { offset, deliveries, cause, key, value: value.filter(|_| fits), is_whole: fits });
    }
    Ok(write_letters(led, own, &topic, &letters).await?.unwrap_or(next))
}

/// Writes letters in order. If a temporary error follows some of them, returns the offset of the first that is still needed.
async fn write_letters(
    led: &Led,
    own: &OwnRequests,
    topic: &Topic,
    letters: &[Letter<'_>],
) -> Result<Option<i64>, Failure> {
    let (mut parts, mut has_progress) = (vec![letters], false);
    while let Some(part @ [first, ..]) = parts.pop() {
        let mut builder = Builder::new(own.broker.runtime.wall());
        part.iter().for_each(|letter| push(&mut builder, led, letter));
        let written = match produce(led, own, topic, builder.build()).await {
            Ok(()) => part.iter().filter(|letter| letter.is_whole).count(),
            Err(Failure::Permanent(_)) if part.len() > 1 => {
                let (first_half, second_half) = part.split_at(part.len() / 2);
                parts.extend([second_half, first_half]);
                continue;
            }
            Err(Failure::Permanent(why)) => {
                let (group, topic, partition) = (&led.key.group, led.replica.topic(), led.replica.index());
                tracing::warn!(
                    group,
                    topic,
                    partition,
                    offset = first.offset,
                    "a failed record gets no dead letter: {why}"
                );
                0
            }
            Err(Failure::Temporary(_)) if has_progress => return Ok(Some(first.offset)),
            Err(temporary) => return Err(temporary),
        };
        let (dead_letters, lost_letters) = (written as u64, (part.len() - written) as u64);
        led.count(Counts { dead_letters, lost_letters, ..Counts::default() });
        has_progress = true;
    }
    Ok(None)
}

#[derive(Clone, Copy)]
struct Letter<'a> {
    offset: i64,
    deliveries: i16,
    cause: Option<Cause>,
    key: Option<&'a Part>,
    value: Option<&'a Part>,
    /// False if the record is too large for the topic.
    is_whole: bool,
}

/// Adds a letter with Kafka's headers, and those that name the schemas of its key and its value.
fn push(builder: &mut Builder, led: &Led, letter: &Letter<'_>) {
    let Letter { offset, deliveries, cause, key, value, .. } = *letter;
    let message = match cause {
        Some(Cause::Rejected) => "Offset rejected by client.",
        Some(Cause::Exhausted) => "Offset delivery count exceeded the threshold.",
        None => "Offset failed in its last delivery.",
    };
    let [partition, offset, deliveries] =
        [led.replica.index().into(), offset, deliveries.into()].map(|it| it.to_string());
    let headers = [
        ("__dlq.errors.topic", led.replica.topic()),
        ("__dlq.errors.partition", &partition),
        ("__dlq.errors.offset", &offset),
        ("__dlq.errors.group", &led.key.group),
        ("__dlq.errors.delivery.count", &deliveries),
        ("__dlq.errors.message", message),
    ];
    let mut headers = Vec::from(headers.map(|(name, text)| (name.as_bytes(), Some(text.as_bytes()))));
    for (name, part) in [(KEY_HEADER, key), (VALUE_HEADER, value)] {
        headers.extend(part.and_then(|part| part.schema_id.as_deref()).map(|id| (name.as_bytes(), Some(id))));
    }
    let [key, value] = [key, value].map(|part| part.map(|part| &*part.bytes));
    builder.push(&RecordOut { timestamp: None, key, value, headers: &headers });
}

/// Reads the first failed records. Returns those that still exist, and the offset up to which the log was read.
async fn read_originals(led: &Led, own: &OwnRequests, failed: &[Failed]) -> Result<(Originals, i64), String> {
    let (from, status) = (Offset(failed.first().map_or(0, |(it, _)| it.offsets.start)), led.replica.status());
    if from < status.log_start {
        return Ok((Originals::new(), status.log_start.0));
    }
    if from >= status.log_end {
        // An unclean election has removed them.
        return Ok((Originals::new(), i64::MAX));
    }
    let range = ReadRange { from, upto: status.high_watermark.max(from), max_bytes: BATCH_BYTES, min_one: true };
    let chunk = match led.replica.source(from) {
        Source::Remote(head) => {
            let batches = own.broker.remote.reads.read(led.key.log, head, from, None).await;
            batches.map(|batches| batches.map(|it| it.read(range).0).unwrap_or_default()).map_err(|why| why.to_string())
        }
        Source::Local | Source::NotYet => led.replica.read(range).await.map_err(|why| why.to_string()),
    };
    let chunk = chunk.map_err(|why| format!("offset {from} cannot be read: {why}"))?;
    if chunk.next_offset <= from {
        return Err(format!("offset {from} is not committed yet"));
    }
    let (failed, inflated_max) = (failed.to_vec(), own.broker.config.limits.inflated_batch_bytes.as_usize());
    let copy = move || {
        let has_failed = |first, last| failed.iter().any(|(it, _)| it.offsets.start <= last && first < it.offsets.end);
        let (mut originals, mut bytes) = (Originals::new(), 0);
        for batch in batches(&chunk.bytes).flatten().filter(|batch| !batch.header.attributes.is_control()) {
            if bytes >= BATCH_BYTES {
                return (originals, batch.header.base_offset.0);
            }
            if !has_failed(batch.header.base_offset.0, batch.header.last_offset().0) {
                continue;
            }
            // A record that cannot be read gets a letter with only headers.
            let Ok(body) = inflate_batch(&batch, inflated_max) else { continue };
            bytes += body.len();
            for it in stamped_records(&batch.header, &body)
                .map_while(Result::ok)
                .filter(|it| has_failed(it.offset, it.offset))
            {
                let shared = |part: Option<&[u8]>, name: &str| {
                    let header = it.record.headers().filter(|header| header.key == name.as_bytes()).last();
                    let schema_id = header.and_then(|header| header.value).map(|id| body.slice_ref(id));
                    part.map(|part| Part { bytes: body.slice_ref(part), schema_id })
                };
                originals.insert(it.offset, (shared(it.record.key, KEY_HEADER), shared(it.record.value, VALUE_HEADER)));
            }
        }
        (originals, chunk.next_offset.0)
    };
    Ok(own.broker.runtime.blocking(copy).await)
}

async fn produce(led: &Led, own: &OwnRequests, topic: &Topic, mut batch: Batch) -> Result<(), Failure> {
    let index = led.replica.index() % i32::try_from(topic.partitions.len().max(1)).unwrap_or(i32::MAX);
    let name = format!("{}-{index}", topic.name);
    let leader = topic.partition(index).and_then(|partition| partition.leader);
    let leader = leader.ok_or_else(|| Failure::Temporary(format!("{name} has no leader")))?;
    let send = async |batch: &Batch| {
        let partition_data = vec![PartitionProduceData { index, records: Some(batch.to_payload().to_bytes().into()) }];
        let topic_data =
            vec![TopicProduceData { topic_id: resolve::uuid(topic.id), partition_data, ..Default::default() }];
        let request =
            ProduceRequest { acks: -1, timeout_ms: TIMEOUT.as_millis() as i32, topic_data, ..Default::default() };
        let response = own.send(leader, request, TIMEOUT).await;
        let result = response.iter().flat_map(|it| &it.responses).flat_map(|it| &it.partition_responses).next();
        result.map_or(ErrorCode::REQUEST_TIMED_OUT, |result| ErrorCode(result.error_code))
    };
    let mut code = send(&batch).await;
    if code == ErrorCode::INVALID_TIMESTAMP {
        // The clocks of the two brokers differ by more than the topic allows. It takes records without a timestamp.
        (batch.header.base_timestamp, batch.header.max_timestamp) = (Timestamp::NONE, Timestamp::NONE);
        batch.header.crc = batch.header.checksum(&batch.records);
        code = send(&batch).await;
    }
    match code {
        ErrorCode::NONE => Ok(()),
        code @ (ErrorCode::INVALID_RECORD | ErrorCode::MESSAGE_TOO_LARGE | ErrorCode::RECORD_LIST_TOO_LARGE) => {
            Err(Failure::Permanent(format!(
                "{name} refuses it with {code}; check its cleanup.policy and max.message.bytes"
            )))
        }
        code => Err(Failure::Temporary(format!("{name} answers {code}"))),
    }
}
