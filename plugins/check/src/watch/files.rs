//! The files of an engine at one moment, with what is durable of them, and what a crash can leave of that.
//!
//! The model of a power failure is that of a file system with a journal:
//! * The content of a file is durable once the file was synced.
//! * Changes of names become durable in their order. A sync of a file or a directory whose own names have changed makes all
//!   earlier changes of names durable. A sync of anything else makes none durable.
//! * A rename needs a sync of the directory around it. Before that, syncs of what was renamed make no names durable.
//! * Names and contents that are not durable may survive or not, independently of each other.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, symlink};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The versions of a file share their equal blocks.
pub(super) const BLOCK_BYTES: usize = 4096;
pub(super) static ZEROS: [u8; BLOCK_BYTES] = [0; BLOCK_BYTES];
/// A device writes so much at once.
const SECTOR_BYTES: usize = 512;

/// Identifies a file, whatever its names are.
pub(crate) type FileNumber = usize;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Content {
    pub len: u64,
    /// The blocks that are not all zeros, by position.
    pub blocks: BTreeMap<u64, Arc<[u8]>>,
}

impl Content {
    pub fn block(&self, at: u64) -> &[u8] {
        self.blocks.get(&at).map_or(&ZEROS, |block| block)
    }

    /// This content with the length of `later`, and the first half of the sectors that differ there. A journal changes a
    /// length at once, so what was cut off does not return in part.
    fn torn_towards(&self, later: &Self) -> Self {
        let blocks: BTreeSet<u64> = self.blocks.keys().chain(later.blocks.keys()).copied().collect();
        let mut changed = Vec::new();
        for at in blocks.into_iter().filter(|at| *at < later.len && self.block(*at) != later.block(*at)) {
            let sectors = (0..BLOCK_BYTES).step_by(SECTOR_BYTES).map(|from| from..from + SECTOR_BYTES);
            let differ = sectors.filter(|sector| self.block(at)[sector.clone()] != later.block(at)[sector.clone()]);
            changed.extend(differ.map(|sector| (at, sector)));
        }
        let mut torn = Self { len: later.len, blocks: self.blocks.clone() };
        torn.blocks.retain(|at, _| *at < later.len);
        changed.truncate(changed.len() / 2);
        for (at, sector) in changed {
            let mut block = torn.block(at).to_vec();
            block[sector.clone()].copy_from_slice(&later.block(at)[sector]);
            torn.blocks.insert(at, block.into());
        }
        torn
    }

    fn write(&self, path: &Path) -> io::Result<()> {
        let mut parts: Vec<(u64, Vec<u8>)> = Vec::new();
        for (at, block) in &self.blocks {
            match parts.last_mut() {
                Some((from, bytes)) if *from + bytes.len() as u64 == *at => bytes.extend_from_slice(block),
                _ => parts.push((*at, block.to_vec())),
            }
        }
        let file = File::create(path)?;
        for (at, bytes) in parts {
            file.write_all_at(&bytes, at)?;
        }
        file.set_len(self.len)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Entry {
    Directory,
    File(FileNumber),
    Link(PathBuf),
}

/// By their paths in the engine's directory.
pub(super) type Names = BTreeMap<PathBuf, Entry>;
pub(super) type Contents = BTreeMap<FileNumber, Arc<Content>>;

/// What is in an engine's directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Image {
    pub(super) names: Arc<Names>,
    /// A file that is missing here is empty.
    pub(super) contents: Contents,
}

impl Image {
    /// Creates the files in an empty directory.
    pub fn write(&self, directory: &Path) -> io::Result<()> {
        let mut written = BTreeMap::new();
        for (name, entry) in self.names.iter() {
            let path = directory.join(name);
            match entry {
                Entry::Directory => fs::create_dir(path)?,
                Entry::Link(target) => symlink(target, path)?,
                Entry::File(number) => match written.insert(*number, path.clone()) {
                    Some(other_name) => fs::hard_link(other_name, path)?,
                    None => self.contents.get(number).cloned().unwrap_or_default().write(&path)?,
                },
            }
        }
        Ok(())
    }
}

/// What a crash leaves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Crash {
    Kill,
    OnlySynced,
    NamesWithoutContents,
    ContentsWithoutNames,
    Torn,
    /// Only this file loses its unsynced content.
    WithoutFile(FileNumber),
}

impl Crash {
    pub const POWER_FAILURES: [Self; 4] =
        [Self::OnlySynced, Self::NamesWithoutContents, Self::ContentsWithoutNames, Self::Torn];

    pub fn in_words(self) -> &'static str {
        match self {
            Self::Kill => "The process was killed",
            Self::OnlySynced => "The power failed, and everything that was not synced was lost,",
            Self::NamesWithoutContents => {
                "The power failed, and all names survived, but only the bytes of files that were synced,"
            }
            Self::ContentsWithoutNames => {
                "The power failed, and all bytes survived, but no change of a name whose directory was not synced,"
            }
            Self::WithoutFile(_) => {
                "The power failed, and all bytes survived except those that were about to be synced,"
            }
            Self::Torn => "The power failed, and only the first half of each file's unsynced sectors survived,",
        }
    }
}

/// The files as they are written, and as they are durable.
#[derive(Clone, Debug, Default)]
pub(crate) struct Files {
    /// It keeps the last content of deleted files, because their names may return.
    pub(super) written: Image,
    pub(super) synced: Image,
}

impl Files {
    /// Makes all names durable if one of the chosen ones is not.
    fn sync_names(&mut self, is_chosen: impl Fn(&Path, &Entry) -> bool) {
        let is_chosen = |(name, entry): &(&PathBuf, &Entry)| is_chosen(name, entry);
        if !self.written.names.iter().filter(is_chosen).eq(self.synced.names.iter().filter(is_chosen)) {
            self.synced.names = self.written.names.clone();
        }
    }

