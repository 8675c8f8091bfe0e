//! Signals.
//!
//! **SIGTERM, SIGINT**: the first one stops the broker, the second one ends the process immediately.
//!
//! **SIGHUP** has two meanings. The kernel sends it when the terminal is closed, and operators send it to reload the
//! configuration. If the terminal from which the process was started is closed, SIGHUP stops the process. Otherwise,
//! and if the process never had a terminal, it reloads the configuration. If the process was started with SIGHUP
//! ignored, for example by `nohup`, the signal stays ignored.

pub(super) use chronik_commands::signals::Asked;

use std::fs::File;
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::Instant;

/// How long the terminal is checked after a SIGHUP: a shell that exits sends the signal to its jobs before it closes
/// the terminal.
const CHECK_TIME: Duration = Duration::from_secs(3);
/// The interval of these checks.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The meaning of a SIGHUP.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum HangUp {
    Reload,
    /// The terminal is closed.
    Stop,
}

/// Receives SIGHUP instead of its default action, which ends the process.
pub(super) struct HangUps {
    /// `None` if the process was started with the signal ignored.
    signal: Option<Signal>,
    had_terminal: bool,
    /// The end of the checks after the last signal.
    check_until: Instant,
}

impl HangUps {
    /// Must be called inside a runtime.
    pub fn listen() -> std::io::Result<Self> {
        let signal = if is_hang_up_ignored() { None } else { Some(signal(SignalKind::hangup())?) };
        Ok(Self { signal, had_terminal: has_terminal(), check_until: Instant::now() })
    }

    /// Waits for the next SIGHUP and returns its meaning. After a `Reload`, `Stop` may follow without another signal,
    /// if the terminal is closed shortly after.
    pub async fn next(&mut self) -> HangUp {
        let Some(signal) = &mut self.signal else { return std::future::pending().await };
        loop {
            let is_new = tokio::select! {
                _ = signal.recv() => true,
                () = tokio::time::sleep(CHECK_INTERVAL), if self.had_terminal && Instant::now() < self.check_until => false,
            };
            if self.had_terminal && !has_terminal() {
                return HangUp::Stop;
            }
            if is_new {
                self.check_until = Instant::now() + CHECK_TIME;
                return HangUp::Reload;
            }
        }
    }
}

/// Whether the process has a controlling terminal. It has none after the terminal is closed.
fn has_terminal() -> bool {
    File::open("/dev/tty").is_ok()
}

fn is_hang_up_ignored() -> bool {
    let mut present = std::mem::MaybeUninit::<libc::sigaction>::zeroed();
    // SAFETY: without a new action, the call only writes the present action to memory of the right type. If the call
    // fails, the memory stays zeroed, which is a valid value.
    let present = unsafe {
        libc::sigaction(libc::SIGHUP, std::ptr::null(), present.as_mut_ptr());
        present.assume_init()
    };
    present.sa_sigaction == libc::SIG_IGN
}
