//! The input of `chronik produce`. It says when it is about to wait, and ends early at a signal.
//!
//! Ctrl-C also ends the other programs of a pipeline, and so the input, often in the middle of a line. The signal must be
//! known by then, or half a line would become a record.

use super::stop::{Listener, is_stopped};
use chronik_admin::failure::Failure;
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use std::fs::File;
use std::io::{self, Read};
use std::os::fd::AsFd;
use std::path::Path;
use std::time::{Duration, Instant};

/// Lines wait this long for further ones, so that a short gap in a fast pipe does not end a batch.
const LINGER: Duration = Duration::from_millis(10);
/// A signal does not interrupt a wait, and is noticed after this time.
const WAIT_MAX: Duration = Duration::from_millis(100);

pub(super) struct Source {
    file: File,
    /// For errors.
    pub name: String,
    /// When the bytes since the last pause have waited long enough.
    deadline: Option<Instant>,
    /// How much is still read after a signal: what a pipe had at that time, and nothing of a file, which keeps its lines.
    last_bytes: Option<u64>,
    signals: Listener,
}

fn cannot_listen(why: io::Error) -> Failure {
    Failure::failed(format!("cannot listen for signals: {why}"))
}

impl Source {
    /// Opens a file, or else standard input. No other thread may run yet: see [`Listener::start`].
    pub fn open(path: Option<&Path>) -> Result<Self, Failure> {
        let signals = Listener::start().map_err(cannot_listen)?;
        let name = path.map_or("standard input".into(), |path| path.display().to_string());
        let failed = |why: io::Error| Failure::failed(format!("cannot read {name}: {why}"));
        // The buffer of `Stdin` would hide bytes from `poll`.
        let stdin = || io::stdin().as_fd().try_clone_to_owned().map(File::from);
        let file = path.map_or_else(stdin, File::open).map_err(failed)?;
        let metadata = file.metadata().map_err(failed)?;
        if metadata.is_dir() {
            return Err(failed(io::ErrorKind::IsADirectory.into()));
        }
        Ok(Self { file, name, deadline: None, last_bytes: metadata.is_file().then_some(0), signals })
    }

    /// From now on, a signal ends the input.
    pub fn stop_at_signals(&self) -> Result<(), Failure> {
        self.signals.begin_writing().map_err(cannot_listen)
    }

    /// All bytes up to the end.
    pub fn whole(&self, bytes_max: u64) -> Result<Vec<u8>, Failure> {
        let mut bytes = Vec::new();
        let why = match Read::take(&self.file, bytes_max + 1).read_to_end(&mut bytes) {
            Ok(read) if read as u64 <= bytes_max => return Ok(bytes),
            Ok(_) => format!("it is larger than {} MiB. Split it into several records", bytes_max >> 20),
            Err(why) => why.to_string(),
        };
        Err(Failure::failed(format!("cannot read {}: {why}", self.name)))
    }

    fn is_ready(&self, within: Duration) -> io::Result<bool> {
        Ok(poll(&mut [PollFd::new(&self.file, PollFlags::IN)], Timespec::try_from(within).ok().as_ref())? > 0)
    }
}

impl Read for Source {
    /// Fails once with `WouldBlock` when the input pauses. The next call waits.
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while !is_stopped() {
            if self.is_ready(self.deadline.map_or(WAIT_MAX, |at| at.saturating_duration_since(Instant::now())))? {
                self.deadline.get_or_insert_with(|| Instant::now() + LINGER);
                let read = self.file.read(buffer)?;
                if read == 0 {
                    self.signals.catch_up()?;
                }
                return Ok(read);
            }
            if self.deadline.take().is_some() {
                return Err(io::ErrorKind::WouldBlock.into());
            }
        }
        let left = self.last_bytes.unwrap_or_else(|| rustix::io::ioctl_fionread(&self.file).unwrap_or(0));
        let read = Read::take(&self.file, left).read(buffer)?;
        self.last_bytes = Some(left - read as u64);
        Ok(read)
    }
}
