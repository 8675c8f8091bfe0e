//! The numbered files of a backup, in a [`directory`] or in the [`objects`] of a bucket.
//!
//! A file that was [merged](crate::merging) lies inside a later one. Earlier states still name it, and it is looked up here.

mod directory;
mod objects;

pub use directory::{create_private, names};
pub use objects::Index;

use crate::BackupError;
use crate::location::Location;
use crate::manifest::{Inside, LogCopy, Manifest, NotAManifest, Part, Stored};
use crate::part::PartReader;
use chronik_core::crc32c::{crc32c, crc32c_append};
use chronik_core::ids::LogId;
use directory::Directory;
use objects::Objects;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

const OLDER_SOURCE: &str = "older-source";
const SUFFIX: &str = ".bin";
/// The requests that are under way for one job. They hide the latency of a bucket.
const CONCURRENT: usize = 16;
/// A reader begins no further download while it has so much ahead. With the file in use, it needs about 200 MiB.
const AHEAD_BYTES: u64 = 64 << 20;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Folder {
    Metadata,
    States,
    Records(LogId),
}

/// A file. No two have the same number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Name {
    folder: Folder,
    number: u64,
}

/// Some bytes of a file that has `file_bytes`.
#[derive(Clone, Copy)]
struct Span {
    name: Name,
    file_bytes: u64,
    position: u64,
    bytes: u64,
}

/// The bytes of a [`Span`]. The path is for errors.
pub struct Content {
    pub path: PathBuf,
    pub reader: Box<dyn Read>,
}

/// Waits for a read that may have begun.
type Opening<'a> = Box<dyn FnOnce() -> Result<Content, BackupError> + 'a>;

/// What the states of a backup need.
#[derive(Default)]
struct Used {
    /// With their lengths.
    files: BTreeMap<Name, u64>,
    /// The numbers of the files that lie inside these.
    merged: BTreeSet<u64>,
    /// The manifest of a state cannot be read. Any file with a lower number may belong to it.
    all_below: u64,
    /// The files that the newest earlier state names, even if they were merged since. In a directory, its manifest replaces a
    /// damaged latest one, and only the latest one says where merged files are.
    of_fallback: BTreeSet<Name>,
}

/// What keeps the files.
trait Medium: Send + Sync {
    fn path(&self, name: Name) -> PathBuf;

    fn manifest_path(&self) -> PathBuf;

    /// The latest manifest, which may be unfinished.
    fn manifest(&self) -> Result<Option<Manifest>, BackupError>;

    /// `None` if the file is missing. Only a run that writes may ask.
    fn length(&self, name: Name) -> io::Result<Option<u64>>;

    fn read(&self, span: Span) -> Opening<'_>;

    fn append(&self, name: Name, is_new: bool, bytes: &[u8]) -> Result<(), BackupError>;

    /// Whether a file of this run can still grow.
    fn can_append(&self, name: Name) -> bool;

    /// Makes the used files durable, and then this manifest the latest one.
    fn publish(&self, manifest: &mut Manifest, used: &Used) -> Result<(), BackupError>;

    /// Deletes what is no longer needed, as far as that is safe now.
    fn remove_unused(&self, used_by: &dyn Fn(&Manifest) -> Used) -> Result<(), BackupError>;

    fn has_older_source(&self) -> Result<bool, BackupError>;

    fn record_older_source(&self, why: &str) -> Result<(), BackupError>;
}

/// An open backup.
pub struct Store {
    root: PathBuf,
    medium: Box<dyn Medium>,
    /// [`Manifest::merged`] of the manifest that was the latest one at the opening.
    merged: BTreeMap<u64, Inside>,
}

/// Decodes the latest manifest. `way_out` says how the earlier states are reached if it is damaged.
fn decode(path: &Path, bytes: &[u8], way_out: &str) -> Result<Manifest, BackupError> {
    Manifest::decode(bytes).map_err(|why| match why {
        NotAManifest::Format(_) => BackupError::Refused(format!("{}: {why}", path.display())),
        NotAManifest::Damaged(_) => {
            BackupError::damaged(path, format!("{why}. Create a backup in a new directory or prefix.\n  {way_out}"))
        }
    })
}

