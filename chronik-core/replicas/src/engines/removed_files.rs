//! The directory for records that replicas have removed ([`chronik_core::partition::removed`]), outside all storage engines.

use std::io;

/// The calls may block.
pub trait RemovedFiles: Send + Sync {
    /// The names and sizes of the files. Deletes what unfinished writes have left, so no write may be
    /// in progress. Empty if the directory does not exist.
    fn list(&self) -> io::Result<Vec<(String, u64)>>;
    /// Atomic, and durable on return. Creates the directory.
    fn write(&self, name: &str, content: &[u8]) -> io::Result<()>;
    /// Also succeeds if the file is missing.
    fn remove(&self, name: &str) -> io::Result<()>;
    /// Makes all listed files durable. The write of one may have ended before its last step.
    fn sync_names(&self) -> io::Result<()>;
}
