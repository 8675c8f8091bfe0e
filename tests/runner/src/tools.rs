//! Installs the clients and tools that parts need.

use crate::Result;
use crate::jobs::{self, Job};
use crate::part::{Load, Part};
use crate::summary::excerpt;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

/// Installing a tool may include its build.
const PREPARE_LIMIT: Duration = Duration::from_mins(45);

pub struct Tools {
    /// The directory of the installed tools.
    pub cache: PathBuf,
    tried: BTreeSet<&'static str>,
    /// The tools that could not be installed.
    pub missing: Vec<&'static str>,
}

impl Tools {
    pub fn new(cache: PathBuf) -> Self {
        Self { cache, tried: BTreeSet::new(), missing: Vec::new() }
    }

    /// Installs the tools of these parts, one after the other. A run tries each tool once.
    pub fn prepare<'a>(&mut self, parts: impl Iterator<Item = &'a Part>) -> Result<()> {
        let tools = parts.flat_map(|part| part.clients.iter().chain(part.needs));
        let jobs = tools.filter(|tool| self.tried.insert(**tool)).map(|tool| {
            let mut command = Command::new("tests/e2e/prepare");
            command.arg(tool).env("CHRONIK_E2E_CACHE", &self.cache);
            Job { command, load: Load::Alone, limit: PREPARE_LIMIT, after: Vec::new(), tag: *tool }
        });
        jobs::run(jobs.collect(), 1, &jobs::scratch("tools"), |tool, ended| {
            if ended.succeeded() {
                println!("-- {tool} is installed ({} s)", ended.took.as_secs());
            } else {
                println!("!! {tool} could not be installed:\n{}", excerpt(&ended));
                self.missing.push(tool);
            }
            Ok(())
        })
    }

    /// Those of these tools that could not be installed.
    pub fn missing_among(&self, tools: &[&'static str]) -> Vec<&'static str> {
        tools.iter().copied().filter(|tool| self.missing.contains(tool)).collect()
    }
}
