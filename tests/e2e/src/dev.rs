//! A cluster of `chronik dev`.

use crate::broker::binary;
use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Stdio};
use tempfile::TempDir;

/// It stops its nodes when it is dropped.
pub struct Dev {
    process: Child,
    /// The lines that it has printed when it was ready.
    pub printed: Vec<String>,
    _home: TempDir,
}

impl Dev {
    /// Starts three nodes on free ports, with these options.
    pub fn start(options: &[&str]) -> Self {
        let home = tempfile::tempdir().expect("a directory");
        let mut dev = Command::new(binary());
        dev.args(["dev", "--port", "0", "--dir"]).arg(home.path().join("dev")).args(options);
        let mut process = dev.stdin(Stdio::null()).stdout(Stdio::piped()).spawn().expect("it starts");
        let mut lines = BufReader::new(process.stdout.take().expect("piped")).lines().map_while(Result::ok);
        let printed = lines.by_ref().take_while(|line| !line.starts_with("Ctrl-C")).collect();
        std::thread::spawn(move || lines.for_each(drop));
        Self { process, printed, _home: home }
    }

    /// The addresses of the nodes.
    pub fn nodes(&self) -> Vec<&str> {
        let bootstrap = self.printed.iter().find_map(|line| line.trim().strip_prefix("bootstrap"));
        bootstrap.unwrap_or_else(|| panic!("it has not started: {:?}", self.printed)).trim().split(',').collect()
    }

    /// `kill -9` for one of its nodes.
    pub fn kill(&self, node: u64) {
        let (parent, config) = (self.process.id().to_string(), format!("node-{node}.toml"));
        let killed = Command::new("pkill").args(["-KILL", "--parent", &parent, "--full", &config]).status();
        assert!(killed.expect("pkill runs").success(), "node {node} does not run");
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        let _ = kill_process(Pid::from_child(&self.process), Signal::TERM);
        let _ = self.process.wait();
    }
}
