//! What a start would find on the disks of `storage.disks`.

use super::Finding;
use crate::config::Config;
use chronik_core::disks::DiskState;
use chronik_node::assemble::disks::{examine, without_second_names};
use chronik_replicas::engines::disks::Examined;
use chronik_storage_segment::disk::HostDisk;
use rustix::fs::Access;
use std::collections::BTreeMap;
use std::path::Path;

/// A node starts without a disk that it cannot use, so that is only a warning.
pub(super) fn check(config: &Config) -> Vec<Finding> {
    let finding = |what, is_problem| Finding { key: "storage.disks".into(), what, is_problem };
    let disks = match examine(config) {
        Ok(disks) => disks,
        Err(why) => return vec![finding(format!("cannot be used: {why}"), true)],
    };
    let data_dir = config.node.data_dir.as_path();
    let mut first_on = BTreeMap::from_iter(file_system(data_dir).map(|id| (id, data_dir)));
    let (_, second_names) = without_second_names(config);
    let mut found = Vec::from_iter(second_names.iter().map(|name| finding(name.to_string(), false)));
    for Examined { path, state, is_new, why, .. } in &disks {
        let shown = path.display();
        if *state == DiskState::Unlisted {
            let what = format!(
                "lacks {shown}, which has replicas. They are offline after a start. Add it again, and run `chronik disk drain` first"
            );
            found.push(finding(what, false));
            continue;
        }
        if !is_new && *state != DiskState::Online {
            found.push(finding(format!("has {shown}, which the node does not use: {why}"), false));
            continue;
        }
        if let Err(why) = rustix::fs::access(existing(path), Access::WRITE_OK) {
            found.push(finding(format!("has {shown}, where the broker's user cannot write: {why}"), true));
        }
        let first = file_system(path).map(|id| *first_on.entry(id).or_insert(path));
        if let Some(first) = first.filter(|first| first != path) {
            let what = format!(
                "has {shown}, which is on the same file system as {}: they fill and fail together. Is its disk mounted?",
                first.display()
            );
            found.push(finding(what, false));
        }
    }
    found
}

/// The directory itself, or the one in which a start would create it.
pub(super) fn existing(path: &Path) -> &Path {
    path.ancestors().find(|it| it.exists()).unwrap_or(Path::new("."))
}

fn file_system(path: &Path) -> Option<u64> {
    HostDisk::filesystem_of(existing(path))
}
