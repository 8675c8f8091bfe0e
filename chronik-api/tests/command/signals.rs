//! Tests of signals and of the messages to the service manager. The executable runs directly, in a terminal, and under
//! `nohup`.

use crate::executable::PROGRAM;
use rustix::process::{Pid, Signal, kill_process};
use std::fs::{self, File};
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The timeout of each step.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A broker process with a temporary directory, which contains its configuration and its log.
struct Process {
    home: TempDir,
    child: Option<Child>,
}

impl Process {
    /// Starts the broker, with the command `wrapper` if it is not empty. In `wrapper`, `{}` stands for the command of
    /// the broker.
    fn start(wrapper: &[&str], config: &str, manager: Option<&Path>) -> Self {
        let home = tempfile::tempdir().expect("a directory");
        let mut process = Self { home, child: None };
        process.write(config);
        let serve = format!("exec {PROGRAM} serve --config chronik.toml 2> log");
        // The tests themselves may run under `nohup`, which processes inherit.
        let mut command = Command::new("env");
        command.arg("--default-signal=HUP");
        match wrapper {
            [] => command.args(["sh", "-c", &serve]),
            words => command.args(words.iter().map(|word| word.replace("{}", &serve))),
        };
        command.env_remove("NOTIFY_SOCKET").env_remove("CHRONIK_CONFIG");
        if let Some(socket) = manager {
            command.env("NOTIFY_SOCKET", socket);
        }
        command.current_dir(process.home.path()).stdin(Stdio::null()).stdout(process.file("out"));
        process.child = Some(command.spawn().expect("it starts"));
        process
    }

    fn file(&self, name: &str) -> File {
        File::create(self.home.path().join(name)).expect("a file")
    }

    fn write(&self, config: &str) {
        let always = "kafka.listen = '127.0.0.1:0'\nadmin.enabled = false\n";
        fs::write(self.home.path().join("chronik.toml"), format!("{always}{config}\n")).expect("written");
    }

    fn log(&self) -> String {
        fs::read_to_string(self.home.path().join("log")).unwrap_or_default()
    }

    fn wait_for_log(&self, words: &str) {
        self.wait(words, || self.log().contains(words));
    }

