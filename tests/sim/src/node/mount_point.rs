//! A further disk of a node: a directory in which a disk is mounted or not, and what the node's process sees there.

use super::observed::Reporter;
use super::sized::{DiskSizes, SizedEngine};
use crate::disk::{Kind, SimDisk};
use crate::facts::Fact;
use crate::rt::Lanes;
use crate::single_faults::Setup;
use chronik_core::wal::WalEngine;
use chronik_replicas::engines::disks::{Directory, Folder, IDENTITY_FILE};
use chronik_replicas::engines::removed_files::RemovedFiles;
use chronik_runtime::lock;
use chronik_storage_segment::disk::{self, Disk, Durable};
use chronik_storage_segment::threads::{Job, Lane, Threads};
use chronik_storage_segment::{SegmentEngine, SegmentOptions};
use rustix::io::Errno;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const CALLS_FOR_NAMES: [Kind; 5] = [Kind::Open, Kind::Create, Kind::SyncDir, Kind::Rename, Kind::Remove];
const CALLS_FOR_OPEN_FILES: [Kind; 5] = [Kind::Read, Kind::Write, Kind::SetLen, Kind::SyncData, Kind::SyncFilesystem];
/// More than a disk's own file has.
const IDENTITY_BYTES_MAX: usize = 4 << 10;

/// What a mount point has.
#[derive(Clone, Debug, Default)]
pub struct Content {
    /// The node's configuration names it.
    pub is_configured: bool,
    pub mounted: Option<SimDisk>,
    /// The disk that belongs here, while it is not mounted.
    pub pulled: Option<SimDisk>,
    /// The node must not change what is mounted.
    pub is_protected: bool,
    /// The node's disk is gone for good. The one that belongs here is blank or an older copy, and needs an operator.
    pub is_lost: bool,
    fails: bool,
    hangs: bool,
    /// How often a disk was mounted here again.
    mounts: u64,
}

#[derive(Default)]
struct State {
    content: Content,
    /// Each starts a job that a hang has kept back.
    held: Vec<Box<dyn FnOnce() + Send>>,
}

/// Clones refer to the same mount point.
#[derive(Clone, Default)]
pub struct MountPoint(Arc<Mutex<State>>);

impl std::fmt::Debug for MountPoint {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.content().fmt(f)
    }
}

/// The path of a node's mount point with this index.
pub fn path_of(index: usize) -> String {
    format!("/disk-{}", index + 1)
}

fn fail_all_calls(disk: &SimDisk, fails: bool) {
    for kind in CALLS_FOR_NAMES.into_iter().chain(CALLS_FOR_OPEN_FILES) {
        if fails { disk.fail_as(kind, Errno::IO.raw_os_error()) } else { disk.fail(kind, None) }
    }
}

impl MountPoint {
    pub fn with_blank_disk(is_configured: bool) -> Self {
        Self::of(Content { is_configured, mounted: Some(SimDisk::default()), ..Content::default() })
    }

    fn of(content: Content) -> Self {
        if let Some(disk) = content.mounted.as_ref().filter(|_| content.fails) {
            fail_all_calls(disk, true);
        }
        Self(Arc::new(Mutex::new(State { content, held: Vec::new() })))
    }

    pub fn content(&self) -> Content {
        lock(&self.0).content.clone()
    }

    pub fn change(&self, change: impl FnOnce(&mut Content)) {
        change(&mut lock(&self.0).content);
    }

    /// The mounted disk, if the node may use it.
    pub fn own_disk(&self) -> Option<SimDisk> {
        let content = self.content();
        content.mounted.filter(|_| !content.is_protected)
    }

    pub fn works(&self) -> bool {
        let content = self.content();
        !content.fails && !content.hangs && self.own_disk().is_some_and(|disk| disk.works())
    }

    /// The same mount point for another process. `left` gives what that finds of the mounted disk. Faults continue.
    pub fn for_next_process(&self, left: impl FnOnce(&SimDisk) -> SimDisk) -> Self {
        let content = self.content();
        let mounted = content.mounted.as_ref().map(left);
        let pulled = content.pulled.as_ref().map(SimDisk::if_killed);
        Self::of(Content { mounted, pulled, ..content })
    }

    /// Lets all calls fail, or succeed again.
    pub fn set_fails(&self, fails: bool) {
        let content = &mut lock(&self.0).content;
        if let Some(disk) = content.mounted.as_ref().filter(|_| content.fails != fails) {
            fail_all_calls(disk, fails);
        }
        content.fails = fails;
    }

    /// Keeps all jobs for this disk from running, or lets them run.
    pub fn set_hangs(&self, hangs: bool) {
        self.change(|content| content.hangs = hangs);
        if !hangs {
            let held = std::mem::take(&mut lock(&self.0).held);
            held.into_iter().for_each(|start| start());
        }
    }

    /// Unmounts the node's disk while it is in use. `left` gives what remains of it.
    pub fn pull(&self, left: impl FnOnce(&SimDisk) -> SimDisk) {
        let Some(disk) = self.own_disk() else { return };
        self.set_fails(false);
        let pulled = left(&disk);
        pulled.set_failures(None);
        // The process keeps these handles.
        CALLS_FOR_NAMES.into_iter().for_each(|kind| disk.fail(kind, Some(io::ErrorKind::NotFound)));
        CALLS_FOR_OPEN_FILES.into_iter().for_each(|kind| disk.fail_as(kind, Errno::IO.raw_os_error()));
        self.change(|content| {
            content.mounted = None;
            content.pulled = Some(pulled);
            content.is_lost = false;
        });
        self.set_hangs(false);
    }

