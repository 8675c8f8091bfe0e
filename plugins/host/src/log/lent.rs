//! The memory that a pending call lends to the plug-in, with the arrays of slices that point to it.
//!
//! Invariant: it is neither moved nor changed from the call until its completion, even if that never comes.

use bytes::Bytes;
use chronik_base::payload::{HEAD_BYTES_MAX, SharedBytes};
use chronik_base::wal::Run;
use chronik_plugin_abi as abi;
use chronik_plugin_abi::{ck_meta, ck_slice};
use std::hint::cold_path;

/// Plug-ins are told that the first slice is not kept if it has at most `HEAD_BYTES`.
const _: () = assert!(HEAD_BYTES_MAX <= abi::HEAD_BYTES);

/// The slices point into the other fields.
pub(crate) struct Lent {
    what: What,
    /// Enough for nearly all appends (header and records) and for a key.
    few: [ck_slice; 2],
    many: Vec<ck_slice>,
}

enum What {
    Nothing,
    Run(Run),
    Key(String),
    Entries { _entries: Vec<(String, Option<Bytes>)>, _shown: Vec<ck_meta> },
}

// SAFETY: the memory behind the pointers is Send, and only the plug-in dereferences them.
unsafe impl Send for Lent {}

pub(super) fn slice(bytes: &[u8]) -> ck_slice {
    ck_slice { at: bytes.as_ptr(), len: bytes.len() as u64 }
}

impl Lent {
    pub const NOTHING: Self = {
        let none = ck_slice { at: std::ptr::null(), len: 0 };
        Self { what: What::Nothing, few: [none; 2], many: Vec::new() }
    };

    /// Stores the run and returns the address of its slices.
    #[inline(always)]
    pub fn store_run(&mut self, run: Run) -> *const ck_slice {
        // SAFETY: `what` is valid for writes. It was `Nothing`, which needs no drop; an assignment would check for it.
        unsafe { (&raw mut self.what).write(What::Run(run)) };
        let What::Run(run) = &self.what else { unreachable!("it has just been put there") };
        if let (head @ [_, ..], [records]) = (run.bytes.head(), run.bytes.shared()) {
            self.few = [slice(head), slice(records)];
            return self.few.as_ptr();
        }
        cold_path();
        self.many.clear();
        self.many.extend(run.bytes.slices().map(slice));
        self.many.as_ptr()
    }

    pub fn store_key(&mut self, key: &str) -> *const ck_slice {
        self.what = What::Key(key.to_owned());
        if let What::Key(key) = &self.what {
            self.few[0] = slice(key.as_bytes());
        }
        self.few.as_ptr()
    }

    /// Stores the entries and returns the address of their array.
    pub fn store_entries(&mut self, entries: Vec<(String, Option<Bytes>)>) -> *const ck_meta {
        let none = ck_slice { at: std::ptr::null(), len: abi::NO_VALUE };
        let shown = |(key, value): &(String, Option<Bytes>)| ck_meta {
            key: slice(key.as_bytes()),
            value: value.as_deref().map_or(none, slice),
        };
        let shown: Vec<_> = entries.iter().map(shown).collect();
        let at = shown.as_ptr();
        self.what = What::Entries { _entries: entries, _shown: shown };
        at
    }

    pub fn run(&self) -> Option<&Run> {
        match &self.what {
            What::Run(run) => Some(run),
            _ => None,
        }
    }

    /// Takes the run's shared parts. The plug-in must not use them any more.
    #[inline(always)]
    pub fn take_shared(&mut self) -> SharedBytes {
        let What::Run(run) = &mut self.what else { return SharedBytes::new() };
        let shared = run.bytes.take_shared();
        // SAFETY: `what` is valid for writes, and the rest of a run needs no drop.
        unsafe { (&raw mut self.what).write(What::Nothing) };
        shared
    }

    /// Drops the content. The plug-in must not use it any more.
    #[inline(always)]
    pub fn clear(&mut self) {
        if !matches!(self.what, What::Nothing) {
            cold_path();
            self.what = What::Nothing;
        }
    }
}
