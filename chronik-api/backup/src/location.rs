//! Where a backup is.

use chronik_core::metadata::ownership;
use chronik_core::remote::{keys, stream};
use chronik_storage_remote::backups::Bucket;
use std::fmt;
use std::path::{Component, Path, PathBuf};

/// The folders below `remote.url` and a cluster id in which that cluster deletes objects.
const SWEPT: [&str; 5] = [keys::STATE, keys::EARLIER, ownership::OWNERS, keys::TOPICS, stream::FOLDER];

pub enum Location {
    Directory(PathBuf),
    Bucket { url: String, bucket: Bucket },
}

impl Location {
    /// In errors, the paths of its files begin with this.
    pub fn root(&self) -> &Path {
        match self {
            Self::Directory(path) => path,
            Self::Bucket { url, .. } => Path::new(url),
        }
    }

    pub fn is_bucket(&self) -> bool {
        matches!(self, Self::Bucket { .. })
    }

    /// The folder of [`SWEPT`] that contains it, in the store with this `remote.url`. Several clusters may share that URL.
    pub(super) fn folder_in_tier(&self, url: &str) -> Option<&'static str> {
        let (root, tier) = match self {
            Self::Directory(path) => (resolved(path), resolved(Path::new(url.strip_prefix("file://")?))),
            Self::Bucket { url: own, .. } => (own.into(), url.into()),
        };
        let mut parts = root.strip_prefix(tier).ok()?.iter();
        parts.next()?.to_str().filter(|first| is_cluster_id(first))?;
        let below_cluster_id = parts.next()?;
        SWEPT.into_iter().find(|folder| below_cluster_id == *folder)
    }
}

/// See [`chronik_core::names::cluster_id_text`].
fn is_cluster_id(text: &str) -> bool {
    text.len() == 22 && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

/// The absolute path without links and `..`. Its end need not exist.
fn resolved(path: &Path) -> PathBuf {
    let mut resolved = PathBuf::new();
    for part in std::path::absolute(path).unwrap_or_else(|_| path.to_owned()).components() {
        if part == Component::ParentDir {
            resolved.pop();
        } else {
            resolved.push(part);
        }
        resolved = resolved.canonicalize().unwrap_or(resolved);
    }
    resolved
}

impl fmt::Display for Location {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}", self.root().display())
    }
}
