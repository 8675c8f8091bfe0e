//! Writes the small files of the data directory, which [`chronik_replicas::engines::state_files`] lists. Each is replaced as a whole.

use chronik_admin::files::{replace_through, sync_directory_of};
use chronik_core::problems::{Refused, Remedy};
use chronik_replicas::engines::state_files::{self, Content, IDENTIFIED_LOGS, StateFileStore};
use chronik_replicas::metadata::settings::absolute;
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// Each data directory that was used has this empty file, even one with a single state file.
const ENGINE_LOCK: &str = "logs/LOCK";

/// The file that has the new content until that is complete.
pub fn draft_of(path: &Path) -> PathBuf {
    let mut draft = path.as_os_str().to_owned();
    draft.push(".new");
    draft.into()
}

/// Atomic, and durable on return.
pub fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    replace_with_mode(path, content, 0o660)
}

/// Like [`replace`], with these permissions. It does not keep those of the former file, which may have made that unreadable.
pub fn replace_with_mode(path: &Path, content: &[u8], mode: u32) -> io::Result<()> {
    replace_through(&draft_of(path), path, content, mode, None)?;
    sync_directory_of(path)
}

/// Durable on return.
pub(crate) fn remove(path: &Path) -> io::Result<()> {
    fs::remove_file(path)?;
    sync_directory_of(path)
}

/// Removes the directory of a log that has had files.
fn remove_if_empty(directory: &Path) {
    if fs::remove_dir(directory).is_ok() {
        report_emptied(directory);
    }
}

pub(super) fn report_emptied(directory: &Path) {
    tracing::error!(log = %directory.display(), "all files of a log are missing");
}

/// Whether the device or the file system has failed, as opposed to a missing right or a shortage.
fn is_of_device(why: &io::Error) -> bool {
    matches!(why.raw_os_error(), Some(libc::EIO | libc::ENXIO | libc::ENODEV | libc::ENOTCONN | libc::ESTALE))
}

/// The directory of the files.
pub struct StateFileDirectory(pub PathBuf);

impl StateFileDirectory {
    /// Refuses a directory that has failed as a whole: it cannot be listed, or several files are unreadable and none is readable.
    /// The remedy for a single file would not work there.
    pub(crate) fn check_device(&self) -> Result<(), Refused> {
        let refused = |why: io::Error| {
            let why = format!("the data directory {} cannot be read: {why}", absolute(&self.0));
            Err(Refused::new(why, [Remedy::MountDataDirectory]))
        };
        if let Err(why) = fs::read_dir(&self.0).and_then(|mut entries| entries.next().transpose()) {
            return if is_of_device(&why) { refused(why) } else { Ok(()) };
        }
        let mut failures = Vec::new();
        for name in
            state_files::STATE_FILES.iter().chain(&[state_files::DISKS, state_files::DISK_COUNTERS, ENGINE_LOCK])
        {
            match File::open(self.0.join(name)).and_then(|mut file| file.read_exact(&mut [0])) {
                Ok(()) => return Ok(()),
                Err(why) => failures.extend(Some(why).filter(is_of_device)),
            }
        }
        failures.into_iter().nth(1).map_or(Ok(()), refused)
    }

    /// Makes a log whose files were all deleted a missing one. The engine would take its directory for a new log.
    pub fn remove_emptied_logs(&self) -> io::Result<()> {
        let logs = self.0.join(super::LOGS_DIRECTORY);
        let identified: Vec<String> = match state_files::read(self, IDENTIFIED_LOGS)? {
            Content::Intact(identified) => identified,
            Content::Missing => return Ok(()),
            Content::Damaged => {
                // The list may have named any log. A file system that is mounted here has `lost+found`.
                let entries = fs::read_dir(&logs).into_iter().flatten().flatten();
                entries
                    .filter(|entry| entry.file_name() != "lost+found")
                    .for_each(|entry| remove_if_empty(&entry.path()));
                return Ok(());
            }
        };
        identified.iter().for_each(|log| remove_if_empty(&logs.join(log)));
        // A new log with the name of a missing one is empty at first. On a full disk, the former list stays, so
        // that the other logs are still checked. The running node writes it again.
        let left: Vec<_> = identified.iter().filter(|log| logs.join(log).exists()).collect();
        if left.len() < identified.len()
            && let Err(why) = state_files::write(self, IDENTIFIED_LOGS, left)
        {
            tracing::warn!("{IDENTIFIED_LOGS} in the data directory cannot be changed: {why}");
        }
        Ok(())
    }
}

impl StateFileStore for StateFileDirectory {
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        fs::read(self.0.join(name))
    }

    fn write(&self, name: &str, content: &[u8]) -> io::Result<()> {
        let write = if name == state_files::DISKS { super::state_file_reserve::replace_with_reserve } else { replace };
        write(&self.0.join(name), content)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_list_of_identified_logs_that_cannot_be_written_still_reveals_an_emptied_log() {
        let home = tempfile::tempdir().expect("a directory");
        let (files, log) = (StateFileDirectory(home.path().to_owned()), home.path().join("logs/kept-0"));
        fs::create_dir_all(&log).and_then(|()| fs::write(log.join("control"), "")).expect("created");
        state_files::write(&files, IDENTIFIED_LOGS, ["missing-0", "kept-0"]).expect("written");
        // As on a full disk, no new file can be written, but files can be removed.
        fs::create_dir(draft_of(&home.path().join(IDENTIFIED_LOGS))).expect("created");
        files.remove_emptied_logs().expect("a start");
        assert!(log.exists());

        fs::remove_file(log.join("control")).expect("removed");
        files.remove_emptied_logs().expect("the next start");
        assert!(!log.exists(), "the engine would take it for a new log");
    }
}
