//! What only Linux can check. On other systems these rules are reported as not checked, and never as kept.

use crate::judge::skip;
use crate::rules::Needs;
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

const IS_LINUX: bool = cfg!(all(target_os = "linux", not(feature = "portable")));

/// Why this system cannot give a rule what it needs.
pub fn lacks(needs: Needs) -> Option<&'static str> {
    match needs {
        _ if IS_LINUX => None,
        Needs::Device | Needs::PowerCut => Some("it needs Linux, to mount a device in a namespace of its own"),
        Needs::SlowDisk => Some("it needs Linux, to make syncs slow or fail"),
        _ => None,
    }
}

/// Ends a rule as not checked if this system has no `/proc`. The functions below then report nothing, except open files.
pub fn skip_if_hidden(what: &str) {
    if !IS_LINUX {
        skip(format!("it needs Linux, to see {what}"));
    }
}

/// The fields of a `status` file in `/proc`.
pub fn status(of: &Path) -> BTreeMap<String, String> {
    let text = fs::read_to_string(of.join("status")).unwrap_or_default();
    text.lines().filter_map(|line| line.split_once(':')).map(|(name, is)| (name.into(), is.trim().into())).collect()
}

pub fn own_status() -> BTreeMap<String, String> {
    if IS_LINUX { status(Path::new("/proc/self")) } else { BTreeMap::new() }
}

pub fn threads() -> Vec<PathBuf> {
    let Some(Ok(entries)) = IS_LINUX.then(|| fs::read_dir("/proc/self/task")) else { return Vec::new() };
    entries.filter_map(|entry| Some(entry.ok()?.path())).collect()
}

/// The ids of the child processes.
pub fn children() -> String {
    let ids: String = threads().iter().filter_map(|task| fs::read_to_string(task.join("children")).ok()).collect();
    ids.trim().to_owned()
}

pub fn open_files() -> usize {
    fs::read_dir(if IS_LINUX { "/proc/self/fd" } else { "/dev/fd" }).map_or(0, Iterator::count)
}
