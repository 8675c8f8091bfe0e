//! Reads records for a member of a share group, and acquires them.
//!
//! A fetch reads first and acquires afterwards, without a lock in between. If another fetch was faster, it reads again. So a
//! fetch that waits for a disk does not delay others. As in an ordinary fetch, the batches are shared with the log or sent from
//! its files. Batches from files are not searched for [`gaps`]. So they are used only for first deliveries, and only if nothing
//! shows that the log was compacted. A group with a delay needs the headers of the batches, and never uses files.

use super::due::Due;
use super::partition::Led;
use super::sessions::{FetchOrder, Session};
use super::{delayed, gaps};
use crate::fetch_sessions::{TopicRef, View};
use crate::handler::Call;
use crate::reading::{self, sent_from_files, with_permit};
use crate::resolve;
use chronik_core::compaction::skipping::{self, Selected};
use chronik_core::ids::{LogId, Offset};
use chronik_core::metadata::group_config::ShareGroupConfig;
use chronik_core::metadata::image::Position;
use chronik_core::security::{Operation, Resource};
use chronik_core::share::partition::Delivered;
use chronik_core::share::waits::Waits;
use chronik_core::time::Monotonic;
use chronik_core::wal::ReadRange;
use chronik_proto_kafka::{ErrorCode, Records, Str};
use chronik_replicas::partitions::partition::Source;
use chronik_runtime::yield_now;
use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// The most bytes from one partition, apart from a first batch that is larger. This much memory is reserved for a read.
const PARTITION_BYTES_MAX: usize = 2 << 20;

/// What a member wants.
pub struct Wanted {
    pub group: Str,
    pub session: Arc<Session>,
    pub config: Arc<ShareGroupConfig>,
    pub logs: FetchOrder,
    pub max_records: i64,
    /// Whether `max_records` also applies within a batch.
    pub is_exact: bool,
    pub min_bytes: usize,
    pub max_bytes: usize,
    pub deadline: Monotonic,
}

/// Batches, and the records in them that the member has acquired.
#[derive(Default)]
pub struct Fetched {
    pub records: Records,
    pub acquired: Vec<Delivered>,
}

/// Batches, their offsets, and those of these that have no record for the member.
struct Batches {
    records: Records,
    offsets: Range<i64>,
    gaps: Vec<Range<i64>>,
}

/// Batches that were read.
struct Read {
    led: Arc<Led>,
    batches: Batches,
    /// About how many of their records can be acquired.
    available: i64,
    /// Whether the log has more.
    has_more: bool,
}

/// What is left of the limits of a fetch.
#[derive(Clone, Copy)]
struct FetchBudget {
    records: i64,
    bytes: usize,
    is_first: bool,
}

/// Waits until records are acquired, a partition has an error, the session is closed, or the deadline has passed. Omits
/// partitions without a result.
pub async fn fetch(call: &Call, wanted: &Wanted) -> BTreeMap<LogId, Result<Fetched, ErrorCode>> {
    let mut due = wanted.session.take_due(&wanted.logs);
    let results = fetch_due(call, wanted, &mut due).await;
    wanted.session.keep_due(due);
    results
}

async fn fetch_due(call: &Call, wanted: &Wanted, due: &mut Due) -> BTreeMap<LogId, Result<Fetched, ErrorCode>> {
    let runtime = &call.broker.runtime;
    loop {
        let (mut results, mut reads) = (BTreeMap::new(), Vec::new());
        let mut budget = FetchBudget { records: wanted.max_records, bytes: wanted.max_bytes, is_first: true };
        let view = View::of(call, wanted.config.read_committed, String::new());
        let seen = view.metadata;
        for (index, log) in due.select(view, &wanted.config, runtime.monotonic(), wanted.logs.first) {
            match read(call, wanted, log, budget, due, index).await {
                Ok(Some(read)) => {
                    let (records, bytes) =
                        (budget.records - read.available, budget.bytes.saturating_sub(read.batches.records.len()));
                    budget = FetchBudget { records, bytes, is_first: false };
                    reads.push(read);
                }
                Ok(None) => {}
                Err(code) => drop(results.insert(log, Err(code))),
            }
        }
        let is_due = !results.is_empty()
            || wanted.session.is_closed()
            || runtime.monotonic() >= wanted.deadline
            || !call.broker.replicas.partitions.may_fetches_wait();
        let bytes: usize = reads.iter().map(|read| read.batches.records.len()).sum();
        let is_enough =
            bytes >= wanted.min_bytes.max(1) || budget.records <= 0 || reads.iter().any(|read| read.has_more);
        if !is_due && !is_enough {
            // A waiting fetch must not hold memory.
            drop(reads);
            wanted.session.wake_when_closed(&due.watch);
            let woken = runtime.timeout_at(wanted.deadline, due.watch.wake.notified());
            if !has_waits(call, wanted, seen) {
                let _ = woken.await;
                continue;
            }
            // The group may be resumed, or get shorter waits.
            let mut images = call.broker.metadata.subscribe();
            let is_changed = async { images.wait_for(|image| image.position() != seen).await.is_ok() };
            tokio::select! {
                biased;
                _ = woken => {}
                true = is_changed => {}
            }
            continue;
        }
        if call.broker.security.quotas.of_client(&call.context).is_some_and(|quotas| !quotas.may_fetch(bytes)) {
            return results;
        }
        results.extend(acquire(runtime.monotonic(), wanted, reads));
        if is_due || !results.is_empty() {
            return results;
        }
        yield_now().await;
    }
}

