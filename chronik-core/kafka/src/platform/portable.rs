//! Other systems.

use super::{leading_slices, truncated};
use chronik_proto_kafka::{InFile, Part};
use std::collections::VecDeque;
use std::io;
use tokio::net::TcpStream;
use tokio::sync::SemaphorePermit;

/// Bytes that are copied at once. What the socket does not take is read again.
const COPIED_BYTES_MAX: usize = 64 << 10;

/// Sends one response. File ranges are copied through a buffer.
#[derive(Default)]
pub struct Writer(Vec<u8>);

impl Writer {
    /// Sends the first bytes of `out`, which is not empty, and returns their number.
    pub fn send(&mut self, stream: &TcpStream, out: &VecDeque<Part>) -> io::Result<usize> {
        let Part::InFile(range) = &out[0] else { return stream.try_write_vectored(&leading_slices(out)) };
        self.0.resize(range.bytes.min(COPIED_BYTES_MAX), 0);
        match rustix::io::pread(&*range.file, &mut self.0[..], range.position)? {
            0 => Err(truncated()),
            read => stream.try_write(&self.0[..read]),
        }
    }

    /// Frees the buffer before the response waits for the client. It then holds nothing that needs a permit.
    pub fn wait(&mut self) -> Option<SemaphorePermit<'static>> {
        self.0 = Vec::new();
        None
    }
}

/// It is unknown, so a read may wait for the device.
pub fn is_in_memory(_range: &InFile) -> bool {
    false
}
