//! Where a backup is.

use chronik_storage_remote::backups::Bucket;
use std::fmt;
use std::path::{Path, PathBuf};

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
}

impl fmt::Display for Location {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}", self.root().display())
    }
}
