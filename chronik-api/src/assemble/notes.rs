//! Small files in the data directory that are replaced as a whole.

use chronik_host::engines::notes::{MARKED_LOGS, Notes, marked_logs};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// Atomic, and durable on return.
pub(super) fn replace(path: &Path, content: &[u8]) -> io::Result<()> {
    let mut new = path.as_os_str().to_owned();
    new.push(".new");
    let mut out = File::create(&new)?;
    out.write_all(content)?;
    out.sync_all()?;
    fs::rename(&new, path)?;
    File::open(path.parent().unwrap_or(path))?.sync_all()
}

/// The directory of the files.
pub(crate) struct NoteFiles(pub PathBuf);

impl NoteFiles {
    /// Makes a log whose files were all deleted a missing one. The engine would take its directory for a new log.
    pub fn remove_emptied_logs(&self) {
        let mut is_outdated = false;
        for log in marked_logs(self) {
            let directory = self.0.join(super::LOGS_DIRECTORY).join(&log);
            if fs::remove_dir(&directory).is_ok() {
                tracing::error!(log, "all files of a log are missing");
            }
            is_outdated |= !directory.exists();
        }
        // A new log with that name is empty at first. The list is written again when the logs are open.
        if is_outdated && let Err(why) = fs::remove_file(self.0.join(MARKED_LOGS)) {
            tracing::warn!("{MARKED_LOGS} in the data directory cannot be removed: {why}");
        }
    }
}

impl Notes for NoteFiles {
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        fs::read(self.0.join(name))
    }

    fn write(&self, name: &str, content: &[u8]) -> io::Result<()> {
        replace(&self.0.join(name), content)
    }
}
