//! SDK for storage plug-ins written in Rust.
//!
//! Implement the traits that the built-in engines implement, [`wal::WalEngine`] and [`wal::Wal`], and [`Author`], which
//! starts the engine. Export it from a crate of type `cdylib`:
//!
//! ```ignore
//! struct Mine;
//! impl crate::Author for Mine { /* … */ }
//! crate::export_engine!(Mine);
//! ```
//!
//! Rules: only the C interface is used between broker and plug-in, since they may be built with different compilers.
//! Every entry function catches panics inside the plug-in, so the crate must not be built with `panic = "abort"`.
//! Threads that an engine starts in `start` or `open` inherit a mask that blocks all signals. It must start other
//! threads with [`spawn`].

mod busy;
mod calls;
mod closing;
mod fill;
mod signals;
mod table;
#[cfg(test)]
mod tests;

pub use bytes;
pub use chronik_base::{crc32c, ids, payload, pending, time, wal};
pub use signals::spawn;
pub use table::{Table, enter};

pub use chronik_plugin_abi as abi;

use chronik_base::wal::WalEngine;
use std::path::Path;

/// Describes a plug-in and starts its engine.
pub trait Author: 'static {
    /// A short name for messages.
    const NAME: &'static str;
    const VERSION: &'static str;
    /// Whether the engine's logs answer [`wal::Wal::segmented`].
    const SEGMENTS: bool;
    /// Whether [`wal::WalEngine::set_aside`] is implemented. Without it a damaged log stays offline and cannot be
    /// replicated again from another broker.
    const SETS_ASIDE: bool = false;
    /// Whether [`wal::Segmented::replace`] is implemented; [`wal::WalEngine::replaces_segments`] must then be true, too.
    /// Without it, topics with `cleanup.policy=compact` cannot use the engine.
    const REPLACES_SEGMENTS: bool = false;
    type Engine: WalEngine + 'static;

    /// Starts an engine on an existing directory. `options` is the JSON object from the broker's configuration. The
    /// error is one sentence.
    fn start(directory: &Path, options: &str) -> Result<Self::Engine, String>;
}

/// Exports the plug-in's one symbol.
#[macro_export]
macro_rules! export_engine {
    ($author:ty) => {
        /// The plug-in's entry point; see `chronik_plugin.h`.
        #[unsafe(no_mangle)]
        pub extern "C" fn chronik_plugin_v1(host: *const $crate::abi::ck_host) -> *const $crate::abi::ck_plugin {
            static TABLE: $crate::Table = $crate::Table::of::<$author>();
            // The broker passes its host table, which lives as long as the process.
            $crate::enter(host, &TABLE)
        }
    };
}
