//! The calls of Linux.

mod pipe;

#[cfg(test)]
pub use pipe::occupy_pipes;

use super::{leading_slices, truncated};
use chronik_proto_kafka::{InFile, Part};
use pipe::Piped;
use rustix::event::{EventfdFlags, eventfd};
use rustix::io::{ReadWriteFlags, retry_on_intr};
use rustix::net::{SendAncillaryBuffer, SendFlags};
use rustix::process::{getpriority_process, setpriority_process};
use rustix::thread::gettid;
use std::collections::VecDeque;
use std::io::{self, IoSliceMut};
use std::time::Duration;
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

/// A descriptor that reports an event for each write of eight bytes. `None` if none is free.
pub fn event_descriptor() -> Option<std::fs::File> {
    eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK).ok().map(Into::into)
}

/// The kernel's value. With it the thread still gets about a tenth of a processor that others want, so its work ends.
pub const NICE: i32 = 10;

/// Longer than the kernel's usual time slice, which is 0.7 to 2.8 ms. Since version 6.12 the kernel interrupts a thread at once for
/// one with a shorter slice, and otherwise lets it finish its own.
const SLICE: Duration = Duration::from_millis(5);

/// Sets the priority and the time slice of this thread. If the system refuses, the jobs have the usual ones.
pub fn lower_priority() {
    /// `struct sched_attr` of the kernel, in its first version.
    #[repr(C)]
    struct SchedAttr {
        size: u32,
        policy: u32,
        flags: u64,
        nice: i32,
        priority: u32,
        runtime: u64,
        deadline: u64,
        period: u64,
    }
    // The whole broker may run with a lower priority already.
    let nice = getpriority_process(Some(gettid())).map_or(NICE, |own| own.max(NICE));
    let attributes = SchedAttr {
        size: size_of::<SchedAttr>() as u32,
        policy: libc::SCHED_OTHER as u32,
        flags: 0,
        nice,
        priority: 0,
        runtime: SLICE.as_nanos() as u64,
        deadline: 0,
        period: 0,
    };
    // SAFETY: the kernel only reads the structure, whose length it contains. Zero means this thread.
    let refused = unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) } != 0;
    if refused {
        let _ = setpriority_process(Some(gettid()), nice);
    }
}

/// The time since the boot, with the time in which the machine was suspended. It comes from the C library, like the clocks of
/// `std` that it is compared with.
pub fn since_boot() -> Duration {
    let mut now = libc::timespec { tv_sec: 0, tv_nsec: 0 };
    // SAFETY: the call only writes to the structure. If it fails, that stays zero.
    unsafe { libc::clock_gettime(libc::CLOCK_BOOTTIME, &raw mut now) };
    Duration::new(now.tv_sec.try_into().unwrap_or(0), now.tv_nsec.try_into().unwrap_or(0))
}
