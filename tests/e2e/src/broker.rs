//! A broker process: started from the command line as an operator does it, and killed with a signal.
//!
//! **Invariant:** no test leaves a process behind. Dropping a [`Broker`] ends its process by its id. If the test has
//! failed, the broker's log is printed.

use chronik_kit::broker::{Process, read_log};
use chronik_kit::http::{Request, Response};
use std::ffi::OsString;
use std::net::ToSocketAddrs;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus};
use std::time::Duration;
use tempfile::TempDir;

/// Much longer than any start takes, so that only a broker that hangs exceeds it.
const READY_LIMIT: Duration = Duration::from_secs(60);
/// Time limit for an orderly stop. A broker that exceeds it hangs.
const STOP_LIMIT: Duration = Duration::from_secs(60);
/// Bytes at the end of the log that are printed when a test fails.
const LOG_SHOWN_BYTES: usize = 16 * 1024;

pub struct Broker {
    process: Option<Process>,
    port: u16,
    admin_port: u16,
    settings: Vec<String>,
    /// Further options of `chronik serve`.
    options: Vec<OsString>,
    /// Further environment variables.
    variables: Vec<(String, String)>,
    data: PathBuf,
    home: TempDir,
}

/// Settings for tests of groups. By default a new classic group waits 3 s for more members, and the times of the new protocol,
/// which the broker determines, are much longer than these tests.
pub const SHORT_GROUP_TIMES: [&str; 5] = [
    "groups.initial_rebalance_delay_ms=0",
    "groups.consumer.min_heartbeat_interval_ms=300",
    "groups.consumer.heartbeat_interval_ms=300",
    "groups.consumer.min_session_timeout_ms=6000",
    "groups.consumer.session_timeout_ms=6000",
];

/// A free port for a broker or for a relay in front of it.
pub fn free_port() -> u16 {
    chronik_kit::ports::free_port().expect("some port of 127.0.0.1 is free")
}

/// The built broker: `CHRONIK_BIN`, or the binary that cargo built next to this test.
pub fn binary() -> PathBuf {
    if let Some(path) = std::env::var_os("CHRONIK_BIN") {
        return path.into();
    }
    let profile = chronik_kit::built::profile();
    let found = ["../release/chronik", "chronik"].map(|name| profile.join(name)).into_iter().find(|path| path.exists());
    found.expect("build the broker first (cargo build), or name it in CHRONIK_BIN")
}

impl Broker {
    pub fn start() -> Self {
        Self::with(&[])
    }

    /// Starts a broker with settings of the form `key=value`, and waits until it is ready.
    pub fn with(settings: &[&str]) -> Self {
        Self::in_directory(settings, None)
    }

    /// Starts a broker whose first user is in this verifier file.
    pub fn with_first_user(settings: &[&str], verifier: &Path) -> Self {
        Self::launch(settings, None, vec!["--first-user".into(), verifier.into()])
    }

    /// Starts a broker for tests, with its data in memory.
    pub fn with_faults(settings: &[&str]) -> Self {
        Self::launch(&[settings, &["storage.engine=memory"]].concat(), None, vec!["--faults".into()])
    }

    /// Starts a broker with this data directory, for example on another file system.
    pub fn in_directory(settings: &[&str], data: Option<&Path>) -> Self {
        Self::launch(settings, data, Vec::new())
    }

    /// As [`Broker::in_directory`], with further environment variables. `settings` gets the broker's port.
    pub fn with_variables(
        variables: Vec<(String, String)>,
        data: Option<&Path>,
        settings: impl FnOnce(u16) -> Vec<String>,
    ) -> Self {
        let mut broker = Self::stopped(&[], data, Vec::new());
        broker.settings = settings(broker.port);
        broker.variables = variables;
        broker.restart();
        broker
    }

    fn launch(settings: &[&str], data: Option<&Path>, options: Vec<OsString>) -> Self {
        let mut broker = Self::stopped(settings, data, options);
        broker.restart();
        broker
    }

