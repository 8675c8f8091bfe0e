//! The file in which the library records logins, so that it refuses a copy of one.
//!
//! The library opens the file by its path at each login, and creates an empty one if it is gone. It would then accept all
//! earlier logins again. So the node keeps the file open, and restores it from there.
//!
//! **Invariant:** only a file that begins with [`MAGIC`] is written. A new file gets its name after it has this prefix,
//! so a crash leaves none without it. The only other file that is touched is one that the library has just created: it
//! is removed.

use chronik_runtime::lock;
use rustix::fs::{Access, FallocateFlags, fallocate};
use std::fs::{self, File};
use std::io::{self, Read, Seek};
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Mutex;
use std::time::{SystemTime, UNIX_EPOCH};

/// The disk space that is reserved. MIT's format `file2` is a seed and a row of hash tables, each twice as large as the
/// one before. A login takes 16 bytes in the first table with a free slot, and zeros are free slots. A slot is used
/// again after the allowed clock skew, five minutes by default. This size holds about 150,000 logins of that time. With
/// more, the library extends the file.
const RESERVED_BYTES: u64 = 8 << 20;
const SEED_BYTES: usize = 16;
/// A login: a tag, and the time in seconds in the last four bytes.
const LOGIN_BYTES: usize = 16;
/// The size of the seed and the first table, which suffices for the logins in progress.
const NEW_FILE_BYTES_MAX: u64 = 16 << 10;
/// How old the logins in a file that the library has just created can be. It allows for a slow disk.
const NEW_LOGIN_SECONDS_MAX: u32 = 300;
/// The first half of the seed, which the library never changes. The other half is random.
const MAGIC: [u8; 8] = *b"chronikR";

/// The device and the inode of a file.
type FileId = (u64, u64);

/// The replay cache of a node. All calls must name the same path.
#[derive(Default)]
pub struct ReplayCache {
    /// The file with the node's recent logins. `None` until it is created.
    file: Mutex<Option<File>>,
}

impl ReplayCache {
    /// Creates the file and its directory, or opens the file of an earlier run.
    pub fn create(&self, path: &Path) -> io::Result<()> {
        match self.put_in_place(path) {
            // The node must start on a full disk, so that its data can be deleted. Each login tries again.
            Err(why) if matches!(why.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded) => {
                tracing::warn!(path = %path.display(), %why, "Kerberos logins fail until there is space for the replay cache");
                Ok(())
            }
            created => created.map(drop),
        }
    }

    /// Fails if a login could not use the file now. Like a login, it restores a deleted file.
    pub fn check(&self, path: &Path) -> io::Result<()> {
        self.put_in_place(path)?;
        Ok(rustix::fs::access(path, Access::READ_OK | Access::WRITE_OK)?)
    }

    /// Runs the library's check of a ticket. Fails unless the node's file was at `path` before and after it.
    pub fn guard<T>(&self, path: &Path, check: impl FnOnce() -> T) -> io::Result<T> {
        let before = self.put_in_place(path)?;
        let checked = check();
        let kept = lock(&self.file);
        if id_at(path) != Some(before) {
            // All logins that have used the library's file fail here, so nothing in it is needed.
            if is_new_file_of_library(path).unwrap_or(false) {
                fs::remove_file(path)?;
            }
            return Err(io::Error::other("it was deleted or replaced during the login"));
        }
        // The library gives an emptied file a seed of its own.
        kept.as_ref().map_or(Ok(()), check_magic)?;
        Ok(checked)
    }

    /// Makes sure that the file at `path` has the node's recent logins.
    fn put_in_place(&self, path: &Path) -> io::Result<FileId> {
        let mut kept = lock(&self.file);
        if let Some(file) = kept.as_ref() {
            let own = id(&file.metadata()?);
            if id_at(path) == Some(own) {
                return check_magic(file).map(|()| own);
            }
        } else if let Some(directory) = path.parent() {
            fs::create_dir_all(directory)?;
        }
        let existing = open_existing(path)?;
        // A file that was emptied or overwritten has no logins to restore.
        let lost = kept.as_mut().map(content_of).transpose()?.filter(|content| content.starts_with(&MAGIC));
        let file = match (existing, &lost) {
            (Some(file), None) => file,
            (Some(file), Some(content)) => {
                file.write_all_at(content, 0)?;
                file.set_len(content.len() as u64)?;
                file
            }
            (None, Some(content)) => create_with(path, content)?,
            (None, None) => create_with(path, &[MAGIC, random()?].concat())?,
        };
        if lost.is_some() {
            tracing::warn!(path = %path.display(), "the Kerberos replay cache was deleted or replaced, and is restored");
        }
        let metadata = file.metadata()?;
        // This closes a deleted file, which frees its space for the new one.
        let file = kept.insert(file);
        // Without free space, logins fail and none is replayed.
        if let Err(why) = reserve(file) {
            tracing::warn!(
                path = %path.display(),
                %why,
                "no space is reserved for the Kerberos replay cache, so logins can fail while its disk is full. Free space and \
                 restart, or set sasl.gssapi.replay_cache to a file on another disk"
            );
        }
        Ok(id(&metadata))
    }
}

