//! Reads an engine's directory into [`Files`].

use super::files::{BLOCK_BYTES, Content, Entry, FileNumber, Files, Image, Names, ZEROS};
use rustix::fs::{SeekFrom, seek};
use rustix::io::Errno;
use std::collections::{BTreeMap, BTreeSet, btree_map};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The directory is read at each system call, so larger ones would take too long. Holes do not count.
const SCAN_BYTES_MAX: u64 = 32 << 20;
/// Other threads end their calls within a few scans. Only writes to mappings can go on.
const SCANS_MAX: usize = 50;

pub(super) struct Scanner {
    pub directory: PathBuf,
    pub files: Files,
    /// By inode. Each file stays open, so that no other one gets its inode.
    known: BTreeMap<u64, (FileNumber, File)>,
    /// Files whose writes are durable without a sync.
    durable: BTreeSet<FileNumber>,
}

impl Scanner {
    /// Writes the files to an empty directory.
    pub fn resume(directory: &Path, files: &Files) -> io::Result<Self> {
        files.written.write(directory)?;
        let mut known = BTreeMap::new();
        for (name, entry) in files.written.names.iter() {
            if let Entry::File(number) = entry {
                let file = File::open(directory.join(name))?;
                known.insert(file.metadata()?.ino(), (*number, file));
            }
        }
        Ok(Self { directory: directory.canonicalize()?, files: files.clone(), known, durable: BTreeSet::new() })
    }

    /// The path in the directory of a file or a descriptor's file, if it is there.
    pub fn name_of(&self, file: &Path) -> Option<PathBuf> {
        Some(fs::read_link(file).or_else(|_| file.canonicalize()).ok()?.strip_prefix(&self.directory).ok()?.to_owned())
    }

    pub fn number_of(&self, descriptor: &Path) -> Option<FileNumber> {
        Some(self.known.get(&fs::metadata(descriptor).ok()?.ino())?.0)
    }

    /// Makes the last scan of a descriptor's file or directory durable.
    pub fn sync(&mut self, descriptor: &Path) -> io::Result<()> {
        self.read_if_nameless(descriptor)?;
        match (self.number_of(descriptor), self.name_of(descriptor)) {
            (Some(number), _) => self.files.sync_file(number),
            (None, Some(directory)) => self.files.sync_directory(&directory),
            (None, None) => {}
        }
        Ok(())
    }

    /// Makes all later scans of a descriptor's file durable.
    pub fn sync_always(&mut self, descriptor: &Path) -> io::Result<()> {
        self.read_if_nameless(descriptor)?;
        self.durable.extend(self.number_of(descriptor));
        Ok(())
    }

    /// No scan finds a file that was opened with `O_TMPFILE`, but the engine may link it later.
    fn read_if_nameless(&mut self, descriptor: &Path) -> io::Result<()> {
        let Ok(is) = fs::metadata(descriptor) else { return Ok(()) };
        if is.is_file() && is.nlink() == 0 {
            let mut bytes_left = SCAN_BYTES_MAX;
            self.read(descriptor, is.ino(), &mut bytes_left)?;
        }
        Ok(())
    }

