//! Validates a plug-in's results against the request. An impossible result takes the log out of service, because the
//! broker must never acknowledge, serve or delete records based on it.

use crate::log::{Log, Op, Request};
use bytes::Bytes;
use chronik_base::ids::{LeaderEpoch, Offset};
use chronik_base::time::Timestamp;
use chronik_base::wal::{Appended, Cause, Chunk, LogState, Refused, SegmentInfo, WalError};
use chronik_plugin_abi as abi;
use chronik_plugin_abi::{TEXT_BYTES, ck_append_args, ck_result, ck_segment, ck_state};
use std::hint::cold_path;

/// The text of an error.
pub(crate) fn text(result: &ck_result) -> String {
    let len = (result.text_len as usize).min(TEXT_BYTES);
    // SAFETY: the first `text_len` bytes are initialised; in an empty result `text_len` is 0.
    let text = unsafe { result.text[..len].assume_init_ref() };
    match String::from_utf8_lossy(text).trim() {
        "" => "no reason given".to_owned(),
        text => text.to_owned(),
    }
}

/// Converts an error status. If a call that changes the log fails, it is unknown whether the change was made. The log
/// has then failed as a whole.
#[cold]
fn error(op: &Op, status: i32, result: &ck_result) -> WalError {
    let changes = !matches!(op.request, Request::Read(_) | Request::Find | Request::Get);
    failure(&op.log, op.request.name(), changes, status, result)
}

/// The cause of a log's failure, if the plug-in has answered `CK_IO` where that leaves the state of the log unknown.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct FailedWithIo(pub(crate) String);

/// `changes`: whether the call may have changed the log although it has failed.
#[cold]
fn failure(log: &Log, name: &str, changes: bool, status: i32, result: &ck_result) -> WalError {
    match status {
        abi::OUT_OF_RANGE if (0..=result.next_offset).contains(&result.offset) => {
            WalError::OutOfRange { start: Offset(result.offset), end: Offset(result.next_offset) }
        }
        abi::CORRUPT => WalError::Corrupt { offset: Offset(result.offset) },
        abi::CLOSED => WalError::Closed,
        abi::FULL => WalError::Full,
        abi::IO if !changes => WalError::Io(Cause::new(text(result))),
        abi::FAILED => WalError::Failed(log.fail(&format!("failed in `{name}`: {}", text(result)))),
        // The state of the log is unknown.
        abi::IO => WalError::Failed(log.fail_with_io(&format!("failed in `{name}` with CK_IO: {}", text(result)))),
        abi::PANIC => WalError::Failed(log.distrust(&format!("panicked in `{name}`: {}", text(result)))),
        _ => WalError::Failed(log.distrust(&format!("answered `{name}` with status {status}: {}", text(result)))),
    }
}

#[cold]
fn impossible(op: &Op, what: String) -> WalError {
    WalError::Failed(op.log.distrust(&what))
}

#[inline(always)]
pub(crate) fn appended(op: &Op, status: i32, result: &ck_result) -> Result<Appended, WalError> {
    let Request::Append { next_offset, .. } = op.request else { return Err(error(op, abi::INVALID, result)) };
    if status != abi::OK {
        cold_path();
        // The run was accepted and may have been read already. It is lost now, so the log has failed.
        let why = format!("could not write what it had taken (status {status}): {}", text(result));
        let cause = if status == abi::FAILED { op.log.fail(&why) } else { op.log.distrust(&why) };
        return Err(WalError::Failed(cause));
    }
    let written_end = Offset(result.offset);
    if op.undisturbed() && (written_end < next_offset || written_end.0 > op.log.highest()) {
        cold_path();
        return Err(impossible(
            op,
            format!("completed an append up to {next_offset} with the written end {written_end}"),
        ));
    }
    Ok(Appended { written_end })
}

/// The reason for a refused append. The run was not accepted.
pub(crate) fn refused(op: &Op, status: i32, result: &ck_result, args: &ck_append_args) -> Refused {
    match status {
        abi::FULL => Refused::Full,
        abi::BUSY => Refused::Busy,
        abi::OUT_OF_ORDER if result.offset > args.base || args.next_offset <= args.base => {
            Refused::OutOfOrder { expected: Offset(result.offset) }
        }
        abi::FENCED if i64::from(args.epoch) < result.value as i64 => {
            Refused::Fenced { current: LeaderEpoch(i32::try_from(result.value).unwrap_or(i32::MAX)) }
        }
        abi::TOO_LARGE if result.value < args.bytes => {
            Refused::TooLarge { max: usize::try_from(result.value).unwrap_or(usize::MAX) }
        }
        abi::CLOSED => Refused::Closed,
        abi::FAILED => {
            op.log.fail(&format!("failed: {}", text(result)));
            Refused::Failed
        }
        abi::PANIC => {
            op.log.distrust(&format!("panicked in `append`: {}", text(result)));
            Refused::Failed
        }
        abi::IO => {
            let why = format!(
                "refused an append with CK_IO: {}; it must be CK_FULL if the device is full, and CK_FAILED if the run \
                 cannot be written",
                text(result)
            );
            op.log.fail_with_io(&why);
            op.log.distrust(&why);
            Refused::Failed
        }
        _ => {
            op.log
                .distrust(&format!("refused an append for no reason it may have (status {status}): {}", text(result)));
            Refused::Failed
        }
    }
}

