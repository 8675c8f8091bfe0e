//! Storage engine that keeps logs in segment files. It is the broker's default engine.
//!
//! A data directory holds a lock file and one directory per log, named by the log's id. A log is a sequence of segment
//! files, named by their first offset. A segment file holds frames ([`frame`]), arranged in extents ([`extent`]). A frame is
//! a header of 64 bytes and the unchanged bytes of a run. A segment may have an index file (`index`), and a log's directory may have a control file
//! (`control`).
//!
//! ```text
//! data/LOCK
//! data/journal-0  journal-1
//! data/<topic>-<partition>/control
//! data/<topic>-<partition>/00000000000000000000.log  .index
//! data/<topic>-<partition>/00000000000000004711.log
//! ```
//!
//! **Structure.** [`SegmentEngine`] (`engine`) opens logs (`recover`) and deletes them. A log (`log`) orders its calls
//! under a short lock and keeps its end in memory (`tail`, limited by `cache`). A writer (`log/write`) writes the
//! ordered data to the files. Sync rounds (`log/sync`, `syncer`) make it durable; a `journal` combines many small
//! rounds into one sync. [`disk`] and [`threads`] are interfaces that a simulator can implement.
//!
//! **Invariants.**
//! - Data that was reported as durable is found again after a restart, or its loss is reported. It is never truncated
//!   silently.
//! - Data with a wrong checksum is never served. A read checks all bytes that it returns. File ranges that the kernel
//!   sends directly were checked before and, as far as the engine can observe, have stayed in memory since.
//! - The space of records below the log's start is freed, also inside a segment (`log/free`). No call reads that part.
//! - File ranges keep their bytes while the kernel may still send them (`log/loans`).
//! - The engine never parses a batch. It knows only the fields of a run that `append` received.
//! - [`SegmentOptions`] limits memory and open files, whatever the number of logs.

#![deny(unsafe_code)]

mod aligned;
mod buffers;
mod cache;
mod callers;
mod control;
mod descriptors;
pub mod disk;
mod disk_space;
mod engine;
pub mod extent;
pub mod frame;
mod handles;
mod index;
mod journal;
mod log;
mod open_lock;
mod options;
mod recover;
mod salvage;
mod scan;
mod segment;
mod shared;
mod syncer;
mod tail;
pub mod threads;
mod unsynced;

pub use engine::quarantine::summarize_quarantined;
pub use engine::{SegmentEngine, StartError};
pub use log::direct_writes;
pub use options::{OptionsError, SegmentOptions, SyncFilesystem, SyncPolicy};
