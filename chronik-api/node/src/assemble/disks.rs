//! The directories of `storage.disks` on the file system. [`chronik_replicas::engines::disks`] decides what becomes of them.

mod names;

pub use names::{forget_mistaken_disk, without_second_names};

use super::state_files::StateFileDirectory;
use super::{LOGS_DIRECTORY, engines_on_disks, log_start_warnings, segment_options, segment_threads};
use chronik_config::Config;
use chronik_core::causes::with_causes;
use chronik_core::ids::NodeId;
use chronik_core::problems::Refused;
use chronik_core::wal::WalEngine;
use chronik_replicas::engines::disks::{self, Directory, Examined, Folder, IDENTITY_FILE, Setup, past};
use chronik_replicas::engines::removed_files::RemovedFiles;
use chronik_replicas::engines::state_files::{self, Content, DISK_COUNTERS, DISKS, IDENTIFIED_LOGS};
use chronik_replicas::metadata::METADATA_LOG;
use chronik_replicas::metadata::settings::absolute;
use chronik_runtime::lock;
use chronik_storage_segment::disk::{self, Disk, Durable, HostDisk};
use chronik_storage_segment::{SegmentEngine, SegmentOptions};
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, mpsc};
use std::thread;
use std::time::{Duration, Instant};

#[derive(Clone)]
struct HostDirectory {
    path: String,
    /// The directory of the engine.
    logs: PathBuf,
    options: SegmentOptions,
    engines: usize,
    /// The logs that had files at the last stop. Taken by the first start of the engine.
    identified: Arc<Mutex<Option<Arc<[String]>>>>,
}

struct HostFolder {
    directory: HostDirectory,
    disk: HostDisk,
}

/// The results of a job for each disk. Each runs on a thread of its own, and has no result if it takes longer than `limit`.
fn on_each<D: Send + 'static, T: Send + 'static>(disks: Vec<D>, limit: Duration, job: fn(D) -> T) -> Vec<Option<T>> {
    let began = Instant::now();
    let start = |disk| {
        let (sender, receiver) = mpsc::channel();
        let _then_has_no_result =
            thread::Builder::new().name("disk".into()).spawn(move || drop(sender.send(job(disk))));
        receiver
    };
    let running = Vec::from_iter(disks.into_iter().map(start));
    running.iter().map(|result| result.recv_timeout(limit.saturating_sub(began.elapsed())).ok()).collect()
}

/// How long a check that each start makes waits for a disk that hangs.
fn short_limit(config: &Config) -> Duration {
    config.storage.disk_timeout_ms.duration() / 4
}

impl Directory for HostDirectory {
    fn path(&self) -> &str {
        &self.path
    }

    /// A thread of the runtime would keep the process from ending while the disk hangs.
    fn run(&self, job: Box<dyn FnOnce() + Send>) {
        if let Err(why) = thread::Builder::new().name("disk".into()).spawn(job) {
            tracing::warn!(path = self.path, "a disk is not tested now, because no thread can be started: {why}");
        }
    }

    fn read_identity(&self) -> io::Result<Option<Vec<u8>>> {
        match fs::read(self.logs.join(IDENTITY_FILE)) {
            Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(None),
            read => read.map(Some),
        }
    }

    fn open(&self) -> io::Result<Box<dyn Folder>> {
        Ok(Box::new(HostFolder { directory: self.clone(), disk: HostDisk::pin(self.logs.clone())? }))
    }

    fn create(&self) -> io::Result<Box<dyn Folder>> {
        let top = match HostDisk::pin(PathBuf::from(&self.path)) {
            Err(why) if why.kind() == io::ErrorKind::NotFound => {
                create_durably(Path::new(&self.path))?;
                HostDisk::pin(PathBuf::from(&self.path))?
            }
            pinned => pinned?,
        };
        if HostDisk::is_in_use(&self.logs) {
            return Err(io::Error::other("this node uses it under another name, or another process uses it"));
        }
        match top.create_dir(Path::new(LOGS_DIRECTORY)) {
            Err(why) if why.kind() == io::ErrorKind::AlreadyExists => {}
            created => created?,
        }
        let folder = self.open()?;
        // This also fails if the folder is on a disk that was mounted meanwhile.
        top.sync_dir(Path::new(""))?;
        Ok(folder)
    }

    fn folders(&self) -> io::Result<Vec<String>> {
        let entries = match fs::read_dir(&self.logs) {
            Err(why) if why.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            entries => entries?,
        };
        let mut folders = Vec::new();
        for entry in entries {
            let entry = entry?;
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                folders.extend(entry.file_name().into_string());
            }
        }
        Ok(folders)
    }

    fn removed_files(&self) -> io::Result<Box<dyn RemovedFiles>> {
        Ok(Box::new(super::pinned::PinnedFiles::open(&self.logs)?))
    }

    fn file_system(&self) -> Option<u64> {
        HostDisk::filesystem_of(&self.logs)
    }

    fn volume(&self) -> Option<u64> {
        fs::metadata(&self.logs).ok().map(|metadata| metadata.dev())
    }
}

/// Creates a directory with its parents. The path is absolute.
pub(crate) fn create_durably(directory: &Path) -> io::Result<()> {
    let missing = Vec::from_iter(directory.ancestors().take_while(|directory| !directory.is_dir()));
    fs::create_dir_all(directory)?;
    missing.into_iter().filter_map(Path::parent).try_for_each(|parent| File::open(parent)?.sync_all())
}

