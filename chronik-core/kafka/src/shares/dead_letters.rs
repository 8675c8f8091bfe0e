//! Writes the records that a share group has rejected or failed to process to its dead-letter topic (KIP-1191).
//!
//! A record stays unfinished until its letter is committed. Temporary errors are retried without a limit, and a topic that takes no
//! letters is awaited. So no letter is lost if a broker fails, but one may be written twice. If the topic refuses a letter for good,
//! its record is archived, and the status keeps its offset. A refused batch is halved until the refused letters are alone, so the
//! others are written.

use super::originals::{self, BATCH_BYTES, Original};
use super::partition::Led;
use crate::own_requests::OwnRequests;
use crate::resolve;
use chronik_core::batch::{Batch, Builder, HEADER_BYTES, RecordOut};
use chronik_core::metadata::controller::NewTopic;
use chronik_core::metadata::dead_letters::{Blocker, LETTERS, TAKES_LETTERS};
use chronik_core::metadata::group_config::ShareGroupConfig;
use chronik_core::metadata::{Image, Topic};
use chronik_core::problems::queues::LetterLoss;
use chronik_core::share::partition::{Cause, Counts, Delivered};
use chronik_core::time::Timestamp;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::produce::{PartitionProduceData, ProduceRequest};
use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

/// The pause after a temporary error.
const RETRY_PAUSE: Duration = Duration::from_millis(200);
/// How long a write may take.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The most bytes of a letter: less than nodes forward to each other.
const LETTER_BYTES_MAX: usize = 7 << 20;
/// At least the bytes of a letter without the copy of its record, and the names of its topic and its group.
const LETTER_OVERHEAD_BYTES: usize = 320;

enum Failure {
    Temporary(String),
    /// The topic refuses a letter of the batch.
    Permanent(String),
}

/// Records that need letters.
type Failed = (Delivered, Option<Cause>);

/// Writes the letters of a share partition, forever.
pub(super) async fn run(led: &Led, own: &OwnRequests) -> Infallible {
    let (group, topic, partition) = (&led.key.group, led.replica.topic(), led.replica.index());
    loop {
        let failed = led.dead_letters().await;
        if !led.leads() {
            // The next leader writes them. The task unloads this share partition.
            led.wake_task();
            own.broker.runtime.sleep(RETRY_PAUSE).await;
            continue;
        }
        let config = own.broker.metadata.image().share_group_config(group);
        let written = if config.dead_letter_topic.is_empty() {
            let records: i64 = failed.iter().map(|(it, _)| it.offsets.end - it.offsets.start).sum();
            let first = failed.first().map(|(it, _)| it.offsets.start);
            let why = format!("the group has no {LETTERS} any more");
            tracing::warn!(group, topic, partition, first, records, "failed records get no dead letters: {why}");
            led.count(Counts { lost_letters: records.unsigned_abs(), ..Counts::default() });
            Ok(i64::MAX)
        } else {
            match find_topic(led, own, &config.dead_letter_topic).await {
                Ok(Some(letters)) => write_some(led, own, &config, &letters, &failed).await,
                Ok(None) => continue,
                Err(why) => Err(why),
            }
        };
        let done_before = match written {
            Ok(next) => next,
            Err(why) => {
                tracing::warn!(group, topic, partition, "dead letters cannot be written now, and are retried: {why}");
                own.broker.runtime.sleep(RETRY_PAUSE).await;
                continue;
            }
        };
        led.change(|records| {
            records.archive(failed.into_iter().map(|(it, _)| it.offsets.start..it.offsets.end.min(done_before)))
        });
    }
}

/// The dead-letter topic, if the group may write to it. Otherwise waits until the reason changes, and returns `None`.
async fn find_topic(led: &Led, own: &OwnRequests, name: &str) -> Result<Option<Arc<Topic>>, String> {
    let (broker, settings, group) = (&own.broker, &own.broker.config.groups.share, &led.key.group);
    let blocker_in = |image: &Image| {
        Blocker::all(name, image.topic(name).map(|topic| &**topic), &settings.dead_letter_prefix).next()
    };
    if settings.create_dead_letter_topics && blocker_in(&broker.metadata.image()) == Some(Blocker::Missing) {
        let configs = vec![(TAKES_LETTERS.to_owned(), Some("true".to_owned()))];
        let failed = broker.creation.create(vec![NewTopic { configs, ..NewTopic::with_defaults(name) }]).await;
        if let Some((_, code)) = failed.first() {
            return Err(format!("{name} cannot be created: {code}"));
        }
        if broker.metadata.image().topic(name).is_none() {
            return Err(format!("{name} is being created"));
        }
    }
    let blocker = {
        let image = broker.metadata.image();
        let Some(blocker) = blocker_in(&image) else { return Ok(image.topic(name).cloned()) };
        blocker
    };
    let (topic, partition) = (led.replica.topic(), led.replica.index());
    tracing::warn!(group, topic, partition, "the dead-letter topic {name} {}", blocker.text(name));
    let has_changed = |image: &Arc<Image>| {
        blocker_in(image) != Some(blocker) || image.share_group_config(group).dead_letter_topic != name
    };
    let is_running = broker.metadata.subscribe().wait_for(has_changed).await.is_ok();
    if is_running { Ok(None) } else { Err("the node stops".to_owned()) }
}

