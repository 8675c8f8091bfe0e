//! Keeps the broker's signals away from threads that a library starts while it is loaded.
//!
//! The runtime of a language, such as Go's, starts its threads then, and gives all later ones the same mask. The plug-in's
//! author cannot change that. A handler of the broker must not run on such a thread, whose stack may be too small.

/// The signals of a thread's own faults. If one is blocked, the fault ends the process without any handler.
const FAULTS: [libc::c_int; 6] = [libc::SIGSEGV, libc::SIGBUS, libc::SIGILL, libc::SIGFPE, libc::SIGTRAP, libc::SIGSYS];

/// Blocks all other signals in this thread while `work` runs. Threads that it starts inherit the mask.
pub(crate) fn blocked<T>(work: impl FnOnce() -> T) -> T {
    // SAFETY: a signal set has no invalid bit patterns, and both are filled in before they are used.
    let before = unsafe {
        let mut blocked: libc::sigset_t = std::mem::zeroed();
        let mut before: libc::sigset_t = std::mem::zeroed();
        libc::sigfillset(&raw mut blocked);
        for signal in FAULTS {
            libc::sigdelset(&raw mut blocked, signal);
        }
        libc::pthread_sigmask(libc::SIG_SETMASK, &raw const blocked, &raw mut before);
        before
    };
    let result = work();
    // SAFETY: the set was filled in by the system.
    unsafe { libc::pthread_sigmask(libc::SIG_SETMASK, &raw const before, std::ptr::null_mut()) };
    result
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_blocked(signal: libc::c_int) -> bool {
        // SAFETY: a signal set has no invalid bit patterns. Without a new set, the call only fills in the current one.
        unsafe {
            let mut current: libc::sigset_t = std::mem::zeroed();
            libc::pthread_sigmask(libc::SIG_BLOCK, std::ptr::null(), &raw mut current);
            libc::sigismember(&raw const current, signal) == 1
        }
    }

    #[test]
    fn the_signals_of_the_broker_are_blocked_and_those_of_faults_are_not() {
        let found = blocked(|| [libc::SIGTERM, libc::SIGHUP, libc::SIGSEGV, libc::SIGBUS].map(is_blocked));
        assert_eq!(found, [true, true, false, false]);
        assert!(!is_blocked(libc::SIGTERM));
    }
}
