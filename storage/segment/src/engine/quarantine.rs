//! The folders of quarantined logs. They are read without a recovery, so nothing is written, and a log that cannot be
//! opened still shows its intact frames.

use super::{Engine, ROOT, SegmentEngine};
use crate::control::Control;
use crate::disk::{Disk, DiskFile, TrialDisk, Wait, read_full, write_all};
use crate::frame::{self, FrameHeader};
use crate::log::find_frame;
use crate::recover::{io_error, summary};
use crate::salvage::{Salvage, salvage};
use crate::scan::{Frames, is_zeros};
use crate::segment::SegmentFile;
use async_trait::async_trait;
use chronik_base::ids::{LogId, Offset};
use chronik_base::wal::EngineError;
use chronik_base::wal::quarantine::{Cursor, Name, Portion, QuarantineStore, Summary};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Bytes that are read or copied at a time.
const PORTION_BYTES: usize = 1 << 20;

pub(super) fn folder(name: Name) -> PathBuf {
    name.to_string().into()
}

fn exists(disk: &dyn Disk, name: Name) -> io::Result<bool> {
    match disk.entries(&folder(name)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(false),
        listed => listed.map(|_| true),
    }
}

/// The sizes of the segments in a folder.
fn segments(disk: &dyn Disk, dir: &Path) -> io::Result<BTreeMap<Offset, u64>> {
    Ok(disk.entries(dir)?.iter().filter_map(|it| Some((SegmentFile::base_of(&it.name)?, it.bytes))).collect())
}

/// Visits the intact frames of a segment from this position on, until `visit` returns false. It passes over damage.
fn each_frame(
    (file, bytes): (&dyn DiskFile, u64),
    salt: u32,
    mut position: u64,
    mut visit: impl FnMut(u64, &FrameHeader, &[u8]) -> bool,
) -> io::Result<()> {
    let read = |buffer: &mut [u8], position| read_full(file, buffer, position, Wait::Yes);
    while let Some((first_at, first)) = find_frame(file, position..bytes, salt, Wait::Yes, |_| true)? {
        let mut frames = Frames::new(&read, salt, first.span(first_at).before(), bytes);
        position = first_at + 1;
        while let Some((at, header)) = frames.next()? {
            if !visit(at, &header, frames.payload(&header.span(at))) {
                return Ok(());
            }
            position = at + 1;
        }
    }
    Ok(())
}

/// Describes a quarantined log in the directory of an engine, which another process may use.
pub fn summarize_quarantined(dir: &Path, name: Name) -> io::Result<Summary> {
    summarize(&TrialDisk::new(dir.to_owned())?, name)
}

fn summarize(disk: &dyn Disk, name: Name) -> io::Result<Summary> {
    let dir: Arc<Path> = folder(name).into();
    let files = segments(disk, &dir)?;
    let control = match Control::load(disk, &dir) {
        Err(error) if error.kind() == io::ErrorKind::InvalidData => Control::default(),
        loaded => loaded?,
    };
    let start = control.start.max(files.keys().next().copied().unwrap_or_default());
    let bytes = files.values().sum();
    let mut found = Summary { bytes, offsets: start..start, values: control.values, ..Summary::default() };
    for (&base, &bytes) in files.iter().rev() {
        let segment = SegmentFile::new(0, name.log, base, dir.clone());
        let file = disk.open(&segment.path())?;
        let mut last = None;
        // The index saves reading the whole segment, unless its last frame is damaged.
        for position in summary(disk, &segment)?.map(|it| it.last_position).into_iter().chain([0]) {
            if last.is_none() {
                each_frame((&*file, bytes), segment.salt, position, |at, header, _| {
                    last = Some((header.span(at).end(), *header));
                    true
                })?;
            }
        }
        found.has_unknown_end |= !is_zeros(&*file, last.map_or(0, |(end, _)| end)..bytes)?;
        if let Some((_, header)) = last {
            found.offsets.end = header.next_offset.max(start);
            found.last_epoch = Some(header.epoch);
            break;
        }
    }
    Ok(found)
}

fn read(disk: &dyn Disk, name: Name, from: Offset, cursor: Cursor) -> io::Result<Portion> {
    let dir = folder(name);
    let mut portion = Portion { next: cursor, ..Portion::default() };
    for (&base, &bytes) in segments(disk, &dir)?.range(cursor.segment..) {
        let file = disk.open(&dir.join(SegmentFile::name(base)))?;
        let position = if base == cursor.segment { cursor.position } else { 0 };
        let mut end = None;
        each_frame((&*file, bytes), frame::salt(name.log, base), position, |at, header, payload| {
            if header.next_offset <= from {
                return true;
            }
            if end.is_some_and(|end| end != header.previous_end) {
                return false;
            }
            if end.is_none() && from < header.previous_end {
                portion.damaged_to = Some(header.previous_end);
            }
            end = Some(header.next_offset);
            portion.runs.extend_from_slice(payload);
            portion.next = Cursor { segment: base, position: at };
            portion.runs.len() < PORTION_BYTES
        })?;
        if end.is_some() {
            break;
        }
    }
    Ok(portion)
}

impl Engine {
    /// The first unused name for a quarantined copy of this log. The caller has the log's lock.
    pub(super) fn new_quarantine_name(&self, log: LogId) -> io::Result<Name> {
        let mut name = Name { log, number: 0 };
        while exists(&*self.shared.disk, name)? {
            name.number += 1;
        }
        self.logs().quarantined.insert(name);
        Ok(name)
    }

