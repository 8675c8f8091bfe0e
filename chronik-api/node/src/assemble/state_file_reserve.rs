//! Replaces a state file on a full disk. The list of the disks needs this, so that replicas can leave a full data
//! directory.
//!
//! The state file ends with spaces, and has a reserve: a second file that is as long. Without space for a new file, the
//! reserve is overwritten, and the two files exchange their names. A file system that never overwrites, such as Btrfs,
//! may refuse that too.

use super::state_files::replace;
use chronik_admin::files::sync_directory_of;
use rustix::fs::{CWD, RenameFlags, renameat_with};
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// The state file can grow by this much on a full disk. A move adds some tens of bytes.
const SLACK_BYTES: usize = 4096;

fn reserve_of(path: &Path) -> PathBuf {
    path.with_extension("reserve")
}

fn padded(content: &[u8], bytes: usize) -> Vec<u8> {
    let mut padded = content.to_vec();
    padded.resize(bytes.max(content.len()), b' ');
    padded
}

/// Zero if the file is missing.
fn length_of(path: &Path) -> usize {
    fs::metadata(path).map_or(0, |metadata| usize::try_from(metadata.len()).unwrap_or(0))
}

/// Atomic, and durable on return.
pub(super) fn replace_with_reserve(path: &Path, content: &[u8]) -> io::Result<()> {
    let bytes = content.len() + SLACK_BYTES;
    match replace(path, &padded(content, bytes)) {
        Ok(()) => {
            let reserve = reserve_of(path);
            if length_of(&reserve) < bytes {
                let _the_next_write_tries_again = replace(&reserve, &padded(&[], bytes + SLACK_BYTES));
            }
            Ok(())
        }
        Err(why) if matches!(why.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => {
            exchange(path, content).map_err(|_| why)
        }
        Err(why) => Err(why),
    }
}

fn exchange(path: &Path, content: &[u8]) -> io::Result<()> {
    let reserve = reserve_of(path);
    // If the last exchange is not durable, the reserve is the state file again after a crash.
    sync_directory_of(path)?;
    let mut file = File::options().write(true).open(&reserve)?;
    file.write_all(&padded(content, length_of(&reserve)))?;
    file.sync_all()?;
    renameat_with(CWD, &reserve, CWD, path, RenameFlags::EXCHANGE)?;
    sync_directory_of(path)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::MetadataExt;

    #[test]
    fn a_state_file_grows_and_shrinks_without_a_new_file_or_byte() {
        let home = tempfile::tempdir().expect("a directory");
        let path = home.path().join("disks.json");
        replace_with_reserve(&path, b"first").expect("written");
        let files = || {
            let entries = fs::read_dir(home.path()).expect("listed").flatten();
            let mut files = Vec::from_iter(entries.flat_map(|it| it.metadata()).map(|it| (it.ino(), it.len())));
            files.sort_unstable();
            files
        };
        let before = files();
        for content in ["a".repeat(3000), "b".repeat(4000), "c".into(), "d".into()] {
            exchange(&path, content.as_bytes()).expect("exchanged");
            assert_eq!(fs::read_to_string(&path).expect("read").trim_end(), content);
            assert_eq!(files(), before);
        }
    }
}
