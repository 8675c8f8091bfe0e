//! Asks cargo and git about the workspace in the current directory.

use crate::Result;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// A change of these files concerns all packages.
const SHARED_FILES: [&str; 3] = ["Cargo.toml", "Cargo.lock", ".cargo/config.toml"];

pub struct Workspace {
    pub root: PathBuf,
    pub target: PathBuf,
    /// The directory of each package.
    pub packages: BTreeMap<String, PathBuf>,
}

/// A built test program.
pub struct Program {
    pub package: String,
    pub path: PathBuf,
    pub tests: BTreeSet<String>,
    pub ignored: BTreeSet<String>,
}

/// Runs a command to its end, shows its messages and returns its output.
pub fn output(command: &mut Command) -> Result<String> {
    let ran = command.stderr(Stdio::inherit()).output().map_err(|why| format!("{command:?} cannot start: {why}"))?;
    if !ran.status.success() {
        return Err(format!("{} failed ({})", format!("{command:?}").replace('"', ""), ran.status).into());
    }
    Ok(String::from_utf8_lossy(&ran.stdout).into_owned())
}

fn git(arguments: &[&str]) -> Result<String> {
    output(Command::new("git").args(arguments))
}

/// The files that differ from a commit, including new ones.
fn changed_files(commit: &str) -> Result<Vec<String>> {
    let names = git(&["diff", "--name-only", "--no-renames", "-z", commit, "--"])?
        + &git(&["ls-files", "--others", "--exclude-standard", "-z"])?;
    Ok(names.split_terminator('\0').map(str::to_owned).collect())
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
        let packages = metadata["packages"].as_array().into_iter().flatten();
        Ok(Self {
            root: text(&metadata["workspace_root"]).into(),
            target: text(&metadata["target_directory"]).into(),
            packages: packages.map(|package| (text(&package["name"]).to_owned(), directory_of(package))).collect(),
        })
    }

    /// Builds the tests that these arguments of cargo select, and lists them.
    pub fn build_tests(&self, selection: &[String]) -> Result<Vec<Program>> {
        // Without the examples, which the lints check.
        let build = ["test", "--locked", "--tests", "--no-run", "--message-format=json-render-diagnostics"];
        let mut programs = Vec::new();
        for line in output(Command::new("cargo").args(build).args(selection))?.lines() {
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
            programs.push(Program { package: package.to_owned(), path: path.into(), tests, ignored });
        }
        programs.sort_by(|one, other| one.path.cmp(&other.path));
        Ok(programs)
    }

    /// The innermost package around a file.
    fn package_of(&self, file: &Path) -> Option<&str> {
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

    /// The packages that differ from a commit. Without one: those with uncommitted changes, or else those of the last commit.
    pub fn changed(&self, commit: Option<&str>) -> Result<BTreeSet<&str>> {
        let mut files = changed_files(commit.unwrap_or("HEAD"))?;
        if files.is_empty() && commit.is_none() {
            files = changed_files("HEAD^")?;
        }
        Ok(self.packages_of(&files))
    }

    /// A hash of what results depend on: the commit, uncommitted changes, the compiler, and variables that change builds or tests.
    /// `None` without git.
    pub fn state(&self) -> Option<u64> {
        if !self.root.join(".git").exists() {
            return None;
        }
        let mut hasher = DefaultHasher::new();
        git(&["rev-parse", "HEAD^{tree}"]).ok()?.hash(&mut hasher);
        for file in changed_files("HEAD").ok()? {
            (std::fs::read(&file).ok(), file).hash(&mut hasher);
        }
        output(Command::new("rustc").arg("-V")).ok()?.hash(&mut hasher);
        let counts = |name: &str| {
            ["CHRONIK_", "PROPTEST_", "CARGO_PROFILE_", "RUSTFLAGS"].iter().any(|it| name.starts_with(it))
                && name != "CHRONIK_E2E_CACHE"
        };
        let variables = std::env::vars_os().filter(|(name, _)| counts(&name.to_string_lossy()));
        variables.collect::<BTreeSet<_>>().hash(&mut hasher);
        Some(hasher.finish())
    }
}