    /// Reads the directory until two results are equal, because a call of another thread may still be running.
    pub fn scan(&mut self) -> io::Result<()> {
        for _ in 0..SCANS_MAX {
            let before = self.files.written.clone();
            match self.scan_once() {
                Ok(()) if self.files.written == before => {
                    self.durable.iter().for_each(|number| self.files.sync_file(*number));
                    return Ok(());
                }
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Err(io::Error::other("they keep changing without system calls"))
    }

    fn scan_once(&mut self) -> io::Result<()> {
        let mut names = Names::new();
        let mut bytes_left = SCAN_BYTES_MAX;
        let mut directories = vec![PathBuf::new()];
        while let Some(directory) = directories.pop() {
            for entry in fs::read_dir(self.directory.join(&directory))? {
                let entry = entry?;
                let name = directory.join(entry.file_name());
                let is = entry.metadata()?;
                if is.is_dir() {
                    directories.push(name.clone());
                    names.insert(name, Entry::Directory);
                } else if is.is_symlink() {
                    names.insert(name, Entry::Link(fs::read_link(entry.path())?));
                } else if is.is_file() {
                    names.insert(name, Entry::File(self.read(&entry.path(), is.ino(), &mut bytes_left)?));
                }
            }
        }
        if names != *self.files.written.names {
            self.files.written.names = Arc::new(names);
        }
        Ok(())
    }

    fn read(&mut self, path: &Path, inode: u64, bytes_left: &mut u64) -> io::Result<FileNumber> {
        let Image { contents, .. } = &mut self.files.written;
        if let btree_map::Entry::Vacant(unknown) = self.known.entry(inode) {
            let file = File::open(path)?;
            if file.metadata()?.ino() != inode {
                return Err(io::ErrorKind::NotFound.into());
            }
            let number = contents.len();
            contents.insert(number, Arc::default());
            unknown.insert((number, file));
        }
        let (number, file) = &self.known[&inode];
        let before = contents.entry(*number).or_default();
        let content = content_of(file, before, bytes_left)?;
        if content != **before {
            *before = Arc::new(content);
        }
        Ok(*number)
    }
}

/// Reads a file without its holes. The result shares the unchanged blocks with `before`.
fn content_of(file: &File, before: &Content, bytes_left: &mut u64) -> io::Result<Content> {
    const BLOCK: u64 = BLOCK_BYTES as u64;
    let mut content = Content { len: file.metadata()?.len(), blocks: BTreeMap::new() };
    let mut at = 0;
    while at < content.len {
        let part = seek(file, SeekFrom::Data(at)).and_then(|from| Ok(from..seek(file, SeekFrom::Hole(from))?));
        let part = match part {
            Err(Errno::NXIO) => break,
            part => part?,
        };
        let from = part.start / BLOCK * BLOCK;
        at = part.end.max(part.start + 1).next_multiple_of(BLOCK);
        *bytes_left = bytes_left.checked_sub(at - from).ok_or_else(|| {
            io::Error::other(format!(
                "they have more than {} MiB; use --engine-options for smaller ones",
                SCAN_BYTES_MAX >> 20
            ))
        })?;
        let mut bytes = vec![0; (at - from) as usize];
        // A read of a regular file is only short at its end.
        file.read_at(&mut bytes, from)?;
        for (position, block) in (from..).step_by(BLOCK_BYTES).zip(bytes.chunks(BLOCK_BYTES)) {
            if block != ZEROS {
                let unchanged = before.blocks.get(&position).filter(|known| ***known == *block);
                content.blocks.insert(position, unchanged.cloned().unwrap_or_else(|| block.into()));
            }
        }
    }
    Ok(content)
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::super::Crash;
    use super::*;
    use rustix::fs::{AtFlags, CWD, Mode, OFlags, linkat, open};
    use std::os::fd::AsRawFd;

    #[test]
    fn a_file_that_is_synced_before_it_has_a_name_keeps_its_content() {
        let scratch = tempfile::tempdir().expect("a directory");
        let mut scanner = Scanner::resume(scratch.path(), &Files::default()).expect("it is empty");
        let file = open(scratch.path(), OFlags::TMPFILE | OFlags::RDWR, Mode::RUSR | Mode::WUSR).expect("opened");
        let descriptor = PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()));
        fs::write(&descriptor, "synced").expect("written");
        scanner.sync(&descriptor).expect("read");
        fs::write(&descriptor, "later").expect("written");
        linkat(CWD, &descriptor, CWD, scratch.path().join("state"), AtFlags::SYMLINK_FOLLOW).expect("linked");
        scanner.scan().expect("read");

        let left = tempfile::tempdir().expect("a directory");
        scanner.files.after(Crash::NamesWithoutContents).write(left.path()).expect("written");
        assert_eq!(fs::read(left.path().join("state")).expect("it exists"), b"synced");
    }
}
