//! Node 1 with two further disks, `a` and `b`. They are folders, which a test renames to mount them.

use super::*;
use chronik_config::{Config, Millis, Rebalance};
use chronik_replicas::engines::disks::{Directory, Folder, IDENTITY_FILE, Setup};
use chronik_replicas::engines::state_files::StateFileStore;
use chronik_replicas::partitions::disks::{DiskReport, Disks};
use chronik_replicas::partitions::table::reopening;
use chronik_runtime::{TaskHandle, lock};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::AtomicBool;
use std::{fs, io};

type Job = Box<dyn FnOnce() + Send>;

pub struct Mount {
    path: String,
    failures: Arc<Failures>,
    /// The failures of this disk alone. It refuses values from its start on if it has a file named `full`.
    pub own: Arc<Failures>,
    /// Writes of its identity fail.
    pub is_broken: AtomicBool,
    /// While this is set, it gets the jobs.
    pub hung: Mutex<Option<Vec<Job>>>,
    /// Its jobs run on threads, and stop at this call.
    stall: Option<Arc<Stall>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Call {
    WriteIdentity,
    StartEngine,
}

/// A call that returns when the test releases it.
pub struct Stall {
    pub disk: &'static str,
    pub call: Call,
    pub is_released: AtomicBool,
}

impl Stall {
    fn wait_at(&self, call: Call) {
        while call == self.call && !self.is_released.load(Ordering::Relaxed) {
            std::thread::sleep(Duration::from_millis(5));
        }
    }
}

impl Mount {
    fn logs(&self) -> PathBuf {
        Path::new(&self.path).join("logs")
    }
}

fn if_found<T>(outcome: io::Result<T>) -> io::Result<Option<T>> {
    match outcome {
        Err(why) if why.kind() == io::ErrorKind::NotFound => Ok(None),
        outcome => outcome.map(Some),
    }
}

fn engine(logs: PathBuf, failures: &Arc<Failures>) -> Result<Arc<dyn WalEngine>, String> {
    let engine = SegmentEngine::start(logs, SegmentOptions::default()).map_err(|why| why.to_string())?;
    Ok(Arc::new(FailingEngine::with(Arc::new(engine), failures.clone())))
}

impl Directory for Mount {
    fn path(&self) -> &str {
        &self.path
    }

    /// On the test's only thread, so that a busy machine does not look like a hang.
    fn run(&self, job: Job) {
        match &mut *lock(&self.hung) {
            Some(jobs) => jobs.push(job),
            None if self.stall.is_some() => drop(std::thread::spawn(job)),
            None => job(),
        }
    }

    fn read_identity(&self) -> io::Result<Option<Vec<u8>>> {
        if_found(fs::read(self.logs().join(IDENTITY_FILE)))
    }

    fn open(&self) -> io::Result<Box<dyn Folder>> {
        fs::metadata(self.logs())?;
        let is_broken = self.is_broken.load(Ordering::Relaxed);
        Ok(Box::new(Logs {
            own: self.own.clone(),
            path: self.logs(),
            failures: self.failures.clone(),
            is_broken,
            stall: self.stall.clone(),
        }))
    }

    fn create(&self) -> io::Result<Box<dyn Folder>> {
        fs::create_dir_all(self.logs())?;
        self.open()
    }

    fn folders(&self) -> io::Result<Vec<String>> {
        let entries = if_found(fs::read_dir(self.logs()))?.into_iter().flatten().flatten();
        Ok(entries.filter(|it| it.path().is_dir()).filter_map(|it| it.file_name().into_string().ok()).collect())
    }

    fn removed_files(&self) -> io::Result<Box<dyn chronik_replicas::engines::removed_files::RemovedFiles>> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn file_system(&self) -> Option<u64> {
        None
    }
}

struct Logs {
    path: PathBuf,
    failures: Arc<Failures>,
    own: Arc<Failures>,
    is_broken: bool,
    stall: Option<Arc<Stall>>,
}

impl Folder for Logs {
    fn write_identity(&self, content: &[u8]) -> io::Result<()> {
        self.stall.iter().for_each(|stall| stall.wait_at(Call::WriteIdentity));
        if self.is_broken {
            return Err(io::Error::other("the disk is on fire"));
        }
        fs::write(self.path.join(IDENTITY_FILE), content)
    }

    fn start_engine(self: Box<Self>) -> Result<Arc<dyn WalEngine>, String> {
        self.stall.iter().for_each(|stall| stall.wait_at(Call::StartEngine));
        self.own.device_bytes.store(1 << 30, Ordering::Relaxed);
        self.own.writes_of_values.store(self.path.with_file_name("full").exists(), Ordering::Relaxed);
        Ok(Arc::new(FailingEngine::with(engine(self.path, &self.own)?, self.failures)))
    }
}

/// The state files of the data directory. The list of the disks is among the writes that [`Failures::writes_left`]
/// counts. Writes wait while the directory has a file named `hangs`, and create the file `waits`.
struct StateFileFolder(PathBuf, Arc<Failures>);

impl StateFileStore for StateFileFolder {
    fn read(&self, name: &str) -> io::Result<Vec<u8>> {
        fs::read(self.0.join(name))
    }