fn id(metadata: &fs::Metadata) -> FileId {
    (metadata.dev(), metadata.ino())
}

fn id_at(path: &Path) -> Option<FileId> {
    fs::metadata(path).ok().as_ref().map(id)
}

/// Opens a replay cache of chronik, and changes nothing. `None` if nothing has this name. Fails for each other file.
pub fn open_existing(path: &Path) -> io::Result<Option<File>> {
    if fs::symlink_metadata(path).is_err_and(|why| why.kind() == io::ErrorKind::NotFound) {
        return Ok(None);
    }
    // A device such as `/dev/null` would forget each login.
    if !fs::metadata(path)?.is_file() {
        return Err(io::Error::other("it is no regular file"));
    }
    let file = File::options().read(true).write(true).open(path)?;
    check_magic(&file)?;
    Ok(Some(file))
}

fn check_magic(file: &File) -> io::Result<()> {
    let mut first = [0; MAGIC.len()];
    match file.read_exact_at(&mut first, 0) {
        Ok(()) if first == MAGIC => Ok(()),
        Err(why) if why.kind() != io::ErrorKind::UnexpectedEof => Err(why),
        _ => Err(io::Error::other("it exists and is no replay cache of chronik, so it is left unchanged")),
    }
}

/// Whether the library has created this file because the node's file was deleted just before a login opened it. Such a file is
/// private and small. It is empty, or has a seed and recent logins.
fn is_new_file_of_library(path: &Path) -> io::Result<bool> {
    let metadata = fs::symlink_metadata(path)?;
    let is_private = metadata.uid() == rustix::process::geteuid().as_raw() && metadata.mode() & 0o077 == 0;
    if !metadata.is_file() || !is_private || metadata.len() > NEW_FILE_BYTES_MAX {
        return Ok(false);
    }
    let content = fs::read(path)?;
    if content.starts_with(&MAGIC) {
        return Ok(false);
    }
    let (slots, rest) = content.get(SEED_BYTES..).unwrap_or_default().as_chunks::<LOGIN_BYTES>();
    let now = seconds_now();
    let is_recent =
        |&[.., a, b, c, d]: &[u8; LOGIN_BYTES]| u32::from_be_bytes([a, b, c, d]).abs_diff(now) <= NEW_LOGIN_SECONDS_MAX;
    let has_only_logins = slots.iter().all(|slot| *slot == [0; LOGIN_BYTES] || is_recent(slot));
    Ok(content.is_empty() || (rest.is_empty() && has_only_logins && slots.last().is_some_and(is_recent)))
}

/// The time as the library stores it.
fn seconds_now() -> u32 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() as u32
}

fn random() -> io::Result<[u8; SEED_BYTES - MAGIC.len()]> {
    let mut bytes = [0; SEED_BYTES - MAGIC.len()];
    getrandom::fill(&mut bytes).map_err(|why| io::Error::other(why.to_string()))?;
    Ok(bytes)
}

/// The content without the free slots at its end, so that a copy needs little space.
///
/// With `io::copy`, two files could share their blocks, and a later write would need new space.
fn content_of(file: &mut File) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    file.rewind()?;
    file.read_to_end(&mut content)?;
    let used = content.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
    content.truncate(used.next_multiple_of(LOGIN_BYTES));
    Ok(content)
}

/// Creates a file that has its whole content when it appears at `path`.
fn create_with(path: &Path, content: &[u8]) -> io::Result<File> {
    let mut temporary = path.as_os_str().to_owned();
    temporary.push(format!(".{:016x}", u64::from_be_bytes(random()?)));
    let file = File::options().read(true).write(true).create_new(true).mode(0o600).open(&temporary)?;
    let installed = file.write_all_at(content, 0).and_then(|()| file.sync_data()).and_then(|()| {
        // A rename would replace a file that has appeared meanwhile. Some file systems have no hard links.
        fs::hard_link(&temporary, path)
            .or_else(|why| if path.is_symlink() || path.exists() { Err(why) } else { fs::rename(&temporary, path) })
    });
    let _ = fs::remove_file(&temporary);
    installed.map(|()| file)
}

