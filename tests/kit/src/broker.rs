//! A broker's process. The caller gives the command line.

use crate::http::Request;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use std::fs::{self, File};
use std::io::{self, BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

/// How long [`Process::signal`] waits for a stop. A thread that waits for a hung disk does not stop.
const STOP_WITHIN: Duration = Duration::from_secs(5);

/// **Invariant:** the process does not outlive this value. One thread may kill it while another one waits for it.
pub struct Process(Mutex<Child>);

impl Process {
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        Ok(Self(Mutex::new(command.stdin(Stdio::null()).spawn()?)))
    }

    /// Appends all output to a file.
    pub fn spawn_with_log(command: &mut Command, log: &Path) -> io::Result<Self> {
        let log = File::options().create(true).append(true).open(log)?;
        Self::spawn(command.stdout(log.try_clone()?).stderr(log))
    }

    fn child(&self) -> MutexGuard<'_, Child> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn pid(&self) -> u32 {
        self.child().id()
    }

    /// Reads the piped standard output until `is_last` accepts a line. Returns the lines, as an error if the output ends before.
    pub fn read_until(&self, mut is_last: impl FnMut(&str) -> bool) -> Result<String, String> {
        let stdout = self.child().stdout.take().expect("standard output is piped, and is read once");
        let (mut lines, mut text) = (BufReader::new(stdout).lines(), String::new());
        while let Some(Ok(line)) = lines.next() {
            text.extend([&line, "\n"]);
            if is_last(&line) {
                // Read the rest, so that the broker never blocks on writing it.
                std::thread::spawn(move || lines.for_each(drop));
                return Ok(text);
            }
        }
        Err(text)
    }

    /// Returns false if the process ends or the time passes before the broker is ready.
    pub fn becomes_ready(&self, admin: &str, within: Duration) -> bool {
        poll(within, || if self.has_ended() { Some(false) } else { is_ready(admin).then_some(true) }) == Some(true)
    }

    /// `None` while the process runs.
    pub fn status(&self) -> Option<ExitStatus> {
        self.child().try_wait().expect("the process is a child of this one")
    }

    pub fn has_ended(&self) -> bool {
        self.status().is_some()
    }

    /// Does nothing if the process has ended, since another one may have its id.
    ///
    /// After SIGSTOP it waits until all threads have stopped. On a busy machine they would otherwise still answer requests.
    pub fn signal(&self, signal: Signal) {
        let mut child = self.child();
        let Ok(None) = child.try_wait() else { return };
        let pid = Pid::from_child(&child);
        let _ = kill_process(pid, signal);
        if signal == Signal::STOP {
            let changes = WaitIdOptions::STOPPED | WaitIdOptions::EXITED;
            let only_look = WaitIdOptions::NOHANG | WaitIdOptions::NOWAIT;
            poll(STOP_WITHIN, || waitid(WaitId::Pid(pid), changes | only_look).transpose());
        }
    }

    /// Sends SIGTERM and waits for the end. `None` if the process still runs after this time.
    pub fn terminate(&self, within: Duration) -> Option<ExitStatus> {
        self.signal(Signal::TERM);
        poll(within, || self.status())
    }

    /// Sends SIGKILL and waits for the end. The process may have ended already.
    pub fn kill(&self) {
        let mut child = self.child();
        let _ = child.kill();
        let _ = child.wait();
    }

    pub fn resident_bytes(&self) -> u64 {
        self.memory_bytes("VmRSS:")
    }

    /// The highest resident memory since the start. Only Linux reports it; other systems give the current value.
    pub fn peak_bytes(&self) -> u64 {
        self.memory_bytes("VmHWM:")
    }

    /// The open descriptors. Only on Linux.
    pub fn descriptors(&self) -> u64 {
        fs::read_dir(format!("/proc/{}/fd", self.pid())).expect("the process runs").count() as u64
    }

    /// The bytes that were read since the start, also from the page cache. Only on Linux.
    pub fn read_bytes(&self) -> u64 {
        let counts = fs::read_to_string(format!("/proc/{}/io", self.pid())).expect("the process runs");
        counts.lines().find_map(|line| line.strip_prefix("rchar: ")?.parse().ok()).expect("a number")
    }

    fn memory_bytes(&self, field: &str) -> u64 {
        let kib = if cfg!(target_os = "linux") {
            let status = fs::read_to_string(format!("/proc/{}/status", self.pid())).expect("the process runs");
            status.lines().find_map(|line| line.strip_prefix(field)).expect("the process runs").replace("kB", "")
        } else {
            let ps = Command::new("ps").args(["-o", "rss=", "-p", &self.pid().to_string()]).output();
            String::from_utf8_lossy(&ps.expect("ps runs").stdout).into_owned()
        };
        kib.trim().parse::<u64>().expect("a number of KiB") * 1024
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}

/// The pause is short, because benchmarks measure the time of a start.
fn poll<T>(within: Duration, found: impl Fn() -> Option<T>) -> Option<T> {
    let began = Instant::now();
    loop {
        match found() {
            None if began.elapsed() < within => std::thread::sleep(Duration::from_millis(1)),
            found => return found,
        }
    }
}

/// Whether the broker with this admin address serves clients.
pub fn is_ready(admin: &str) -> bool {
    Request::get("/readyz").timeout(Duration::from_secs(5)).send(admin).is_ok_and(|response| response.status == 200)
}

/// The end of a log file, at most this many bytes. Empty if there is no such file.
pub fn read_log(path: &Path, bytes_max: usize) -> String {
    let bytes = fs::read(path).unwrap_or_default();
    String::from_utf8_lossy(&bytes[bytes.len().saturating_sub(bytes_max)..]).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_is_read_measured_and_ended() {
        let start = |script| Process::spawn(Command::new("sh").args(["-c", script]).stdout(Stdio::piped()));
        let ending = start("echo refused").expect("it starts");
        assert_eq!(ending.read_until(|line| line == "ready"), Err("refused\n".into()));
        assert!(ending.terminate(Duration::MAX).is_some());

        let hanging = start("trap '' TERM; echo ready; exec sleep 600").expect("it starts");
        assert_eq!(hanging.read_until(|line| line == "ready"), Ok("ready\n".into()));
        assert_eq!(hanging.terminate(Duration::from_millis(50)), None);
        assert!(hanging.peak_bytes() > 0);
        let pid = Pid::from_child(&hanging.child());
        drop(hanging);
        assert!(rustix::process::test_kill_process(pid).is_err());
    }
}
