//! What the translation needs to know of the container.

use crate::platform;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

/// Variables of the images without the prefix `KAFKA_`. They are named in the log, since they have no effect.
const OTHER_VARIABLES: [&str; 5] = ["CLUSTER_ID", "HOSTNAME_COMMAND", "PORT_COMMAND", "BROKER_ID_COMMAND", "JMX_PORT"];

/// A container that was configured for an image of Kafka.
#[derive(Clone, Debug, Default)]
pub struct Container {
    /// Its environment variables for Kafka, with their values.
    pub variables: Vec<(String, String)>,
    pub host_name: String,
    /// The mount points of its file systems.
    pub mounts: Vec<PathBuf>,
    /// Whether one socket can accept both IPv6 and IPv4.
    pub has_dual_stack: bool,
}

impl Container {
    /// The container of this process.
    pub fn of_process() -> Self {
        let text = |os: std::ffi::OsString| os.to_string_lossy().into_owned();
        let all = std::env::vars_os().map(|(name, value)| (text(name), text(value)));
        let variables = all.filter(|(name, _)| name.starts_with("KAFKA_") || OTHER_VARIABLES.contains(&name.as_str()));
        Self {
            variables: variables.collect(),
            host_name: platform::host_name(),
            mounts: platform::mounts(),
            has_dual_stack: platform::has_dual_stack(),
        }
    }

    /// Whether a directory is in a volume. `/tmp` is none: a container with a read-only root gets a new one at each start.
    pub(super) fn is_mounted(&self, directory: &Path) -> bool {
        let mut volumes = self.mounts.iter().filter(|mount| !["/", "/tmp"].map(Path::new).contains(&mount.as_path()));
        volumes.any(|volume| directory.starts_with(volume))
    }

    /// Whether the directory is certainly missing, and its volume keeps this process from creating it. One that may exist can
    /// have replicas, so it stays a disk even while it cannot be written.
    pub(super) fn cannot_create(&self, directory: &Path) -> bool {
        let Err(why) = directory.symlink_metadata() else { return false };
        if !matches!(why.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) {
            return false;
        }
        let existing = directory.ancestors().find(|path| path.exists());
        existing.is_some_and(|path| self.is_mounted(path) && !platform::may_write_in(path))
    }
}