    /// Copies a segment and the control file of a log to a new quarantined log. A copy that fails is removed. Returns
    /// false if the disk lacks space for the copy and a `.cut` file.
    fn copy_aside(&self, id: LogId, segment: &Path, bytes: u64) -> io::Result<bool> {
        let disk = &*self.shared.disk;
        if disk.space().is_ok_and(|space| space.free.saturating_sub(self.shared.options.free_bytes_min) / 2 < bytes) {
            return Ok(false);
        }
        let dir = folder(self.new_quarantine_name(id)?);
        disk.create_dir(&dir)?;
        let copy = || {
            let (from, to) = (disk.open(segment)?, disk.create(&dir.join(segment.file_name().unwrap_or_default()))?);
            let (mut buffer, mut position) = (vec![0; PORTION_BYTES], 0);
            while let read @ 1.. = read_full(&*from, &mut buffer, position, Wait::Yes)? {
                write_all(&*to, &buffer[..read], position)?;
                position += read as u64;
            }
            to.sync_data()?;
            Control::load(disk, Path::new(&id.to_string()))?.store(disk, &dir)?;
            disk.sync_dir(Path::new(ROOT))
        };
        copy().or_else(|error| self.remove(id, &dir).and(Err(error))).map(|()| true)
    }
}

impl SegmentEngine {
    /// See [`chronik_base::wal::WalEngine::salvage`].
    pub(super) async fn salvage_with(&self, id: LogId, offset: Offset, how: Salvage) -> Result<bool, EngineError> {
        let open_lock = self.engine.open_locks.acquire(id).await;
        if self.engine.usable()?.known.get(&id).is_none_or(|log| log.as_ref().is_some_and(|log| log.is_usable())) {
            return Ok(false);
        }
        let job = move |engine: &Engine| {
            let _held = open_lock;
            let keep = |segment: &Path, bytes| Ok(how != Salvage::KeepEnd || engine.copy_aside(id, segment, bytes)?);
            salvage(&*engine.shared.disk, id, offset, how, &keep)
        };
        self.run(format!("salvaging the damaged log {id}"), job).await
    }

    async fn run<T: Send + 'static>(
        &self,
        doing: String,
        job: impl FnOnce(&Engine) -> io::Result<T> + Send + 'static,
    ) -> Result<T, EngineError> {
        drop(self.engine.usable()?);
        let worker = self.engine.clone();
        self.engine.run_for_caller(move || job(&worker).map_err(|error| io_error(doing, error))).await
    }

    /// With `replaces`, the log replaces its first quarantined copy.
    pub(super) async fn set_aside_with(&self, id: LogId, replaces: bool) -> Result<Name, EngineError> {
        let open_lock = self.engine.open_locks.acquire(id).await;
        let log = self.engine.usable()?.known.get(&id).cloned().ok_or(EngineError::NotFound(id))?;
        let job = move |engine: &Engine| {
            let _held = open_lock;
            engine.abandon(id, log)?;
            if replaces {
                engine.remove_set_aside(id)?;
            }
            engine.set_dir_aside(id)
        };
        self.run(format!("setting log {id} aside"), job).await
    }
}

#[async_trait]
impl QuarantineStore for SegmentEngine {
    async fn add(&self, id: LogId) -> Result<Name, EngineError> {
        self.set_aside_with(id, false).await
    }

    async fn put_back(&self, name: Name) -> Result<(), EngineError> {
        let open_lock = self.engine.open_locks.acquire(name.log).await;
        if self.engine.usable()?.known.contains_key(&name.log) {
            return Err(EngineError::AlreadyExists(name.log));
        }
        let job = move |engine: &Engine| {
            let _held = open_lock;
            engine.shared.disk.rename(&folder(name), Path::new(&name.log.to_string()))?;
            engine.logs().known.insert(name.log, None);
            engine.shared.disk.sync_dir(Path::new(ROOT))
        };
        self.run(format!("putting {name} back"), job).await
    }

    async fn cut_end(&self, id: LogId, offset: Offset) -> Result<bool, EngineError> {
        self.salvage_with(id, offset, Salvage::KeepEnd).await
    }

    async fn names(&self) -> Result<Vec<Name>, EngineError> {
        let (known, mut names) = (self.engine.usable()?.quarantined.clone(), Vec::new());
        for name in known {
            // Quarantined logs that are being added are not listed before they are complete.
            let _held = self.engine.open_locks.acquire(name.log).await;
            // A folder that cannot be read is listed, so that its summary reports the error.
            let is_there = move |engine: &Engine| Ok(exists(&*engine.shared.disk, name).unwrap_or(true));
            if self.run(format!("looking for {name}"), is_there).await? {
                names.push(name);
            } else {
                self.engine.logs().quarantined.remove(&name);
            }
        }
        Ok(names)
    }

    async fn summary(&self, name: Name) -> Result<Summary, EngineError> {
        self.run(format!("reading {name}"), move |engine| summarize(&*engine.shared.disk, name)).await
    }

    async fn read(&self, name: Name, from: Offset, cursor: Cursor) -> Result<Portion, EngineError> {
        self.run(format!("reading {name}"), move |engine| read(&*engine.shared.disk, name, from, cursor)).await
    }

    async fn discard(&self, name: Name) -> Result<(), EngineError> {
        self.run(format!("deleting {name}"), move |engine| engine.remove_if_there(name.log, &folder(name))).await
    }
}
