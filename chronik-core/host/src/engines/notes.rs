//! Small files of a node, outside all storage engines. Earlier releases ignore them. Each is JSON with a format number.

use super::Engines;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use std::io;

/// The logs that the node has had.
pub const CREATED_LOGS: &str = "created-logs.json";
/// Those of them that have their marks, and so have at least one file.
pub const MARKED_LOGS: &str = "marked-logs.json";
/// The position of the background check.
pub const SCRUB: &str = "scrub.json";
/// The time until which the clock was behind.
pub const CLOCK: &str = "clock.json";
/// The logs whose ends were given up, until the batches that replace them are durable.
pub const LOST_ENDS: &str = "lost-ends.json";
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

/// Fails if a later release has written one of the files. Call it before any is changed.
pub fn check_formats(notes: &dyn Notes) -> io::Result<()> {
    for name in [CREATED_LOGS, MARKED_LOGS, SCRUB, CLOCK, LOST_ENDS] {
        let bytes = notes.read(name).unwrap_or_default();
        if let Ok(Note::<Option<IgnoredAny>> { format, .. }) = serde_json::from_slice(&bytes)
            && format > FORMAT
        {
            return Err(io::Error::other(format!(
                "{name} has format {format}, and this release knows only format {FORMAT}: use the release that wrote it"
            )));
        }
    }
    Ok(())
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
    check_formats(notes)?;
    notes.write(CREATED_LOGS, &serde_json::to_vec(&Note { format: FORMAT, content: serde_json::Map::new() })?)
}

impl Engines {
    /// Returns the default for a note that is missing or invalid. The node finds its content again.
    pub(crate) async fn read_note<T: DeserializeOwned + Default>(&self, name: &'static str) -> io::Result<T> {
        let Some((notes, runtime)) = self.notes.clone().zip(self.runtime.get()) else { return Ok(T::default()) };
        let bytes = match runtime.blocking(move || notes.read(name)).await {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(T::default()),
            outcome => outcome.map_err(|why| io::Error::new(why.kind(), format!("{name}: {why}")))?,
        };
        let Ok(Note { format: FORMAT, content }) = serde_json::from_slice(&bytes) else {
            tracing::warn!("the file {name} in the data directory is damaged: it is written anew");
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