/// Opens these spans one after the other, and lets the medium fetch the next ones meanwhile.
fn read_ahead(medium: &dyn Medium, spans: Vec<Span>) -> impl Iterator<Item = Result<Content, BackupError>> {
    let mut left = spans.into_iter();
    let mut begun: VecDeque<(u64, Opening<'_>)> = VecDeque::new();
    std::iter::from_fn(move || {
        while begun.len() < CONCURRENT
            && begun.iter().map(|(bytes, _)| bytes).sum::<u64>() < AHEAD_BYTES
            && let Some(span) = left.next()
        {
            begun.push_back((span.bytes, medium.read(span)));
        }
        begun.pop_front().map(|(_, opening)| opening())
    })
}

/// The files that this one lies inside, from the smallest to the one that exists.
fn around<'a>(merged: &'a BTreeMap<u64, Inside>, file: &Stored) -> impl Iterator<Item = &'a Inside> + use<'a> {
    let next = move |number: u64| merged.get(&number).filter(|inside| inside.file.number > number);
    std::iter::successors(next(file.number), move |inside| next(inside.file.number))
}

fn files(manifest: &Manifest) -> impl Iterator<Item = (Folder, Stored)> {
    let parts = manifest.logs.iter().flat_map(LogCopy::each_part).map(|(log, part)| (Folder::Records(log), part.file));
    let states = manifest.earlier.iter().map(|earlier| (Folder::States, earlier.file));
    parts.chain(states).chain((!manifest.is_unfinished).then_some((Folder::Metadata, manifest.metadata)))
}

impl Content {
    fn into_bytes(mut self) -> Result<Vec<u8>, BackupError> {
        let mut bytes = Vec::new();
        self.reader.read_to_end(&mut bytes).map_err(BackupError::io(&self.path))?;
        Ok(bytes)
    }

    fn checked(self, file: &Stored) -> Result<Vec<u8>, BackupError> {
        let path = self.path.clone();
        let bytes = self.into_bytes()?;
        let is_intact = bytes.len() as u64 == file.bytes && crc32c(&bytes) == file.crc32c;
        if is_intact { Ok(bytes) } else { Err(BackupError::damaged(&path, "its checksum is wrong")) }
    }
}

impl Used {
    fn add(&mut self, state: &Manifest, merged: &BTreeMap<u64, Inside>) {
        for (folder, mut file) in files(state) {
            for inside in around(merged, &file) {
                self.merged.insert(file.number);
                file = inside.file;
            }
            self.files.insert(Name { folder, number: file.number }, file.bytes);
        }
    }
}

impl Store {
    /// Opens a backup for a run that writes, and returns its latest manifest. The location must be empty, or that of a backup.
    pub fn for_writing(location: &Location) -> Result<(Self, Option<Manifest>), BackupError> {
        match location {
            Location::Directory(path) => Self::new(location, Box::new(Directory::for_writing(path)?)),
            Location::Bucket { url, bucket } => Self::new(location, Box::new(Objects::for_writing(url, bucket)?)),
        }
    }

    /// The same for a command that only reads.
    pub(crate) fn for_reading(location: &Location) -> Result<(Self, Option<Manifest>), BackupError> {
        match location {
            Location::Directory(path) => Self::new(location, Box::new(Directory::for_reading(path)?)),
            Location::Bucket { url, bucket } => Self::new(location, Box::new(Objects::for_reading(url, bucket))),
        }
    }

    fn new(location: &Location, medium: Box<dyn Medium>) -> Result<(Self, Option<Manifest>), BackupError> {
        let mut manifest = medium.manifest()?;
        let merged = manifest.as_mut().map(|manifest| std::mem::take(&mut manifest.merged)).unwrap_or_default();
        Ok((Self { root: location.root().to_owned(), medium, merged }, manifest))
    }

    fn span(&self, folder: Folder, file: &Stored) -> Span {
        let mut span =
            Span { name: Name { folder, number: file.number }, file_bytes: file.bytes, position: 0, bytes: file.bytes };
        for inside in around(&self.merged, file) {
            span.name.number = inside.file.number;
            span.file_bytes = inside.file.bytes;
            span.position = span.position.saturating_add(inside.position);
        }
        span
    }

    pub fn root(&self) -> &Path {
        &self.root
    }

    pub fn path(&self, folder: Folder, file: &Stored) -> PathBuf {
        self.medium.path(self.span(folder, file).name)
    }

    pub fn manifest_path(&self) -> PathBuf {
        self.medium.manifest_path()
    }

    pub(crate) fn older_source_path(&self) -> PathBuf {
        self.root.join(OLDER_SOURCE)
    }

    pub(crate) fn has_older_source(&self) -> Result<bool, BackupError> {
        self.medium.has_older_source()
    }