    fn stopped(settings: &[&str], data: Option<&Path>, options: Vec<OsString>) -> Self {
        let home = tempfile::Builder::new().prefix("chronik-e2e-").tempdir().expect("a temporary directory");
        Self {
            process: None,
            port: free_port(),
            admin_port: free_port(),
            settings: settings.iter().map(ToString::to_string).collect(),
            options,
            variables: Vec::new(),
            data: data.map_or_else(|| home.path().join("data"), Path::to_path_buf),
            home,
        }
    }

    pub fn bootstrap(&self) -> String {
        format!("127.0.0.1:{}", self.port)
    }

    /// The address of health checks and metrics.
    pub fn admin(&self) -> String {
        format!("127.0.0.1:{}", self.admin_port)
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    pub fn data(&self) -> &Path {
        &self.data
    }

    fn log_path(&self) -> PathBuf {
        self.home.path().join("log")
    }

    pub fn log(&self) -> String {
        read_log(&self.log_path(), usize::MAX)
    }

    /// Starts the broker in the same directory and on the same port, after it was killed or stopped.
    pub fn restart(&mut self) {
        assert!(self.process.is_none(), "stop the broker first");
        let mut command = Command::new(binary());
        command.arg("--set").arg(format!("kafka.listen=127.0.0.1:{}", self.port));
        command.arg("--set").arg(format!("admin.listen=127.0.0.1:{}", self.admin_port));
        command.arg("--set").arg(format!("node.data_dir={}", self.data.display()));
        for setting in &self.settings {
            command.arg("--set").arg(setting);
        }
        command.args(&self.options).envs(self.variables.iter().cloned());
        let process = Process::spawn_with_log(&mut command, &self.log_path()).expect("the broker starts");
        let is_ready = process.becomes_ready(&self.admin(), READY_LIMIT);
        assert!(is_ready, "the broker is not ready; its exit status is {:?}:\n{}", process.status(), self.log());
        self.process = Some(process);
    }

    /// A response of the admin port, head and body. `None` if the port does not respond.
    pub fn http(&self, path: &str) -> Option<String> {
        Some(get(self.admin(), self.data(), path, Duration::from_mins(1))?.to_string())
    }

    /// `kill -9`.
    pub fn kill(&mut self) {
        self.process.take().expect("a running broker").kill();
    }

    /// Sends SIGTERM and returns the exit status.
    pub fn terminate(&mut self) -> ExitStatus {
        let status = self.process.take().expect("a running broker").terminate(STOP_LIMIT);
        status.unwrap_or_else(|| panic!("the broker does not stop:\n{}", self.log()))
    }

    pub fn pid(&self) -> u32 {
        self.process().pid()
    }

    fn process(&self) -> &Process {
        self.process.as_ref().expect("a running broker")
    }

    /// Resident memory now.
    pub fn resident_bytes(&self) -> u64 {
        self.process().resident_bytes()
    }

    /// The highest resident memory since the start.
    pub fn resident_bytes_peak(&self) -> u64 {
        self.process().peak_bytes()
    }
}

impl Drop for Broker {
    fn drop(&mut self) {
        self.process = None;
        if std::thread::panicking() {
            let log = read_log(&self.log_path(), LOG_SHOWN_BYTES);
            eprintln!("-- the broker's log:\n{log}\n-- end of the broker's log");
        }
    }
}

/// Asks an admin port. Sends the key of the page in the data directory if the route needs it.
pub(crate) fn get(admin: impl ToSocketAddrs, data: &Path, path: &str, limit: Duration) -> Option<Response> {
    let ask = |headers: &str| Request::get(path).headers(headers).timeout(limit).send(&admin).ok();
    let answer = ask("")?;
    match std::fs::read_to_string(data.join("page.key")) {
        Ok(key) if answer.status == 401 => ask(&format!("Authorization: Bearer {}", key.trim())),
        _ => Some(answer),
    }
}
