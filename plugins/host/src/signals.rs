//! Keeps the broker's signals away from threads that a library starts while it is loaded.
//!
//! The runtime of a language, such as Go's, starts its threads then, and gives all later ones the same mask. The plug-in's
//! author cannot change that. A handler of the broker must not run on such a thread, whose stack may be too small.

/// Blocks all signals in this thread while `work` runs. Threads that it starts inherit the mask.
pub(crate) fn blocked<T>(work: impl FnOnce() -> T) -> T {
    // SAFETY: a signal set has no invalid bit patterns, and both are filled in before they are used.
    let before = unsafe {
        let mut all: libc::sigset_t = std::mem::zeroed();
        let mut before: libc::sigset_t = std::mem::zeroed();
        libc::sigfillset(&raw mut all);
        libc::pthread_sigmask(libc::SIG_SETMASK, &raw const all, &raw mut before);
        before
    };
    let result = work();
    // SAFETY: the set was filled in by the system.
    unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, &raw const before, std::ptr::null_mut()) };
    result
}
