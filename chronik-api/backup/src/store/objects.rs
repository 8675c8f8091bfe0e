//! A backup in a bucket, which has no lock, and cannot append or rename.
//!
//! ```text
//! chronik-backup                marks the prefix as that of a backup
//! manifests/<number>            the highest number counts
//! data/<base>-<random>.bin      one file, or the small files of many partitions
//! older-source
//! ```
//!
//! **Runs at the same time.** No object is overwritten. A run reads the latest manifest, its *base*, and creates the one with the
//! next number. If another run has done that, or its base is gone, it fails. So a manifest names only objects of its predecessor,
//! and new ones.
//!
//! **Deletion.** An object whose base is below a manifest, and which that manifest does not name, is therefore never named again.
//! This needs no clock. The delay is for commands that still read: a run deletes by the latest manifest that is older than the
//! delay, by the clock of the store. Only the objects that no manifest has ever named are deleted at once, by their own run.

use super::{CONCURRENT, Content, Folder, Medium, Name, OLDER_SOURCE, Opening, SUFFIX, Span, Used, decode, read_ahead};
use crate::BackupError;
use crate::manifest::Manifest;
use bytes::Bytes;
use chronik_core::remote::store::{Refusal, StoreError};
use chronik_runtime::random;
use chronik_storage_remote::backups::{Bucket, Entry, Pending};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Cursor};
use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};

const MARKER: &str = "chronik-backup";
const MARKER_TEXT: &str = "This prefix has a backup of chronik. Only `chronik backup` may change it.\n";
const NEEDS_CONDITIONS: &str = "Use a store with conditional writes, or a directory. A proxy must pass that header on.";
const TO_EARLIER_STATE: &str = "To restore an earlier state, move this object out of the prefix. The manifest before it then \
                                counts, if the bucket still has it.";
const RUN_AGAIN: &str = "so run the command again";
const MANIFESTS: &str = "manifests";
const DATA: &str = "data";
/// New files wait in memory until they have this size together.
const STAGED_BYTES_MAX: usize = 64 << 20;
/// Files of records below this size share an object. A run would otherwise write one for each partition.
const SHARED_BELOW_BYTES: usize = 1 << 20;
/// The delay of deletions if no run has named one: two days. The chart's job may take one.
const DELETE_AFTER_MS_DEFAULT: u64 = 2 * 86_400_000;

/// Where the files of all states are.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Index {
    /// Random. With it, a run tells its own manifest from that of another run.
    nonce: String,
    /// By their numbers.
    files: BTreeMap<u64, Slice>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Slice {
    key: String,
    position: u64,
    bytes: u64,
}

pub struct Objects {
    url: PathBuf,
    bucket: Bucket,
    writes: bool,
    /// Only one thread writes, but several may read.
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// The number of the manifest that was last read or written; 0 for none.
    base: u64,
    /// The [`Index::nonce`] of that manifest.
    base_nonce: String,
    files: BTreeMap<u64, Slice>,
    /// The sizes of the objects in `data`, by their keys. Only for a run that writes.
    sizes: BTreeMap<String, u64>,
    /// The objects of this run that are in no manifest that it has sent. No other run knows them.
    unnamed: BTreeSet<String>,
    /// Files that are not uploaded yet.
    staged: BTreeMap<Name, Vec<u8>>,
    staged_bytes: usize,
    /// Is set when this run has published a complete backup.
    delete_after_ms: Option<u64>,
}

fn nonce() -> String {
    format!("{:032x}", u128::from_be_bytes(random::identity()))
}

fn manifest_key(number: u64) -> String {
    format!("{MANIFESTS}/{number:010}")
}

fn new_data_key(base: u64) -> String {
    format!("{DATA}/{base}-{}{SUFFIX}", nonce())
}

/// `None` for an object that no run has written.
fn base_of(key: &str) -> Option<u64> {
    let (base, nonce) = key.strip_prefix(DATA)?.strip_prefix('/')?.strip_suffix(SUFFIX)?.split_once('-')?;
    base.parse().ok().filter(|_| nonce.len() == 32 && u128::from_str_radix(nonce, 16).is_ok())
}

/// A failed request, with its remedy.
fn with_remedy(error: &StoreError) -> String {
    if let StoreError::Refused { kind, why } = error
        && let Some(remedy) = kind.remedy("the URL of the backup")
    {
        return format!("{why}\n  {remedy}.");
    }
    format!("{error}\n  Run the command again when the store works.")
}

impl Objects {
    pub(crate) fn for_reading(url: &str, bucket: &Bucket) -> Self {
        Self { url: url.into(), bucket: bucket.clone(), writes: false, state: Mutex::default() }
    }

