//! The plug-in that is checked, and how this program is started again to check one rule.

pub use chronik_base::causes::with_causes as whole;
use chronik_base::wal::WalEngine;
use chronik_conformance::wal::Directory;
use chronik_plugin_host::{HostMinor, PluginEngine, PluginOptions, StartError};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The deadline for calls. It is longer than any call of a rule takes on a slow machine.
const CALL_TIMEOUT: Duration = Duration::from_secs(20);
/// The same for lifecycle calls on a large store. An engine that starts may replay tens of thousands of runs.
const LARGE_STORE_TIMEOUT: Duration = Duration::from_secs(120);

/// Whether the rule that this process checks has large stores.
static HAS_LARGE_STORES: AtomicBool = AtomicBool::new(false);

/// Gives the lifecycle calls of all engines that this process starts from now on more time.
pub(crate) fn expect_large_stores() {
    HAS_LARGE_STORES.store(true, Ordering::Relaxed);
}

/// A plug-in and its engines' options.
#[derive(Clone, Debug)]
pub struct Subject {
    /// An absolute path.
    pub library: PathBuf,
    /// A JSON object.
    pub options: String,
}

impl Subject {
    /// Starts an engine on a directory.
    ///
    /// # Errors
    /// As for a broker that uses the plug-in.
    pub fn start(&self, directory: &Path) -> Result<PluginEngine, StartError> {
        self.start_by(HostMinor::Own, directory)
    }

    /// Like [`Self::start`], with a host that emulates another minor version.
    ///
    /// # Errors
    /// As for [`Self::start`].
    pub fn start_by(&self, minor: HostMinor, directory: &Path) -> Result<PluginEngine, StartError> {
        PluginEngine::start(PluginOptions {
            options: self.options.clone(),
            lifecycle_timeout: if HAS_LARGE_STORES.load(Ordering::Relaxed) {
                LARGE_STORE_TIMEOUT
            } else {
                CALL_TIMEOUT
            },
            call_timeout: CALL_TIMEOUT,
            minor,
            ..PluginOptions::new(self.library.clone(), directory.to_owned())
        })
    }

    /// A store for the conformance suite. It panics with a message if the engine does not start.
    pub(crate) fn store(&self) -> Directory {
        let subject = self.clone();
        Directory::new(move |directory| -> Arc<dyn WalEngine> {
            Arc::new(
                subject.start(directory).unwrap_or_else(|error| panic!("the engine does not start: {}", whole(&error))),
            )
        })
    }
}

/// The kind of device that a process needs to mount in a private mount namespace. The mount ends with the process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Apart {
    /// A device in memory. Any user may mount one in a user namespace.
    Memory,
    /// A disk in an image file. Only root may mount one.
    Disk,
}

impl Apart {
    /// The reason if a process may not mount it.
    pub fn is_missing(self) -> &'static str {
        match self {
            Apart::Memory => "this user may not mount a device of limited size in a namespace of its own; root may",
            Apart::Disk => "this user may not mount a disk image, on which a power failure can be simulated; root may",
        }
    }

    fn arguments(self) -> &'static [&'static str] {
        match self {
            Apart::Memory => &["--user", "--map-root-user", "--mount", "--"],
            Apart::Disk => &["--mount", "--"],
        }
    }
}

/// Whether this user may mount such a device.
pub(crate) fn may_mount(apart: Apart) -> bool {
    let Ok(scratch) = tempfile::tempdir() else { return false };
    let mount: &[&str] = match apart {
        Apart::Memory => &["mount", "-t", "tmpfs", "-o", "size=64k", "chronik-may-mount"],
        Apart::Disk => {
            &["sh", "-ec", "truncate -s 16M $0/image; mkfs.ext4 -q -F $0/image; mount -t ext4 -o loop $0/image $0"]
        }
    };
    let mounted = Command::new("unshare").args(apart.arguments()).args(mount).arg(scratch.path()).output();
    mounted.is_ok_and(|output| output.status.success())
}

/// The command line that starts this program again, to check one rule or to run a writer.
#[derive(Clone, Debug)]
pub struct Again {
    pub program: PathBuf,
    /// The arguments before the part.
    pub arguments: Vec<OsString>,
}

impl Again {
    pub(crate) fn command(&self, part: &str) -> Command {
        let mut command = Command::new(&self.program);
        command.args(&self.arguments).arg(part);
        command
    }

    /// The same in a private mount namespace.
    pub(crate) fn apart(&self, apart: Apart, part: &str) -> Command {
        self.through("unshare", apart.arguments(), part)
    }

    /// The same with a limit on the size of files. A write beyond it fails without the signal that would end the
    /// process. This uses a shell, which sets the limit before it executes the program.
    pub(crate) fn limited(&self, part: &str, file_blocks: u32) -> Command {
        self.through("sh", &["-c", &format!("trap '' XFSZ; ulimit -f {file_blocks}; exec \"$@\""), "sh"], part)
    }

    fn through(&self, starter: &str, arguments: &[&str], part: &str) -> Command {
        let mut command = Command::new(starter);
        command.args(arguments).arg(&self.program).args(&self.arguments).arg(part);
        command
    }
}
