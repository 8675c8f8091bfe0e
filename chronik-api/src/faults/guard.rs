//! Refuses `--faults` where the broker may be one that matters. Everyone who can connect to it can make it lose requests.

use crate::config::{Config, Listener, is_loopback};
use chronik_node::assemble::state_files;
use chronik_replicas::engines::state_files::FOR_TESTS;
use std::path::PathBuf;
use std::{fs, io};

/// Why a broker may not run with `--faults`.
#[derive(Debug, thiserror::Error)]
pub enum GuardError {
    #[error(
        "--faults cannot be used with authorization.enabled = true: its HTTP requests come before any login, so every client could \
         disturb the others. Leave out one of the two"
    )]
    Authorization,
    #[error("--faults needs a listener without TLS and SASL for its HTTP requests. Add one to kafka.listeners")]
    NoPlainListener,
    #[error(
        "--faults is only for clusters on one machine, but {key} has {address}. `chronik dev --faults` runs such a cluster"
    )]
    BeyondLoopback { key: &'static str, address: String },
    #[error(
        "--faults cannot be used with the data in {0}, which was first used without it. Choose an empty directory with --set \
         node.data_dir=…, or add --set storage.engine=memory"
    )]
    OtherData(String),
    #[error("{path} cannot be written")]
    Marker { path: PathBuf, source: io::Error },
}

/// Checks the configuration and the data directory, and marks a new directory.
pub fn check(config: &Config) -> Result<(), GuardError> {
    if config.authorization.enabled {
        return Err(GuardError::Authorization);
    }
    let listeners = config.listeners();
    if !listeners.iter().any(Listener::is_plain) {
        return Err(GuardError::NoPlainListener);
    }
    if config.is_cluster() {
        if let Some(voter) = config.cluster.voters.0.iter().find(|it| !is_loopback(&it.address.host)) {
            return Err(GuardError::BeyondLoopback { key: "cluster.voters", address: voter.to_string() });
        }
        if let Some(listener) = listeners.iter().find(|listener| !listener.listen.is_loopback()) {
            return Err(GuardError::BeyondLoopback { key: "kafka.listen", address: listener.listen.to_string() });
        }
    }
    claim_directory(config)
}

/// Marks a new data directory as one for tests, and refuses one with other data.
pub fn claim_directory(config: &Config) -> Result<(), GuardError> {
    if !config.has_data_dir() {
        return Ok(());
    }
    let directory = &config.node.data_dir;
    let path = directory.join(FOR_TESTS);
    if path.exists() {
        return Ok(());
    }
    // A new file system has `lost+found`.
    let is_data =
        |entry: fs::DirEntry| entry.file_name() != "lost+found" && entry.path() != state_files::draft_of(&path);
    if fs::read_dir(directory).into_iter().flatten().flatten().any(is_data) {
        return Err(GuardError::OtherData(directory.display().to_string()));
    }
    let text = "This directory was first used with `chronik serve --faults`.\n";
    let written = fs::create_dir_all(directory).and_then(|()| state_files::replace(&path, text.as_bytes()));
    written.map_err(|source| GuardError::Marker { path, source })
}