    fn write(&self, name: &str, content: &[u8]) -> io::Result<()> {
        while self.0.join("hangs").exists() {
            fs::write(self.0.join("waits"), "")?;
            std::thread::sleep(Duration::from_millis(5));
        }
        if name == chronik_replicas::engines::state_files::DISKS && self.1.has_ended::<()>().is_some() {
            return Err(io::Error::other("the process has ended"));
        }
        fs::write(self.0.join(name), content)
    }
}

pub struct Node {
    pub replicas: ReplicaManager,
    pub disks: Arc<Disks>,
    pub mounts: Vec<Arc<Mount>>,
    /// What it has told the controller.
    pub lost: Lost,
    pub was_clean: bool,
    reopening: TaskHandle,
}

impl Cluster {
    pub(super) fn path(&self, disk: &str) -> String {
        self.home.path().join(disk).display().to_string()
    }

    pub(super) fn rename(&self, from: &str, to: &str) {
        fs::rename(self.path(from), self.path(to)).expect("renamed");
    }

    /// The disks that have a folder of this log.
    pub(super) fn holders(&self, id: LogId) -> Vec<&'static str> {
        let has = |disk: &&str| self.home.path().join(disk).join("logs").join(id.to_string()).exists();
        ["data", "a", "b"].into_iter().filter(has).collect()
    }

    /// `disks` is the value of `storage.disks`. The data directory is `data`.
    pub(super) async fn try_start_on(&mut self, disks: &[&str], rebalance: Rebalance) -> Result<Node, String> {
        let _set_by_the_test =
            self.failures.device_bytes.compare_exchange(0, 1 << 30, Ordering::Relaxed, Ordering::Relaxed);
        let mut config = Config::default();
        config.node.id = ME.0;
        config.node.data_dir = self.path("data").into();
        config.storage.disk_timeout_ms = Millis(200);
        config.storage.refill_after_ms = Millis(0);
        config.storage.segment.free_bytes_min.0 = 0;
        config.cluster.rebalance = rebalance;
        config.cluster.rebalance_interval_ms = Millis(50);
        let mount = |disk: &&str| Mount {
            path: self.path(disk),
            failures: self.failures.clone(),
            own: Arc::default(),
            is_broken: AtomicBool::new(false),
            hung: Mutex::default(),
            stall: self.stall.clone().filter(|stall| stall.disk == *disk),
        };
        let mounts = Vec::from_iter(disks.iter().filter(|disk| **disk != "data").map(mount).map(Arc::new));
        let mut engines = Engines::only("segment", engine(config.node.data_dir.join("logs"), &self.failures)?);
        engines.state_files.keep_in(Arc::new(StateFileFolder(config.node.data_dir.clone(), self.failures.clone())));
        if Path::new(&self.path("cold")).exists() {
            let cold = self.engine("cold");
            engines.set_found("cold", cold.list().await.expect("listed"));
            engines.registry.add("cold", "cold".into(), cold);
        }
        engines.set_disks(Setup {
            data_dir: self.path("data"),
            data_file_system: None,
            is_data_dir_listed: disks.contains(&"data"),
            directories: mounts.iter().map(|mount| mount.clone() as Arc<dyn Directory>).collect(),
        });
        let replicas = manager(engines);
        let table = replicas.partitions.clone();
        let engines = table.engines();
        if let Err(why) = engines.start_disks(ME, false, &config.storage, &self.image, table.runtime()).await {
            engines.close().await.expect("closed");
            return Err(why.to_string());
        }
        let lost = replicas.open_without_role(&self.image).await;
        let was_clean = engines.disks.were_clean();
        self.register(ME);
        engines.disks.doubts_are_reported();
        replicas.begin(&Arc::new(self.image.clone())).await;
        let reopening = table.runtime().spawn_abortable(reopening::run(table.clone(), None));
        Ok(Node { replicas, disks: Disks::new(&config, table), mounts, lost, was_clean, reopening })
    }

    pub(super) async fn start_on(&mut self, disks: &[&str]) -> Node {
        self.try_start_on(disks, Rebalance::Off).await.expect("it starts")
    }

    /// The controller learns which logs of the node are offline.
    pub(super) async fn hear(&mut self, node: &Node) {
        let at = (ME, self.image.broker(ME).expect("registered").epoch);
        let offline = vec![(at, node.replicas.partitions.offline_or_full(&self.image))];
        let delta = self
            .apply(controller::update_broker_states(&self.image, &Verdict { offline, ..Verdict::default() }).records);
        self.tell(&node.replicas, delta).await;
    }
}

impl Node {
    /// Lets the node work until this holds.
    pub async fn until(&self, what: &str, holds: impl Fn(&Self) -> bool) {
        let waiting = async {
            while !holds(self) {
                self.disks.work().await;
                self.replicas.partitions.settle_unnamed().await;
                self.disks.rest().await;
            }
        };
        let outcome = tokio::time::timeout(Duration::from_secs(200), waiting).await;
        outcome.unwrap_or_else(|_| panic!("{what}: {:#?}", self.disks.report()));
    }

    pub fn disk(&self, name: &str) -> DiskReport {
        self.disks.report().into_iter().find(|disk| Path::new(&disk.path).ends_with(name)).expect("it is reported")
    }

    pub fn offline(&self) -> Vec<LogId> {
        self.replicas.partitions.offline()
    }

    pub fn end(&self) -> Option<Offset> {
        end(&self.replicas)
    }

    pub async fn stop(self) {
        self.reopening.abort();
        let _may_have_failed = self.replicas.partitions.shut_down().await;
    }
}
