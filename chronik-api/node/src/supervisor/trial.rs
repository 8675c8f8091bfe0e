//! Tries a new version of a plug-in on logs that the former one could read, before replicas use it.

use chronik_core::causes::with_causes;
use chronik_core::ids::{LogId, Offset};
use chronik_core::pending::Pending;
use chronik_core::wal::{OpenMode, OpenOptions, ReadRange, Wal, WalEngine};
use chronik_plugin_isolation::Process;
use std::sync::Arc;
use std::time::Duration;

/// The partitions are offline during the trial, so it opens only some logs with records, and one without.
const LOGS_MAX: usize = 16;
/// The former process may hang. That can be the reason for the upgrade.
const CHOOSE_WITHIN: Duration = Duration::from_secs(2);
/// Nothing is appended.
const OPTIONS: OpenOptions = OpenOptions { mode: OpenMode::Existing, segment_bytes: 1 << 30 };

/// Each log, and its durable end.
#[derive(Default)]
pub(super) struct Trial(Vec<(LogId, Offset)>);

/// Opens a log and reads its first run. Returns whether there is one.
async fn read(process: &Process, id: LogId) -> Result<(Arc<dyn Wal>, bool), String> {
    let log = process.open(id, OPTIONS).await.map_err(|why| with_causes(&why))?;
    let state = log.state();
    if state.start >= state.written_end {
        return Ok((log, false));
    }
    let range = ReadRange { from: state.start, upto: state.written_end, max_bytes: 0, min_one: true };
    let chunk = Pending::start(|done| log.read(range, done)).await.map_err(|why| with_causes(&why))?;
    Ok((log, !chunk.bytes.is_empty()))
}

impl Trial {
    pub async fn choose(former: &Process) -> Self {
        let mut logs = Vec::new();
        let choosing = async {
            for id in former.list().await.unwrap_or_default() {
                match read(former, id).await {
                    _ if logs.len() == LOGS_MAX => break,
                    Ok((log, has_records)) if has_records || logs.is_empty() => {
                        logs.push((id, log.state().durable_end))
                    }
                    _ => {}
                }
            }
        };
        let _fewer_logs_then = tokio::time::timeout(CHOOSE_WITHIN, choosing).await;
        Self(logs)
    }

    pub async fn run(&self, new: &Process) -> Result<(), String> {
        // The former process was down. A log may be damaged then, so only a crash counts.
        if self.0.is_empty()
            && let Some(id) = new.list().await.unwrap_or_default().pop()
        {
            if let Ok((log, _)) = read(new, id).await {
                let _it_is_opened_again = Pending::start(|done| log.close(done)).await;
            }
            new.list().await.map_err(|why| format!("the new version cannot use log {id}: {}", with_causes(&why)))?;
        }
        for &(id, end) in &self.0 {
            let failed =
                |why: String| format!("the new version cannot use log {id}, which the former one has read: {why}");
            let (log, _) = read(new, id).await.map_err(failed)?;
            if log.state().end < end {
                return Err(failed(format!("it ends at {}, not at {end}", log.state().end)));
            }
            Pending::start(|done| log.close(done)).await.map_err(|why| failed(with_causes(&why)))?;
        }
        Ok(())
    }
}
