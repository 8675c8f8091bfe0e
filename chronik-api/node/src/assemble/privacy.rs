//! Keeps the other users of the machine from reading records and the hashes of passwords. The group keeps its rights, since
//! Kubernetes gives a pod its volumes through one.

use super::LOGS_DIRECTORY;
use chronik_config::Config;
use chronik_replicas::engines::state_files::{OTHER_FILES, STATE_FILES};
use rustix::fs::Mode;
use std::fs::{self, Metadata, Permissions};
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

const OF_OTHERS: u32 = 0o007;
const OTHERS_READ: u32 = 0o004;
const OTHERS_SEARCH: u32 = 0o001;
const STICKY: u32 = 0o1000;
/// The entries of a data directory that have records, names or hashes.
const WITH_CONTENT: [&str; 6] = [LOGS_DIRECTORY, "metadata", "plugin", "plugins", "removed-records", "shadows"];
/// What else a data directory has, besides the small files.
const FURTHER: [&str; 8] = [
    "audit.log",
    "disks.reserve",
    "kerberos-replay-cache",
    "lost+found",
    "metadata.reserve",
    "plugin.owner",
    "plugin.pid",
    "remote-cache",
];

/// Gives other users no right on what this process and its children create. Call it before any thread starts.
pub fn restrict_umask() {
    let others = Mode::from_raw_mode(OF_OTHERS as _);
    rustix::process::umask(rustix::process::umask(others) | others);
}

fn directories(config: &Config) -> Vec<PathBuf> {
    let in_data_dir = WITH_CONTENT.iter().filter(|_| config.has_data_dir()).map(|name| config.node.data_dir.join(name));
    in_data_dir.chain(config.further_disks().into_iter().map(|disk| disk.join(LOGS_DIRECTORY))).collect()
}

/// Whether the directory has nothing of others. `node.data_dir` may also be a home or `/tmp`, whose rights must stay.
fn is_exclusive(data_dir: &Path) -> bool {
    let is_own = |name: &str| [STATE_FILES, OTHER_FILES, &WITH_CONTENT, &FURTHER].concat().contains(&name);
    let has_only_own = |mut entries: fs::ReadDir| {
        entries.all(|entry| entry.is_ok_and(|entry| entry.file_name().to_str().is_some_and(is_own)))
    };
    fs::metadata(data_dir).is_ok_and(|it| it.mode() & STICKY == 0) && fs::read_dir(data_dir).is_ok_and(has_only_own)
}

/// Closes the directories that this user owns. [`open_directories`] finds those that stay open.
pub fn close(config: &Config) {
    let data_dir = Some(config.node.data_dir.clone()).filter(|path| config.has_data_dir() && is_exclusive(path));
    for path in directories(config).into_iter().chain(data_dir) {
        let is_own = |found: &Metadata| found.is_dir() && found.uid() == rustix::process::geteuid().as_raw();
        if let Some(found) = fs::metadata(&path).ok().filter(|found| is_own(found) && found.mode() & OF_OTHERS != 0) {
            let _the_status_names_it = fs::set_permissions(&path, Permissions::from_mode(found.mode() & !OF_OTHERS));
        }
    }
}

/// Whether other users can reach this path, and enter or read it.
fn is_open(path: &Path) -> bool {
    let allows = |path: &Path| {
        fs::metadata(path).is_ok_and(|it| it.mode() & if it.is_dir() { OTHERS_SEARCH } else { OTHERS_READ } != 0)
    };
    fs::canonicalize(path).is_ok_and(|path| path.ancestors().all(allows))
}

/// The directories in which other users can read records. It blocks.
pub fn open_directories(config: &Config) -> Vec<String> {
    let store = config.remote.url.as_deref().and_then(|url| url.strip_prefix("file://")).map(PathBuf::from);
    // New objects are private, so only earlier ones count.
    let has_open_object =
        |root: &PathBuf| fs::read_dir(root).into_iter().flatten().flatten().any(|it| is_open(&it.path()));
    let open = directories(config).into_iter().filter(|path| is_open(path)).chain(store.filter(has_open_object));
    open.map(|path| chronik_replicas::metadata::settings::absolute(&path)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_start_closes_its_directories_and_leaves_one_that_it_shares() {
        let home = tempfile::tempdir().expect("a directory");
        let mut config = Config::default();
        config.node.data_dir = home.path().join("data");
        config.remote.url = Some(format!("file://{}/store", home.path().display()));
        let mode = |name: &str| fs::metadata(home.path().join(name)).expect("it exists").mode() & 0o7777;
        for name in ["", "data", "data/logs", "data/photos", "store", "store/cluster"] {
            fs::create_dir_all(home.path().join(name)).expect("created");
            fs::set_permissions(home.path().join(name), Permissions::from_mode(0o2775)).expect("it is ours");
        }
        let open = |names: &[&str]| {
            let paths = names.iter().filter(|_| is_open(home.path())).map(|name| home.path().join(name));
            assert_eq!(open_directories(&config), Vec::from_iter(paths.map(|path| path.display().to_string())));
        };
        open(&["data/logs", "store"]);
        close(&config);
        assert_eq!(["data", "data/logs", "data/photos", "store"].map(mode), [0o2775, 0o2770, 0o2775, 0o2775]);
        open(&["store"]);
        fs::remove_dir(home.path().join("data/photos")).expect("it is empty");
        close(&config);
        assert_eq!(mode("data"), 0o2770);
    }
}
