//! `chronik serve --wait-for-disks`: gives the system time to mount the disks of a node when the machine starts.

use crate::config::Config;
use chronik_core::disks::DiskState;
use chronik_core::problems::Remedy;
use chronik_node::assemble::disks::{examine, leave_out_hanging};
use std::sync::mpsc;
use std::time::{Duration, Instant};

const LOOK_EVERY: Duration = Duration::from_millis(500);

/// Returns when no disk that the node has used is absent, including that of the data directory of a single broker, or after
/// `limit`. It does not wait for a disk that hangs. The start reports all faults of disks.
pub(super) fn wait(config: &Config, limit: Duration) {
    if config.further_disks().is_empty() {
        return;
    }
    let mut config = config.clone();
    let began = Instant::now();
    let (is_looking, has_ended) = mpsc::channel::<()>();
    // A look at a failing disk may never return.
    let looking = std::thread::Builder::new().name("wait-for-disks".into()).spawn(move || {
        let _is_looking = is_looking;
        let mut absent = first_absent(&mut config);
        if let Some(path) = &absent {
            tracing::info!("the start waits up to {limit:?} for the disk {path}, which is not mounted");
        }
        while absent.is_some() && began.elapsed() + LOOK_EVERY < limit {
            std::thread::sleep(LOOK_EVERY);
            absent = first_absent(&mut config);
        }
    });
    match looking {
        // Nothing is sent: the end of the thread closes the channel.
        Ok(_) => _ = has_ended.recv_timeout(limit),
        Err(why) => tracing::warn!("the start cannot wait for disks: {why}"),
    }
}

fn first_absent(config: &mut Config) -> Option<String> {
    leave_out_hanging(config);
    let absent = match examine(config) {
        Ok(disks) => disks.into_iter().find(|disk| disk.state == DiskState::Absent)?.path,
        Err(refused) if refused.remedies.contains(&Remedy::MountDataDirectory) => config.node.data_dir.clone(),
        Err(_) => return None,
    };
    Some(absent.display().to_string())
}
