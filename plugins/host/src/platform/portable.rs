//! Other systems load a copy of the checked bytes. By its own path, the loader could find a file that has replaced the
//! checked one, or a library that it has loaded from there before.

use std::fs::File;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use tempfile::TempPath;

/// The path without links of a file that was opened as `path`.
pub fn resolved_path(file: &File, path: &Path) -> io::Result<PathBuf> {
    let resolved = path.canonicalize()?;
    let (opened, found) = (file.metadata()?, resolved.metadata()?);
    let is_same = (opened.dev(), opened.ino()) == (found.dev(), found.ino());
    if is_same { Ok(resolved) } else { Err(io::Error::other("it was replaced while it was checked")) }
}

/// A copy that only this user may access. It is deleted with the result; the loaded library stays.
pub fn name_for_loader(_file: &File, _resolved: PathBuf, content: &[u8]) -> Result<TempPath, String> {
    let failed = |why: io::Error| format!("it cannot be copied to the directory for temporary files (TMPDIR): {why}");
    let mut copy = tempfile::Builder::new().prefix("chronik-plugin-").rand_bytes(16).tempfile().map_err(failed)?;
    copy.write_all(content).map_err(failed)?;
    Ok(copy.into_temp_path())
}