pub(crate) fn synced(op: &Op, status: i32, result: &ck_result) -> Result<Offset, WalError> {
    let Request::Sync { at_least } = op.request else { return Err(error(op, abi::INVALID, result)) };
    if status != abi::OK {
        return Err(error(op, status, result));
    }
    let durable_end = result.offset;
    if op.undisturbed() && (durable_end < at_least || durable_end > op.log.highest()) {
        return Err(impossible(
            op,
            format!("was asked to sync up to {at_least} and says that {durable_end} is durable"),
        ));
    }
    Ok(Offset(durable_end))
}

pub(crate) fn unit(op: &Op, status: i32, result: &ck_result) -> Result<(), WalError> {
    if status == abi::OK { Ok(()) } else { Err(error(op, status, result)) }
}

/// The result of a call that replaces segments. If such a call fails, the log is unchanged.
pub(crate) fn replaced(log: &Log, name: &str, status: i32, result: &ck_result) -> Result<(), WalError> {
    if status == abi::OK { Ok(()) } else { Err(failure(log, name, false, status, result)) }
}

pub(crate) fn chunk(op: &Op, status: i32, result: &ck_result) -> Result<Chunk, WalError> {
    let Request::Read(range) = op.request else { return Err(error(op, abi::INVALID, result)) };
    if status != abi::OK {
        return Err(error(op, status, result));
    }
    let bytes = op.log.payload(result)?;
    let chunk = Chunk { base: Offset(result.offset), next_offset: Offset(result.next_offset), bytes };
    let nothing = chunk.bytes.is_empty() && chunk.base == range.from && chunk.next_offset == range.from;
    let something = chunk.base < chunk.next_offset
        && chunk.base.0 >= 0
        && chunk.next_offset > range.from
        && chunk.next_offset <= range.upto
        && (chunk.next_offset.0 <= op.log.highest() || !op.undisturbed())
        && (range.min_one || chunk.bytes.len() <= range.max_bytes);
    if !nothing && !something {
        let (base, next) = (chunk.base, chunk.next_offset);
        let bytes = chunk.bytes.len();
        return Err(impossible(
            op,
            format!(
                "answered a read from {} up to {} of at most {} bytes with {bytes} bytes from {base} up to {next}",
                range.from, range.upto, range.max_bytes
            ),
        ));
    }
    if let Some(verify) = &op.log.engine_context().verify
        && let Err(why) = verify(range.from, &chunk)
    {
        op.log.distrust(&format!("returned wrong records for a read from offset {}: {why}", range.from));
        return Err(WalError::Corrupt { offset: chunk.base });
    }
    Ok(chunk)
}

pub(crate) fn found_offset(op: &Op, status: i32, result: &ck_result) -> Result<Option<Offset>, WalError> {
    match result.offset {
        _ if status != abi::OK => Err(error(op, status, result)),
        abi::NONE => Ok(None),
        offset if (0..op.log.highest()).contains(&offset) => Ok(Some(Offset(offset))),
        offset => Err(impossible(op, format!("found a time at offset {offset}, which the log has never held"))),
    }
}

pub(crate) fn value(op: &Op, status: i32, result: &ck_result) -> Result<Option<Bytes>, WalError> {
    if status != abi::OK {
        return Err(error(op, status, result));
    }
    let bytes = op.log.payload(result)?.to_bytes();
    Ok((result.value != 0).then_some(bytes))
}

/// The log's end must be between `at_least` and `highest`.
pub(crate) fn state(given: &ck_state, highest: i64, at_least: i64) -> Result<LogState, String> {
    let ordered = 0 <= given.start
        && given.start <= given.durable_end
        && given.durable_end <= given.written_end
        && given.written_end <= given.end;
    if !ordered || given.end > highest || given.end < at_least {
        return Err(format!(
            "says that a log starts at {}, is durable up to {}, written up to {} and ends at {}",
            given.start, given.durable_end, given.written_end, given.end
        ));
    }
    Ok(LogState {
        start: Offset(given.start),
        end: Offset(given.end),
        written_end: Offset(given.written_end),
        durable_end: Offset(given.durable_end),
        bytes: given.bytes,
        last_epoch: LeaderEpoch(given.last_epoch),
        max_timestamp: Timestamp(given.max_timestamp),
    })
}

pub(crate) fn segment(given: &ck_segment) -> SegmentInfo {
    SegmentInfo {
        base: Offset(given.base),
        end: Offset(given.end),
        bytes: given.bytes,
        max_timestamp: Timestamp(given.max_timestamp),
        sealed: given.sealed != 0,
    }
}
