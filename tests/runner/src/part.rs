//! A part is a named set of tests, or one command. It belongs to one level.

use std::time::Duration;

/// A run of one level includes the levels before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Level {
    Quick,
    Ci,
    Full,
    /// Measurements and very long parts, which run only when they are named.
    Named,
}

#[derive(Clone, Copy, Debug)]
pub enum Content {
    /// The tests that match a pattern and belong to no earlier part, including ignored ones.
    Tests(&'static [&'static str]),
    /// The same without ignored tests. A new ignored test so belongs to no part, which is an error.
    Rest(&'static [&'static str]),
    /// Tests of other parts, once more with other variables.
    Again(&'static [&'static str]),
    /// A line for the shell, in the root of the repository. `$OPTIMISED` is the directory of the optimised programs, and
    /// `$SEARCH` that of the optimised simulator with assertions.
    Command(&'static str),
}

/// How much of the machine one process of a part takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Load {
    /// So many of them run on each processor. Most tests spend their time waiting.
    PerProcessor(usize),
    /// It only computes. Such commands run beside the tests, with a low priority.
    Background,
    Alone,
}

#[derive(Clone, Copy, Debug)]
pub struct Part {
    pub name: &'static str,
    pub level: Level,
    pub content: Content,
    pub load: Load,
    /// For each process.
    pub limit: Duration,
    /// Its tests share an expensive set-up, so those of one program run in one process. Otherwise each test has its own.
    pub together: bool,
    /// The full run gives it the optimised programs.
    pub optimised: bool,
    /// It cannot run without these tools of `tests/e2e/prepare`.
    pub needs: &'static [&'static str],
    /// It leaves out those of these clients that the machine lacks.
    pub clients: &'static [&'static str],
    pub variables: &'static [(&'static str, &'static str)],
    /// A script that is put before the test program.
    pub wrapper: Option<&'static str>,
    /// The packages that a command compiles with their tests. `*` stands for all.
    pub checks: &'static [&'static str],
    /// The packages whose programs or libraries a command uses.
    pub runs: &'static [&'static str],
    /// Its inputs besides the sources of packages: a file, a folder without its pages, or `*ENDING` for all such files.
    pub reads: &'static [&'static str],
    /// A command that must succeed first. It runs in the background, beside other parts.
    pub build: Option<&'static str>,
    /// A command with many tests of its own, which continues where it has stopped. It runs the tests whose names begin with one of
    /// `$PREFIXES`, skips those in the file `$PASSES`, and adds a line there for each that passes.
    pub resumes: bool,
}

impl Part {
    pub fn patterns(&self) -> &'static [&'static str] {
        match self.content {
            Content::Tests(patterns) | Content::Rest(patterns) | Content::Again(patterns) => patterns,
            Content::Command(_) => &[],
        }
    }

    pub fn matches(&self, package: &str, test: &str) -> bool {
        self.patterns().iter().any(|pattern| matches(pattern, package, test))
    }
}

/// A pattern is `PACKAGE` or `PACKAGE BEGINNING`, with the beginning of the names of tests. `*` stands for all packages.
pub fn split(pattern: &str) -> (&str, &str) {
    pattern.split_once(' ').unwrap_or((pattern, ""))
}

pub fn matches(pattern: &str, package: &str, test: &str) -> bool {
    let (wanted, beginning) = split(pattern);
    (wanted == "*" || wanted == package) && test.starts_with(beginning)
}

/// The part that a test belongs to.
pub fn owner<'a>(parts: &'a [Part], package: &str, test: &str, is_ignored: bool) -> Option<&'a Part> {
    parts.iter().filter(|part| part.matches(package, test)).find(|part| match part.content {
        Content::Tests(_) => true,
        Content::Rest(_) => !is_ignored,
        Content::Again(_) | Content::Command(_) => false,
    })
}