    /// Whether a chosen file has another name than its durable one.
    fn has_renamed(&self, is_chosen: impl Fn(&Path, &Entry) -> bool) -> bool {
        let synced = &self.synced.names;
        let mut files = self.written.names.iter().filter(|(_, entry)| matches!(entry, Entry::File(_)));
        files.any(|(name, file)| {
            is_chosen(name, file) && synced.get(name) != Some(file) && synced.values().any(|other| other == file)
        })
    }

    pub(super) fn sync_file(&mut self, number: FileNumber) {
        if let Some(content) = self.written.contents.get(&number) {
            self.synced.contents.insert(number, content.clone());
        }
        let is_this = |_: &Path, entry: &Entry| *entry == Entry::File(number);
        let name = self.written.names.iter().find(|(name, entry)| is_this(name, entry)).map(|(name, _)| name);
        let is_in_renamed = name.and_then(|name| name.parent()).is_some_and(|directory| self.is_renamed(directory));
        if !is_in_renamed && !self.has_renamed(is_this) {
            self.sync_names(is_this);
        }
    }

    /// Whether the name of a directory is not durable, but one of its files had a durable name before.
    fn is_renamed(&self, directory: &Path) -> bool {
        let is_durable = directory.as_os_str().is_empty() || self.synced.names.contains_key(directory);
        !is_durable && self.has_renamed(|name, _| name.starts_with(directory))
    }

    pub(super) fn sync_directory(&mut self, directory: &Path) {
        if !self.is_renamed(directory) {
            self.sync_names(|name, _| name == directory || name.parent() == Some(directory));
        }
    }

    pub fn sync_all(&mut self) {
        self.synced = self.written.clone();
    }

    pub fn after(&self, crash: Crash) -> Image {
        let names = match crash {
            Crash::Kill | Crash::NamesWithoutContents | Crash::Torn | Crash::WithoutFile(_) => &self.written.names,
            Crash::OnlySynced | Crash::ContentsWithoutNames => &self.synced.names,
        };
        let mut contents = Contents::new();
        for entry in names.values() {
            let Entry::File(number) = entry else { continue };
            let written = self.written.contents.get(number).cloned().unwrap_or_default();
            let synced = self.synced.contents.get(number).cloned().unwrap_or_default();
            let content = match crash {
                Crash::WithoutFile(lost) if lost == *number => synced,
                Crash::Kill | Crash::ContentsWithoutNames | Crash::WithoutFile(_) => written,
                Crash::Torn if synced != written => Arc::new(synced.torn_towards(&written)),
                Crash::OnlySynced | Crash::NamesWithoutContents | Crash::Torn => synced,
            };
            contents.insert(*number, content);
        }
        Image { names: names.clone(), contents }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn content(bytes: &[u8]) -> Arc<Content> {
        let mut block = ZEROS;
        block[..bytes.len()].copy_from_slice(bytes);
        Arc::new(Content { len: bytes.len() as u64, blocks: BTreeMap::from([(0, block.into())]) })
    }

    fn name(files: &mut Files, names: &[(&str, FileNumber)]) {
        files.written.names =
            Arc::new(names.iter().map(|(name, number)| (name.into(), Entry::File(*number))).collect());
    }

    fn left(files: &Files, crash: Crash) -> Vec<u8> {
        let scratch = tempfile::tempdir().expect("a directory");
        files.after(crash).write(scratch.path()).expect("written");
        fs::read(scratch.path().join("state")).expect("it exists")
    }

    #[test]
    fn a_replaced_file_needs_a_sync_of_its_content_and_one_of_its_directory() {
        let mut files = Files::default();
        files.written.contents = Contents::from([(0, content(b"old")), (1, content(b"new"))]);
        name(&mut files, &[("state", 0)]);
        files.sync_file(0);
        name(&mut files, &[("state", 1)]);
        assert_eq!(left(&files, Crash::Kill), b"new");
        assert_eq!(left(&files, Crash::OnlySynced), b"old");
        assert_eq!(left(&files, Crash::NamesWithoutContents), b"");

        files.sync_directory(Path::new("another"));
        assert_eq!(left(&files, Crash::ContentsWithoutNames), b"old");
        files.sync_directory(Path::new(""));
        assert_eq!(left(&files, Crash::ContentsWithoutNames), b"new");
        assert_eq!(left(&files, Crash::OnlySynced), b"");
        files.sync_file(1);
        assert_eq!(left(&files, Crash::OnlySynced), b"new");
    }

    #[test]
    fn a_rename_needs_a_sync_of_the_directory_around_it() {
        let mut files = Files::default();
        name(&mut files, &[("new/state", 0)]);
        files.sync_file(0);
        let before = files.written.names.clone();
        name(&mut files, &[("log/state", 0), ("log/runs", 1), ("log", 2)]);
        files.sync_file(0);
        files.sync_file(1);
        files.sync_directory(Path::new("log"));
        assert_eq!(files.after(Crash::OnlySynced).names, before);
        files.sync_directory(Path::new(""));
        assert_eq!(files.after(Crash::OnlySynced).names, files.written.names);
    }

    #[test]
    fn a_torn_write_keeps_what_was_synced_and_half_of_the_rest() {
        let mut files = Files::default();
        name(&mut files, &[("state", 0)]);
        files.written.contents.insert(0, content(&[1; 512]));
        files.sync_file(0);
        files.written.contents.insert(0, content(&[1; 1500]));
        assert_eq!(left(&files, Crash::Torn), [&[1; 1024][..], &[0; 476]].concat());
        files.sync_file(0);
        files.written.contents.insert(0, content(&[1; 100]));
        assert_eq!(left(&files, Crash::Torn), [1; 100]);
    }
}
