//! Small files of a node, outside all storage engines. Earlier releases ignore them. Each is JSON with a format number.

use super::Engines;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io;

/// The logs that the node has had.
pub const CREATED_LOGS: &str = "created-logs.json";
/// Those of them that have their marks, and so have at least one file.
pub const MARKED_LOGS: &str = "marked-logs.json";
/// The position of the background check.
pub const SCRUB: &str = "scrub.json";
const FORMAT: u32 = 1;

/// The place of the files. The calls may block.
pub trait Notes: Send + Sync {
    fn read(&self, name: &str) -> io::Result<Vec<u8>>;
    /// Atomic, and durable on return.
    fn write(&self, name: &str, content: &[u8]) -> io::Result<()>;
}

#[derive(Serialize, Deserialize)]
struct Note<T> {
    format: u32,
    content: T,
}

/// The names in [`MARKED_LOGS`]. Empty if they cannot be read.
pub fn marked_logs(notes: &dyn Notes) -> Vec<String> {
    match serde_json::from_slice(&notes.read(MARKED_LOGS).unwrap_or_default()) {
        Ok(Note { format: FORMAT, content }) => content,
        _ => Vec::new(),
    }
}

/// Empties the list of the logs that a stopped node has had.
pub fn forget_created(notes: &dyn Notes) -> io::Result<()> {
    notes.write(CREATED_LOGS, &serde_json::to_vec(&Note { format: FORMAT, content: serde_json::Map::new() })?)
}

impl Engines {
    /// Returns the default for a note that is missing or invalid. The node finds its content again.
    pub(crate) async fn read_note<T: DeserializeOwned + Default>(&self, name: &'static str) -> io::Result<T> {
        let Some((notes, runtime)) = self.notes.clone().zip(self.runtime.get()) else { return Ok(T::default()) };
        let bytes = match runtime.blocking(move || notes.read(name)).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(T::default()),
            outcome => outcome?,
        };
        let Ok(Note { format: FORMAT, content }) = serde_json::from_slice(&bytes) else {
            tracing::warn!(
                "the file {name} in the data directory is damaged or of a later release: it is written anew"
            );
            return Ok(T::default());
        };
        Ok(content)
    }

    pub(crate) async fn write_note(&self, name: &'static str, content: impl Serialize) -> io::Result<()> {
        let Some((notes, runtime)) = self.notes.clone().zip(self.runtime.get()) else { return Ok(()) };
        let bytes = serde_json::to_vec(&Note { format: FORMAT, content })?;
        runtime.blocking(move || notes.write(name, &bytes)).await
    }
}
