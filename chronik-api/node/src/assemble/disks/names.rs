//! Finds the paths of `storage.disks` that lead to one directory, through links or further mounts.

use super::{IDENTITY_FILE, LOGS_DIRECTORY, StateFileDirectory, on_each};
use chronik_config::Config;
use chronik_core::disks::names::{Listed, Name, first_names};
use chronik_replicas::engines::disks::past;
use chronik_replicas::metadata::settings::absolute;
use std::fmt;
use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

/// As in the kernel. More are a loop.
const LINKS_MAX: usize = 40;

/// A directory, which need not exist yet.
#[derive(PartialEq)]
struct Location {
    /// The device and the inode of the directory, or of its nearest ancestor that exists.
    existing: (u64, u64),
    below: PathBuf,
}

/// It may block. `None` if the path cannot be followed.
fn locate(path: &Path) -> Option<Location> {
    let mut path = path.to_owned();
    for _ in 0..LINKS_MAX {
        let nearest = path.ancestors().find(|it| it.symlink_metadata().is_ok())?;
        let below = path.strip_prefix(nearest).ok()?.to_owned();
        if let Ok(found) = nearest.metadata() {
            return Some(Location { existing: (found.dev(), found.ino()), below });
        }
        // The start may create the target of this link.
        path = nearest.parent()?.join(fs::read_link(nearest).ok()?).join(below).components().collect();
    }
    None
}

/// A path that the node ignores.
pub struct SecondName {
    path: PathBuf,
    first: PathBuf,
}

/// It continues a sentence that begins with `storage.disks`.
impl fmt::Display for SecondName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (path, first) = (self.path.display(), self.first.display());
        write!(f, "has {path}, which is a second name of {first}. The node uses only {first}: list only that path")
    }
}

/// The configuration in which each directory has one name, and the names that were left out. A second name of the data directory
/// lets that take replicas. A disk that does not answer in time keeps its name.
pub fn without_second_names(config: &Config) -> (Config, Vec<SecondName>) {
    let mut resolved = config.clone();
    let further = config.further_disks();
    if further.is_empty() {
        return (resolved, Vec::new());
    }
    let data_dir = PathBuf::from(absolute(&config.node.data_dir));
    let Some(mut used) = past::used_paths(&StateFileDirectory(data_dir.clone())) else { return (resolved, Vec::new()) };
    if let Some(mistaken) = mistaken_disk(config) {
        used.remove(&mistaken);
    }
    let data_location = locate(&data_dir);
    let locations = on_each(further.clone(), super::short_limit(config), |path| locate(&path));
    let listed = further.iter().zip(locations).map(|(path, location)| Listed {
        location: location.flatten(),
        has_had_disk: used.contains(&path.display().to_string()),
    });
    let mut second_names = Vec::new();
    for (path, first) in further.iter().zip(first_names(data_location, &Vec::from_iter(listed))) {
        let first = match first {
            Name::Own => continue,
            Name::OfDataDirectory => data_dir.clone(),
            Name::Of(at) => further[at].clone(),
        };
        let disks = &mut resolved.storage.disks.0;
        disks.retain(|other| other != path);
        if !disks.contains(&first) {
            disks.insert(0, first.clone());
        }
        second_names.push(SecondName { path: path.clone(), first });
    }
    (resolved, second_names)
}

fn identity_file(config: &Config) -> PathBuf {
    config.node.data_dir.join(LOGS_DIRECTORY).join(IDENTITY_FILE)
}

/// Release 0.4.0 took a second name of the data directory for a further disk, and wrote an identity there. Returns that name.
fn mistaken_disk(config: &Config) -> Option<String> {
    let identity = fs::read(identity_file(config)).ok()?;
    past::unused_disk(&StateFileDirectory(config.node.data_dir.clone()), identity).map(|disk| disk.path)
}

/// Refuses a further disk that is mounted in the place of the data directory.
pub(super) fn check_data_dir(config: &Config) -> Result<(), String> {
    if identity_file(config).exists() && mistaken_disk(config).is_none() {
        return Err(format!(
            "{} has {LOGS_DIRECTORY}/{IDENTITY_FILE}, so it is a further disk and has no metadata. Mount the data directory \
             there, or correct node.data_dir",
            config.node.data_dir.display()
        ));
    }
    Ok(())
}

/// Undoes what [`mistaken_disk`] describes. The caller has locked the data directory. After a crash or a failure between the two
/// steps, the status names an unlisted disk without replicas.
pub fn forget_mistaken_disk(config: &Config) {
    let (file, state_files) = (identity_file(config), StateFileDirectory(config.node.data_dir.clone()));
    let Some(disk) = fs::read(&file).ok().and_then(|identity| past::unused_disk(&state_files, identity)) else {
        return;
    };
    match crate::assemble::state_files::remove(&file).and_then(|()| past::forget(&state_files, disk.number)) {
        Ok(()) => tracing::info!(path = disk.path, "the data directory no longer counts as a further disk, too"),
        Err(why) => tracing::warn!(path = disk.path, "the data directory still counts as a further disk, too: {why}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::fs::symlink;

    #[test]
    fn links_are_followed_also_to_directories_that_do_not_exist_yet() {
        let home = tempfile::tempdir().expect("a directory");
        let at = |name: &str| home.path().join(name);
        fs::create_dir(at("real")).expect("created");
        for (link, target) in [("link", "real"), ("early", "link/new"), ("loop", "loop")] {
            symlink(target, at(link)).expect("linked");
        }
        let is_same = |one, other| locate(&at(one)).is_some() && locate(&at(one)) == locate(&at(other));
        assert!(is_same("real", "link") && is_same("real", "real/../link"));
        assert!(is_same("real/new", "link/new") && is_same("real/new", "early"));
        assert!(!is_same("real", "real/new") && !is_same("real/new", "real/other") && !is_same("loop", "loop"));
    }
}
