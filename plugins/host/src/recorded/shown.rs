//! Arguments and results as text, with the names of the C header.

use crate::validate;
use chronik_plugin_abi as abi;
use chronik_plugin_abi::{
    ck_append_args, ck_log_args, ck_log_id, ck_meta, ck_read_args, ck_result, ck_slice, ck_state,
};
use std::collections::BTreeMap;
use std::ffi::c_void;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// So much of a key or a value is shown.
const TEXT_BYTES_MAX: u64 = 16;
/// So many entries of a `meta_put` are shown.
const ENTRIES_MAX: u64 = 3;

/// The logs that are not released yet, by handle. Calls come from any thread.
fn logs() -> MutexGuard<'static, BTreeMap<usize, ck_log_id>> {
    static LOGS: Mutex<BTreeMap<usize, ck_log_id>> = Mutex::new(BTreeMap::new());
    LOGS.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) fn id(id: &ck_log_id) -> String {
    // Most rules use one number for the partition and for each byte of the topic.
    if id.topic.iter().all(|byte| i32::from(*byte) == id.partition) {
        return format!("log {}", id.partition);
    }
    format!("log {:032x}-{}", u128::from_be_bytes(id.topic), id.partition)
}

pub(super) fn log(handle: *mut c_void) -> String {
    logs().get(&handle.addr()).map_or_else(|| "log".to_owned(), id)
}

pub(super) fn released_log(handle: *mut c_void) -> String {
    logs().remove(&handle.addr()).as_ref().map_or_else(|| "log".to_owned(), id)
}

/// The outcome of `log_open`. Remembers the log's id for its handle.
pub(super) fn opened(args: &ck_log_args, handle: *mut c_void, status: i32, result: &ck_result) -> String {
    if status == abi::OK {
        logs().insert(handle.addr(), args.id);
    }
    outcome("log_open", status, result)
}

pub(super) fn open_args(args: &ck_log_args) -> String {
    let mode = match args.mode {
        abi::OPEN_EXISTING => "CK_OPEN_EXISTING",
        abi::OPEN_CREATE_NEW => "CK_OPEN_CREATE_NEW",
        _ => "CK_OPEN_CREATE_IF_MISSING",
    };
    format!("{}, {mode}, segment_bytes={}", id(&args.id), args.segment_bytes)
}

pub(super) fn append_args(args: &ck_append_args) -> String {
    let ck_append_args { base, next_offset, epoch, max_timestamp, bytes, .. } = args;
    format!("base={base}, next_offset={next_offset}, epoch={epoch}, max_timestamp={max_timestamp}, bytes={bytes}")
}

pub(super) fn read_args(args: &ck_read_args) -> String {
    let ck_read_args { from, upto, max_bytes, min_one, .. } = args;
    let upto = if *upto == i64::MAX { "INT64_MAX".to_owned() } else { upto.to_string() };
    let max_bytes = if *max_bytes == i64::MAX as u64 { "INT64_MAX".to_owned() } else { max_bytes.to_string() };
    format!("from={from}, upto={upto}, max_bytes={max_bytes}, min_one={min_one}")
}

pub(super) fn state(state: &ck_state) -> String {
    let ck_state { start, end, written_end, durable_end, last_epoch, max_timestamp, bytes, .. } = state;
    format!(
        "{{start={start}, end={end}, written_end={written_end}, durable_end={durable_end}, last_epoch={last_epoch}, \
         max_timestamp={max_timestamp}, bytes={bytes}}}"
    )
}

/// # Safety
/// The slice is valid, or its length is [`abi::NO_VALUE`].
pub(super) unsafe fn text(slice: &ck_slice) -> String {
    match slice.len {
        abi::NO_VALUE => "CK_NO_VALUE".to_owned(),
        0 => "\"\"".to_owned(),
        len => {
            // SAFETY: guaranteed by the caller.
            let bytes = unsafe { std::slice::from_raw_parts(slice.at, len.min(TEXT_BYTES_MAX) as usize) };
            let more = if len > TEXT_BYTES_MAX { format!("… ({len} bytes)") } else { String::new() };
            format!("\"{}\"{more}", bytes.escape_ascii())
        }
    }
}

/// # Safety
/// The entries and their slices are valid.
pub(super) unsafe fn entries(entries: *const ck_meta, len: u64) -> String {
    let mut shown = Vec::new();
    for at in 0..len.min(ENTRIES_MAX) as usize {
        // SAFETY: guaranteed by the caller.
        shown.push(unsafe { format!("{}={}", text(&(*entries.add(at)).key), text(&(*entries.add(at)).value)) });
    }
    if len > ENTRIES_MAX {
        shown.push(format!("{} more", len - ENTRIES_MAX));
    }
    shown.join(", ")
}

/// A status with the fields of the result that the function fills in for it.
pub(super) fn outcome(function: &str, status: i32, result: &ck_result) -> String {
    let ck_result { offset, next_offset, value, .. } = result;
    let with_text = |name: &str| format!("{name} ({})", validate::text(result));
    match status {
        abi::OK => match function {
            "append" | "sync" | "offset_for_timestamp" => format!("CK_OK, offset={offset}"),
            "read" => format!("CK_OK, offset={offset}, next_offset={next_offset}"),
            "meta_get" => format!("CK_OK, value={value}"),
            _ => "CK_OK".to_owned(),
        },
        abi::PENDING => "CK_PENDING".to_owned(),
        abi::FULL => "CK_FULL".to_owned(),
        abi::BUSY => "CK_BUSY".to_owned(),
        abi::OUT_OF_ORDER => format!("CK_OUT_OF_ORDER, offset={offset}"),
        abi::FENCED => format!("CK_FENCED, value={value}"),
        abi::FAILED => with_text("CK_FAILED"),
        abi::CLOSED => "CK_CLOSED".to_owned(),
        abi::TOO_LARGE => format!("CK_TOO_LARGE, value={value}"),
        abi::OUT_OF_RANGE => format!("CK_OUT_OF_RANGE, offset={offset}, next_offset={next_offset}"),
        abi::CORRUPT => format!("{}, offset={offset}", with_text("CK_CORRUPT")),
        abi::IO => with_text("CK_IO"),
        abi::NOT_FOUND => "CK_NOT_FOUND".to_owned(),
        abi::ALREADY_EXISTS => "CK_ALREADY_EXISTS".to_owned(),
        abi::PANIC => with_text("CK_PANIC"),
        abi::INVALID => with_text("CK_INVALID"),
        unknown => format!("{unknown}, which is no status"),
    }
}