/// Writes one batch of letters. Returns the offset before which all failed records are done. An error is temporary.
async fn write_some(
    led: &Led,
    own: &OwnRequests,
    config: &ShareGroupConfig,
    topic: &Topic,
    failed: &[Failed],
) -> Result<i64, String> {
    let room = topic.config.max_message_bytes.min(LETTER_BYTES_MAX);
    let overhead = LETTER_OVERHEAD_BYTES + led.key.group.len() + led.replica.topic().len();
    let (originals, read_end) = if config.copies_records {
        let offsets = failed.iter().map(|(it, _)| it.offsets.clone()).collect();
        originals::read(led, own, offsets, room.saturating_sub(HEADER_BYTES + overhead)).await?
    } else {
        (BTreeMap::new(), i64::MAX)
    };
    let (mut letters, mut size, mut next) = (Vec::new(), HEADER_BYTES, read_end);
    let offsets =
        failed.iter().flat_map(|(it, cause)| it.offsets.clone().map(|offset| (offset, it.deliveries, *cause)));
    for (offset, deliveries, cause) in offsets.take_while(|(offset, ..)| *offset < read_end) {
        let original = originals.get(&offset);
        size += overhead + original.map_or(0, |it| it.size_bytes);
        if !letters.is_empty() && size > room.min(BATCH_BYTES) {
            next = offset;
            break;
        }
        let loss = match original {
            Some(original) => original.is_too_large.then_some(LetterLoss::TooLarge),
            None => config.copies_records.then_some(LetterLoss::NoRecord),
        };
        // The cause is not stored. Before its last delivery, a record can only have been rejected.
        let cause = cause.or((deliveries < config.limits.deliveries_max).then_some(Cause::Rejected));
        letters.push(Letter { offset, deliveries, cause, original, loss });
    }
    Ok(write_letters(led, own, topic, &letters).await?.unwrap_or(next))
}

/// Writes letters in order. If a temporary error follows some of them, returns the offset of the first that is still needed.
async fn write_letters(
    led: &Led,
    own: &OwnRequests,
    topic: &Topic,
    letters: &[Letter<'_>],
) -> Result<Option<i64>, String> {
    let (mut parts, mut has_progress) = (vec![letters], false);
    while let Some(part @ [first, ..]) = parts.pop() {
        let mut builder = Builder::new(own.broker.runtime.wall());
        part.iter().for_each(|letter| push(&mut builder, led, letter));
        let (lost, refusal) = match produce(led, own, topic, builder.build()).await {
            Ok(()) => (Vec::from_iter(part.iter().filter_map(|letter| Some((letter.offset, letter.loss?)))), None),
            Err(Failure::Permanent(_)) if part.len() > 1 => {
                let (first_half, second_half) = part.split_at(part.len() / 2);
                parts.extend([second_half, first_half]);
                continue;
            }
            Err(Failure::Permanent(why)) => (vec![(first.offset, LetterLoss::Refused)], Some(why)),
            Err(Failure::Temporary(_)) if has_progress => return Ok(Some(first.offset)),
            Err(Failure::Temporary(why)) => return Err(why),
        };
        if !lost.is_empty() {
            report(led, own, &lost, refusal.as_deref());
        }
        let (dead_letters, lost_letters) = ((part.len() - lost.len()) as u64, lost.len() as u64);
        led.count(Counts { dead_letters, lost_letters, ..Counts::default() });
        has_progress = true;
    }
    Ok(None)
}

/// Names the offsets without complete letters in the log and in the status.
fn report(led: &Led, own: &OwnRequests, lost: &[(i64, LetterLoss)], refusal: Option<&str>) {
    let (broker, group, topic, partition) = (&own.broker, &led.key.group, led.replica.topic(), led.replica.index());
    for (offset, loss) in lost {
        let why = refusal.unwrap_or(loss.text());
        tracing::warn!(group, topic, partition, offset, "failed records get no complete dead letters: {why}");
    }
    broker.coordinators.shares.losses.record_letters(
        &broker.metadata.image(),
        &led.key,
        lost,
        broker.runtime.monotonic(),
    );
}

#[derive(Clone, Copy)]
struct Letter<'a> {
    offset: i64,
    deliveries: i16,
    cause: Option<Cause>,
    original: Option<&'a Original>,
    /// Why it lacks a part of the copy that the group wants.
    loss: Option<LetterLoss>,
}

/// Adds a letter with Kafka's headers, followed by those of its record.
fn push(builder: &mut Builder, led: &Led, letter: &Letter<'_>) {
    let Letter { offset, deliveries, cause, original, .. } = *letter;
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
    headers.extend(original.iter().flat_map(|it| &it.headers).map(|(name, value)| (&**name, value.as_deref())));
    let (key, value) = original.map_or((None, None), |it| (it.key.as_deref(), it.value.as_deref()));
    builder.push(&RecordOut { timestamp: None, key, value, headers: &headers });
}

async fn produce(led: &Led, own: &OwnRequests, topic: &Topic, mut batch: Batch) -> Result<(), Failure> {
    let index = led.replica.index() % i32::try_from(topic.partitions.len().max(1)).unwrap_or(i32::MAX);
    let name = format!("{}-{index}", topic.name);
    let leader = topic.partition(index).and_then(|partition| partition.leader);
    let leader = leader.ok_or_else(|| Failure::Temporary(format!("{name} has no leader")))?;
    let send = async |batch: &Batch| {
        let partition_data = vec![PartitionProduceData { index, records: Some(batch.to_payload().to_bytes().into()) }];
        let request = ProduceRequest::to_topic(resolve::uuid(topic.id), partition_data, TIMEOUT);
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