    /// The prefix must be empty, or that of a backup.
    pub fn for_writing(url: &str, bucket: &Bucket) -> Result<Self, BackupError> {
        let objects = Self { writes: true, ..Self::for_reading(url, bucket) };
        let first = objects.list("", 1)?.pop();
        let has_marker = objects.get(MARKER)?.is_some();
        if let Some(other) = first.filter(|_| !has_marker)
            && !objects.has_objects_of_runs()?
        {
            return Err(BackupError::Refused(format!(
                "{url} is not a backup and has other objects, such as {}: name an empty prefix",
                other.key.escape_debug()
            )));
        }
        let failed = |why| match why {
            StoreError::Refused { kind: Refusal::NotImplemented, why } => BackupError::Store {
                path: objects.url.join(MARKER),
                why: format!(
                    "{why}\n  The store seems to lack the condition If-None-Match of a write. {NEEDS_CONDITIONS}"
                ),
            },
            why => objects.failed(MARKER)(why),
        };
        let create = || bucket.create(MARKER.into(), MARKER_TEXT.into()).wait().map_err(failed);
        if !has_marker {
            create()?;
        }
        if create()?.is_none() {
            if !has_marker {
                objects.delete(&[MARKER.into()])?;
            }
            return Err(BackupError::Refused(format!(
                "the store of {url} ignores the condition If-None-Match of a write, so two runs could destroy the backup.\n  \
                 {NEEDS_CONDITIONS}"
            )));
        }
        Ok(objects)
    }

    /// Whether the prefix is that of a backup, although the marker is gone. A lifecycle rule deletes the oldest objects first.
    fn has_objects_of_runs(&self) -> Result<bool, BackupError> {
        if self.list(DATA, 1)?.iter().any(|entry| base_of(&entry.key).is_some()) {
            return Ok(true);
        }
        Ok(self.get(&manifest_key(self.last_listed()?))?.is_some_and(|bytes| Manifest::decode(&bytes).is_ok()))
    }

