//! Linux loads a file by its descriptor.

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::path::{Path, PathBuf};

/// The path of an open descriptor.
fn by_descriptor(file: &File) -> PathBuf {
    PathBuf::from(format!("/proc/self/fd/{}", file.as_raw_fd()))
}

/// The path without links of a file that was opened as `path`.
pub fn resolved_path(file: &File, path: &Path) -> io::Result<PathBuf> {
    std::fs::read_link(by_descriptor(file)).or_else(|_| path.canonicalize())
}

/// The descriptor's path if `/proc` is mounted. Otherwise the file's own path, which the checks of permissions protect.
pub fn name_for_loader(file: &File, resolved: PathBuf, _content: &[u8]) -> Result<PathBuf, String> {
    let by_descriptor = by_descriptor(file);
    Ok(if by_descriptor.exists() { by_descriptor } else { resolved })
}
