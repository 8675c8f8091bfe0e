//! The files that a part depends on. A pass counts for as long as they keep their content.

use crate::part::{Part, split};
use crate::plan::{PARTS, PROGRAMS_OF_TESTS, READ_BY_TESTS};
use crate::workspace::{Workspace, output};
use std::collections::BTreeSet;
use std::fs;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Command;
use std::time::SystemTime;

/// Folders of a package that no build reads.
const NOT_COMPILED: [&str; 2] = ["docs", "packaging"];
/// The inputs of a part that installs tools or clients.
const INSTALLED: [&str; 2] = ["tests/e2e/prepare", "tests/e2e/clients"];
/// The beginnings of the variables that change builds or tests.
const VARIABLES: [&str; 8] =
    ["CHRONIK_", "PROPTEST_", "CARGO_PROFILE_", "CARGO_ENCODED_", "RUSTFLAGS", "RUSTDOCFLAGS", "CC", "CFLAGS"];
/// These only name paths. The runner sets them, and the part `portable` is another run below it.
const PATH_VARIABLES: [&str; 2] = ["CHRONIK_E2E_CACHE", "CHRONIK_PROFILES_FILE"];

pub fn is_page(file: &str) -> bool {
    file.ends_with(".md")
}

/// Whether an entry of [`Part::reads`] includes a file.
pub fn includes(entry: &str, file: &str) -> bool {
    match entry.strip_prefix('*') {
        Some(ending) => file.ends_with(ending),
        None => entry == file || Path::new(file).starts_with(entry) && !is_page(file),
    }
}

/// The inputs of one part.
pub struct Inputs<'a> {
    workspace: &'a Workspace,
    /// The packages whose tests it builds.
    tested: BTreeSet<&'a str>,
    /// The packages whose libraries or programs it builds, including the tested ones.
    built: BTreeSet<&'a str>,
    reads: Vec<&'static str>,
}

impl<'a> Inputs<'a> {
    pub fn of(part: &Part, workspace: &'a Workspace) -> Self {
        let patterns = part.patterns().iter().chain(part.checks);
        let named: BTreeSet<_> = patterns.map(|pattern| split(pattern).0).collect();
        let packages = workspace.packages.keys().map(String::as_str);
        let tested: BTreeSet<_> = packages.filter(|package| named.contains("*") || named.contains(package)).collect();
        let of_tests = |table: &'static [(&str, &[&str])]| {
            table
                .iter()
                .filter(|(package, _)| tested.contains(package))
                .flat_map(|(_, entries)| entries.iter().copied())
        };
        let mut roots: Vec<&str> = part.runs.iter().copied().chain(of_tests(PROGRAMS_OF_TESTS)).collect();
        roots.extend(&tested);
        roots.extend(tested.iter().flat_map(|package| workspace.test_dependencies(package)));
        let mut reads: Vec<_> = part.reads.iter().copied().chain(of_tests(READ_BY_TESTS)).collect();
        if !part.needs.is_empty() || !part.clients.is_empty() {
            reads.extend(INSTALLED);
        }
        Self { workspace, built: workspace.with_dependencies(roots), tested, reads }
    }

    /// The path of `file` begins at the root.
    pub fn contains(&self, file: &str) -> bool {
        if self.reads.iter().any(|entry| includes(entry, file)) {
            return true;
        }
        if is_page(file) {
            return false;
        }
        let path = self.workspace.root.join(file);
        let Some(package) = self.workspace.package_of(&path) else {
            // A file such as `Cargo.lock` is an input of all parts, unless some part names it.
            return !is_named_by_a_part(file);
        };
        let in_package = path.strip_prefix(&self.workspace.packages[package]).unwrap_or(&path);
        if NOT_COMPILED.iter().any(|folder| in_package.starts_with(folder)) {
            return false;
        }
        if is_test(in_package) { self.tested.contains(package) } else { self.built.contains(package) }
    }
}

/// Whether a file is in a folder or a module named `tests` or `…_tests`. Only the tests of its package compile such a module.
fn is_test(file: &Path) -> bool {
    file.with_extension("").iter().any(|name| name == "tests" || name.to_string_lossy().ends_with("_tests"))
}

/// Whether some part has the file or its folder in [`Part::reads`]. Entries with `*` do not count.
pub fn is_named_by_a_part(file: &str) -> bool {
    let mut named = PARTS.iter().flat_map(|part| part.reads).filter(|entry| !entry.starts_with('*'));
    named.any(|entry| includes(entry, file))
}

/// The content of the working tree, the compilers and the variables, at one moment. Commits are no part of it.
pub struct Snapshot {
    files: Vec<SeenFile>,
    environment: u64,
}

#[derive(PartialEq)]
struct SeenFile {
    path: String,
    /// A hash, which includes whether the file is executable.
    content: u64,
    modified: Option<SystemTime>,
}

fn hash_of(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

impl Snapshot {
    /// `None` without git, which lists the files.
    pub fn take(workspace: &Workspace) -> Option<Self> {
        if !workspace.root.join(".git").exists() {
            return None;
        }
        let mut files = Vec::new();
        for file in workspace.files().ok()? {
            let path = workspace.root.join(&file);
            // Git lists a deleted file until the deletion is staged.
            let Ok(metadata) = fs::metadata(&path) else { continue };
            let is_executable = metadata.permissions().mode() & 0o100 != 0;
            let content = hash_of((fs::read(path).ok(), is_executable));
            files.push(SeenFile { path: file, content, modified: metadata.modified().ok() });
        }
        let compilers = ["rustc", "cc"].map(|compiler| output(Command::new(compiler).arg("--version")).ok());
        let counts = |name: &str| VARIABLES.iter().any(|it| name.starts_with(it)) && !PATH_VARIABLES.contains(&name);
        let variables =
            std::env::vars_os().filter(|(name, value)| counts(&name.to_string_lossy()) && !value.is_empty());
        Some(Self { files, environment: hash_of((compilers, variables.collect::<BTreeSet<_>>())) })
    }

    /// A hash of all that the results of a part depend on. Its load and its time limit do not count.
    pub fn state_of(&self, part: &Part, workspace: &Workspace) -> u64 {
        let files: Vec<_> = self.inputs_of(part, workspace).iter().map(|file| (&file.path, file.content)).collect();
        hash_of((files, self.environment, part.variables, part.wrapper, part.together, part.level))
    }

    /// Whether an input of the part was written between two snapshots, even if it has its former content again.
    pub fn was_edited_since(&self, earlier: &Self, part: &Part, workspace: &Workspace) -> bool {
        self.inputs_of(part, workspace) != earlier.inputs_of(part, workspace)
    }

    fn inputs_of(&self, part: &Part, workspace: &Workspace) -> Vec<&SeenFile> {
        let inputs = Inputs::of(part, workspace);
        self.files.iter().filter(|file| inputs.contains(&file.path)).collect()
    }
}
