//! The small files of a data directory, outside all storage engines. Earlier releases ignore those that they do not know.
//!
//! A *state file* is JSON with a format number, its content, and a checksum of all bytes before the checksum. Release
//! 0.3.0 ignores the checksum and writes none. A damaged state file is named in the status. Its reader assumes the most
//! cautious content, and writes that.

use chronik_core::crc32c::crc32c;
use chronik_core::problems::findings::DamagedFile;
use chronik_core::problems::{Refused, Remedy};
use chronik_runtime::{Runtime, lock};
use serde::de::{DeserializeOwned, IgnoredAny};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex, OnceLock};

/// The logs that the node has had.
pub const CREATED_LOGS: &str = "created-logs.json";
/// Those of them that have stored their identities, and so have at least one file.
pub const IDENTIFIED_LOGS: &str = "marked-logs.json";
/// The position of the background check.
pub const SCRUB: &str = "scrub.json";
/// The time until which the clock was behind.
pub const CLOCK: &str = "clock.json";
/// The time that the expiry of a single voter has reached.
pub const EXPIRY: &str = "expiry.json";
/// The logs whose ends were given up, until the batches that replace them are durable.
pub const LOST_ENDS: &str = "lost-ends.json";
/// The high watermarks of the replicas.
pub const WATERMARKS: &str = "watermarks.json";
/// The transactions that were aborted after a loss, until an operator has seen them.
pub const ABORTED_TRANSACTIONS: &str = "aborted-transactions.json";
/// All state files. `storage/segment/README.md` describes them, and the [`OTHER_FILES`].
pub const STATE_FILES: &[&str] =
    &[CREATED_LOGS, IDENTIFIED_LOGS, SCRUB, CLOCK, EXPIRY, LOST_ENDS, WATERMARKS, ABORTED_TRANSACTIONS];

/// Since when features are not finalized.
pub const UNFINALIZED: &str = "unfinalized.json";
/// The key for records on the status page.
pub const PAGE_KEY: &str = "page.key";
/// Marks a data directory that was first used with `--faults`.
pub const FOR_TESTS: &str = "for-tests";
/// The extension of the file that names the owner of a plug-in's directory.
pub const OWNER: &str = "owner";
/// The disks of a node that has several, and the disks of its replicas.
pub const DISKS: &str = "disks.json";
/// How new those disks must be.
pub const DISK_COUNTERS: &str = "disk-counters.json";
/// The small files with formats of their own, and those that only a node with several disks has.
pub const OTHER_FILES: &[&str] =
    &[UNFINALIZED, PAGE_KEY, FOR_TESTS, OWNER, DISKS, DISK_COUNTERS, super::disks::IDENTITY_FILE];

const FORMAT: u32 = 1;
const BEFORE_CHECKSUM: &str = r#","crc32c":"#;

/// The storage for the state files. The calls may block.
pub trait StateFileStore: Send + Sync {
    fn read(&self, name: &str) -> io::Result<Vec<u8>>;
    /// Atomic, and durable on return.
    fn write(&self, name: &str, content: &[u8]) -> io::Result<()>;
}

#[derive(Serialize, Deserialize)]
struct StateFile<T> {
    format: u32,
    content: T,
}

/// What a read of a state file has found.
#[derive(Debug, PartialEq, Eq)]
pub enum Content<T> {
    Missing,
    Damaged,
    Intact(T),
}

impl<T> Content<T> {
    pub(super) fn intact(self) -> Option<T> {
        if let Self::Intact(content) = self { Some(content) } else { None }
    }
}

pub(super) fn encode(content: impl Serialize) -> io::Result<Vec<u8>> {
    let mut bytes = serde_json::to_vec(&StateFile { format: FORMAT, content })?;
    let _closing_brace = bytes.pop();
    bytes.extend_from_slice(format!("{BEFORE_CHECKSUM}{}}}", crc32c(&bytes)).as_bytes());
    Ok(bytes)
}

/// `None` if the bytes are damaged.
fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<StateFile<T>> {
    let text = str::from_utf8(bytes).ok()?;
    if let Some((covered, rest)) = text.rsplit_once(BEFORE_CHECKSUM)
        && rest.trim_end().strip_suffix('}')?.parse() != Ok(crc32c(covered.as_bytes()))
    {
        return None;
    }
    serde_json::from_str(text).ok()
}

pub(super) fn content<T: DeserializeOwned>(name: &str, read: io::Result<Vec<u8>>) -> io::Result<Content<T>> {
    match read.map(|bytes| decode(&bytes)) {
        Ok(Some(StateFile { format: FORMAT, content })) => Ok(Content::Intact(content)),
        Ok(_) => Ok(Content::Damaged),
        Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(Content::Missing),
        Err(why) => Err(io::Error::new(
            why.kind(),
            Refused::new(format!("{name}: {why}"), [Remedy::MoveFileAway { name: name.to_owned() }]),
        )),
    }
}

/// Reads a state file before the node has started.
pub fn read<T: DeserializeOwned>(state_files: &dyn StateFileStore, name: &str) -> io::Result<Content<T>> {
    content(name, state_files.read(name))
}

