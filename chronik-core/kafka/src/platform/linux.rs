//! Sends responses with system calls that only Linux has.

mod pipe;

#[cfg(test)]
pub use pipe::occupy_pipes;

use super::{leading_slices, truncated};
use chronik_proto_kafka::{InFile, Part};
use pipe::Piped;
use rustix::io::{ReadWriteFlags, retry_on_intr};
use rustix::net::{SendAncillaryBuffer, SendFlags};
use std::collections::VecDeque;
use std::io::{self, IoSliceMut};
use tokio::io::Interest;
use tokio::net::TcpStream;
use tokio::sync::SemaphorePermit;

/// Sends one response. File ranges go through a [`pipe`], or with `sendfile`.
#[derive(Default)]
pub struct Writer(Piped);

impl Writer {
    /// Sends the first bytes of `out`, which is not empty, and returns their number.
    #[inline]
    pub fn send(&mut self, stream: &TcpStream, out: &VecDeque<Part>) -> io::Result<usize> {
        let is_piped = self.0.fill(out);
        stream.try_io(Interest::WRITABLE, || match &out[0] {
            _ if is_piped => self.0.send(stream),
            Part::InFile(part) => send_from_file(stream, part),
            Part::Bytes(_) => send_from_memory(stream, out),
        })
    }

    /// Must be called before the response waits for the client, and the result be kept until then.
    pub fn wait(&mut self) -> Option<SemaphorePermit<'static>> {
        self.0.wait()
    }
}

/// Sends all slices before the first file range. If there is one, the kernel is told that more data follows, so that
/// the slices do not get a packet of their own.
fn send_from_memory(stream: &TcpStream, out: &VecDeque<Part>) -> io::Result<usize> {
    let slices = leading_slices(out);
    let flags = if slices.len() < out.len() { SendFlags::NOSIGNAL | SendFlags::MORE } else { SendFlags::NOSIGNAL };
    let send = || rustix::net::sendmsg(stream, &slices, &mut SendAncillaryBuffer::default(), flags);
    Ok(retry_on_intr(send)?)
}

fn send_from_file(stream: &TcpStream, part: &InFile) -> io::Result<usize> {
    let mut position = part.position;
    match retry_on_intr(|| rustix::fs::sendfile(stream, &*part.file, Some(&mut position), part.bytes))? {
        0 => Err(truncated()),
        sent => Ok(sent),
    }
}

/// Whether the end of the range is in the page cache.
pub fn is_in_memory(range: &InFile) -> bool {
    let last = range.position + (range.bytes as u64).saturating_sub(1);
    rustix::io::preadv2(&*range.file, &mut [IoSliceMut::new(&mut [0])], last, ReadWriteFlags::NOWAIT).is_ok()
}
