//! A file of limited size that keeps a limited number of predecessors: `audit.log`, `audit.log.1`, `audit.log.2` …

use rustix::fs::Access;
use std::fs::{File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, PermissionsExt};
use std::path::{self, Component, Path, PathBuf};

/// The permissions of new files: the events are for the broker's user, and for a group that collects them. The umask of the
/// process does not restrict them: that of the packaged service protects the data.
const MODE: u32 = 0o640;

#[derive(Debug)]
pub(super) struct RotatingFile {
    path: PathBuf,
    bytes_max: u64,
    /// The number of files, with the present one.
    files: u32,
    file: File,
    bytes: u64,
}

fn open(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.append(true).mode(MODE);
    match options.clone().create_new(true).open(path) {
        Ok(file) => {
            // Some file systems have no permissions.
            let _ = file.set_permissions(std::fs::Permissions::from_mode(MODE));
            Ok(file)
        }
        // An operator may have changed the permissions of an existing file.
        Err(why) if why.kind() == io::ErrorKind::AlreadyExists => options.create(true).open(path),
        Err(why) => Err(why),
    }
}

/// The directory of the file, if it is missing and the data directory contains the file. Any other may be a missing mount.
pub(super) fn directory_to_create(file: &Path, data_dir: &Path) -> Option<PathBuf> {
    let directory = path::absolute(file).ok()?.parent()?.to_owned();
    let below = directory.strip_prefix(path::absolute(data_dir).ok()?).ok()?;
    let is_inside = below.components().all(|part| matches!(part, Component::Normal(_)));
    (is_inside && !directory.exists()).then_some(directory)
}

/// Checks whether the file can be continued or created. Changes nothing.
pub(super) fn check(path: &Path, data_dir: &Path) -> io::Result<()> {
    if let Some(directory) = directory_to_create(path, data_dir)
        && let Some(existing) = directory.ancestors().find(|above| above.is_dir())
    {
        return Ok(rustix::fs::access(existing, Access::WRITE_OK | Access::EXEC_OK)?);
    }
    match OpenOptions::new().append(true).open(path) {
        Err(why) if why.kind() == io::ErrorKind::NotFound => {
            let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."));
            Ok(rustix::fs::access(parent, Access::WRITE_OK | Access::EXEC_OK)?)
        }
        opened => opened.map(drop),
    }
}

impl RotatingFile {
    /// Continues the file, or creates it.
    pub fn open(path: &Path, bytes_max: u64, files: u32) -> io::Result<Self> {
        let file = open(path)?;
        let bytes = file.metadata()?.len();
        Ok(Self { path: path.to_owned(), bytes_max, files, file, bytes })
    }

    /// Writes complete lines. After an error, none of them is in the file.
    pub fn write(&mut self, lines: &[u8]) -> io::Result<()> {
        if self.bytes > 0 && self.bytes + lines.len() as u64 > self.bytes_max {
            self.rotate()?;
        } else if !self.is_in_place() {
            // Somebody has moved or deleted the file.
            *self = Self::open(&self.path, self.bytes_max, self.files)?;
        }
        self.file.write_all(lines).inspect_err(|_| {
            // The start of a line would make the next one unreadable.
            let _ = self.file.set_len(self.bytes);
        })?;
        self.bytes += lines.len() as u64;
        Ok(())
    }

    fn is_in_place(&self) -> bool {
        let id = |file: io::Result<std::fs::Metadata>| file.ok().map(|file| (file.dev(), file.ino()));
        id(std::fs::metadata(&self.path)) == id(self.file.metadata())
    }

    fn numbered(&self, number: u32) -> PathBuf {
        let mut name = self.path.clone().into_os_string();
        if number > 0 {
            name.push(format!(".{number}"));
        }
        name.into()
    }

    fn rotate(&mut self) -> io::Result<()> {
        for number in (0..self.files).rev() {
            let moved = match number + 1 == self.files {
                true => std::fs::remove_file(self.numbered(number)),
                false => std::fs::rename(self.numbered(number), self.numbered(number + 1)),
            };
            moved.or_else(|why| if why.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(why) })?;
        }
        *self = Self::open(&self.path, self.bytes_max, self.files)?;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_limited_in_size_and_number() {
        let home = tempfile::tempdir().expect("a directory");
        let path = home.path().join("audit.log");
        let contents = || {
            let mut files: Vec<_> = std::fs::read_dir(home.path()).expect("there").flatten().collect();
            files.sort_by_key(|file| file.file_name());
            files.iter().map(|file| std::fs::read_to_string(file.path()).expect("text")).collect::<Vec<_>>()
        };
        let mut log = RotatingFile::open(&path, 8, 3).expect("a new file");
        ["1234\n", "67\n", "a\n", "bcdefg\n", "h\n"]
            .iter()
            .for_each(|line| log.write(line.as_bytes()).expect("written"));
        assert_eq!(contents(), ["h\n", "bcdefg\n", "a\n"]);
        // A restart continues the file.
        let mut log = RotatingFile::open(&path, 8, 3).expect("the file");
        log.write(b"i\n").expect("written");
        assert_eq!(contents(), ["h\ni\n", "bcdefg\n", "a\n"]);
        std::fs::rename(&path, home.path().join("collected")).expect("moved");
        log.write(b"j\n").expect("written");
        assert_eq!(contents()[0], "j\n");
    }

    #[test]
    fn new_files_can_be_read_by_the_group_whatever_the_umask_is() {
        use rustix::fs::Mode;
        let home = tempfile::tempdir().expect("a directory");
        let path = home.path().join("audit.log");
        // The umask of the packaged service. Other tests are only restricted meanwhile.
        let former = rustix::process::umask(Mode::from_raw_mode(0o077));
        let opened = RotatingFile::open(&path, 8, 3);
        rustix::process::umask(former);
        let mode = |file: &File| file.metadata().expect("open").permissions().mode() & 0o777;
        assert_eq!(mode(&opened.expect("a new file").file), 0o640);
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o600)).expect("changed");
        assert_eq!(mode(&RotatingFile::open(&path, 8, 3).expect("the file").file), 0o600, "an operator chose it");
    }

    #[test]
    fn one_file_is_replaced_by_a_new_one() {
        let home = tempfile::tempdir().expect("a directory");
        let mut log = RotatingFile::open(&home.path().join("audit.log"), 4, 1).expect("a new file");
        ["abc\n", "def\n"].iter().for_each(|line| log.write(line.as_bytes()).expect("written"));
        assert_eq!(std::fs::read_to_string(home.path().join("audit.log")).expect("text"), "def\n");
        assert_eq!(std::fs::read_dir(home.path()).expect("there").count(), 1);
    }
}
