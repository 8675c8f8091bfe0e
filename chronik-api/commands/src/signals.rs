//! The signals that ask a process to stop.

use chronik_admin::failure::Failure;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::Instant;

/// A second signal within this time is ignored. `timeout` and other supervisors send a signal first to the process, and
/// then to its process group, which contains it.
pub(crate) const DUPLICATE_WITHIN: Duration = Duration::from_millis(500);

/// Receives SIGTERM and SIGINT instead of their default action, which ends the process.
pub struct Asked {
    terminate: Signal,
    interrupt: Signal,
}

impl Asked {
    /// Must be called inside a runtime.
    pub fn listen() -> std::io::Result<Self> {
        Ok(Self { terminate: signal(SignalKind::terminate())?, interrupt: signal(SignalKind::interrupt())? })
    }

    /// The next signal, and the conventional exit code for it: 128 plus its number.
    async fn next(&mut self) -> (&'static str, i32) {
        tokio::select! {
            _ = self.terminate.recv() => ("SIGTERM", 143),
            _ = self.interrupt.recv() => ("SIGINT", 130),
        }
    }

    /// Waits for the first signal and returns its name.
    pub async fn once(&mut self) -> &'static str {
        self.next().await.0
    }

    /// Waits for another signal that is not a duplicate of the first.
    pub async fn again(&mut self) -> (&'static str, i32) {
        let first = Instant::now();
        loop {
            let next = self.next().await;
            if first.elapsed() >= DUPLICATE_WITHIN {
                return next;
            }
        }
    }
}

/// Becomes true at the first signal, so that a command can end in order. The second signal ends the process
/// immediately.
pub(crate) fn stop_when_asked() -> Result<Arc<AtomicBool>, Failure> {
    let stop = Arc::new(AtomicBool::new(false));
    let seen = stop.clone();
    let failed = |why: std::io::Error| Failure::failed(format!("cannot listen for signals: {why}"));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
    let mut asked = {
        let _entered = runtime.enter();
        Asked::listen().map_err(failed)?
    };
    std::thread::spawn(move || {
        runtime.block_on(async move {
            asked.once().await;
            seen.store(true, Ordering::Relaxed);
            let (_, code) = asked.again().await;
            std::process::exit(code);
        });
    });
    Ok(stop)
}
