//! The options of a run, and the parts that they select.

use crate::part::{Level, Part};
use crate::plan::PARTS;
use crate::summary::Summary;
use crate::workspace::Workspace;
use crate::{Result, affected};

/// What `--changed` runs besides the quick tests. The other commands need programs that it may not have built.
const WITH_CHANGED: [&str; 6] = ["format", "lints", "long-tests", "tools", "bench-pages", "workspace"];

pub struct Options {
    pub level: Level,
    /// Only these parts, if there are any.
    pub names: Vec<String>,
    /// For a part that [resumes](Part::resumes): only its tests whose names begin with one of these, if there are any.
    pub prefixes: Vec<String>,
    /// Only the packages that have changed, with the commit to compare with.
    pub changed: Option<Option<String>>,
    /// Only the parts that test the changed folders, with the commit to compare with.
    pub affected: Option<Option<String>>,
    pub again: bool,
    pub portable: bool,
    pub has_limits: bool,
}

/// The full run.
impl Default for Options {
    fn default() -> Self {
        Self {
            level: Level::Full,
            names: Vec::new(),
            prefixes: Vec::new(),
            changed: None,
            affected: None,
            again: false,
            portable: false,
            has_limits: true,
        }
    }
}

impl Options {
    /// Returns the selected parts. The summary gets the others.
    pub fn select(&self, workspace: &Workspace, summary: &mut Summary) -> Result<Vec<&'static Part>> {
        let (mut parts, others): (Vec<&Part>, Vec<&Part>) = PARTS.iter().partition(|part| self.includes(part));
        summary.left_out.extend(others.iter().map(|part| part.name));
        if let Some(commit) = &self.affected {
            let files = workspace.changed_files(commit.as_deref())?;
            if files.is_empty() {
                let commit = commit.as_deref().unwrap_or("HEAD^");
                return Err(format!("no file differs from {commit}: name the commit before your change").into());
            }
            let affected = affected::parts(&files, workspace);
            summary.unaffected.extend(parts.extract_if(.., |part| !affected.contains(part.name)).map(|it| it.name));
            println!("== selected: {}", Vec::from_iter(parts.iter().map(|part| part.name)).join(" "));
            if !summary.unaffected.is_empty() {
                println!("== left out: {}", summary.unaffected.join(" "));
            }
        }
        Ok(parts)
    }

    fn includes(&self, part: &Part) -> bool {
        match self.names.is_empty() {
            true if self.changed.is_some() => {
                part.level == Level::Quick && !part.patterns().is_empty() || WITH_CHANGED.contains(&part.name)
            }
            true => part.level <= self.level,
            false => self.names.iter().any(|name| name == part.name),
        }
    }

    /// Whether the tests of this part run although they have passed before.
    pub fn repeats(&self, part: &Part) -> bool {
        self.again || !self.names.is_empty() && !part.resumes
    }

    /// Whether the [slow](crate::slow) tests of this part run. The portable build is a part of the full run.
    pub fn has_slow_tests(&self, part: &Part) -> bool {
        self.portable || self.level.max(part.level) >= Level::Full
    }

    pub fn optimises(&self, part: &Part) -> bool {
        part.optimised && self.level.max(part.level) >= Level::Full
    }

    /// The name under which the passes of a part are stored. A pass with one build of the broker does not count for another.
    pub fn key(&self, part: &Part) -> String {
        let optimised = if self.optimises(part) { "-optimised" } else { "" };
        let portable = if self.portable { "-portable" } else { "" };
        format!("{}{optimised}{portable}", part.name)
    }
}
