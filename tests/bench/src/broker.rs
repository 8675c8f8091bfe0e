//! Starts a broker for a run, observes it through /proc, and stops it.

use crate::comparison::Fact;
use crate::machine::{Usage, about};
use chronik_kit::broker::Process;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// Time limit for a broker to become ready.
const READY_WITHIN: Duration = Duration::from_secs(60);

/// Why no broker could be measured.
#[derive(Debug, thiserror::Error)]
pub enum BrokerError {
    #[error(
        "{path} cannot be started: {source} (build it with `cargo build --release -p chronik`, or name one with --broker-binary)"
    )]
    Start { path: PathBuf, source: std::io::Error },
    #[error("the broker was not ready within {} s", READY_WITHIN.as_secs())]
    NotReady,
    #[error("the broker ended at once; it said: {0}")]
    Ended(String),
    #[error("{path} cannot be one of --volumes, because {why}: give a different empty directory for each node")]
    Volume { path: PathBuf, why: String },
    #[error("127.0.0.1 has no free port for it")]
    NoPort,
    #[error("cannot {doing}: {source}")]
    Io { doing: &'static str, source: std::io::Error },
}

pub fn io(doing: &'static str) -> impl FnOnce(std::io::Error) -> BrokerError {
    move |source| BrokerError::Io { doing, source }
}

fn path(named: Option<&Path>) -> Result<PathBuf, BrokerError> {
    match named {
        Some(named) => Ok(named.to_owned()),
        None => Ok(std::env::current_exe().map_err(io("find this program"))?.with_file_name("chronik")),
    }
}

/// The broker's program, and its version with a checksum.
pub fn binary(named: Option<&Path>) -> Result<(PathBuf, String), BrokerError> {
    let path = path(named)?;
    let said = Command::new(&path).arg("--version").output();
    let said = said.map_err(|source| BrokerError::Start { path: path.clone(), source })?;
    let version = format!("{}{}", String::from_utf8_lossy(&said.stdout).trim(), about::checksum(&path));
    Ok((path, version))
}

/// Creates a data directory that is deleted when the value is dropped.
pub fn directory(parent: Option<&Path>) -> Result<tempfile::TempDir, BrokerError> {
    let made = match parent {
        Some(parent) => tempfile::tempdir_in(parent),
        None => tempfile::tempdir(),
    };
    let made = made.map_err(io("make a data directory"))?;
    let mut directories = locked(&DIRECTORIES);
    directories.retain(|directory| directory.exists());
    directories.push(made.path().to_owned());
    Ok(made)
}

/// Empty directories of the user, such as mount points. They are emptied again when the value is dropped.
pub struct Volumes(Vec<PathBuf>);

impl Volumes {
    pub fn take(directories: &[PathBuf]) -> Result<Self, BrokerError> {
        let mut taken = Self(Vec::new());
        for path in directories {
            let refused = |why: String| BrokerError::Volume { path: path.clone(), why };
            let volume = path.canonicalize().map_err(|why| refused(why.to_string()))?;
            if taken.0.contains(&volume) {
                return Err(refused("it is named twice".to_owned()));
            }
            if let Some(entry) = entries(&volume).map_err(|why| refused(why.to_string()))?.first() {
                return Err(refused(format!("it contains {}", entry.display())));
            }
            locked(&VOLUMES).push(taken.0.push_mut(volume).clone());
        }
        Ok(taken)
    }

    pub fn get(&self, index: usize) -> Option<&PathBuf> {
        self.0.get(index)
    }
}

impl Drop for Volumes {
    fn drop(&mut self) {
        self.0.iter().for_each(|volume| empty(volume));
        locked(&VOLUMES).retain(|volume| !self.0.contains(volume));
    }
}

/// Without the directory that a new file system has.
fn entries(volume: &Path) -> std::io::Result<Vec<PathBuf>> {
    let all = std::fs::read_dir(volume)?.map(|entry| Ok(entry?.path()));
    all.filter(|path| !path.as_ref().is_ok_and(|path: &PathBuf| path.ends_with("lost+found"))).collect()
}

/// What stays is reported when the volume is taken again.
fn empty(volume: &Path) {
    for path in entries(volume).unwrap_or_default() {
        let _ = if path.is_dir() { std::fs::remove_dir_all(path) } else { std::fs::remove_file(path) };
    }
}

/// Where [`directory`] creates data directories, for a report.
pub fn data_in(parent: Option<&Path>) -> Fact {
    let data_dir = parent.map_or_else(std::env::temp_dir, Path::to_owned);
    Fact::new("data in", format!("{}, {}", data_dir.display(), about::filesystem(&data_dir)))
}

/// The brokers and the directories of this program, for [`end_all`].
static RUNNING: Mutex<Vec<Arc<Process>>> = Mutex::new(Vec::new());
static DIRECTORIES: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());
static VOLUMES: Mutex<Vec<PathBuf>> = Mutex::new(Vec::new());