    /// Fails if a prefix without manifests has had some. A new backup would delete the objects that they have named.
    fn check_is_new(&self) -> Result<(), BackupError> {
        let objects = self.list(DATA, usize::MAX)?;
        let Some(object) = objects.iter().find(|entry| base_of(&entry.key).is_some_and(|base| base > 0)) else {
            return Ok(());
        };
        if self.last_listed()? > 0 || self.get(&manifest_key(1))?.is_some() {
            return Err(self.overtaken(RUN_AGAIN));
        }
        let why = format!(
            "all manifests are missing, but the prefix has objects of a backup, such as {}. Put the manifests back, or create a \
             backup in a new prefix.",
            object.key
        );
        Err(BackupError::damaged(&self.url.join(MANIFESTS), why))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn failed(&self, key: &str) -> impl FnOnce(StoreError) -> BackupError + use<> {
        let path = self.url.join(key);
        move |why| BackupError::Store { path, why: with_remedy(&why) }
    }

    fn overtaken(&self, what: &str) -> BackupError {
        let why = format!("another `chronik backup create` has written there meanwhile, {what}");
        BackupError::Store { path: self.url.clone(), why }
    }

    fn get(&self, key: &str) -> Result<Option<Bytes>, BackupError> {
        match self.bucket.get(key.into(), None).wait() {
            Err(StoreError::NotFound) => Ok(None),
            found => found.map(Some).map_err(self.failed(key)),
        }
    }

    fn list(&self, folder: &'static str, entries_max: usize) -> Result<Vec<Entry>, BackupError> {
        self.bucket.list(folder, entries_max).wait().map_err(self.failed(folder))
    }

    fn delete(&self, keys: &[String]) -> Result<(), BackupError> {
        for keys in keys.chunks(CONCURRENT) {
            let begun: Vec<_> = keys.iter().map(|key| (key, self.bucket.delete(key.clone()))).collect();
            for (key, deletion) in begun {
                deletion.wait().map_err(self.failed(key))?;
            }
        }
        Ok(())
    }

    /// The numbers of the manifests, with the times at which they were written.
    fn manifests(&self) -> Result<BTreeMap<u64, i64>, BackupError> {
        let numbered = |entry: Entry| {
            let number = u64::from(entry.key.rsplit('/').next()?.parse::<u32>().ok()?);
            (entry.key == manifest_key(number)).then_some((number, entry.written_ms))
        };
        Ok(self.list(MANIFESTS, usize::MAX)?.into_iter().filter_map(numbered).collect())
    }

    /// The highest number in the listing of the manifests; 0 for none.
    fn last_listed(&self) -> Result<u64, BackupError> {
        Ok(self.manifests()?.into_keys().next_back().unwrap_or(0))
    }

    /// The sizes of the objects in `data`. The listing may be out of date, so an object of these files that it lacks is asked for
    /// its last needed byte. Its size then counts up to that byte.
    fn sizes(&self, files: &BTreeMap<u64, Slice>) -> Result<BTreeMap<String, u64>, BackupError> {
        let mut sizes: BTreeMap<String, u64> =
            self.list(DATA, usize::MAX)?.into_iter().map(|entry| (entry.key, entry.bytes)).collect();
        let mut ends: BTreeMap<&str, u64> = BTreeMap::new();
        for slice in files.values().filter(|slice| slice.bytes > 0 && !sizes.contains_key(&slice.key)) {
            let end = ends.entry(&slice.key).or_default();
            *end = slice.position.saturating_add(slice.bytes).max(*end);
        }
        for ends in Vec::from_iter(ends).chunks(CONCURRENT) {
            let begun: Vec<_> =
                ends.iter().map(|&(key, end)| self.bucket.get(key.to_owned(), Some(end - 1..end))).collect();
            for (&(key, end), read) in ends.iter().zip(begun) {
                match read.wait() {
                    Ok(last) if !last.is_empty() => {
                        sizes.insert(key.to_owned(), end);
                    }
                    Ok(_) | Err(StoreError::NotFound) => {}
                    Err(why) => return Err(self.failed(key)(why)),
                }
            }
        }
        Ok(sizes)
    }

    /// Whether the base is still there. If not, the objects that it names may be gone, too.
    fn has_base(&self) -> Result<bool, BackupError> {
        let state = self.state();
        if state.base == 0 {
            return Ok(true);
        }
        let bytes = self.get(&manifest_key(state.base))?.unwrap_or_default();
        Ok(Manifest::decode(&bytes).is_ok_and(|base| base.objects.unwrap_or_default().nonce == state.base_nonce))
    }

    fn lost_base(&self) -> BackupError {
        let why = "the state that this run continues was deleted meanwhile, by hand or by another `chronik backup create`.\n  \
                   Run the command again.";
        BackupError::Store { path: self.url.clone(), why: why.into() }
    }

    /// Creates the manifest after the base, and makes it the base.
    fn create_manifest(&self, manifest: &mut Manifest) -> Result<(), BackupError> {
        if !self.has_base()? {
            return Err(self.lost_base());
        }
        let mut state = self.state();
        let number = state.base + 1;
        let index = Index { nonce: nonce(), files: state.files.clone() };
        // The store may keep a manifest although its request fails.
        for slice in index.files.values() {
            state.unnamed.remove(&slice.key);
        }
        drop(state);
        let own_nonce = index.nonce.clone();
        manifest.objects = Some(index);
        let key = manifest_key(number);
        let content = Bytes::from(manifest.encode());
        let found = self.bucket.create(key.clone(), content.clone()).wait().map_err(self.failed(&key))?;
        // After a long pause the number can be free again, because later runs have deleted that manifest.
        if found.is_some_and(|found| found != content) || self.last_listed()? > number {
            return Err(self.overtaken("so this run ends. The backup has the result of the other one."));
        }
        if !self.has_base()? {
            // It would hide the manifests of a new backup in this prefix.
            self.delete(&[key])?;
            return Err(self.lost_base());
        }
        let mut state = self.state();
        state.base = number;
        state.base_nonce = own_nonce;
        Ok(())
    }

    /// Why an object that the manifest names is not there.
    fn missing(&self, path: PathBuf) -> BackupError {
        let base = self.state().base;
        match self.last_listed() {
            Ok(last) if last > base => self.overtaken(
                "and has deleted objects of the state that this command reads.\n  Run the command again. If it takes longer \
                 than the delay of deletions, raise that with `chronik backup create --delete-after`.",
            ),
            Ok(_) => BackupError::damaged(&path, "it is missing"),
            Err(why) => why,
        }
    }

    /// Uploads the staged files.
    fn upload(&self) -> Result<(), BackupError> {
        let mut state = self.state();
        let shared_key = new_data_key(state.base);
        let mut objects: BTreeMap<String, Vec<u8>> = BTreeMap::new();
        state.staged_bytes = 0;
        for (name, content) in std::mem::take(&mut state.staged) {
            let is_shared = matches!(name.folder, Folder::Records(_)) && content.len() < SHARED_BELOW_BYTES;
            let key = if is_shared { shared_key.clone() } else { new_data_key(state.base) };
            let object = objects.entry(key.clone()).or_default();
            state.files.insert(name.number, Slice { key, position: object.len() as u64, bytes: content.len() as u64 });
            if is_shared {
                object.extend(content);
            } else {
                *object = content;
            }
        }
        let objects: Vec<(String, Bytes)> = objects.into_iter().map(|(key, content)| (key, content.into())).collect();
        for objects in objects.chunks(CONCURRENT) {
            let begun: Vec<_> =
                objects.iter().map(|(key, content)| self.bucket.create(key.clone(), content.clone())).collect();
            state.unnamed.extend(objects.iter().map(|(key, _)| key.clone()));
            // No write may still be under way when a failed run deletes its objects.
            let outcomes: Vec<_> = begun.into_iter().map(Pending::wait).collect();
            for ((key, content), outcome) in objects.iter().zip(outcomes) {
                if outcome.map_err(self.failed(key))?.is_some_and(|found| found != *content) {
                    return Err(self.failed(key)(StoreError::Failed("the store has kept other bytes".into())));
                }
                state.sizes.insert(key.clone(), content.len() as u64);
            }
        }
        Ok(())
    }

    /// The used files in objects of which less than half is used. With `erases`, in all objects with unused bytes.
    fn in_sparse_objects(&self, used: &Used, erases: bool) -> Vec<Span> {
        let state = self.state();
        let mut used_bytes: BTreeMap<&str, u64> = BTreeMap::new();
        for slice in state.files.values() {
            *used_bytes.entry(&slice.key).or_default() += slice.bytes;
        }
        let mut spans = Vec::new();
        for (name, bytes) in &used.files {
            let Some(slice) = state.files.get(&name.number) else { continue };
            let size = state.sizes.get(&slice.key).copied().unwrap_or(0);
            let used_bytes_min = if erases { size } else { size / 2 };
            if used_bytes[slice.key.as_str()] < used_bytes_min && slice.is_within(size) {
                spans.push(Span { name: *name, file_bytes: *bytes, position: 0, bytes: *bytes });
            }
        }
        spans
    }
}

impl Slice {
    fn is_within(&self, size: u64) -> bool {
        self.position.saturating_add(self.bytes) <= size
    }
}

impl Medium for Objects {
    fn path(&self, name: Name) -> PathBuf {
        self.url.join(self.state().files.get(&name.number).map_or(DATA, |slice| &slice.key))
    }

