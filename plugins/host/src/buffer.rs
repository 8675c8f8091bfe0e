//! Converts a plug-in's buffer to [`Bytes`] without a copy. The buffer is released when its last slice is dropped.

use crate::reaper;
use bytes::Bytes;
use chronik_base::payload::Payload;
use chronik_plugin_abi::{ck_buf, ck_slice};
use std::ffi::c_void;
use std::slice;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

/// More slices than the number of runs in any read.
const SLICES_MAX: u64 = 1 << 20;

/// A buffer owned by the plug-in. Dropping it releases the buffer. Its memory is included in `counted_in` until then.
struct Owned {
    owner: *mut c_void,
    release: Option<reaper::Release>,
    retained_bytes: u64,
    counted_in: Arc<AtomicU64>,
}

// SAFETY: only `release` uses the owner, and the contract allows calling it from any thread.
unsafe impl Send for Owned {}
// SAFETY: a shared reference only allows reading the bytes, which do not change until the release.
unsafe impl Sync for Owned {}

impl Drop for Owned {
    fn drop(&mut self) {
        self.counted_in.fetch_sub(self.retained_bytes, Ordering::Relaxed);
        let Some(release) = self.release else { return };
        // SAFETY: `release` belongs to this owner and is called only here, once.
        unsafe { reaper::hand_back(release, self.owner) };
    }
}

/// One slice of an owned buffer. Most buffers have only one.
struct Part<Owner> {
    at: *const u8,
    len: usize,
    _owner: Owner,
}

// SAFETY: as for `Owned`, which keeps the bytes valid.
unsafe impl<Owner: Send> Send for Part<Owner> {}

impl<Owner> AsRef<[u8]> for Part<Owner> {
    fn as_ref(&self) -> &[u8] {
        // SAFETY: not null and not empty (checked below). The contract requires that the bytes are valid and unchanged until the
        // release, which `_owner` delays.
        unsafe { slice::from_raw_parts(self.at, self.len) }
    }
}

/// Returns the buffer's content, or an error if the buffer is invalid. The buffer is released in both cases.
///
/// # Safety
/// The array of slices and the slices are valid, as the contract requires for a buffer in a result.
pub(crate) unsafe fn payload(buf: &ck_buf, counted_in: &Arc<AtomicU64>) -> Result<Payload, String> {
    counted_in.fetch_add(buf.retained_bytes, Ordering::Relaxed);
    let owned = Owned {
        owner: buf.owner,
        release: buf.release,
        retained_bytes: buf.retained_bytes,
        counted_in: counted_in.clone(),
    };
    if buf.slices_len == 0 {
        return Ok(Payload::new());
    }
    if buf.slices.is_null() || buf.slices_len > SLICES_MAX {
        return Err(format!("gives a buffer of {} slices at {:p}", buf.slices_len, buf.slices));
    }
    // SAFETY: not null, and the caller guarantees that the array is valid.
    let slices = unsafe { slice::from_raw_parts(buf.slices, buf.slices_len as usize) };
    if let Some(wrong) =
        slices.iter().find(|slice| slice.len > 0 && (slice.at.is_null() || slice.len > isize::MAX as u64))
    {
        return Err(format!("gives a slice of {} bytes at {:p}", wrong.len, wrong.at));
    }
    if let [only] = slices
        && only.len > 0
    {
        let part = Part { at: only.at, len: only.len as usize, _owner: owned };
        return Ok(Bytes::from_owner(part).into());
    }
    let owned = Arc::new(owned);
    let part = |slice: &ck_slice| Part { at: slice.at, len: slice.len as usize, _owner: owned.clone() };
    Ok(slices.iter().filter(|slice| slice.len > 0).map(|slice| Bytes::from_owner(part(slice))).collect())
}