    /// Creates the file [`Store::older_source_path`] durably.
    pub(crate) fn record_older_source(&self, why: &str) -> Result<(), BackupError> {
        self.medium.record_older_source(why)
    }

    /// Whether the file is there with its length.
    pub fn has(&self, folder: Folder, file: &Stored) -> bool {
        let span = self.span(folder, file);
        self.medium.length(span.name).is_ok_and(|bytes| bytes == Some(span.file_bytes))
    }

    /// Like [`Store::has`], for all files of a state.
    pub fn has_files(&self, manifest: &Manifest) -> bool {
        files(manifest).all(|(folder, file)| self.has(folder, &file))
    }

    /// Whether the file is known to be missing.
    pub fn lacks(&self, folder: Folder, file: &Stored) -> bool {
        matches!(self.medium.length(self.span(folder, file).name), Ok(None))
    }

    /// Reads and checks a whole file.
    pub fn read(&self, folder: Folder, file: &Stored) -> Result<Vec<u8>, BackupError> {
        self.medium.read(self.span(folder, file))()?.checked(file)
    }

    /// The manifest of an earlier state.
    pub fn state(&self, file: &Stored) -> Result<Manifest, BackupError> {
        let bytes = self.read(Folder::States, file)?;
        Manifest::decode(&bytes).map_err(|why| BackupError::damaged(&self.path(Folder::States, file), why))
    }

    fn open_parts(&self, parts: Vec<(LogId, Part)>) -> impl Iterator<Item = (Result<Content, BackupError>, Part)> {
        let spans = parts.iter().map(|(log, part)| self.span(Folder::Records(*log), &part.file)).collect();
        read_ahead(&*self.medium, spans).zip(parts.into_iter().map(|(_, part)| part))
    }

    /// A reader for each of these parts.
    pub fn readers(&self, parts: Vec<(LogId, Part)>) -> impl Iterator<Item = Result<PartReader, BackupError>> {
        self.open_parts(parts).map(|(content, part)| Ok(PartReader::new(content?, part)))
    }

    /// The checked bytes of each of these parts.
    pub fn contents(&self, parts: Vec<(LogId, Part)>) -> impl Iterator<Item = Result<Vec<u8>, BackupError>> {
        self.open_parts(parts).map(|(content, part)| content?.checked(&part.file))
    }

    /// Whether a file of this run can still grow.
    pub(crate) fn can_append(&self, folder: Folder, file: &Stored) -> bool {
        self.medium.can_append(Name { folder, number: file.number })
    }

    /// Appends to a file. An empty one is created.
    pub fn append(&self, folder: Folder, file: &mut Stored, bytes: &[u8]) -> Result<(), BackupError> {
        self.medium.append(Name { folder, number: file.number }, file.bytes == 0, bytes)?;
        file.bytes += bytes.len() as u64;
        file.crc32c = crc32c_append(file.crc32c, bytes);
        Ok(())
    }

    /// Writes a file with the next number of this manifest.
    pub fn add(&self, manifest: &mut Manifest, folder: Folder, bytes: &[u8]) -> Result<Stored, BackupError> {
        let mut file = Stored { number: manifest.next_file, ..Stored::default() };
        manifest.next_file += 1;
        self.append(folder, &mut file, bytes).map(|()| file)
    }

    fn used_by(&self, manifest: &Manifest) -> Used {
        let mut used = Used::default();
        used.add(manifest, &manifest.merged);
        for earlier in &manifest.earlier {
            match self.state(&earlier.file) {
                Ok(state) => {
                    used.add(&state, &manifest.merged);
                    if manifest.earlier.last() == Some(earlier) {
                        used.of_fallback =
                            files(&state).map(|(folder, file)| Name { folder, number: file.number }).collect();
                    }
                }
                Err(_) => used.all_below = manifest.next_file,
            }
        }
        used
    }

    /// Makes the new files durable, and then this manifest the latest one. Its `merged` has only the merges of this run.
    pub fn publish(&self, manifest: &mut Manifest) -> Result<(), BackupError> {
        manifest.merged.extend(&self.merged);
        let used = self.used_by(manifest);
        manifest.merged.retain(|number, _| *number < used.all_below || used.merged.contains(number));
        self.medium.publish(manifest, &used)
    }

    /// Deletes the files that no state names: those of interrupted runs, and those that are no longer needed.
    pub(crate) fn remove_unused(&self) -> Result<(), BackupError> {
        self.medium.remove_unused(&|manifest| self.used_by(manifest))
    }
}