/// Whether the reads since this position of the metadata may have applied waits. These can be newer than the fetch.
fn has_waits(call: &Call, wanted: &Wanted, seen: Position) -> bool {
    let image = call.broker.metadata.image();
    image.position() != seen || wanted.session.config(&image, &wanted.group).limits.waits != Waits::NONE
}

fn acquire(
    now: Monotonic,
    wanted: &Wanted,
    reads: Vec<Read>,
) -> impl Iterator<Item = (LogId, Result<Fetched, ErrorCode>)> {
    let mut left = if wanted.is_exact { wanted.max_records } else { i64::MAX };
    let (session, mut is_first) = (&wanted.session, true);
    reads.into_iter().filter_map(move |Read { led, batches: Batches { records, offsets, gaps }, .. }| {
        let acquired = led.change(|it| {
            // Nothing would release the records of a closed session.
            if session.is_closed() {
                return Vec::new();
            }
            // The window may have moved since the read, and offsets may have been released.
            it.skip_gaps(&gaps);
            it.acquire(&session.member, offsets, left, now, &wanted.config.limits)
        })?;
        left -= acquired.iter().map(|it| it.offsets.end - it.offsets.start).sum::<i64>();
        (!acquired.is_empty()).then(|| {
            if std::mem::take(&mut is_first) {
                session.move_to_end(led.key.log);
            }
            led.replica.fetched(records.len());
            (led.key.log, Ok(Fetched { records, acquired }))
        })
    })
}

/// Reads the batches with the next available records of a partition.
async fn read(
    call: &Call,
    wanted: &Wanted,
    log: LogId,
    budget: FetchBudget,
    due: &mut Due,
    index: usize,
) -> Result<Option<Read>, ErrorCode> {
    let (broker, image) = (&call.broker, call.broker.metadata.image());
    let may_read = |name: &str| call.shows(Operation::Read, Resource::Topic(name));
    let topic = resolve::topic_if(&image, &TopicRef::Id(log.topic), may_read)?;
    resolve::check_readable(topic)?;
    let replica = resolve::replica(broker, topic, log.partition)?;
    due.watch(index, &replica.watchers);
    let status = replica.status();
    if !status.leads {
        return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER);
    }
    let led = broker.coordinators.shares.open(call, &wanted.group, &replica, status.epoch)?;
    let readable = status.readable_end(wanted.config.read_committed);
    due.watch(index, &led.watchers);
    // A pause also applies to a fetch that has begun before it.
    let (now, waits) = (broker.runtime.monotonic(), wanted.session.config(&image, &wanted.group).limits.waits);
    let mut lost = 0;
    let planned = led.plan_watched(now, |records, has_budget| {
        lost = records.skip_deleted(status.log_start.0);
        records.advance(now, waits);
        records.record_log_end(status.high_watermark.0, now);
        // Whatever budget the fetch and the node have. A closed replica reports no change.
        if records.next(readable.0, 1, &wanted.config.limits).is_none() && !replica.is_closed() {
            due.set_idle(index);
            return None;
        }
        let end = if has_budget { readable.0 } else { readable.0.min(records.end()) };
        let (available, next) = records.next(end, budget.records, &wanted.config.limits)?;
        Some((available, next.start >= records.end(), next))
    });
    if lost > 0 {
        broker.coordinators.shares.losses.record(&image, &wanted.group, log.topic, lost, now);
        tracing::warn!(
            group = led.key.group,
            topic = replica.topic(),
            partition = log.partition,
            records = lost,
            log_start = status.log_start.0,
            "records were deleted while they waited for a retry, and get no dead letters; raise the topic's retention"
        );
    }
    let Some((available, is_new, next)) = planned.filter(|_| budget.is_first || budget.bytes > 0) else {
        return Ok(None);
    };
    let may_use_files = is_new && !topic.config.cleanup_policy.compact && !led.is_compacted.load(Ordering::Relaxed);
    let (from, max_bytes) = (Offset(next.start), budget.bytes.min(PARTITION_BYTES_MAX));
    let within = ReadRange { from, upto: Offset(next.end), max_bytes, min_one: budget.is_first };
    // If no batch ends within the wanted records, the one that has the first of them is read.
    let one_batch = ReadRange { from, upto: readable, max_bytes: 0, min_one: true };
    for range in [within, one_batch] {
        let Some(mut batches) =
            read_range(call, &led, range, budget, &wanted.config, may_use_files, !waits.delay.is_zero()).await?
        else {
            return Ok(None);
        };
        let Batches { records, offsets, gaps } = &batches;
        // Compaction has removed what lies before the first batch.
        if offsets.start > from.0 {
            led.change(|records| records.skip(from.0..offsets.start));
        }
        if !gaps.is_empty() {
            led.change(|records| records.skip_gaps(gaps));
        }
        if !records.is_empty() {
            let count = usize::try_from(offsets.end - offsets.start).unwrap_or(1).max(1);
            led.record_bytes.store(records.len().div_ceil(count), Ordering::Relaxed);
            let fits = budget.is_first || records.len() <= budget.bytes;
            let available = available.min(offsets.end - from.0);
            let has_more = offsets.end < readable.0;
            // The gaps before it are not known.
            batches.offsets.start = batches.offsets.start.max(from.0);
            return Ok(fits.then_some(Read { led, batches, available, has_more }));
        }
    }
    Ok(None)
}

