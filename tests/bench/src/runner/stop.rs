//! Handles the signals SIGTERM, SIGINT and SIGHUP. Brokers are stopped and their directories are deleted.
//!
//! A comparison that changes other brokers ends after the present turn, so that it can undo its changes; a second signal ends it
//! immediately. All other runs end at once.

use std::io;
use std::process::exit;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

/// Signals within this time after the first one are ignored: a supervisor may signal the process and then its group.
const ECHO: Duration = Duration::from_millis(500);
/// The conventional exit code after SIGTERM.
const ENDED: i32 = 143;

static ASKED: AtomicBool = AtomicBool::new(false);
/// Held from a signal that ends the program until the exit.
static ENDING: Mutex<()> = Mutex::new(());

/// Whether the end was requested.
pub fn is_asked() -> bool {
    ASKED.load(Ordering::Relaxed)
}

/// Makes signals end the run after the present turn. The first signal calls `at_once`.
pub fn listen(at_once: impl Fn() + Send + 'static) -> io::Result<()> {
    let mut first = None;
    on_signals(move || {
        if first.get_or_insert_with(Instant::now).elapsed() > ECHO {
            exit(ENDED);
        }
        if !ASKED.swap(true, Ordering::Relaxed) {
            at_once();
            eprintln!(
                "\nstopping after this turn; press Ctrl-C again to end immediately, which leaves brokers running"
            );
        }
    })
}

/// Makes signals end the program immediately after calling `last`.
pub fn end_after(last: impl Fn() + Send + 'static) -> io::Result<()> {
    on_signals(move || {
        let _ending = ENDING.lock();
        ASKED.store(true, Ordering::Relaxed);
        last();
        exit(ENDED);
    })
}

/// Never returns while a signal ends the program. The run fails when its brokers are killed, and must not exit before their data is
/// deleted.
pub fn wait_if_ending() {
    drop(ENDING.lock());
}

/// Calls `each` for every signal that requests the end of the process, on a separate thread.
fn on_signals(mut each: impl FnMut() + Send + 'static) -> io::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let inside = runtime.enter();
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut hang_up = signal(SignalKind::hangup())?;
    drop(inside);
    let listen = async move {
        loop {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
                _ = hang_up.recv() => {}
            }
            each();
        }
    };
    std::thread::Builder::new().name("signals".into()).spawn(move || runtime.block_on(listen)).map(drop)
}
