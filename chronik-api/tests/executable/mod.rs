//! Runs the executable on a free port, with a client that can send arbitrary bytes.

#![allow(dead_code, reason = "each test uses a part")]

mod ran;

pub use ran::{Ran, Run};

use chronik_kit::broker::Process;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

/// No response takes this long, unless the test fails.
pub const TIMEOUT: Duration = Duration::from_secs(60);

pub const PROGRAM: &str = env!("CARGO_BIN_EXE_chronik");

pub fn program() -> Command {
    Command::new(PROGRAM)
}

/// The executable with these arguments, in this directory and without variables.
pub fn bare<'a>(dir: &Path, arguments: impl IntoIterator<Item = &'a str>) -> Command {
    let mut command = program();
    command.args(arguments).current_dir(dir).env_clear();
    command
}

/// Runs a command line with only these variables. The arguments are separated by spaces.
#[track_caller]
pub fn run(dir: &Path, variables: &[(&str, &str)], line: &str) -> Ran {
    bare(dir, line.split(' ')).envs(variables.iter().copied()).run().text()
}

/// Writes the configuration to `NODE.toml`, starts the node without variables, and waits until it is ready.
pub fn start_node(dir: &Path, node: usize, config: &str, flags: &[&str]) -> Process {
    let file = format!("{node}.toml");
    std::fs::write(dir.join(&file), config).expect("written");
    let mut command = bare(dir, ["serve", "--config", &file]);
    let process = Process::spawn(command.args(flags).stdout(Stdio::piped()).stderr(Stdio::null())).expect("it starts");
    process.read_until(|line| line.contains(" is ready")).expect("it gets ready");
    process
}

pub struct Broker {
    process: Process,
    pub address: SocketAddr,
}

impl Broker {
    pub fn start(dir: &Path, settings: &[&str]) -> Self {
        Self::start_by(program(), dir, settings)
    }

    /// Like [`Self::start`], with the executable of [`optimised`].
    pub fn start_optimised(dir: &Path, settings: &[&str]) -> Self {
        Self::start_by(Command::new(optimised()), dir, settings)
    }

    /// Like [`Self::start`], with this configuration file.
    pub fn start_with_file(dir: &Path, settings: &[&str], file: &str) -> Self {
        let mut command = program();
        command.env("CHRONIK_CONFIG", file);
        Self::start_by(command, dir, settings)
    }

    /// Like [`Self::start`], with a limit on file descriptors.
    pub fn start_with_descriptors(dir: &Path, settings: &[&str], descriptors: u32) -> Self {
        let mut command = Command::new("sh");
        command.args(["-c", &format!("ulimit -n {descriptors} && exec \"$0\" \"$@\""), PROGRAM]);
        Self::start_by(command, dir, settings)
    }

    /// Like [`Self::start`], with the first user in this verifier file.
    pub fn start_with_first_user(dir: &Path, settings: &[&str], verifier: &str) -> Self {
        let mut command = program();
        command.args(["--first-user", verifier]);
        Self::start_by(command, dir, settings)
    }

    /// Like [`Self::start`], in the control group whose `cgroup.procs` file is `processes`.
    pub fn start_in_group(dir: &Path, settings: &[&str], processes: &Path) -> Self {
        let mut command = Command::new("sh");
        let script = format!("echo $$ > '{}' && exec \"$0\" \"$@\"", processes.display());
        command.args(["-c", &script, PROGRAM]);
        Self::start_by(command, dir, settings)
    }

    fn start_by(command: Command, dir: &Path, settings: &[&str]) -> Self {
        Self::start_with_flags(command, dir, settings, &[])
    }

    /// Runs this command with `serve` and these flags.
    pub fn start_with_flags(mut command: Command, dir: &Path, settings: &[&str], flags: &[&str]) -> Self {
        command.args(["serve", "--set", "kafka.listen=127.0.0.1:0", "--set", "admin.enabled=false"]);
        command.args(["--set", "storage.engine=memory"]).args(flags);
        for setting in settings {
            command.args(["--set", setting]);
        }
        command.current_dir(dir).stdout(Stdio::piped()).stderr(Stdio::null());
        let process = Process::spawn(&mut command).expect("it starts");
        let address = |line: &str| line.trim().strip_prefix("kafka")?.trim().parse::<SocketAddr>().ok();
        let greeting = process.read_until(|line| address(line).is_some()).expect("it says where it listens");
        Self { process, address: greeting.lines().find_map(address).expect("it was found") }
    }

    pub fn stop(self) {
        assert!(self.process.terminate(TIMEOUT).is_some_and(|status| status.success()), "it stops in order");
    }

    pub fn connect(&self) -> Connection {
        let stream = TcpStream::connect(self.address).expect("it listens");
        stream.set_read_timeout(Some(TIMEOUT)).expect("a socket");
        stream.set_write_timeout(Some(TIMEOUT)).expect("a socket");
        Connection(stream)
    }

    pub fn signal(&self, signal: rustix::process::Signal) {
        self.process.signal(signal);
    }

    pub fn pid(&self) -> u32 {
        self.process.pid()
    }

    /// The current resident memory in bytes.
    pub fn resident_bytes(&self) -> u64 {
        self.process.resident_bytes()
    }

    /// The peak resident memory in bytes.
    pub fn peak_bytes(&self) -> u64 {
        self.process.peak_bytes()
    }

    /// Checks that another client is served.
    pub fn serves(&self) {
        let mut client = self.connect();
        client.send(&api_versions());
        assert!(client.answer().is_some_and(|answer| answer.len() > 100), "others are served");
    }
}

pub struct Connection(pub TcpStream);

impl Connection {
    /// Sends raw bytes. The broker may close the connection before all are sent.
    pub fn raw(&mut self, bytes: &[u8]) {
        let _ = self.0.write_all(bytes);
    }

    pub fn send(&mut self, frame: &[u8]) {
        // In one write, since the system might otherwise delay the second packet.
        self.raw(&[&(frame.len() as i32).to_be_bytes(), frame].concat());
    }

    pub fn answer(&mut self) -> Option<Vec<u8>> {
        let mut length = [0; 4];
        self.0.read_exact(&mut length).ok()?;
        let mut body = vec![0; usize::try_from(i32::from_be_bytes(length)).ok()?];
        self.0.read_exact(&mut body).ok()?;
        Some(body)
    }

    /// Whether the broker closes the connection without a response.
    pub fn is_closed(&mut self) -> bool {
        let began = Instant::now();
        let mut byte = [0];
        let read = self.0.read(&mut byte);
        assert!(began.elapsed() < TIMEOUT, "neither answered nor closed");
        !matches!(read, Ok(1))
    }
}

/// The executable for long tests: the full run names the optimised one in `CHRONIK_BIN`.
pub fn optimised() -> std::path::PathBuf {
    std::env::var_os("CHRONIK_BIN").unwrap_or_else(|| PROGRAM.into()).into()
}

pub fn header(key: i16, version: i16) -> Vec<u8> {
    let mut frame = Vec::new();
    frame.extend_from_slice(&key.to_be_bytes());
    frame.extend_from_slice(&version.to_be_bytes());
    frame.extend_from_slice(&7i32.to_be_bytes());
    frame.extend_from_slice(&[0, 1, b'x']);
    frame
}

pub fn api_versions() -> Vec<u8> {
    header(18, 0)
}
