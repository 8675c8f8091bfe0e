//! Asks cargo and git about the workspace in the current directory.

use crate::{Result, jobs};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

/// A change of these files concerns all packages.
const SHARED_FILES: [&str; 3] = ["Cargo.toml", "Cargo.lock", ".cargo/config.toml"];
/// A run names so many of the changed files.
const FILES_SHOWN_MAX: usize = 10;
/// The packages of `[patch.crates-io]`. The third-party crate `raft` uses them.
const PATCHES: [&str; 2] = ["protobuf", "raft-proto"];

pub struct Workspace {
    pub root: PathBuf,
    pub target: PathBuf,
    /// The directory of each package.
    pub packages: BTreeMap<String, PathBuf>,
    dependencies: Vec<Dependency>,
}

/// One package of the workspace uses another.
struct Dependency {
    user: String,
    used: String,
    is_for_tests: bool,
}

/// A built test program.
pub struct Program {
    pub package: String,
    /// Its first source file, below the directory of the package.
    pub source: String,
    pub path: PathBuf,
    pub tests: BTreeSet<String>,
    pub ignored: BTreeSet<String>,
}

/// Runs a command to its end, shows its messages and returns its output.
pub fn output(command: &mut Command) -> Result<String> {
    Ok(timed_output(command)?.0)
}

/// The same, with the processor time of the command.
fn timed_output(command: &mut Command) -> Result<(String, Duration)> {
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::inherit());
    let mut child = command.spawn().map_err(|why| format!("{command:?} cannot start: {why}"))?;
    let mut printed = Vec::new();
    child.stdout.take().expect("it is piped").read_to_end(&mut printed)?;
    let (status, processor_time) = jobs::wait(child.id().cast_signed(), 0)?.expect("this call blocks");
    if !status.success() {
        return Err(format!("{} failed ({status})", format!("{command:?}").replace('"', "")).into());
    }
    Ok((String::from_utf8_lossy(&printed).into_owned(), processor_time))
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn directory_of(package: &Value) -> PathBuf {
    Path::new(text(&package["manifest_path"])).with_file_name("")
}

impl Workspace {
    pub fn read() -> Result<Self> {
        let json = output(Command::new("cargo").args(["metadata", "--no-deps", "--format-version=1", "--locked"]))?;
        let metadata: Value = serde_json::from_str(&json)?;
        let listed = metadata["packages"].as_array().into_iter().flatten();
        let packages: BTreeMap<_, _> =
            listed.clone().map(|it| (text(&it["name"]).to_owned(), directory_of(it))).collect();
        let mut dependencies = Vec::new();
        for package in listed {
            for dependency in package["dependencies"].as_array().into_iter().flatten() {
                let used = text(&dependency["name"]);
                let mut own: Vec<&str> = if used == "raft" { PATCHES.to_vec() } else { vec![used] };
                own.retain(|it| packages.contains_key(*it));
                dependencies.extend(own.into_iter().map(|used| Dependency {
                    user: text(&package["name"]).to_owned(),
                    used: used.to_owned(),
                    is_for_tests: dependency["kind"] == "dev",
                }));
            }
        }
        Ok(Self {
            root: text(&metadata["workspace_root"]).into(),
            target: text(&metadata["target_directory"]).into(),
            packages,
            dependencies,
        })
    }

    /// Whether the unoptimised build has compiled crates of the broker before. All of them need `chronik-base`.
    pub fn has_been_built(&self) -> bool {
        let mut builds = std::fs::read_dir(self.target.join("debug/build/chronik-base")).into_iter().flatten();
        builds.next().is_some()
    }

