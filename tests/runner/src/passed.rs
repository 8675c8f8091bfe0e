//! The parts that have passed with the present sources. The file has a line `STATE TESTS PART` for each.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::{fs, io};

pub struct Passed {
    file: PathBuf,
    /// `None` if nothing is remembered.
    state: Option<u64>,
    /// The number of tests of each part.
    parts: BTreeMap<String, usize>,
}

impl Passed {
    pub fn read(file: PathBuf, state: Option<u64>) -> Self {
        let entry = |line: &str| {
            let (tests, part) = line.strip_prefix(&format!("{} ", state?))?.split_once(' ')?;
            Some((part.to_owned(), tests.parse().ok()?))
        };
        let parts = fs::read_to_string(&file).unwrap_or_default().lines().filter_map(entry).collect();
        Self { file, state, parts }
    }

    pub fn tests_of(&self, part: &str) -> Option<usize> {
        self.parts.get(part).copied()
    }

    /// Stores that a part has passed with so many tests, or that it has not passed.
    pub fn set(&mut self, part: &str, tests: Option<usize>) -> io::Result<()> {
        let Some(state) = self.state else { return Ok(()) };
        match tests {
            Some(tests) => self.parts.insert(part.to_owned(), tests),
            None => self.parts.remove(part),
        };
        let lines: Vec<_> = self.parts.iter().map(|(part, tests)| format!("{state} {tests} {part}\n")).collect();
        fs::write(&self.file, lines.concat())
    }
}