    fn manifest_path(&self) -> PathBuf {
        self.url.join(manifest_key(self.state().base))
    }

    fn manifest(&self) -> Result<Option<Manifest>, BackupError> {
        let listed = self.last_listed()?;
        let mut latest = None;
        // The listing may be out of date.
        for number in listed.max(1).. {
            match self.get(&manifest_key(number))? {
                Some(bytes) => latest = Some((number, bytes)),
                None if number > listed => break,
                None => {}
            }
        }
        let Some((number, bytes)) = latest else {
            return if listed == 0 { self.check_is_new().map(|()| None) } else { Err(self.overtaken(RUN_AGAIN)) };
        };
        let mut manifest = decode(&self.url.join(manifest_key(number)), &bytes, TO_EARLIER_STATE)?;
        let Index { nonce: base_nonce, files } = manifest.objects.take().unwrap_or_default();
        let sizes = if self.writes { self.sizes(&files)? } else { BTreeMap::new() };
        *self.state() = State { base: number, base_nonce, files, sizes, ..State::default() };
        Ok(Some(manifest))
    }

    fn length(&self, name: Name) -> io::Result<Option<u64>> {
        let state = self.state();
        let is_there = |slice: &&Slice| state.sizes.get(&slice.key).is_some_and(|size| slice.is_within(*size));
        let uploaded = state.files.get(&name.number).filter(is_there).map(|slice| slice.bytes);
        Ok(state.staged.get(&name).map(|content| content.len() as u64).or(uploaded))
    }

    fn read(&self, span: Span) -> Opening<'_> {
        let path = self.path(span.name);
        let state = self.state();
        if let Some(content) = state.staged.get(&span.name) {
            // Only whole files are read before they are uploaded.
            let reader = Box::new(Cursor::new(content.clone()));
            return Box::new(move || Ok(Content { path, reader }));
        }
        let Some(Slice { key, position, .. }) = state.files.get(&span.name.number).cloned() else {
            return Box::new(move || Err(BackupError::damaged(&path, format!("it lacks file {}", span.name.number))));
        };
        let position = position.saturating_add(span.position);
        let download = self.bucket.get(key.clone(), Some(position..position.saturating_add(span.bytes)));
        Box::new(move || match download.wait() {
            Ok(bytes) if bytes.len() as u64 == span.bytes => Ok(Content { path, reader: Box::new(Cursor::new(bytes)) }),
            Ok(_) => Err(BackupError::damaged(&path, "it is too short")),
            Err(StoreError::NotFound) => Err(self.missing(path)),
            Err(why) => Err(self.failed(&key)(why)),
        })
    }

