//! Conversion of the Rust traits' outcomes to the results of the C interface.

use chronik_base::causes::with_causes;
use chronik_base::ids::{LogId, Offset};
use chronik_base::payload::Payload;
use chronik_base::wal::{Appended, Chunk, EngineError, LogState, Refused, SegmentInfo, WalError};
use chronik_plugin_abi as abi;
use chronik_plugin_abi::{TEXT_BYTES, ck_buf, ck_log_id, ck_result, ck_segment, ck_slice, ck_state};
use smallvec::SmallVec;
use std::ffi::c_void;

/// Writes a text into the result, truncated to its capacity.
pub(crate) fn text(result: &mut ck_result, why: &str) {
    let mut len = why.len().min(TEXT_BYTES);
    while !why.is_char_boundary(len) {
        len -= 1;
    }
    result.text[..len].write_copy_of_slice(&why.as_bytes()[..len]);
    result.text_len = len as u32;
}

/// Bytes lent to the host until it releases them.
struct LentBytes {
    /// Two slices: a batch usually has a header and records.
    slices: SmallVec<[ck_slice; 2]>,
    payload: Payload,
}

fn lend(payload: Payload) -> ck_buf {
    let owner = Box::into_raw(Box::new(LentBytes { slices: SmallVec::new(), payload }));
    // SAFETY: just allocated. The box is not moved or changed until the host releases it; slices of the payload may point
    // into it.
    let LentBytes { slices, payload } = unsafe { &mut *owner };
    slices.extend(payload.slices().map(|part| ck_slice { at: part.as_ptr(), len: part.len() as u64 }));
    ck_buf {
        slices: slices.as_ptr(),
        slices_len: slices.len() as u64,
        retained_bytes: payload.len() as u64,
        owner: owner.cast(),
        release: Some(release),
    }
}

unsafe extern "C" fn release(owner: *mut c_void) {
    // Dropping an owner of the bytes could panic, and no panic may cross the interface.
    let _panicked = std::panic::catch_unwind(|| {
        // SAFETY: made by `lend`; the host releases it once.
        drop(unsafe { Box::from_raw(owner.cast::<LentBytes>()) });
    });
}

/// An outcome that can be written to a result.
pub(crate) trait Fill {
    /// Fills in the result and returns the status.
    fn fill(self, result: &mut ck_result) -> i32;
}

impl<T: Fill> Fill for Result<T, WalError> {
    #[inline(always)]
    fn fill(self, result: &mut ck_result) -> i32 {
        match self {
            Ok(outcome) => outcome.fill(result),
            Err(error) => error.fill(result),
        }
    }
}

impl Fill for WalError {
    #[cold]
    fn fill(self, result: &mut ck_result) -> i32 {
        text(result, &with_causes(&self));
        match self {
            WalError::OutOfRange { start, end } => {
                (result.offset, result.next_offset) = (start.0, end.0);
                abi::OUT_OF_RANGE
            }
            WalError::Corrupt { offset } => {
                result.offset = offset.0;
                abi::CORRUPT
            }
            WalError::Failed(_) => abi::FAILED,
            WalError::Closed => abi::CLOSED,
            WalError::Full => abi::FULL,
            WalError::Io(_) => abi::IO,
        }
    }
}

impl Fill for Refused {
    fn fill(self, result: &mut ck_result) -> i32 {
        match self {
            Refused::Full => abi::FULL,
            Refused::Busy => abi::BUSY,
            Refused::OutOfOrder { expected } => {
                result.offset = expected.0;
                abi::OUT_OF_ORDER
            }
            Refused::Fenced { current } => {
                result.value = current.0 as u64;
                abi::FENCED
            }
            Refused::Failed => {
                text(result, &self.to_string());
                abi::FAILED
            }
            Refused::Closed => abi::CLOSED,
            Refused::TooLarge { max } => {
                result.value = max as u64;
                abi::TOO_LARGE
            }
        }
    }
}

impl Fill for EngineError {
    fn fill(self, result: &mut ck_result) -> i32 {
        text(result, &with_causes(&self));
        match self {
            EngineError::NotFound(_) => abi::NOT_FOUND,
            EngineError::AlreadyExists(_) => abi::ALREADY_EXISTS,
            EngineError::Corrupt { offset, what, .. } => {
                result.offset = offset.0;
                text(result, &what);
                abi::CORRUPT
            }
            EngineError::Full => abi::FULL,
            EngineError::Closed => abi::CLOSED,
            // `CannotSetAside` is unexpected here, since the author declared the capability. Its message is passed on.
            EngineError::CannotSetAside | EngineError::Io { .. } => abi::IO,
        }
    }
}

impl Fill for () {
    fn fill(self, _result: &mut ck_result) -> i32 {
        abi::OK
    }
}

impl Fill for Appended {
    fn fill(self, result: &mut ck_result) -> i32 {
        self.written_end.fill(result)
    }
}

impl Fill for Offset {
    fn fill(self, result: &mut ck_result) -> i32 {
        result.offset = self.0;
        abi::OK
    }
}

impl Fill for Option<Offset> {
    fn fill(self, result: &mut ck_result) -> i32 {
        self.unwrap_or(Offset(abi::NONE)).fill(result)
    }
}

impl Fill for Chunk {
    fn fill(self, result: &mut ck_result) -> i32 {
        (result.offset, result.next_offset) = (self.base.0, self.next_offset.0);
        if !self.bytes.is_empty() {
            result.buf = lend(self.bytes);
        }
        abi::OK
    }
}

impl Fill for Option<bytes::Bytes> {
    fn fill(self, result: &mut ck_result) -> i32 {
        if let Some(value) = self {
            result.value = 1;
            result.buf = lend(value.into());
        }
        abi::OK
    }
}

impl Fill for Vec<LogId> {
    fn fill(self, result: &mut ck_result) -> i32 {
        let mut bytes = Vec::with_capacity(self.len() * size_of::<ck_log_id>());
        for log in self {
            bytes.extend_from_slice(&log.topic.0);
            bytes.extend_from_slice(&log.partition.to_ne_bytes());
            bytes.extend_from_slice(&[0; 4]);
        }
        result.buf = lend(bytes::Bytes::from(bytes).into());
        abi::OK
    }
}

pub(crate) fn state(from: LogState) -> ck_state {
    ck_state {
        struct_size: size_of::<ck_state>() as u32,
        last_epoch: from.last_epoch.0,
        start: from.start.0,
        end: from.end.0,
        written_end: from.written_end.0,
        durable_end: from.durable_end.0,
        bytes: from.bytes,
        max_timestamp: from.max_timestamp.0,
    }
}

pub(crate) fn segment(from: &SegmentInfo) -> ck_segment {
    ck_segment {
        base: from.base.0,
        end: from.end.0,
        bytes: from.bytes,
        max_timestamp: from.max_timestamp.0,
        sealed: u32::from(from.sealed),
        reserved: 0,
    }
}
