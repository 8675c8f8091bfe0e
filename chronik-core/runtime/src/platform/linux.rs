//! The calls of Linux.

use rustix::event::{EventfdFlags, eventfd};
use rustix::process::{getpriority_process, setpriority_process};
use rustix::thread::gettid;
use std::time::Duration;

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

/// See [`crate::Platform::disk_bytes`]. Reads that the page cache serves do not count.
pub fn disk_bytes() -> u64 {
    let counters = std::fs::read_to_string("/proc/self/io").unwrap_or_default();
    let values = counters.lines().filter_map(|it| it.strip_prefix("read_bytes: ").or(it.strip_prefix("write_bytes: ")));
    values.filter_map(|value| value.parse::<u64>().ok()).sum()
}
