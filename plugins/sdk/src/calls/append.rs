//! The `append` call. It must add very little time, so the run's bytes are not copied out of the host's memory.

use super::{Log, bytes, complete, guard, log};
use crate::abi;
use crate::busy::Appends;
use crate::fill::Fill;
use crate::table::host;
use abi::{ck_append_args, ck_result, ck_slice};
use bytes::Bytes;
use chronik_base::batch::HEADER_BYTES;
use chronik_base::ids::{LeaderEpoch, Offset};
use chronik_base::payload::Payload;
use chronik_base::pending::{Done, Inbox, Started};
use chronik_base::time::Timestamp;
use chronik_base::wal::{Appended, Refused, Run, WalError};
use std::ffi::c_void;
use std::hint::cold_path;
use std::slice;

/// Completes an append to the host, and lets refused appends be tried again.
impl Inbox<Result<Appended, WalError>> for Appends {
    fn deliver(&self, context: u64, outcome: Result<Appended, WalError>) {
        complete(context, outcome);
        self.end();
    }
}

/// A slice of an append's bytes. The host keeps them valid until the last reference in the engine is dropped.
struct KeptSlice<K> {
    at: *const u8,
    len: usize,
    /// Keeps the host's bytes valid while it exists.
    _keeper: K,
}

// SAFETY: the bytes are read-only, and the host keeps them valid.
unsafe impl<K: Send> Send for KeptSlice<K> {}

impl<K> AsRef<[u8]> for KeptSlice<K> {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: not empty, and the host keeps the bytes valid until this is dropped.
        unsafe { slice::from_raw_parts(self.at, self.len) }
    }
}

/// `slice` is not empty.
fn kept_slice(slice: &ck_slice, keeper: impl Send + 'static) -> Bytes {
    Bytes::from_owner(KeptSlice { at: slice.at, len: slice.len as usize, _keeper: keeper })
}

/// Releases the bytes of the first slice. The other slices hold a reference to the first one, which costs less than
/// another `keep`.
struct Number(u64);

impl Drop for Number {
    fn drop(&mut self) {
        if let Some(host) = host() {
            // SAFETY: called once for each `keep`.
            unsafe { (host.release)(self.0) };
        }
    }
}

/// Builds a run's payload without a copy, except of a short first slice. `kept` is the number from the arguments, or
/// zero.
///
/// # Safety
/// The slices are those of the pending append `context`.
unsafe fn payload_of(slices: &[ck_slice], kept: u64, context: u64) -> Payload {
    let (head, shared) = match slices.split_first() {
        // SAFETY: the host's slice is valid until the append completes.
        Some((first, shared)) if first.len <= abi::HEAD_BYTES as u64 => (unsafe { bytes(first) }, shared),
        _ => (&[][..], slices),
    };
    let number = match host() {
        // SAFETY: `context` is the pending append's.
        Some(host) if kept == 0 && !shared.is_empty() => unsafe { (host.keep)(context) },
        _ => kept,
    };
    let mut payload = Payload::copied(head);
    if number == 0 {
        // SAFETY: the host's slices are valid until the append completes.
        shared.iter().for_each(|part| payload.push(Bytes::copy_from_slice(unsafe { bytes(part) })));
        return payload;
    }
    let keeper = Number(number);
    let mut shared = shared.iter().filter(|slice| slice.len > 0);
    let Some(first) = shared.next() else { return payload };
    payload.push(kept_slice(first, keeper));
    for slice in shared {
        let first = payload.shared()[0].clone();
        payload.push(kept_slice(slice, first));
    }
    payload
}

pub(crate) unsafe extern "C" fn append(
    handle: *mut c_void,
    args: *const ck_append_args,
    context: u64,
    result: *mut ck_result,
) -> i32 {
    guard(result, |result| {
        // SAFETY: the host passes a log that it has not released.
        let log = unsafe { log(handle) };
        // SAFETY: every version of the host's arguments has these fields.
        let (slices, slices_len, size) = unsafe { ((*args).slices, (*args).slices_len, (*args).struct_size) };
        // SAFETY: the host's array is valid until the append completes. An empty one may have any address, so it is not read.
        let slices = if slices_len == 0 { &[] } else { unsafe { slice::from_raw_parts(slices, slices_len as usize) } };
        // SAFETY: its size says that it has the field.
        let kept = if size as usize >= size_of::<ck_append_args>() { unsafe { (*args).kept } } else { 0 };
        // Both arms call `start_append` themselves, so that the run is built in its final place: moving it would cost time.
        match slices {
            // A batch as leaders append it: header and records.
            [header, records] if kept != 0 && header.len == HEADER_BYTES as u64 && records.len > 0 => {
                // SAFETY: the host's slice has this length and is valid until the append completes.
                let header = unsafe { &*header.at.cast::<[u8; HEADER_BYTES]>() };
                let bytes = Payload::batch(header, kept_slice(records, Number(kept)));
                // SAFETY: the host passes valid arguments.
                start_append(log, unsafe { run(args, bytes) }, context, result)
            }
            _ => {
                cold_path();
                // SAFETY: the slices are those of the pending append, and the arguments are from the host.
                start_append(log, unsafe { run(args, payload_of(slices, kept, context)) }, context, result)
            }
        }
    })
}

/// # Safety
/// The arguments are from the host.
#[inline(always)]
pub(super) unsafe fn run(args: *const ck_append_args, bytes: Payload) -> Run {
    // SAFETY: every version of the struct has these fields.
    unsafe {
        Run {
            base: Offset((*args).base),
            next_offset: Offset((*args).next_offset),
            epoch: LeaderEpoch((*args).epoch),
            max_timestamp: Timestamp((*args).max_timestamp),
            bytes,
        }
    }
}

#[inline(always)]
fn start_append(log: &Log, run: Run, context: u64, result: &mut ck_result) -> i32 {
    let begun = log.appends.begin();
    match log.wal.append(run, Done::new(log.appends.clone(), context)) {
        Ok(Started::Later) => {
            begun.completes_later();
            abi::PENDING
        }
        Ok(Started::Now(outcome)) => outcome.fill(result),
        Err(rejected) => {
            if rejected.why == Refused::Busy {
                begun.completes_later();
                log.appends.refuse(log.context);
            }
            rejected.why.fill(result)
        }
    }
}