pub fn locked<T>(what: &Mutex<T>) -> MutexGuard<'_, T> {
    // Single changes leave the data valid, so a poisoned lock is usable.
    what.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Starts a broker that [`end_all`] kills.
pub fn start_process(command: &mut Command) -> Result<Arc<Process>, BrokerError> {
    // Holding the lock ensures that `end_all` sees every process.
    let mut running = locked(&RUNNING);
    running.retain(|process| !process.has_ended());
    let path = command.get_program().into();
    let process = Arc::new(Process::spawn(command).map_err(|source| BrokerError::Start { path, source })?);
    running.push(process.clone());
    Ok(process)
}

/// Kills every broker that this program has started and deletes its data. Called right before the program exits.
pub fn end_all() {
    let (running, directories) = (locked(&RUNNING), locked(&DIRECTORIES));
    running.iter().for_each(|process| process.kill());
    directories.iter().for_each(|directory| drop(std::fs::remove_dir_all(directory)));
    locked(&VOLUMES).iter().for_each(|volume| empty(volume));
    // Keep the locks, so that no further broker starts.
    std::mem::forget((running, directories));
}

/// A local broker on free ports, with a data directory that is deleted with it.
pub struct Local {
    process: Arc<Process>,
    binary: PathBuf,
    settings: Vec<String>,
    data: tempfile::TempDir,
    kafka: String,
    admin: String,
    pub ready_after: Duration,
}

impl Local {
    pub fn start(binary: Option<&Path>, parent: Option<&Path>, settings: &[String]) -> Result<Self, BrokerError> {
        let binary = path(binary)?;
        let data = directory(parent)?;
        let (process, kafka, admin, ready_after) = spawn(&binary, data.path(), settings)?;
        Ok(Self { process, binary, settings: settings.to_vec(), data, kafka, admin, ready_after })
    }

    /// Stops the broker regularly and starts it again with the same data.
    pub fn restart(&mut self) -> Result<(), BrokerError> {
        self.process.terminate(Duration::MAX);
        let (process, kafka, admin, ready_after) = spawn(&self.binary, self.data.path(), &self.settings)?;
        (self.process, self.kafka, self.admin, self.ready_after) = (process, kafka, admin, ready_after);
        Ok(())
    }

    pub fn bootstrap(&self) -> &str {
        &self.kafka
    }

    /// The address of its admin port.
    pub fn admin(&self) -> &str {
        &self.admin
    }

    /// The size of its data on the disk.
    pub fn disk_bytes(&self) -> u64 {
        disk_bytes(self.data.path())
    }

    /// `None` once the process has ended.
    pub fn usage(&self) -> Option<Usage> {
        Usage::of(self.pid())
    }

    pub fn pid(&self) -> u32 {
        self.process.pid()
    }
}

impl Drop for Local {
    fn drop(&mut self) {
        self.process.terminate(Duration::MAX);
    }
}

pub fn disk_bytes(directory: &Path) -> u64 {
    use std::os::unix::fs::MetadataExt;
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries
        .map(|entry| match entry.metadata() {
            Ok(data) if data.is_dir() => disk_bytes(&entry.path()),
            Ok(data) => data.blocks() * 512,
            Err(_) => 0,
        })
        .sum()
}

type Spawned = (Arc<Process>, String, String, Duration);

fn spawn(binary: &Path, data: &Path, settings: &[String]) -> Result<Spawned, BrokerError> {
    let began = Instant::now();
    let mut command = Command::new(binary);
    command.args(["serve", "--set", "kafka.listen=127.0.0.1:0", "--set", "admin.listen=127.0.0.1:0", "--set"]);
    command.arg(format!("node.data_dir={}", data.display()));
    for setting in settings {
        command.args(["--set", setting]);
    }
    let process = start_process(command.stdout(Stdio::piped()).stderr(Stdio::inherit()))?;
    let (mut kafka, mut admin) = (None, None);
    let greeting = process.read_until(|line| {
        let mut words = line.split_whitespace();
        match (words.next(), words.next()) {
            (Some("kafka"), Some(address)) => kafka = Some(address.to_owned()),
            (Some("admin"), Some(url)) => {
                admin = Some(url.trim_start_matches("http://").trim_end_matches('/').to_owned());
            }
            _ => {}
        }
        kafka.is_some() && admin.is_some()
    });
    greeting.inspect_err(|_| process.kill()).map_err(BrokerError::Ended)?;
    let (kafka, admin) = (kafka.unwrap_or_default(), admin.unwrap_or_default());
    if !process.becomes_ready(&admin, READY_WITHIN) {
        process.kill();
        return Err(BrokerError::NotReady);
    }
    Ok((process, kafka, admin, began.elapsed()))
}
