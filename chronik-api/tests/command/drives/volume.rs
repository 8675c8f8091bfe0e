//! A real file system on a [`Drive`].
//!
//! All mounts are in a namespace of their own, so they end with the test, also if it is killed. The test's process stays outside:
//! it serves the drive, and could never end if it waited for that drive itself.

use super::drive::{DRIVE_BYTES, Drive};
use super::{WAIT, fuse};
use crate::executable::Run;
use chronik_kit::broker::Process;
use std::ffi::OsStr;
use std::fs::{self, File};
use std::io::Read;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard};
use tempfile::TempDir;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileSystem {
    Ext4,
    Xfs,
    Btrfs,
    /// bindfs on ext4.
    Fuse,
}

pub struct Volume {
    kind: FileSystem,
    drive: Arc<Mutex<Drive>>,
    /// Keeps the namespace until its input ends.
    namespace: Child,
    bindfs: Option<Process>,
    home: TempDir,
}

impl Volume {
    pub fn new(kind: FileSystem) -> Self {
        Self::in_namespace(kind, Command::new("unshare"))
    }

    /// A further volume. Its commands also see this one, and all that this one sees.
    pub fn and_another(&self) -> Self {
        Self::in_namespace(self.kind, self.command("unshare"))
    }

    fn in_namespace(kind: FileSystem, mut unshare: Command) -> Self {
        let home = tempfile::tempdir().expect("a directory");
        let at = |name| home.path().join(name);
        let image = File::create_new(at("image")).expect("a file");
        image.set_len(DRIVE_BYTES).expect("it grows");
        let mkfs: &[&str] = match kind {
            FileSystem::Ext4 | FileSystem::Fuse => &["mkfs.ext4", "-b4096", "-Elazy_itable_init=0"],
            FileSystem::Xfs => &["mkfs.xfs"],
            FileSystem::Btrfs => &["mkfs.btrfs"],
        };
        Command::new(mkfs[0]).args(&mkfs[1..]).arg(at("image")).run().ok();
        fs::write(at("drive"), "").expect("a file");
        fs::create_dir(at("mounted")).and_then(|()| fs::create_dir(at("bound"))).expect("two directories");

        unshare.args(["--mount", "sh", "-c", "echo && exec cat"]).stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut namespace = unshare.spawn().expect("unshare is installed");
        namespace.stdout.as_mut().expect("it is piped").read_exact(&mut [0]).expect("root may create a namespace");
        let drive = Arc::new(Mutex::new(Drive::new(image)));
        let mut volume = Self { kind, drive: drive.clone(), namespace, bindfs: None, home };

        let device = File::options().read(true).write(true).open("/dev/fuse").expect("the kernel has FUSE");
        let served = device.try_clone().expect("a descriptor");
        std::thread::spawn(move || fuse::serve(&served, &drive));
        let options = "-ofd=0,rootmode=100000,user_id=0,group_id=0,allow_other";
        volume
            .command("mount")
            .args(["-i", "-tfuse", options, "drive"])
            .arg(volume.at("drive"))
            .stdin(device)
            .run()
            .ok();
        volume.mount();
        volume
    }

    /// A directory beside the drive.
    pub fn home(&self) -> &Path {
        self.home.path()
    }

    fn at(&self, name: &str) -> PathBuf {
        self.home().join(name)
    }

    /// Where a [`Self::command`] finds the file system.
    pub fn root(&self) -> PathBuf {
        self.at(if self.kind == FileSystem::Fuse { "bound" } else { "mounted" })
    }

    pub fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new("nsenter");
        command.args(["--mount", "--target", &self.namespace.id().to_string()]).arg(program);
        command
    }

    pub fn has_file(&self, path: &Path) -> bool {
        self.command("test").arg("-s").arg(path).status().expect("it runs").success()
    }

    pub fn drive(&self) -> MutexGuard<'_, Drive> {
        self.drive.lock().expect("no panic")
    }

    fn mount(&mut self) {
        self.command("mount").arg("-oloop").args([self.at("drive"), self.at("mounted")]).run().ok();
        if self.kind == FileSystem::Fuse {
            let mut bindfs = self.command("bindfs");
            bindfs.args(["-f", "--multithreaded"]).args([self.at("mounted"), self.root()]);
            self.bindfs = Some(Process::spawn(&mut bindfs).expect("it starts"));
            let is_mounted =
                || self.command("mountpoint").arg("-q").arg(self.root()).status().expect("it runs").success();
            WAIT.until("bindfs is mounted", is_mounted);
        }
    }

    /// Mounts what the drive has after a power cut. No process may use the volume.
    pub fn restart(&mut self) {
        if let Some(bindfs) = self.bindfs.take() {
            self.command("umount").arg(self.root()).run().ok();
            bindfs.kill();
        }
        self.command("umount").arg(self.at("mounted")).run().ok();
        self.drive().restore_power();
        self.mount();
    }
}

impl Drop for Volume {
    fn drop(&mut self) {
        self.bindfs = None;
        // This closes its input first.
        let _ = self.namespace.wait();
    }
}
