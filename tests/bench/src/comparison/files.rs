//! The files of `--json` and `--html`. They are replaced as a whole, so a full disk or a signal leaves the earlier ones.

use crate::BenchError;
use std::fs::Permissions;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use tempfile::NamedTempFile;

pub struct Files {
    pub json: Option<PathBuf>,
    pub html: Option<PathBuf>,
    /// The number of rounds in the files; `None` until this run has written them.
    rounds: Option<usize>,
}

fn failed(path: &Path) -> impl FnOnce(io::Error) -> BenchError {
    move |source| BenchError::File { doing: "write", path: path.to_owned(), source }
}

/// The file that a path leads to, and a new one beside it. `None` for a device or a pipe, which cannot be replaced.
fn beside(path: &Path) -> io::Result<Option<(PathBuf, NamedTempFile)>> {
    if path.is_dir() {
        return Err(io::ErrorKind::IsADirectory.into());
    }
    if path.exists() && !path.is_file() {
        return Ok(None);
    }
    let target = path.canonicalize().or_else(|_| std::path::absolute(path))?;
    let permissions = target.metadata().map_or(Permissions::from_mode(0o666), |old| old.permissions());
    let new =
        tempfile::Builder::new().permissions(permissions).tempfile_in(target.parent().unwrap_or(Path::new("/")))?;
    Ok(Some((target, new)))
}

impl Files {
    /// Checks that the files can be written, so that this is not found only after the measurement. Changes nothing.
    pub fn new(json: Option<PathBuf>, html: Option<PathBuf>) -> Result<Self, BenchError> {
        json.iter().chain(&html).try_for_each(|path| beside(path).map(drop).map_err(failed(path)))?;
        Ok(Self { json, html, rounds: None })
    }

    /// Replaces both files, or neither.
    pub fn write(&mut self, rounds: usize, json: &str, html: &str) -> Result<(), BenchError> {
        let mut written = Vec::new();
        for (path, text) in [(&self.json, json), (&self.html, html)] {
            let Some(path) = path else { continue };
            let mut write = || match beside(path)? {
                Some((target, mut new)) => {
                    new.write_all(text.as_bytes()).and_then(|()| new.as_file().sync_all())?;
                    written.push((target, new));
                    Ok(())
                }
                None => std::fs::write(path, text),
            };
            write().map_err(failed(path))?;
        }
        for (target, new) in written {
            new.persist(&target).map_err(|why| failed(&target)(why.error))?;
        }
        self.rounds = Some(rounds);
        Ok(())
    }

    /// What the files contain, for a run that was stopped.
    pub fn content(&self) -> String {
        let names: Vec<String> = self.json.iter().chain(&self.html).map(|path| path.display().to_string()).collect();
        match (names.join(" and "), self.rounds) {
            (names, _) if names.is_empty() => {
                "no report was kept: --json and --html keep each complete round".to_owned()
            }
            (names, None) => format!("no round was complete, so nothing was written to {names}"),
            (names, Some(rounds)) => format!("the complete rounds ({rounds}) are in {names}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failure_leaves_the_earlier_report() {
        let home = tempfile::tempdir().expect("a directory");
        let json = home.path().join("report.json");
        std::fs::write(&json, "earlier").expect("written");
        let mut files = Files::new(Some(json.clone()), Some("/dev/full".into())).expect("both can be opened");
        assert!(files.write(1, "new", "page").is_err_and(|why| why.to_string().contains("/dev/full")));
        assert_eq!(std::fs::read_to_string(&json).expect("it is there"), "earlier");
        assert_eq!(home.path().read_dir().expect("a directory").count(), 1);
        assert!(files.content().starts_with("no round was complete"));
        files.html = None;
        files.write(2, "new", "page").expect("written");
        assert_eq!(std::fs::read_to_string(&json).expect("it is there"), "new");
        assert!(files.content().starts_with("the complete rounds (2) are in"));
    }
}