impl Folder for HostFolder {
    fn write_identity(&self, content: &[u8]) -> io::Result<()> {
        disk::replace(&self.disk, Path::new(""), IDENTITY_FILE, content, Durable::Now)
    }

    fn start_engine(self: Box<Self>) -> Result<Arc<dyn WalEngine>, String> {
        let Self { directory, disk } = *self;
        let identified = lock(&directory.identified).take();
        for log in identified.iter().flat_map(|identified| identified.iter()) {
            if disk.remove_dir(Path::new(log)).is_ok() {
                super::state_files::report_emptied(&directory.logs.join(log));
            }
        }
        // A write that hangs must not stop a task that also serves other disks.
        let threads = segment_threads(&directory.options).one_of(directory.engines).sparing_callers();
        let engine = SegmentEngine::start_on(threads, disk, directory.options).map_err(|why| with_causes(&why))?;
        log_start_warnings(&engine, &directory.logs);
        Ok(Arc::new(engine))
    }
}

fn directories(config: &Config, identified: Option<Arc<[String]>>) -> Vec<Arc<dyn Directory>> {
    let directory = |path: PathBuf| -> Arc<dyn Directory> {
        Arc::new(HostDirectory {
            path: path.display().to_string(),
            logs: path.join(LOGS_DIRECTORY),
            options: segment_options(config),
            engines: engines_on_disks(config),
            identified: Arc::new(Mutex::new(identified.clone())),
        })
    };
    config.further_disks().into_iter().map(directory).collect()
}

fn has_metadata(config: &Config) -> bool {
    config.node.data_dir.join(LOGS_DIRECTORY).join(METADATA_LOG.to_string()).exists()
}

/// How long a look before the start waits for a disk. No later step would notice the missing data directory of a single broker.
fn look_limit(config: &Config) -> Duration {
    if config.is_cluster() || has_metadata(config) {
        short_limit(config)
    } else {
        config.storage.disk_timeout_ms.duration()
    }
}

/// See [`past`].
fn check_single(config: &Config, directories: &[Arc<dyn Directory>]) -> Result<(), Refused> {
    let data_dir = &config.node.data_dir;
    past::check_single(&StateFileDirectory(data_dir.clone()), NodeId(config.node.id), has_metadata(config), || {
        let found = on_each(directories.to_vec(), look_limit(config), |directory| past::look(&*directory));
        directories.iter().map(|directory| directory.path().to_owned()).zip(found).collect()
    })
}

/// `None` if the node has, and had, only its data directory. It changes nothing, and must precede all changes of the start.
pub fn setup(config: &Config) -> Result<Option<Setup>, Refused> {
    if !config.has_data_dir() {
        return Ok(None);
    }
    let data_dir = &config.node.data_dir;
    StateFileDirectory(data_dir.clone()).check_device()?;
    names::check_data_dir(config)?;
    if config.further_disks().is_empty()
        && ![DISKS, DISK_COUNTERS].iter().any(|file_name| data_dir.join(file_name).exists())
    {
        return Ok(None);
    }
    let identified = match state_files::read::<Vec<String>>(&StateFileDirectory(data_dir.clone()), IDENTIFIED_LOGS) {
        Ok(Content::Intact(identified)) => Some(identified.into()),
        _ => None,
    };
    let directories = directories(config, identified);
    // A running broker raises the counters while they are read.
    if !config.is_cluster() && !super::is_in_use(config) {
        check_single(config, &directories)?;
    }
    Ok(Some(Setup {
        data_dir: absolute(data_dir),
        data_file_system: Path::new(&absolute(data_dir)).ancestors().find_map(HostDisk::filesystem_of),
        is_data_dir_listed: config.log_dirs().len() > config.further_disks().len(),
        directories,
    }))
}

/// Whether a disk has logs of replicas. The disks are only read if the data directory has no list, since one may hang.
pub fn have_logs(config: &Config) -> Result<bool, String> {
    match disks::lists_replicas(&StateFileDirectory(config.node.data_dir.clone())) {
        Some(has_replicas) => Ok(has_replicas),
        None => Ok(examine(config).map_err(|why| why.to_string())?.iter().any(|disk| !disk.logs.is_empty())),
    }
}

/// Removes the disks from a configuration that do not answer a read in time. [`examine`] may never return with them.
pub fn leave_out_hanging(config: &mut Config) {
    let found = on_each(directories(config, None), look_limit(config), |directory| past::look(&*directory));
    for (path, _) in config.further_disks().into_iter().zip(found).filter(|(_, found)| found.is_none()) {
        config.storage.disks.0.retain(|other| *other != path);
    }
}

/// What a start would find. It blocks, writes nothing and takes no lock. The error says why the start would be refused.
pub fn examine(config: &Config) -> Result<Vec<Examined>, Refused> {
    let (config, _) = &without_second_names(config);
    let Some(Setup { directories, .. }) = setup(config)? else { return Ok(Vec::new()) };
    disks::examine(&StateFileDirectory(config.node.data_dir.clone()), NodeId(config.node.id), &directories)
        .map_err(Refused::from)
}
