//! The tests that have passed. There is one file for each part and state of its inputs, with a line for each test.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Passes of other inputs stay for so long, because a change may be reverted. Those of a whole run take about 400 kB.
const KEPT_FOR: Duration = Duration::from_hours(14 * 24);

/// The passes of one part with its present inputs.
#[derive(Default)]
pub struct Passed {
    /// `None` if nothing is remembered.
    file: Option<PathBuf>,
    tests: BTreeSet<String>,
}

/// Creates the directory of the passes, and deletes the old ones.
pub fn tidy(directory: &Path) -> io::Result<()> {
    fs::create_dir_all(directory)?;
    for entry in fs::read_dir(directory)?.flatten() {
        let modified = entry.metadata().and_then(|it| it.modified());
        if modified.is_ok_and(|time| time.elapsed().is_ok_and(|age| age > KEPT_FOR)) {
            let _ = fs::remove_file(entry.path());
        }
    }
    Ok(())
}

impl Passed {
    pub fn read(directory: &Path, part: &str, state: u64) -> Self {
        let file = directory.join(format!("{part}-{state:016x}"));
        let text = fs::read_to_string(&file).unwrap_or_default();
        // A line without its end is the beginning of a name, which could be the name of another test.
        let lines = text.split_inclusive('\n').filter_map(|line| line.strip_suffix('\n'));
        Self { file: Some(file), tests: lines.map(str::to_owned).collect() }
    }

    pub fn contains(&self, test: &str) -> bool {
        self.tests.contains(test)
    }

    pub fn file(&self) -> Option<&Path> {
        self.file.as_deref()
    }

    pub fn is_empty(&self) -> bool {
        self.tests.is_empty()
    }

    /// Stores a pass at once, so that an interrupted run keeps it.
    pub fn add(&mut self, test: String) -> io::Result<()> {
        let Some(file) = &self.file else { return Ok(()) };
        OpenOptions::new().create(true).append(true).open(file)?.write_all(format!("{test}\n").as_bytes())?;
        self.tests.insert(test);
        Ok(())
    }

    /// Removes all passes.
    pub fn forget(&mut self) -> io::Result<()> {
        self.tests.clear();
        match self.file.as_ref().map(fs::remove_file) {
            Some(Err(why)) if why.kind() != io::ErrorKind::NotFound => Err(why),
            _ => Ok(()),
        }
    }
}
