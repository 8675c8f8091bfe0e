//! The commit that the executable is built from.
//!
//! With a build script, cargo would compile the whole package and its tests again after each commit. With this macro, only
//! the program that calls it depends on git's files.

use proc_macro::TokenStream;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Expands to an `Option<&str>`: the variable `CHRONIK_COMMIT` of the build, or else the commit that is checked out.
#[proc_macro]
pub fn commit(_no_arguments: TokenStream) -> TokenStream {
    let package = PathBuf::from(std::env::var_os("CARGO_MANIFEST_DIR").unwrap_or_default());
    let mut files = Files::default();
    // A package that `cargo vendor` has copied has another name, and lies in the repository of another project.
    let root = package.parent().filter(|_| package.ends_with("chronik-api"));
    let commit = root.and_then(|root| checked_out(root, &mut files));
    // Cargo watches included files. Their bytes are unused, so they do not get into the program.
    let watched: String = files.0.iter().map(|file| format!("const _: &[u8] = include_bytes!({file:?});")).collect();
    let code = format!("{{ {watched} option_env!(\"CHRONIK_COMMIT\").or({commit:?}) }}");
    code.parse().expect("Debug prints strings as literals")
}

/// The files that were read. One of them changes or disappears when the commit changes.
#[derive(Default)]
struct Files(Vec<String>);

impl Files {
    fn read(&mut self, path: PathBuf) -> Option<String> {
        let content = fs::read(&path).ok()?;
        self.0.push(path.to_str()?.to_owned());
        Some(String::from_utf8_lossy(&content).trim().to_owned())
    }
}

/// The commit of the repository at `root`. A repository further up belongs to another project.
fn checked_out(root: &Path, files: &mut Files) -> Option<String> {
    // In a worktree or a submodule, `.git` is a file that names the directory.
    let own = match files.read(root.join(".git")) {
        Some(link) => root.join(link.strip_prefix("gitdir: ")?),
        None => root.join(".git"),
    };
    let common = own.join(files.read(own.join("commondir")).unwrap_or_default());
    let head = files.read(own.join("HEAD"))?;
    let commit = if files.read(common.join("reftable/tables.list")).is_some() {
        // The references have a binary format. A worktree has further tables of its own.
        files.read(own.join("reftable/tables.list"));
        let said = Command::new("git").arg("--git-dir").arg(&own).args(["rev-parse", "HEAD"]).output().ok()?;
        String::from_utf8_lossy(&said.stdout).trim().to_owned()
    } else if let Some(branch) = head.strip_prefix("ref: ") {
        files.read(common.join(branch)).or_else(|| {
            // The next commit creates the file of the branch, but only existing files can be watched. Without a log, the
            // commit is left out, because it could become wrong.
            files.read(own.join("logs/HEAD"))?;
            let packed = files.read(common.join("packed-refs"))?;
            packed.lines().find_map(|line| line.strip_suffix(branch)?.strip_suffix(' ')).map(str::to_owned)
        })?
    } else {
        head
    };
    (commit.len() >= 40 && commit.bytes().all(|byte| byte.is_ascii_hexdigit())).then_some(commit)
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "0123456789abcdef0123456789abcdef01234567";
    const HEAD: (&str, &str) = ("source/.git/HEAD", "ref: refs/heads/main");

    /// The commit of the directory `source` among these files, and the number of watched files.
    fn found(contents: &[(&str, &str)]) -> (Option<String>, usize) {
        // With `tempfile`, cargo would compile that crate and its dependencies once more, for macros.
        let name = format!("chronik-commit-{}-{:?}", std::process::id(), std::thread::current().id());
        let home = std::env::temp_dir().join(name);
        for (name, content) in contents {
            let path = home.join(name);
            fs::create_dir_all(path.parent().expect("it has one")).expect("created");
            fs::write(path, format!("{content}\n")).expect("written");
        }
        let mut files = Files::default();
        let commit = checked_out(&home.join("source"), &mut files);
        fs::remove_dir_all(home).expect("removed");
        (commit, files.0.len())
    }

    #[test]
    fn a_branch_a_detached_head_and_a_worktree_are_read_and_watched() {
        assert_eq!(found(&[HEAD, ("source/.git/refs/heads/main", ID)]), (Some(ID.into()), 2));
        assert_eq!(found(&[(HEAD.0, ID)]), (Some(ID.into()), 1));
        let worktree = [
            ("source/.git", "gitdir: ../first/.git/worktrees/source"),
            ("first/.git/worktrees/source/commondir", "../.."),
            ("first/.git/worktrees/source/HEAD", HEAD.1),
            ("first/.git/refs/heads/main", ID),
        ];
        assert_eq!(found(&worktree), (Some(ID.into()), 4));
    }

    #[test]
    fn a_packed_branch_is_used_only_if_its_next_commit_is_noticed() {
        let packed = format!("{} refs/heads/main-2\n{ID} refs/heads/main", "f".repeat(40));
        let files = [HEAD, ("source/.git/packed-refs", &packed), ("source/.git/logs/HEAD", "")];
        assert_eq!(found(&files), (Some(ID.into()), 3));
        assert_eq!(found(&files[..2]).0, None);
    }

    #[test]
    fn an_archive_in_another_repository_and_an_empty_or_damaged_one_have_no_commit() {
        assert_eq!(found(&[(".git/HEAD", ID), ("source/Cargo.toml", "")]), (None, 0));
        assert_eq!(found(&[HEAD]).0, None);
        assert_eq!(found(&[(HEAD.0, "damaged")]).0, None);
    }
}
