//! Replaces segments for compaction. These calls block and complete with their return values, so they need no [`super::Op`].

use super::Log;
use super::calls::enter_for;
use crate::minor::WithNewFields;
use crate::validate;
use chronik_base::ids::Offset;
use chronik_base::wal::{Cause, Replacement, Run, WalError};
use chronik_plugin_abi::{ck_append_args, ck_result, ck_slice};
use std::ffi::c_void;
use std::ops::Range;
use std::ptr::null_mut;
use std::sync::Arc;

/// A new segment of a plug-in. Its reference keeps the log's handle valid.
pub(super) struct PluginReplacement {
    log: Arc<Log>,
    handle: *mut c_void,
}

// SAFETY: only the plug-in dereferences the handle, and the contract allows calls from any thread.
unsafe impl Send for PluginReplacement {}

impl PluginReplacement {
    pub fn begin(log: &Arc<Log>, range: Range<Offset>) -> Result<Self, WalError> {
        let Some(begin) = log.functions().replace_begin else {
            return Err(WalError::Io(Cause::new("the storage plug-in cannot replace segments")));
        };
        let _active_call = enter_for(log, true)?;
        let (mut handle, mut result) = (null_mut(), ck_result::empty());
        // SAFETY: the log's handle is not released during the call; the other pointers are valid.
        let status = unsafe { begin(log.handle, range.start.0, range.end.0, &raw mut handle, &raw mut result) };
        validate::replaced(log, "replace_begin", status, &result)?;
        if handle.is_null() {
            return Err(WalError::Failed(log.distrust("began a replacement and gave no handle")));
        }
        Ok(Self { log: log.clone(), handle })
    }
}

impl Replacement for PluginReplacement {
    fn append(&mut self, run: Run) -> Result<(), WalError> {
        let Some(append) = self.log.functions().replace_append else { return Err(WalError::Closed) };
        let _active_call = enter_for(&self.log, true)?;
        let slices: Vec<_> =
            run.bytes.slices().map(|slice| ck_slice { at: slice.as_ptr(), len: slice.len() as u64 }).collect();
        let args = WithNewFields::new(ck_append_args {
            struct_size: self.log.append_args_size,
            epoch: run.epoch.0,
            base: run.base.0,
            next_offset: run.next_offset.0,
            max_timestamp: run.max_timestamp.0,
            slices: slices.as_ptr(),
            slices_len: slices.len() as u64,
            bytes: run.bytes.len() as u64,
            kept: 0,
        });
        let mut result = ck_result::empty();
        // SAFETY: the handle is not released yet; the run and its slices outlive the call.
        let status = unsafe { append(self.handle, &raw const args.known, &raw mut result) };
        validate::replaced(&self.log, "replace_append", status, &result)
    }

    fn commit(self: Box<Self>) -> Result<(), WalError> {
        let Some(commit) = self.log.functions().replace_commit else { return Err(WalError::Closed) };
        let _active_call = enter_for(&self.log, true)?;
        let mut result = ck_result::empty();
        // SAFETY: the handle is not released yet, and the result outlives the call.
        let status = unsafe { commit(self.handle, &raw mut result) };
        validate::replaced(&self.log, "replace_commit", status, &result)
    }
}

impl Drop for PluginReplacement {
    fn drop(&mut self) {
        if let Some(release) = self.log.functions().replace_release {
            // SAFETY: called once, and the log is not released yet.
            unsafe { release(self.handle) };
        }
    }
}
