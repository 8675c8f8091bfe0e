//! The test write to the data directory, and the refusal of a start if that is full.
//! [`chronik_replicas::partitions::data_directory`] decides what follows from a test.

use super::ServeError;
use crate::config::Config;
use chronik_core::ids::NodeId;
use chronik_core::problems::{Refused, Remedy};
use chronik_core::wal::WalEngine;
use chronik_kafka::broker::Broker;
use chronik_node::assemble::pinned::check_is_same;
use chronik_replicas::metadata::settings::absolute;
use chronik_replicas::partitions::data_directory;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

/// A test that passes removes it.
const FILE: &str = "test-write";

/// The registration has a record for each partition. The engine lets it use half of the free space.
const PARTITIONS_PER_MIB: usize = 4096;

/// Why a single broker does not start whose metadata has refused a write. `None` if the data directory has free space.
pub(super) fn lacks_space(config: &Config, engine: &dyn WalEngine, partitions: usize) -> Option<ServeError> {
    let free = engine.usage().device_free_bytes.filter(|_| config.has_data_dir())?;
    let needed_mib = 1 + (partitions / PARTITIONS_PER_MIB) as u64;
    if free >= needed_mib << 20 {
        return None;
    }
    let directory = absolute(&config.node.data_dir);
    let why = format!(
        "its data directory {directory} is full: {} KiB are free, and a start needs {needed_mib} MiB for the metadata",
        free >> 10
    );
    let advice = "Free up that space on its file system: enlarge it, or move files of other programs away. Then start the broker, \
                  which can delete topics and records.";
    let remedy = Remedy::MakeRoom { node: NodeId(config.node.id), advice: advice.into() };
    Some(ServeError::DataDirectory(Refused::new(why, [remedy])))
}

/// Returns when the data directory has failed. Never returns for a broker without one.
pub(super) async fn until_failed(broker: Arc<Broker>) -> ServeError {
    let config = &broker.config;
    if !config.has_data_dir() {
        return std::future::pending().await;
    }
    let directory = absolute(&config.node.data_dir);
    let (path, first) = (PathBuf::from(&directory), OnceLock::new());
    let pause = config.storage.disk_timeout_ms.duration();
    let engines = broker.replicas.partitions.engines().clone();
    let reserved_bytes = config.storage.segment.free_bytes_min.as_u64();
    let recorded_test = move || engines.test_data_directory(reserved_bytes, || test(&path, &first));
    let why = data_directory::watch(broker.replicas.partitions.clone(), pause, Arc::new(recorded_test)).await;
    let why = format!("its data directory {directory} cannot be written: {why}");
    ServeError::DataDirectory(Refused::new(why, [Remedy::MountDataDirectory]))
}

/// `first` keeps the directory of the first test open, so that no other one gets its inode.
fn test(directory: &Path, first: &OnceLock<File>) -> io::Result<()> {
    let present = File::open(directory)?;
    check_is_same(directory, first.get_or_init(|| present))?;
    let path = directory.join(FILE);
    let mut file = File::create(&path)?;
    // Some file systems store a smaller file without a block.
    file.write_all(&[0; 4096])?;
    file.sync_data()?;
    drop(file);
    fs::remove_file(path)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_test_leaves_no_file_and_writes_nothing_to_another_directory() {
        let home = tempfile::tempdir().expect("a directory");
        let (data, away, first) = (home.path().join("data"), home.path().join("away"), OnceLock::new());
        fs::create_dir(&data).expect("created");
        test(&data, &first).expect("it works");
        fs::rename(&data, &away).and_then(|()| fs::create_dir(&data)).expect("exchanged");
        assert!(test(&data, &first).is_err_and(|why| why.to_string().contains("unmounted")));
        assert!([data, away].iter().all(|it| fs::read_dir(it).expect("it exists").next().is_none()));
    }
}