/// Writes a state file before the node has started.
pub fn write(state_files: &dyn StateFileStore, name: &str, content: impl Serialize) -> io::Result<()> {
    state_files.write(name, &encode(content)?)
}

/// Fails if a later release has written one of the files. Call it before any is changed.
pub fn check_formats(state_files: &dyn StateFileStore) -> io::Result<()> {
    STATE_FILES.iter().try_for_each(|name| check_format(state_files, name))
}

pub(super) fn check_format(state_files: &dyn StateFileStore, name: &str) -> io::Result<()> {
    let bytes = state_files.read(name).unwrap_or_default();
    if let Some(StateFile::<Option<IgnoredAny>> { format, .. }) = decode(&bytes)
        && format > FORMAT
    {
        return Err(io::Error::other(format!(
            "{name} has format {format}, and this release knows only format {FORMAT}: use the release that wrote it"
        )));
    }
    Ok(())
}

/// Whether the list of the logs that a stopped node has had is intact, and names one.
pub fn has_created(state_files: &dyn StateFileStore) -> bool {
    let created = read::<serde_json::Map<String, serde_json::Value>>(state_files, CREATED_LOGS);
    matches!(created, Ok(Content::Intact(topics)) if !topics.is_empty())
}

/// Empties the list of the logs that a stopped node has had.
pub fn forget_created(state_files: &dyn StateFileStore) -> io::Result<()> {
    check_formats(state_files)?;
    write(state_files, CREATED_LOGS, serde_json::Map::new())
}

/// The state files of a running node, and which of them were damaged.
pub struct StateFiles {
    /// Not set without a data directory.
    store: OnceLock<Arc<dyn StateFileStore>>,
    runtime: Arc<OnceLock<Runtime>>,
    /// The files that were found damaged, and whether each was written since.
    damaged: Mutex<BTreeMap<&'static str, bool>>,
}

impl StateFiles {
    pub(super) fn new(runtime: Arc<OnceLock<Runtime>>) -> Self {
        Self { store: OnceLock::new(), runtime, damaged: Mutex::default() }
    }

    /// Call it at most once, before the node starts. Without it, nothing is stored.
    pub fn keep_in(&self, store: Arc<dyn StateFileStore>) {
        self.store.get_or_init(|| store);
    }

    pub(super) fn store(&self) -> Option<&Arc<dyn StateFileStore>> {
        self.store.get()
    }

    /// Returns the default for a state file that is missing or damaged. [`Self::is_damaged`] tells the two apart.
    pub async fn read<T: DeserializeOwned + Default>(&self, name: &'static str) -> io::Result<T> {
        let Some((store, runtime)) = self.store.get().cloned().zip(self.runtime.get()) else {
            return Ok(T::default());
        };
        let read = runtime.blocking(move || store.read(name)).await;
        match content(name, read)? {
            Content::Intact(content) => return Ok(content),
            Content::Damaged => self.report_damaged(name),
            Content::Missing => {}
        }
        Ok(T::default())
    }

    pub async fn write(&self, name: &'static str, content: impl Serialize) -> io::Result<()> {
        let Some((store, runtime)) = self.store.get().cloned().zip(self.runtime.get()) else { return Ok(()) };
        let bytes = encode(content)?;
        runtime.blocking(move || store.write(name, &bytes)).await?;
        lock(&self.damaged).entry(name).and_modify(|is_replaced| *is_replaced = true);
        Ok(())
    }

    pub(super) fn report_damaged(&self, name: &'static str) {
        tracing::error!("the file {name} in the data directory is damaged or missing: it is written anew");
        lock(&self.damaged).insert(name, false);
    }

    /// Whether the state file was found damaged, and has not been written since.
    pub fn is_damaged(&self, name: &str) -> bool {
        lock(&self.damaged).get(name) == Some(&false)
    }

    pub fn damaged(&self) -> Vec<DamagedFile> {
        lock(&self.damaged).iter().map(|(&name, &is_replaced)| DamagedFile { name, is_replaced }).collect()
    }

    /// Ends the reports of damaged state files that were written again.
    pub fn forget_replaced(&self) {
        lock(&self.damaged).retain(|_, is_replaced| !*is_replaced);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_files_are_read_with_and_without_a_checksum() {
        let earlier = br#"{"format":1,"content":[10,7]}"#;
        let present = br#"{"format":1,"content":[10,7],"crc32c":4244435229}"#;
        assert_eq!(encode([10, 7]).expect("encoded"), present);
        for bytes in [&earlier[..], present] {
            assert_eq!(content(CLOCK, Ok(bytes.to_vec())).expect("read"), Content::Intact([10, 7]));
        }
    }

    #[test]
    fn no_wrong_bit_changes_the_content_or_the_format() {
        let intact = encode([10, 7]).expect("encoded");
        for bit in 0..8 * intact.len() {
            let mut bytes = intact.clone();
            bytes[bit / 8] ^= 1 << (bit % 8);
            let state_file = decode::<Vec<i32>>(&bytes);
            assert!(
                state_file.is_none_or(|state_file| state_file.format == FORMAT && state_file.content == [10, 7]),
                "bit {bit}"
            );
        }
    }
}
