//! The calls of Linux.

use std::io;

/// On Linux, `nice` applies only to the calling thread.
pub fn lower_thread_priority(by: i32) {
    let _may_be_refused = rustix::process::nice(by);
}

/// The kernel kills this process when the thread that has started it ends.
pub fn end_with_parent() -> io::Result<()> {
    Ok(rustix::process::set_parent_process_death_signal(Some(rustix::process::Signal::KILL))?)
}
