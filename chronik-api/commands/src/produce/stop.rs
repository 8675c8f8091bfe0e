//! The signals that stop `chronik produce`: the first one ends the input, and the second one the process. During the login, and
//! while `--input whole` reads its value, the first one ends the process.
//!
//! They are blocked, and a thread waits for them. So they keep their default action, and can still end the process later. The
//! handlers of [`crate::signals`] cannot be removed.

use crate::signals::DUPLICATE_WITHIN;
use nix::sys::signal::{SigSet, Signal, kill, raise};
use nix::unistd::Pid;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{OnceLock, mpsc};
use std::time::Instant;

const STOPPING: [Signal; 3] = [Signal::SIGHUP, Signal::SIGINT, Signal::SIGTERM];
/// Asks the thread for an answer. It is otherwise unused, and the pending signals with lower numbers are taken before it.
const QUESTION: Signal = Signal::SIGVTALRM;

/// The signal that has stopped the input, and its time.
static FIRST: OnceLock<(Signal, Instant)> = OnceLock::new();
/// The command has begun to write records, so a signal must wait for them.
static IS_WRITING: AtomicBool = AtomicBool::new(false);

pub(super) struct Listener {
    answers: mpsc::Receiver<()>,
}

impl Listener {
    /// No other thread may run, since it would not block the signals. So this comes before any login: that with Kerberos starts a
    /// thread. A signal that is ignored stays so.
    pub fn start() -> io::Result<Self> {
        let ignored = ignored_signals().unwrap_or(0);
        let heeded = STOPPING.into_iter().filter(|signal| (ignored >> (*signal as i32 - 1)) & 1 == 0);
        let signals: SigSet = heeded.chain([QUESTION]).collect();
        signals.thread_block()?;
        let (answer, answers) = mpsc::channel();
        std::thread::Builder::new().spawn(move || {
            while let Ok(signal) = signals.wait() {
                if signal == QUESTION {
                    let _ = answer.send(());
                } else if !IS_WRITING.load(Ordering::SeqCst) {
                    end_by(signal);
                } else if FIRST.get().is_some_and(|(_, at)| at.elapsed() >= DUPLICATE_WITHIN) {
                    end_if_stopped();
                } else {
                    let _ = FIRST.set((signal, Instant::now()));
                }
            }
        })?;
        Ok(Self { answers })
    }

    /// From now on, a signal ends only the input. One that was sent before ends the process: it may have cut a whole input short.
    pub fn begin_writing(&self) -> io::Result<()> {
        self.catch_up()?;
        IS_WRITING.store(true, Ordering::SeqCst);
        Ok(())
    }

    /// Returns when [`is_stopped`] knows of all signals that were sent before.
    pub fn catch_up(&self) -> io::Result<()> {
        kill(Pid::this(), QUESTION)?;
        self.answers.recv().map_err(io::Error::other)
    }
}

/// One bit for each, from signal 1 on. Linux delivers an ignored signal to a thread that waits for it. macOS does not.
fn ignored_signals() -> Option<u128> {
    let status = std::fs::read_to_string("/proc/self/status").ok()?;
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:"))?;
    u128::from_str_radix(mask.trim(), 16).ok()
}

pub(super) fn is_stopped() -> bool {
    FIRST.get().is_some()
}

/// Lets the signal end the process, so that a script does not continue as if all input were written.
pub(super) fn end_if_stopped() {
    if let Some(&(signal, _)) = FIRST.get() {
        end_by(signal);
    }
}

fn end_by(signal: Signal) -> ! {
    let _ = SigSet::from(signal).thread_unblock().and_then(|()| raise(signal));
    // A signal does not end the first process of a container.
    std::process::exit(128 + signal as i32)
}
