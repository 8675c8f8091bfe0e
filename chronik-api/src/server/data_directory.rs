//! The test write to the data directory. [`chronik_host::partitions::data_directory`] decides what follows from it.

use super::ServeError;
use crate::assemble::pinned::check_is_same;
use chronik_core::problems::{Refused, Remedy};
use chronik_host::kafka::broker::Broker;
use chronik_host::metadata::settings::absolute;
use chronik_host::partitions::data_directory;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

/// A test that passes removes it.
const FILE: &str = "test-write";

/// Returns when the data directory has failed. Never returns for a broker without one.
pub(super) async fn until_failed(broker: Arc<Broker>) -> ServeError {
    let config = &broker.config;
    if !config.has_data_dir() {
        return std::future::pending().await;
    }
    let directory = absolute(&config.node.data_dir);
    let (path, first) = (PathBuf::from(&directory), OnceLock::new());
    let pause = config.storage.disk_timeout_ms.duration();
    let engines = broker.partitions.engines().clone();
    let reserved_bytes = config.storage.segment.free_bytes_min.as_u64();
    let noted_test = move || engines.test_data_directory(reserved_bytes, || test(&path, &first));
    let why = data_directory::watch(broker.partitions.clone(), pause, Arc::new(noted_test)).await;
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
