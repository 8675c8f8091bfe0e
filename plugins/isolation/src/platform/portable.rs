//! Other systems.

use std::io;

/// The thread keeps its priority: in POSIX, `nice` applies to the whole process.
pub fn lower_thread_priority(_by: i32) {}

/// Ends this process within a second after its parent.
pub fn end_with_parent() -> io::Result<()> {
    let parent = rustix::process::getppid();
    let watch = move || {
        while rustix::process::getppid() == parent {
            std::thread::sleep(std::time::Duration::from_secs(1));
        }
        super::exit_at_once();
    };
    std::thread::Builder::new().spawn(watch).map(drop)
}
