//! Emulation of hosts with other minor versions of the interface.
//!
//! Structs only grow at their end. A plug-in must accept larger structs and ignore the additional fields, and must work
//! without functions that an older host lacks. `chronik plugin check` tests both by making this host emulate others.
//! The later version does not exist yet. Its table has a higher minor version and unknown capabilities, and its structs
//! are followed by real memory, so that copying a whole struct reads nothing invalid. The earliest version, 1.0, knows
//! and reads only what 1.0 defined.

use crate::callbacks::{HOST, HOST_TABLE};
use crate::recorded::{RECORDING_HOST, is_recording};
use chronik_plugin_abi as abi;
use chronik_plugin_abi::{ck_append_args, ck_host, ck_plugin};
use std::mem::size_of;

/// The minor version of the interface that a host implements.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HostMinor {
    /// The current version.
    #[default]
    Own,
    /// Version 1.0.
    Earliest,
    /// A future version.
    Later,
}

/// Number of additional fields in every struct.
const NEW_FIELDS: usize = 8;
/// The content of fields that the plug-in does not know.
const NEW_FIELD_VALUE: u64 = u64::MAX;

/// A struct followed by fields of a later version.
#[repr(C)]
pub(crate) struct WithNewFields<T> {
    pub known: T,
    new_fields: [u64; NEW_FIELDS],
}

impl<T> WithNewFields<T> {
    pub fn new(known: T) -> Self {
        Self { known, new_fields: [NEW_FIELD_VALUE; NEW_FIELDS] }
    }
}

static EARLIEST: ck_host = ck_host { abi_minor: 0, capabilities: abi::CAPS_OF_1_0, ..HOST_TABLE };

static LATER: WithNewFields<ck_host> = WithNewFields {
    known: ck_host {
        struct_size: size_of::<WithNewFields<ck_host>>() as u32,
        abi_minor: abi::ABI_MINOR + 1,
        capabilities: u64::MAX,
        ..HOST_TABLE
    },
    new_fields: [NEW_FIELD_VALUE; NEW_FIELDS],
};

impl HostMinor {
    /// The `struct_size` of an argument struct that has not grown since 1.0.
    pub(crate) fn size<T>(self) -> u32 {
        (if self == Self::Later { size_of::<WithNewFields<T>>() } else { size_of::<T>() }) as u32
    }

    /// The `struct_size` of an append's arguments.
    pub(crate) fn append_args_size(self) -> u32 {
        if self == Self::Earliest { abi::APPEND_ARGS_BYTES_OF_1_0 as u32 } else { self.size::<ck_append_args>() }
    }

    /// The table that is passed to a plug-in's entry point.
    pub(crate) fn host(self) -> &'static ck_host {
        match self {
            Self::Own if is_recording() => &RECORDING_HOST,
            Self::Own => &HOST,
            Self::Earliest => &EARLIEST,
            Self::Later => &LATER.known,
        }
    }

    /// The capabilities that this version defines.
    pub(crate) fn capabilities(self) -> u64 {
        if self == Self::Earliest { abi::CAPS_OF_1_0 } else { abi::CAPS_KNOWN }
    }

    /// The size of a plug-in's table in this version.
    pub(crate) fn table_bytes(self) -> usize {
        if self == Self::Earliest { abi::PLUGIN_BYTES_OF_1_0 } else { size_of::<ck_plugin>() }
    }
}