/// Allocates the space, and keeps the logins of an earlier run.
fn reserve(file: &File) -> io::Result<()> {
    // On a full disk, XFS also refuses a range that is allocated already.
    if file.metadata()?.blocks() * 512 < RESERVED_BYTES {
        fallocate(file, FallocateFlags::empty(), 0, RESERVED_BYTES)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::PermissionsExt;

    /// A short replay cache.
    fn with_magic(byte: u8) -> Vec<u8> {
        [&MAGIC[..], &[byte; 92][..]].concat()
    }

    #[test]
    fn the_replay_cache_gets_its_room_and_keeps_its_content() {
        let home = tempfile::tempdir().expect("a directory");
        let path = home.path().join("new/cache");
        let create = || ReplayCache::default().create(&path).expect("it opens");
        create();
        let metadata = fs::metadata(&path).expect("it exists");
        assert_eq!((metadata.len(), metadata.mode() & 0o777), (RESERVED_BYTES, 0o600));
        assert_ne!(fs::read(&path).expect("it exists")[MAGIC.len()..SEED_BYTES], [0; 8]);
        assert_eq!(fs::read_dir(home.path().join("new")).expect("it exists").count(), 1);
        // A short file, as on a disk that was full.
        fs::write(&path, with_magic(7)).expect("written");
        create();
        let content = fs::read(&path).expect("it exists");
        assert_eq!(content.len() as u64, RESERVED_BYTES);
        assert!(content.starts_with(&with_magic(7)) && content[100] == 0);
    }

    #[test]
    fn a_deleted_or_replaced_replay_cache_is_restored_before_the_next_login() {
        let home = tempfile::tempdir().expect("a directory");
        let (path, other) = (home.path().join("cache"), home.path().join("other"));
        fs::write(&path, with_magic(7)).expect("written");
        let cache = ReplayCache::default();
        cache.create(&path).expect("it opens");
        let content = fs::read(&path).expect("it exists");
        let is_restored =
            || cache.guard(&path, || fs::read(&path).is_ok_and(|seen| seen == content)).expect("in place");

        fs::remove_file(&path).expect("removed");
        assert!(is_restored());
        fs::write(&other, with_magic(9)).expect("written");
        fs::rename(&other, &path).expect("replaced");
        assert!(is_restored());

        let refused = cache.guard(&path, || fs::remove_file(&path)).expect_err("the library may have missed the file");
        assert_eq!(refused.to_string(), "it was deleted or replaced during the login");
        assert!(is_restored());
    }

    #[test]
    fn only_the_librarys_own_file_is_removed_after_a_deletion_during_a_login() {
        let home = tempfile::tempdir().expect("a directory");
        let path = home.path().join("cache");
        fs::write(&path, with_magic(7)).expect("written");
        let cache = ReplayCache::default();
        cache.create(&path).expect("it opens");
        let with_login =
            |seconds: u32| [&[1_u8; SEED_BYTES][..], &[0; 160][..], &[2; 12][..], &seconds.to_be_bytes()[..]].concat();
        for (content, mode, is_of_library) in [
            (with_login(seconds_now()), 0o600, true),
            (Vec::new(), 0o600, true),
            (with_login(seconds_now()), 0o644, false),
            (with_login(1), 0o600, false),
            (b"a short secret".to_vec(), 0o600, false),
            (vec![b'k'; 64], 0o600, false),
        ] {
            let replace = || {
                fs::remove_file(&path).and_then(|()| fs::write(&path, &content)).expect("replaced");
                fs::set_permissions(&path, fs::Permissions::from_mode(mode)).expect("it exists");
            };
            assert!(cache.guard(&path, replace).is_err());
            assert_eq!(cache.check(&path).is_ok(), is_of_library, "{content:?}");
            if !is_of_library {
                assert_eq!(fs::read(&path).expect("it exists"), content);
                fs::remove_file(&path).and_then(|()| cache.check(&path)).expect("restored");
            }
            assert!(fs::read(&path).expect("it exists").starts_with(&with_magic(7)));
        }
    }

    #[test]
    fn a_login_fails_if_the_file_is_emptied_meanwhile() {
        let home = tempfile::tempdir().expect("a directory");
        // No call has created the directory, as after a start on a full disk.
        let path = home.path().join("new/cache");
        let refused = ReplayCache::default().guard(&path, || fs::write(&path, [1_u8; 32]).expect("written"));
        assert!(refused.expect_err("earlier logins are lost").to_string().contains("no replay cache of chronik"));
    }

    #[test]
    fn a_device_is_no_replay_cache() {
        let home = tempfile::tempdir().expect("a directory");
        let path = home.path().join("cache");
        let cache = ReplayCache::default();
        cache.create(&path).expect("it opens");
        fs::remove_file(&path).expect("removed");
        std::os::unix::fs::symlink("/dev/null", &path).expect("linked");
        for refused in [cache.guard(&path, || ()), ReplayCache::default().create(&path)] {
            assert_eq!(refused.expect_err("it forgets").to_string(), "it is no regular file");
        }
    }

    #[test]
    fn other_files_are_refused_and_left_unchanged() {
        let home = tempfile::tempdir().expect("a directory");
        let path = home.path().join("cache");
        let running = ReplayCache::default();
        for (content, is_in_place) in [("", true), ("short", false), ("the keys of the broker", true)] {
            running.check(&path).expect("a missing file is created");
            if !is_in_place {
                fs::remove_file(&path).expect("removed");
            }
            fs::write(&path, content).expect("written");
            let at_start = ReplayCache::default().create(&path);
            for refused in [at_start, running.guard(&path, || ()), open_existing(&path).map(drop)] {
                assert!(refused.expect_err(content).to_string().contains("no replay cache of chronik"));
            }
            assert_eq!(fs::read_to_string(&path).expect("it exists"), content);
            fs::remove_file(&path).expect("removed");
        }
    }
}