    fn append(&self, name: Name, _: bool, bytes: &[u8]) -> Result<(), BackupError> {
        let mut state = self.state();
        state.staged.entry(name).or_default().extend_from_slice(bytes);
        state.staged_bytes += bytes.len();
        let is_full = state.staged_bytes >= STAGED_BYTES_MAX;
        drop(state);
        if is_full { self.upload() } else { Ok(()) }
    }

    fn can_append(&self, name: Name) -> bool {
        self.state().staged.contains_key(&name)
    }

    fn publish(&self, manifest: &mut Manifest, used: &Used) -> Result<(), BackupError> {
        let numbers: BTreeSet<u64> = used.files.keys().map(|name| name.number).collect();
        self.state().files.retain(|number, _| *number < used.all_below || numbers.contains(number));
        self.state().staged.retain(|name, _| numbers.contains(&name.number));
        if !manifest.is_unfinished {
            let spans = self.in_sparse_objects(used, manifest.keep == Some(0));
            for (span, content) in spans.iter().zip(read_ahead(self, spans.clone())) {
                self.append(span.name, true, &content?.into_bytes()?)?;
            }
        }
        self.upload()?;
        self.create_manifest(manifest)?;
        if !manifest.is_unfinished {
            self.state().delete_after_ms = Some(manifest.delete_after_ms.unwrap_or(DELETE_AFTER_MS_DEFAULT));
        }
        Ok(())
    }

    fn remove_unused(&self, _: &dyn Fn(&Manifest) -> Used) -> Result<(), BackupError> {
        let mut state = self.state();
        self.delete(&Vec::from_iter(std::mem::take(&mut state.unnamed)))?;
        let Some(delay_ms) = state.delete_after_ms else { return Ok(()) };
        let manifests = self.manifests()?;
        // Whatever is not found here is left to a later run.
        let Some(now_ms) = manifests.get(&state.base) else { return Ok(()) };
        let is_old = |written_ms: i64| u64::try_from(now_ms - written_ms).is_ok_and(|age_ms| age_ms >= delay_ms);
        let Some((&first_kept, _)) = manifests.range(..=state.base).rfind(|(_, written_ms)| is_old(**written_ms))
        else {
            return Ok(());
        };
        let bytes = self.get(&manifest_key(first_kept))?.unwrap_or_default();
        let Ok(Manifest { objects: Some(index), .. }) = Manifest::decode(&bytes) else { return Ok(()) };
        let named: BTreeSet<&String> = index.files.values().chain(state.files.values()).map(|it| &it.key).collect();
        let is_unused = |key: &&String| base_of(key).is_some_and(|base| base < first_kept) && !named.contains(*key);
        self.delete(&Vec::from_iter(manifests.range(..first_kept).map(|(number, _)| manifest_key(*number))))?;
        self.delete(&Vec::from_iter(state.sizes.keys().filter(is_unused).cloned()))
    }

    fn has_older_source(&self) -> Result<bool, BackupError> {
        Ok(self.get(OLDER_SOURCE)?.is_some())
    }

    fn record_older_source(&self, why: &str) -> Result<(), BackupError> {
        let write = self.bucket.create(OLDER_SOURCE.into(), Bytes::from(why.to_owned()));
        write.wait().map(drop).map_err(self.failed(OLDER_SOURCE))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_failure_that_may_pass_is_to_be_waited_for() {
        let said = |kind| with_remedy(&StoreError::Refused { kind, why: "why".into() });
        assert!(with_remedy(&StoreError::Failed("403 bytes are missing".into())).ends_with("when the store works."));
        assert!(said(Refusal::Busy).ends_with("when the store works."));
        assert!(said(Refusal::Denied).ends_with("their rights in this bucket."));
        let missing = said(Refusal::NoBucket);
        assert!(missing.contains("correct the URL of the backup") && !missing.contains("remote.url"), "{missing}");
    }

    #[test]
    fn the_objects_of_a_backup_inside_this_one_are_never_deleted() {
        let key = new_data_key(1);
        assert_eq!(base_of(&key), Some(1));
        for inner in ["data", "data/sub", "data/1-sub"] {
            assert_eq!(base_of(&format!("{inner}/{key}")), None, "{inner}");
        }
    }
}
