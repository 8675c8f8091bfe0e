//! Parts of this program that run in separate processes for one turn. So their processor time and memory can be
//! measured separately, they are not affected by earlier turns, and a crash ends only one of them.
//!
//! A part gets its order as a line of JSON on standard input, and writes its results as lines to standard output. It
//! ends when its standard input is closed, so it never outlives this program.

use crate::BenchError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::{BufRead, BufReader, Read, Write};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

/// Time that a part may need beyond the measurement: to start, to connect, and to wait for the last responses.
pub const PATIENCE: Duration = Duration::from_secs(60);
/// Time limit for a part to end.
const END_WITHIN: Duration = Duration::from_secs(5);
/// Maximum size of an order, which normally has some hundred bytes.
const ORDER_BYTES_MAX: u64 = 64 << 10;

/// A message of a part on its standard output.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum PartMessage<S> {
    /// It listens on this port.
    Listens(u16),
    /// The warm-up has ended and the measurement begins.
    Begun,
    /// The measurement has ended with these results.
    Ended(S),
    Failed(String),
}

/// A part's process. **Invariant:** the process does not outlive this value.
pub struct Part {
    name: &'static str,
    child: Child,
    input: Option<ChildStdin>,
    lines: Receiver<String>,
}

impl Part {
    /// `command` is the part's hidden subcommand; `name` is used in messages.
    pub fn start(name: &'static str, command: &'static str, order: &impl Serialize) -> Result<Self, BenchError> {
        let failed = |doing: &'static str| move |source| BenchError::Part { name, doing, source };
        let own = std::env::current_exe().map_err(failed("find this program"))?;
        let mut part = Self::spawn(name, Command::new(own).arg(command)).map_err(failed("start it"))?;
        part.order(order)?;
        Ok(part)
    }

    /// Starts any program that takes orders and sends messages like a part.
    pub fn spawn(name: &'static str, command: &mut Command) -> std::io::Result<Self> {
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::inherit()).spawn()?;
        let (input, output) = (child.stdin.take(), child.stdout.take());
        let (sender, lines) = channel();
        if let Some(output) = output {
            // Reads until the process ends. The receiver may be gone before that.
            std::thread::spawn(move || {
                BufReader::new(output).lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
            });
        }
        Ok(Self { name, child, input, lines })
    }

    pub fn order(&mut self, order: &impl Serialize) -> Result<(), BenchError> {
        let order = serde_json::to_string(order).map_err(BenchError::Report)?;
        let written = self.input.iter_mut().try_for_each(|input| writeln!(input, "{order}"));
        written.map_err(|source| BenchError::Part { name: self.name, doing: "tell it what to do", source })
    }

    /// Ends the process with SIGKILL.
    pub fn kill(mut self) {
        // It fails only if the process has ended.
        let _ = self.child.kill();
    }

    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Returns the next message. A failure of the part is an error.
    pub fn next_message<S: DeserializeOwned>(&mut self, within: Duration) -> Result<PartMessage<S>, BenchError> {
        let line = self.lines.recv_timeout(within).map_err(|why| {
            let status = self.child.try_wait().ok().flatten();
            self.failed(match (status, why) {
                (Some(status), _) => format!("it has ended ({status})"),
                (None, RecvTimeoutError::Disconnected) => "it has ended".to_owned(),
                (None, RecvTimeoutError::Timeout) => format!("it has said nothing for {} s", within.as_secs()),
            })
        })?;
        match serde_json::from_str(&line) {
            Ok(PartMessage::Failed(why)) => Err(self.failed(why)),
            Ok(said) => Ok(said),
            Err(why) => Err(self.failed(format!("it said {line:?}: {why}"))),
        }
    }

    pub fn failed(&self, why: impl Into<String>) -> BenchError {
        BenchError::PartFailed { name: self.name, why: why.into() }
    }
}

impl Drop for Part {
    fn drop(&mut self) {
        drop(self.input.take());
        let until = Instant::now() + END_WITHIN;
        while matches!(self.child.try_wait(), Ok(None)) && Instant::now() < until {
            std::thread::sleep(Duration::from_millis(2));
        }
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Reads the part's order, once.
pub fn order<O: DeserializeOwned>() -> Result<O, String> {
    let mut line = String::new();
    let input = std::io::stdin().lock();
    // Nothing follows the line, so dropping this buffer loses no data.
    BufReader::new(input.take(ORDER_BYTES_MAX)).read_line(&mut line).map_err(|why| why.to_string())?;
    serde_json::from_str(&line).map_err(|why| format!("no order came: {why}"))
}

/// Waits until the process that started this part closes the pipe.
pub fn wait_for_end() {
    let _ = std::io::copy(&mut std::io::stdin().lock(), &mut std::io::sink());
}

/// Sends a message to the process that started this part. If that process has ended, this one ends too.
pub fn send<S: Serialize>(said: &PartMessage<S>) {
    let mut out = std::io::stdout().lock();
    if let Ok(line) = serde_json::to_string(said) {
        let _ = writeln!(out, "{line}").and_then(|()| out.flush());
    }
}
