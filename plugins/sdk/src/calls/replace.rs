//! The calls that replace segments for compaction.

use super::append::run;
use super::{bytes, guard, log};
use crate::abi;
use crate::fill::Fill;
use crate::signals::blocked;
use abi::{ck_append_args, ck_result};
use bytes::Bytes;
use chronik_base::ids::Offset;
use chronik_base::wal::{Cause, Replacement, WalError};
use std::ffi::c_void;
use std::panic::catch_unwind;
use std::slice;

/// The host's handle points to this. `None` after the commit.
type Handle = Option<Box<dyn Replacement>>;

pub(crate) unsafe extern "C" fn replace_begin(
    handle: *mut c_void,
    from: i64,
    upto: i64,
    replacement: *mut *mut c_void,
    result: *mut ck_result,
) -> i32 {
    guard(result, |result| {
        // SAFETY: the host passes a log that it has not released.
        let log = unsafe { log(handle) };
        let begun = blocked(|| match log.wal.segmented() {
            Some(segmented) => segmented.replace(Offset(from)..Offset(upto)),
            None => Err(WalError::Io(Cause::new("the log has no segments"))),
        });
        match begun {
            Ok(begun) => {
                let handle: Handle = Some(begun);
                // SAFETY: the host provides the memory for the handle.
                unsafe { replacement.write(Box::into_raw(Box::new(handle)).cast()) };
                abi::OK
            }
            Err(error) => error.fill(result),
        }
    })
}

pub(crate) unsafe extern "C" fn replace_append(
    handle: *mut c_void,
    args: *const ck_append_args,
    result: *mut ck_result,
) -> i32 {
    guard(result, |result| {
        // SAFETY: made by `replace_begin` and not released; the host makes one call at a time. Its arguments are valid.
        let (handle, args) = unsafe { (&mut *handle.cast::<Handle>(), &*args) };
        let Some(replacement) = handle else { return abi::INVALID };
        let slices = match args.slices_len {
            0 => &[],
            // SAFETY: the host's array is valid during the call.
            len => unsafe { slice::from_raw_parts(args.slices, len as usize) },
        };
        // SAFETY: as above. **Copies** the bytes, because the engine may keep them.
        let bytes = slices.iter().map(|slice| Bytes::copy_from_slice(unsafe { bytes(slice) })).collect();
        // SAFETY: the arguments are from the host.
        match replacement.append(unsafe { run(args, bytes) }) {
            Ok(()) => abi::OK,
            Err(error) => error.fill(result),
        }
    })
}

pub(crate) unsafe extern "C" fn replace_commit(handle: *mut c_void, result: *mut ck_result) -> i32 {
    guard(result, |result| {
        // SAFETY: made by `replace_begin` and not released; the host makes one call at a time.
        let Some(replacement) = unsafe { &mut *handle.cast::<Handle>() }.take() else { return abi::INVALID };
        match blocked(|| replacement.commit()) {
            Ok(()) => abi::OK,
            Err(error) => error.fill(result),
        }
    })
}

pub(crate) unsafe extern "C" fn replace_release(handle: *mut c_void) {
    let _panicked = catch_unwind(|| {
        // SAFETY: made by `replace_begin`; the host does not use it again.
        drop(unsafe { Box::from_raw(handle.cast::<Handle>()) });
    });
}
