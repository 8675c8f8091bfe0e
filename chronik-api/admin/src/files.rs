//! Replaces a file atomically: a reader, or a start after a crash, finds the whole former content or the whole new one.

use std::fs::{self, File, Metadata};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt, fchown};
use std::path::Path;

/// The limit of Linux for a chain of symbolic links.
const LINKS_MAX: usize = 40;

/// Replaces a user's file. It keeps its owner and its permissions, and a symbolic link to it stays one. A new file gets `mode`.
/// The draft has the name of the file and `extension`. The next call removes one that a crash has left.
pub fn replace(path: &Path, extension: &str, content: &[u8], mode: u32) -> io::Result<()> {
    let mut target = path.to_owned();
    for _ in 0..LINKS_MAX {
        let Ok(next) = fs::read_link(&target) else { break };
        target.pop();
        target.push(next);
    }
    replace_through(&target.with_added_extension(extension), &target, content, mode, fs::metadata(&target).ok())?;
    // A user may write to a directory without the right to open it.
    sync_directory_of(&target)
        .or_else(|why| if why.kind() == io::ErrorKind::PermissionDenied { Ok(()) } else { Err(why) })
}

/// Writes `draft`, and renames it to `path`. Both are in one directory. The file gets the owner and the permissions of `former`,
/// or else `mode`. It is durable after [`sync_directory_of`].
pub fn replace_through(
    draft: &Path,
    path: &Path,
    content: &[u8],
    mode: u32,
    former: Option<Metadata>,
) -> io::Result<()> {
    // A draft that a crash has left may have other permissions.
    let _may_be_missing = fs::remove_file(draft);
    let mode = if former.is_some() { 0o600 } else { mode };
    let mut file = File::options().write(true).create_new(true).mode(mode).open(draft)?;
    let write = || {
        if let Some(former) = former {
            // Only root may give a file away. Others may keep its group.
            let _ = fchown(&file, Some(former.uid()), Some(former.gid()))
                .or_else(|_| fchown(&file, None, Some(former.gid())));
            file.set_permissions(former.permissions())?;
        }
        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(draft, path)
    };
    write().inspect_err(|_| _ = fs::remove_file(draft))
}

pub fn sync_directory_of(path: &Path) -> io::Result<()> {
    File::open(path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new(".")))?.sync_all()
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::{PermissionsExt, chown, symlink};

    #[test]
    fn a_file_keeps_its_owner_its_permissions_and_its_link() {
        let home = tempfile::tempdir().expect("a directory");
        let (link, file) = (home.path().join("link"), home.path().join("file"));
        symlink("file", &link).expect("created");
        let seen = || fs::metadata(&file).map(|it| (it.mode() & 0o777, it.uid(), it.gid())).expect("it exists");
        replace(&link, "new", b"one", 0o600).expect("written");
        assert_eq!(seen().0, 0o600);

        fs::set_permissions(&file, fs::Permissions::from_mode(0o664)).expect("changed");
        if chown(&file, Some(4321), Some(4322)).is_err() {
            eprintln!("NOT RUN: only root may give a file away");
        }
        let before = seen();
        replace(&link, "new", b"two", 0o600).expect("written");
        assert_eq!((seen(), fs::read(&file).expect("it exists")), (before, b"two".to_vec()));
        assert_eq!((link.is_symlink(), fs::read_dir(home.path()).expect("it exists").count()), (true, 2));
    }
}