    /// Builds the tests that these arguments of cargo select. Returns them, and the processor time of the build.
    pub fn build_tests(&self, selection: &[String]) -> Result<(Vec<Program>, Duration)> {
        // Without the examples, which the lints check.
        let build = ["test", "--locked", "--tests", "--no-run", "--message-format=json-render-diagnostics"];
        let mut programs = Vec::new();
        let (messages, processor_time) = timed_output(Command::new("cargo").args(build).args(selection))?;
        for line in messages.lines() {
            let built: Value = serde_json::from_str(line)?;
            let Some(path) = built["executable"].as_str().filter(|_| built["profile"]["test"] == true) else {
                continue;
            };
            let package = self.package_of(&directory_of(&built)).ok_or_else(|| format!("{path} has no package"))?;
            let list = |more: &[&str]| -> Result<_> {
                let listed = output(Command::new(path).args(["--list", "--format=terse"]).args(more))?;
                Ok(listed.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
            };
            let (tests, ignored) = (list(&[])?, list(&["--ignored"])?);
            let source = Path::new(text(&built["target"]["src_path"]));
            let source = source.strip_prefix(&self.packages[package]).unwrap_or(source).display().to_string();
            programs.push(Program { package: package.to_owned(), source, path: path.into(), tests, ignored });
        }
        programs.sort_by(|one, other| one.path.cmp(&other.path));
        Ok((programs, processor_time))
    }

    /// The innermost package around a file.
    pub fn package_of(&self, file: &Path) -> Option<&str> {
        let around = self.packages.iter().filter(|(_, directory)| file.starts_with(directory));
        around.max_by_key(|(_, directory)| directory.components().count()).map(|(name, _)| name.as_str())
    }

    /// The packages that these files belong to. Their paths begin at the root.
    pub fn packages_of(&self, files: &[String]) -> BTreeSet<&str> {
        match files.iter().any(|file| SHARED_FILES.contains(&file.as_str())) {
            true => self.packages.keys().map(String::as_str).collect(),
            false => files.iter().filter_map(|file| self.package_of(&self.root.join(file))).collect(),
        }
    }

    /// The packages of the workspace that only the tests of a package use.
    pub fn test_dependencies(&self, package: &str) -> Vec<&str> {
        let own = self.dependencies.iter().filter(|it| it.is_for_tests && it.user == package);
        own.map(|it| it.used.as_str()).collect()
    }

    /// These packages, and those of the workspace that their libraries and programs need.
    pub fn with_dependencies<'a>(&'a self, mut packages: Vec<&'a str>) -> BTreeSet<&'a str> {
        let mut found = BTreeSet::new();
        while let Some(package) = packages.pop() {
            if found.insert(package) {
                let own = self.dependencies.iter().filter(|it| !it.is_for_tests && it.user == package);
                packages.extend(own.map(|it| it.used.as_str()));
            }
        }
        found
    }

    /// The files that git prints for these arguments.
    fn git_files(&self, arguments: &[&str]) -> Result<BTreeSet<String>> {
        let names = output(Command::new("git").current_dir(&self.root).args(arguments))?;
        Ok(names.split_terminator('\0').map(str::to_owned).collect())
    }

    /// All files that git does not ignore.
    pub fn files(&self) -> Result<BTreeSet<String>> {
        self.git_files(&["ls-files", "--cached", "--others", "--exclude-standard", "-z"])
    }

    /// The changes since this branch left a commit, including new files. Without one: the uncommitted changes, or else those of
    /// the last commit.
    pub fn changed_files(&self, commit: Option<&str>) -> Result<Vec<String>> {
        let base = commit.unwrap_or("HEAD");
        let differing = self.git_files(&["diff", "--name-only", "--no-renames", "-z", "--merge-base", base, "--"]);
        let mut files =
            differing.map_err(|_| format!("git cannot compare with {base:?}: name a commit, such as origin/main"))?;
        files.extend(self.git_files(&["ls-files", "--others", "--exclude-standard", "-z"])?);
        if files.is_empty() && commit.is_none() {
            return self.changed_files(Some("HEAD^"));
        }
        let shown: Vec<_> = files.iter().take(FILES_SHOWN_MAX).map(String::as_str).collect();
        let more = if files.len() > shown.len() { " …" } else { "" };
        println!("== changed since {base} ({}): {}{more}", files.len(), shown.join(" "));
        Ok(files.into_iter().collect())
    }
}
