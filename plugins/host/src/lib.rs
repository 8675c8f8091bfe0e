//! Storage plug-ins as [`chronik_base::wal::WalEngine`]s.
//!
//! A plug-in is native code in the broker's process, is trusted like the broker, and is not sandboxed. This crate detects
//! mistakes of plug-ins and reports them:
//! * A file that should not be loaded is refused before any of its code runs ([`load`]).
//! * An unusable function table is refused before any of its functions is called ([`plugin`]).
//! * If a plug-in breaks the contract for a log, that log is taken out of service with the reason, and the broker continues
//!   ([`log`]).
//! * A call that never returns is reported to the program ([`stuck`]).
//!
//! Invariants:
//! * Contexts are numbers and not pointers, so a completion that comes twice, late or never cannot access freed memory
//!   ([`slots`]).
//! * The memory of a pending call stays valid until the plug-in completes the call, even if it never does.
//! * No lock is held during a call into a plug-in, except the one that serialises an engine's lifecycle calls.
//! * Callbacks only check and enqueue. They never call into the plug-in, not even to release a buffer ([`reaper`]).
//! * A plug-in is never unloaded, because its threads may still run.

mod buffer;
mod callbacks;
mod engine;
mod kept;
mod lifecycle;
mod load;
mod locale;
mod log;
mod minor;
mod numbers;
mod platform;
mod plugin;
mod reaper;
mod recorded;
mod signals;
mod slab;
mod slots;
mod stuck;
mod validate;

pub use chronik_plugin_abi::{CAP_REPLACE, CAP_SET_ASIDE};
pub use engine::{PluginEngine, PluginOptions, StartError, Verify};
pub use kept::kept_appends;
pub use load::NotLoaded;
pub use locale::locale;
pub use minor::HostMinor;
pub use platform::is_library;
pub use plugin::{NotUsable, PluginInfo};
pub use recorded::{interrupted_calls, record_calls};
pub use recorded::{keep_recent_calls, recent_calls};
pub use stuck::watch_calls;
pub use validate::FailedWithIo;
