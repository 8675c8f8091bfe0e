//! Sends parts of a response through a pipe: file ranges by reference to the page cache, and the short slices between
//! them.
//!
//! **Why not only `sendfile`.** It handles one range, and sends it in pieces of 64 KiB. The first piece wakes the client. If
//! it runs on the same machine, it interrupts the broker after each further piece. A pipe takes up to 1 MiB, of several
//! ranges, before anything is sent.
//!
//! **Limits.** A pipe belongs to a response until its bytes are sent. Clients that accept nothing hold at most
//! [`WAITING_MAX`] pipes. Without a pipe, a response is sent with `sendfile`.

use bytes::Bytes;
use chronik_proto_kafka::{InFile, Part};
use crossbeam_queue::ArrayQueue;
use rustix::io::{Errno, retry_on_intr};
use rustix::pipe::{PipeFlags, SpliceFlags, fcntl_setpipe_size, pipe_with, splice};
use std::collections::VecDeque;
use std::io;
use std::os::fd::OwnedFd;
use std::sync::LazyLock;
use tokio::net::TcpStream;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Size of a pipe: the default maximum for processes without privileges.
const PIPE_BYTES: usize = 1 << 20;
/// Slices up to this size are copied into the pipe. Larger ones are sent from memory.
const COPIED_BYTES_MAX: usize = 1 << 10;
/// Number of unused pipes that are kept. More threads rarely send at the same time.
const FREE_MAX: usize = 32;
/// Maximum number of pipes with bytes for clients that do not accept them now. Linux grants 64 pipes of this size to all
/// processes of a user without privileges.
const WAITING_MAX: usize = 24;

static FREE: LazyLock<ArrayQueue<Pipe>> = LazyLock::new(|| ArrayQueue::new(FREE_MAX));
static WAITING: Semaphore = Semaphore::const_new(WAITING_MAX);

struct Pipe {
    from: OwnedFd,
    into: OwnedFd,
}

impl Pipe {
    /// An empty pipe, or `None` if the process may have no more pipes of this size.
    fn take() -> Option<Self> {
        if let Some(free) = FREE.pop() {
            return Some(free);
        }
        let (from, into) = pipe_with(PipeFlags::CLOEXEC | PipeFlags::NONBLOCK).ok()?;
        fcntl_setpipe_size(&into, PIPE_BYTES).ok()?;
        Some(Self { from, into })
    }

    /// The pipe must be empty.
    fn put_back(self) {
        let _closed_if_there_are_enough = FREE.push(self);
    }

    /// Returns the number of bytes that fit.
    fn add_slice(&self, slice: &Bytes) -> io::Result<usize> {
        Ok(retry_on_intr(|| rustix::io::write(&self.into, slice))?)
    }

    /// Returns the number of bytes that fit. Waits for the device if they are not in memory.
    fn add_range(&self, range: &InFile) -> io::Result<usize> {
        let mut position = range.position;
        let add = || splice(&*range.file, Some(&mut position), &self.into, None, range.bytes, SpliceFlags::NONBLOCK);
        Ok(retry_on_intr(add)?)
    }
}

/// The bytes of one response that are in a pipe. They are the next ones to send.
#[derive(Default)]
pub(super) struct Piped {
    pipe: Option<Pipe>,
    bytes: usize,
    /// Whether the response has more bytes after these.
    more: bool,
    /// The rest of the response is sent without a pipe.
    given_up: bool,
}

impl Piped {
    /// Returns whether the next bytes are in the pipe. An empty pipe is filled first if a file range follows.
    pub fn fill(&mut self, out: &VecDeque<Part>) -> bool {
        if self.bytes > 0 {
            return true;
        }
        let fits = |part: &Part| matches!(part, Part::InFile(_)) || part.len() <= COPIED_BYTES_MAX;
        let follows = out.iter().take(2).take_while(|part| fits(part)).any(|part| matches!(part, Part::InFile(_)));
        if self.given_up || !follows {
            return false;
        }
        let Some(pipe) = self.pipe.take().or_else(Pipe::take) else {
            self.given_up = true;
            return false;
        };
        self.more = false;
        for part in out {
            let added = match part {
                Part::Bytes(slice) if fits(part) => pipe.add_slice(slice),
                Part::Bytes(_) => Ok(0),
                Part::InFile(range) => pipe.add_range(range),
            };
            // The pipe is full, or there is an error. It occurs again when this part is the next one.
            let added = added.unwrap_or(0);
            self.bytes += added;
            if added < part.len() {
                self.more = true;
                break;
            }
        }
        self.pipe = Some(pipe);
        // Then `sendfile` reports the error.
        self.given_up = self.bytes == 0;
        !self.given_up
    }

    /// Sends bytes from the pipe and returns their number.
    pub fn send(&mut self, stream: &TcpStream) -> io::Result<usize> {
        let Some(pipe) = &self.pipe else { return Ok(0) };
        let flags = if self.more { SpliceFlags::NONBLOCK | SpliceFlags::MORE } else { SpliceFlags::NONBLOCK };
        match retry_on_intr(|| splice(&pipe.from, None, stream, None, self.bytes, flags)) {
            Ok(sent) => {
                self.bytes -= sent;
                Ok(sent)
            }
            // Some sandboxes do not support this.
            Err(Errno::INVAL | Errno::NOSYS) => {
                self.give_up();
                Err(io::ErrorKind::Interrupted.into())
            }
            Err(failure) => Err(failure.into()),
        }
    }

    /// Must be called before the response waits for the client, and the result be kept until then. Gives up the pipe if
    /// too many are waiting.
    pub fn wait(&mut self) -> Option<SemaphorePermit<'static>> {
        let permit = WAITING.try_acquire().ok().filter(|_| self.bytes > 0);
        if permit.is_none() && self.bytes > 0 {
            self.give_up();
        }
        permit
    }

    /// The bytes in the pipe were not sent. They are sent again from where they came from.
    fn give_up(&mut self) {
        self.pipe = None;
        self.bytes = 0;
        self.given_up = true;
    }
}

impl Drop for Piped {
    fn drop(&mut self) {
        if self.bytes == 0
            && let Some(pipe) = self.pipe.take()
        {
            pipe.put_back();
        }
    }
}

/// Takes the permits of all pipes that may wait.
#[cfg(test)]
pub async fn occupy_pipes() -> SemaphorePermit<'static> {
    WAITING.acquire_many(WAITING_MAX as u32).await.expect("never closed")
}