    /// Mounts another disk in the place of one that is pulled out.
    pub fn mount_wrong(&self, disk: SimDisk) {
        self.change(|content| {
            if content.pulled.is_some() {
                content.mounted = Some(disk);
                content.is_protected = true;
                content.mounts += 1;
            }
        });
    }

    /// Mounts the disk that belongs here, if it is pulled out.
    pub fn put_back(&self) {
        self.change(|content| {
            if let Some(disk) = content.pulled.take() {
                content.mounted = Some(disk);
                content.is_protected = content.is_lost;
                content.mounts += 1;
            }
        });
    }

    /// Ends all faults but the loss of the disk.
    pub fn mend(&self) {
        self.set_fails(false);
        self.set_hangs(false);
        self.put_back();
    }
}

/// Runs the jobs for one disk, unless that hangs.
pub struct DiskLanes {
    pub point: MountPoint,
    pub lanes: Arc<Lanes>,
}

impl DiskLanes {
    fn start(&self, start: impl FnOnce(&Lanes) + Send + 'static) {
        let mut state = lock(&self.point.0);
        if state.content.hangs {
            let lanes = self.lanes.clone();
            return state.held.push(Box::new(move || start(&lanes)));
        }
        drop(state);
        start(&self.lanes);
    }
}

impl Threads for DiskLanes {
    fn spares_callers(&self) -> bool {
        true
    }

    fn report_together(&self, report: &mut dyn FnMut()) {
        self.lanes.report_together(report);
    }

    fn run(&self, lane: Lane, job: Job) {
        self.start(move |lanes| lanes.run(lane, job));
    }

    fn run_after(&self, wait: Duration, lane: Lane, job: Job) {
        self.start(move |lanes| lanes.run_after(wait, lane, job));
    }
}

/// A mount point, for the host of one process.
#[derive(Clone)]
pub struct SimDirectory {
    pub index: usize,
    pub path: String,
    pub lanes: Arc<DiskLanes>,
    pub reporter: Reporter,
    pub options: SegmentOptions,
    /// The sizes of the run, and how full all records of a node make this disk, in percent.
    pub size: Option<(DiskSizes, u64)>,
    pub single_fault: Option<Setup>,
}

impl SimDirectory {
    fn mounted(&self) -> Option<Arc<dyn Disk>> {
        let disk = self.lanes.point.content().mounted?;
        Some(match &self.single_fault {
            Some(setup) => setup.further_drive(self.reporter.node, disk),
            None => Arc::new(disk),
        })
    }

    fn report_wrong(&self, what: &str) {
        self.reporter.report(Fact::WrongDisk { what: format!("n{} {what} in {}", self.reporter.node, self.path) });
    }

    /// The mounted disk, for a call that changes it.
    fn changed(&self, what: &str) -> io::Result<Arc<dyn Disk>> {
        if self.lanes.point.content().is_protected {
            self.report_wrong(what);
        }
        self.mounted().ok_or_else(|| io::ErrorKind::NotFound.into())
    }
}

impl Directory for SimDirectory {
    fn path(&self) -> &str {
        &self.path
    }

    fn run(&self, job: Box<dyn FnOnce() + Send>) {
        self.lanes.run(Lane::Work, job);
    }

    fn read_identity(&self) -> io::Result<Option<Vec<u8>>> {
        let Some(disk) = self.mounted() else { return Ok(None) };
        disk::read_small(&*disk, Path::new(IDENTITY_FILE), IDENTITY_BYTES_MAX)
    }

    fn open(&self) -> io::Result<Box<dyn Folder>> {
        self.lanes.point.content().mounted.ok_or(io::ErrorKind::NotFound)?;
        Ok(Box::new(self.clone()))
    }

    /// The root of a simulated disk is its folder for logs, so there is nothing to create.
    fn create(&self) -> io::Result<Box<dyn Folder>> {
        self.changed("creates a disk").inspect_err(|_| self.report_wrong("creates a disk without a mount"))?;
        self.open()
    }

    fn folders(&self) -> io::Result<Vec<String>> {
        let Some(disk) = self.mounted() else { return Ok(Vec::new()) };
        Ok(disk.entries(Path::new(""))?.into_iter().filter(|entry| entry.is_dir).map(|entry| entry.name).collect())
    }

    fn removed_files(&self) -> io::Result<Box<dyn RemovedFiles>> {
        Ok(Box::new(super::state_files::DiskStateFiles(self.mounted().ok_or(io::ErrorKind::NotFound)?)))
    }

    /// Each mount has another number, as on Linux while files of the former one are open.
    fn file_system(&self) -> Option<u64> {
        let content = self.lanes.point.content();
        content.mounted.map(|_| (content.mounts << 8) | self.index as u64)
    }
}

/// A job runs at once or is kept back as a whole, so no disk is mounted between its calls.
impl Folder for SimDirectory {
    fn write_identity(&self, content: &[u8]) -> io::Result<()> {
        disk::replace(&*self.changed("writes an identity")?, Path::new(""), IDENTITY_FILE, content, Durable::Now)
    }

    fn start_engine(self: Box<Self>) -> Result<Arc<dyn WalEngine>, String> {
        let disk = self.changed("starts an engine").map_err(|why| why.to_string())?;
        let engine = SegmentEngine::over(disk, self.lanes.clone(), self.options.clone());
        let inner: Arc<dyn WalEngine> = Arc::new(engine.map_err(|why| why.to_string())?);
        Ok(match self.size.clone() {
            Some((sizes, fill_percent)) => Arc::new(SizedEngine { inner, sizes, fill_percent }),
            None => inner,
        })
    }
}
