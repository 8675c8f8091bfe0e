//! Tests the data directory, also while the node is idle. [`chronik_core::outlier::data_directory`] judges the results.
//!
//! | The test | The node |
//! |---|---|
//! | is late | counts it as a wait for its storage, and so compares it with its peers |
//! | finds no space | reports that, and has a full disk as a demotion reason |
//! | fails | reports that, has slow storage as a demotion reason, and stops if the errors last |

use super::PartitionTable;
use super::table::waits::Wait;
use chronik_core::outlier::data_directory::{Fault, Tests};
use chronik_core::outlier::storage::STALLED;
use chronik_core::time::Monotonic;
use chronik_runtime::lock;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// The pause after a test with a fault.
const RETRY_AFTER: Duration = Duration::from_secs(1);

/// The state of the tests.
#[derive(Default)]
pub struct DataDirectory {
    tests: Mutex<Tests>,
    running_since: Mutex<Option<Monotonic>>,
}

impl DataDirectory {
    pub fn fault(&self) -> Option<Fault> {
        lock(&self.tests).fault().cloned()
    }

    /// A test competes with the writes of records, so its wait counts only if it is long enough for a hang.
    pub fn wait(&self, now: Monotonic) -> Option<Wait> {
        let since = lock(&self.running_since).filter(|since| *since + STALLED <= now)?;
        Some(Wait { during: since..now, storage: "data directory".into() })
    }
}

/// Runs `test` after each `pause`. Returns the error when the node must stop.
pub async fn watch(
    table: Arc<PartitionTable>,
    pause: Duration,
    test: Arc<dyn Fn() -> io::Result<()> + Send + Sync>,
) -> String {
    let (runtime, state) = (table.runtime(), &table.totals().data_directory);
    loop {
        *lock(&state.running_since) = Some(runtime.monotonic());
        let own_test = test.clone();
        let outcome = runtime.blocking(move || own_test()).await;
        *lock(&state.running_since) = None;
        if outcome.as_ref().is_err_and(proves_nothing) {
            runtime.sleep(pause).await;
            continue;
        }
        let is_in_doubt = {
            let mut tests = lock(&state.tests);
            let was_reported = tests.fault().is_some();
            tests.ended(runtime.monotonic(), outcome.err().map(|why| fault_of(&why)));
            match (was_reported, tests.fault()) {
                (false, Some(Fault::Full)) => tracing::error!("the data directory is full"),
                (false, Some(Fault::Failing(why))) => tracing::error!("the data directory cannot be written: {why}"),
                (true, None) => tracing::info!("the data directory can be written again"),
                _ => {}
            }
            if let Some(why) = tests.fatal() {
                return why.to_owned();
            }
            tests.is_in_doubt()
        };
        runtime.sleep(if is_in_doubt { RETRY_AFTER.min(pause) } else { pause }).await;
    }
}

/// The process lacks something else, or the storage is only late.
fn proves_nothing(why: &io::Error) -> bool {
    let is_late_or_short = why.kind() == io::ErrorKind::TimedOut || crate::engines::disks::is_shortage(why);
    is_late_or_short && fault_of(why) != Fault::Full
}

fn fault_of(why: &io::Error) -> Fault {
    match why.kind() {
        io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Fault::Full,
        _ => Fault::Failing(why.to_string()),
    }
}