/// `None` if the batches cannot be read now.
async fn read_range(
    call: &Call,
    led: &Led,
    range: ReadRange,
    budget: FetchBudget,
    config: &ShareGroupConfig,
    may_use_files: bool,
    has_delay: bool,
) -> Result<Option<Batches>, ErrorCode> {
    let replica = &led.replica;
    let has_aborted = |next: Offset| {
        config.read_committed && !replica.aborted_of_read(range.from, next).is_ok_and(|it| it.is_empty())
    };
    if may_use_files
        && !has_delay
        && let Some(chunk) = replica.records_in_files(range).filter(|chunk| !has_aborted(chunk.next_offset))
        && replica.tier.source(range.from) == Source::Local
    {
        let offsets = chunk.base.0..chunk.next_offset.0;
        return Ok(Some(Batches { records: sent_from_files(chunk.parts), offsets, gaps: Vec::new() }));
    }
    // A fetch waits for memory only while it holds none.
    let (memory, bytes) = (&call.broker.answer_memory, budget.bytes.min(PARTITION_BYTES_MAX));
    let Some(permit) = (if budget.is_first { memory.take(bytes).await } else { memory.try_take(bytes) }) else {
        return Ok(None);
    };
    let (chunk, aborted) = match reading::read_for(call, replica, range, config.read_committed).await {
        Ok(Some(read)) => read,
        // After the error, the next attempt moves the start offset.
        Ok(None) | Err(ErrorCode::OFFSET_OUT_OF_RANGE) => return Ok(None),
        Err(code) => return Err(code),
    };
    let Some(chunk) = (if has_delay { delayed::due_part(led, chunk, range.from) } else { Some(chunk) }) else {
        return Ok(None);
    };
    let mut gaps = gaps::find(&call.broker, &chunk.bytes, &aborted, range.from.0).await;
    if gaps.is_compacted {
        led.is_compacted.store(true, Ordering::Relaxed);
    }
    let offsets = chunk.base.0..chunk.next_offset.0.min(gaps.unknown_from.unwrap_or(i64::MAX));
    gaps.offsets.retain(|gap| gap.start < offsets.end);
    let mut bytes = chunk.bytes;
    // If all batches are empty, nothing is acquired, so they are not sent either.
    if gaps.is_compacted
        && skipping::may_have_empty(&bytes)
        && let Ok(Selected::Records { bytes: with_records, .. }) = skipping::select(&bytes, usize::MAX, true)
    {
        bytes = with_records.into();
    }
    Ok(Some(Batches { records: with_permit(bytes, permit), offsets, gaps: gaps.offsets }))
}