    fn wait(&self, what: &str, condition: impl Fn() -> bool) {
        let end = Instant::now() + TIMEOUT;
        while !condition() {
            assert!(Instant::now() < end, "not in time: {what}\n{}", self.log());
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// Waits until the broker serves clients.
    fn wait_until_ready(&self) {
        let greeting = || fs::read_to_string(self.home.path().join("out")).unwrap_or_default();
        self.wait("it serves", || greeting().contains("chronik consume"));
    }

    fn id(&self) -> Pid {
        Pid::from_child(self.child.as_ref().expect("it runs"))
    }

    fn signal(&self, signal: Signal) {
        kill_process(self.id(), signal).expect("it runs");
    }

    /// Waits until the process ends, and returns its exit code.
    fn code(&mut self) -> Option<i32> {
        self.child.take().expect("it runs").wait().expect("it ends").code()
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if let Some(mut child) = self.child.take() {
            let _ = child.kill();
            let _ = child.wait();
        }
    }
}

/// The socket of a mock service manager.
struct Manager(TempDir, UnixDatagram);

impl Manager {
    fn new() -> Self {
        let home = tempfile::tempdir().expect("a directory");
        let socket = UnixDatagram::bind(home.path().join("notify")).expect("it is free");
        socket.set_read_timeout(Some(TIMEOUT)).expect("a socket");
        Self(home, socket)
    }

    fn path(&self) -> std::path::PathBuf {
        self.0.path().join("notify")
    }

    /// Receives messages until one begins with `beginning`, and returns it.
    fn receive(&self, beginning: &str) -> String {
        let end = Instant::now() + TIMEOUT;
        let mut received = Vec::new();
        while Instant::now() < end {
            let mut bytes = [0; 4096];
            let length = self.1.recv(&mut bytes).expect("a message");
            let message = String::from_utf8_lossy(&bytes[..length]).into_owned();
            if message.starts_with(beginning) {
                return message;
            }
            received.push(message);
        }
        panic!("{beginning} is not among {received:?}");
    }
}

#[test]
fn a_reload_applies_the_log_level_and_names_keys_that_need_a_restart() {
    let manager = Manager::new();
    let mut process = Process::start(&[], "", Some(&manager.path()));
    manager.receive("READY=1");
    manager.receive("STATUS=clients are served");
    process.write("log.level = 'debug'\nlimits.connections = 99\nlimits.connections_per_ip = 9");
    process.signal(Signal::HUP);
    manager.receive("RELOADING=1\nMONOTONIC_USEC=");
    manager.receive("READY=1");
    let log = process.log();
    assert!(log.contains("log.level is \"debug\" now"), "{log}");
    assert!(
        log.contains("restart the broker to apply the new values of limits.connections, limits.connections_per_ip"),
        "{log}"
    );

    process.write("log.level = 'loud'\nlimits.connection = 99");
    process.signal(Signal::HUP);
    manager.receive("READY=1");
    let log = process.log();
    assert!(log.contains("nothing was changed") && log.contains("loud") && log.contains("limits.connection "), "{log}");

    process.signal(Signal::TERM);
    manager.receive("STOPPING=1");
    assert_eq!(process.code(), Some(0));
}

#[test]
fn a_node_that_waits_for_others_has_started() {
    let manager = Manager::new();
    let port = || chronik_kit::ports::free_port().expect("a free port");
    let own = port();
    let config = format!(
        "cluster.voters = ['1@127.0.0.1:{own}', '2@127.0.0.1:{}', '3@127.0.0.1:{}']\nraft.listen = '127.0.0.1:{own}'\n\
         replication.listen = '127.0.0.1:{}'",
        port(),
        port(),
        port()
    );
    let mut process = Process::start(&[], &config, Some(&manager.path()));
    manager.receive("READY=1");
    let status = manager.receive("STATUS=clients are not served: this node waits");
    assert!(status.contains("node 2"), "{status}");
    process.signal(Signal::TERM);
    assert_eq!(process.code(), Some(0));
}

/// Whether the process has ended. It may still be a zombie, if its parent has not waited for it.
fn has_ended(process: Pid) -> bool {
    let status = fs::read_to_string(format!("/proc/{}/status", process.as_raw_nonzero())).unwrap_or_default();
    status.is_empty() || status.contains("State:\tZ")
}

#[test]
fn sighup_reloads_in_a_terminal_and_stops_after_it_is_closed() {
    // `script` runs the broker in a terminal, which is closed when `script` ends.
    let mut process = Process::start(&["script", "-qfc", "echo $$ > id; {}", "/dev/null"], "", None);
    let id = || fs::read_to_string(process.home.path().join("id")).ok()?.trim().parse().ok().and_then(Pid::from_raw);
    process.wait("it has a terminal", || id().is_some());
    let broker = id().expect("a number");
    process.wait_until_ready();
    kill_process(broker, Signal::HUP).expect("it runs");
    process.wait_for_log("the configuration was read again");
    process.signal(Signal::KILL);
    process.code();
    process.wait_for_log("stopping, because the terminal is gone");
    process.wait("it ends", || has_ended(broker));
}

#[test]
fn sighup_is_ignored_under_nohup() {
    let mut process = Process::start(&["nohup", "sh", "-c", "{}"], "", None);
    process.wait_until_ready();
    process.signal(Signal::HUP);
    process.signal(Signal::HUP);
    std::thread::sleep(Duration::from_millis(300));
    process.signal(Signal::TERM);
    assert_eq!(process.code(), Some(0));
    assert!(!process.log().contains("SIGHUP"), "{}", process.log());
}
