//! Finds missed tombstones and markers that a new configuration of the source would hide from the copier.
//!
//! Only the copy still has the earlier `delete.retention.ms`. So before that is overwritten, the source's uncopied records are
//! searched for gaps. They are not copied meanwhile, since the earlier `cleanup.policy` could remove some of them here.

use super::source::at_source;
use super::{ends, states};
use chronik_admin::failure::Failure;
use chronik_client::fetcher::{Fetcher, Position, batches, not_now};
use chronik_client::{Client, ClientError, check};
use chronik_core::batch::Batch;
use chronik_core::metadata::mirror::{MirrorChange, Mirrored};
use chronik_core::mirror::copying::{Reason, lacks_records};
use chronik_core::partition::mirrored::State;
use chronik_proto_kafka::ErrorCode;
use chronik_wire::now;

/// The size of a response. Round trips matter little beside it.
const FETCH_BYTES: i32 = 4 << 20;

/// Fails if a compaction has met a copy that was behind for `kept_ms`. Without `validate_only`, it also stops the topic.
pub(super) fn check_backlog(
    source: &mut Client,
    target: &mut Client,
    topic: &Mirrored,
    kept_ms: i64,
    validate_only: bool,
) -> Result<(), Failure> {
    let (at, created) = (now(), topic.mirror.created);
    let behind = |index: usize| {
        let caught_up = topic.seen.as_ref().and_then(|seen| seen.ends.get(index)?.caught_up);
        at.0.saturating_sub(caught_up.unwrap_or(created).max(created).0)
    };
    if (0..topic.mirror.partitions.len()).all(|index| behind(index) < kept_ms) {
        return Ok(());
    }
    for (index, log) in ends::all_here(target, std::slice::from_ref(topic))?.into_iter().flatten().enumerate() {
        let (partition, behind_ms) = (index as i32, behind(index));
        if behind_ms >= kept_ms
            && log.log_start < log.log_end
            && has_gap(source, &topic.name, partition, log.log_end).map_err(at_source)?
        {
            let reason = Reason::MissedTombstones { partition, behind_ms, kept_ms }.to_string();
            if !validate_only {
                states::change(
                    target,
                    vec![MirrorChange { reason: reason.clone(), ..topic.change_to(State::Stopped) }],
                )?;
            }
            return Err(Failure::failed(reason));
        }
    }
    Ok(())
}

/// Whether the source lacks a record between `offset` and the first high watermark that it names.
fn has_gap(source: &mut Client, topic: &str, partition: i32, mut offset: i64) -> Result<bool, ClientError> {
    let mut end = i64::MAX;
    while offset < end {
        let (read, high_watermark) = source.retry_anywhere(|source| fetch(source, topic, partition, offset))?;
        end = end.min(high_watermark);
        for batch in read {
            if batch.header.base_offset.0 != offset || lacks_records(&batch) {
                return Ok(true);
            }
            offset = batch.header.next_offset().0;
        }
    }
    Ok(false)
}

/// The next batches, and where to stop. There is at least one batch before that end.
fn fetch(source: &mut Client, topic: &str, partition: i32, offset: i64) -> Result<(Vec<Batch>, i64), ClientError> {
    let doing = || format!("reading {topic} partition {partition} at offset {offset}");
    let not_yet = || ClientError::not_yet(&doing());
    let found = ends::look_up(source, &[topic])?.topics;
    let led = found.values().flatten().find(|led| led.id.partition == partition).ok_or_else(not_yet)?;
    let position = Position { partition: led, offset, last_epoch: -1 };
    let data = Fetcher::up_to(FETCH_BYTES).fetch(source, &[position])?.pop().ok_or_else(not_yet)?;
    // The copier judges deleted and truncated records, whatever the configuration is.
    if ErrorCode(data.error_code) == ErrorCode::OFFSET_OUT_OF_RANGE {
        return Ok((Vec::new(), offset));
    }
    check(data.error_code, None, doing)?;
    let read = batches(data.records.as_ref()).collect::<Result<Vec<_>, _>>().map_err(|why| not_now(doing(), why))?;
    if read.is_empty() && offset < data.high_watermark { Err(not_yet()) } else { Ok((read, data.high_watermark)) }
}
