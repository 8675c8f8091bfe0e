//! What `chronik cluster drain`, `chronik cluster rebalance` and `chronik topic replicas` share. They only change configurations,
//! and then watch the controller move the replicas. So they can be interrupted and repeated at any time.

mod look;

pub use look::{Left, Look, PartitionState};

use super::ClientArgs;
use super::output::about;
use crate::follow;
use chronik_admin::failure::{self, Failure};
use chronik_admin::text::size;
use chronik_client::Client;
use chronik_wire::printable;
use clap::Args;
use serde_json::Value;
use std::time::Duration;

/// The shortest pause between two looks at the cluster.
const LOOK_EVERY: Duration = Duration::from_millis(200);
/// The command stops waiting after this time without progress, if the cluster names a cause.
const BLOCKED_MAX: Duration = Duration::from_secs(10);
/// The same if it names none.
const STALLED_MAX: Duration = Duration::from_secs(120);
/// From then on, the estimate uses the measured speed.
const MEASURED_AFTER: Duration = Duration::from_secs(5);

#[derive(Args, Debug)]
pub struct MoveArgs {
    /// Bytes per second that each node sends and receives for the copies, like 200MiB. Stays set for the cluster; 100MiB at first
    #[arg(long, value_name = "BYTES", value_parser = chronik_admin::values::size)]
    pub rate: Option<u64>,
    /// Only check the request and print the plan
    #[arg(long)]
    pub dry_run: bool,
    /// Do not wait; the cluster continues
    #[arg(long, conflicts_with = "dry_run")]
    pub no_wait: bool,
    /// Take the request back. Copies that are complete stay
    #[arg(long, conflicts_with_all = ["rate", "dry_run", "no_wait"])]
    pub cancel: bool,
    #[command(flatten)]
    pub client: ClientArgs,
}

/// The state of a request at one look.
pub struct Progress {
    pub left: Left,
    pub is_done: bool,
    /// The cluster no longer has the request.
    pub is_withdrawn: bool,
    /// What follows the numbers in a line of progress.
    pub note: String,
}

/// Warns if the copies of a plan do not fit. It is no error: the copies wait at the limit, and retention may free
/// space.
pub fn warn_of_low_space(left: Left, look: &Look) {
    let Some(usable_space) = left.usable_space.filter(|usable_space| *usable_space < left.bytes) else { return };
    let effect = match look.moves.disk_percent {
        ..100 => "Copies wait at that limit, unless they are very small.",
        _ => "A full disk refuses writes.",
    };
    failure::note(&format!(
        "Warning: the copies need {}, but the receiving nodes have only {} until their disks are {} % full. {effect} \
         Add a node or free up space; --cancel stops the copies.",
        size(left.bytes),
        size(usable_space),
        look.moves.disk_percent
    ));
}

/// Prints the progress until the request is done, and returns the last look. Fails if there is no progress.
pub fn follow(client: &mut Client, progress: impl Fn(&mut Client, &Look) -> Progress) -> Result<Look, Failure> {
    const CONTINUES: &str = "The cluster keeps trying. Run the command again to watch it, or with --cancel to stop it.";
    let (mut first, mut least) = (None::<Left>, (usize::MAX, u64::MAX));
    let (mut printed_blockers, mut blocked_since) = (String::new(), None);
    follow::follow(LOOK_EVERY, |waiting| {
        let look = Look::take(client).map_err(|why| Failure::failed(format!("{}\n  {CONTINUES}", why.text())))?;
        let Progress { left, is_done, is_withdrawn, note } = progress(client, &look);
        if is_done {
            return Ok(Some(look));
        }
        if left.replicas < least.0 || left.bytes < least.1 {
            waiting.advance();
        }
        // Producers add bytes, so each finished replica begins a new comparison.
        least = if left.replicas < least.0 { (left.replicas, left.bytes) } else { (least.0, least.1.min(left.bytes)) };
        let (first, rate) = (*first.get_or_insert(left), look.moves.rate);
        let blockers: String = look.moves.hindrances.iter().map(|why| format!("\n  {}", printable(why))).collect();
        if waiting.is_time_to_print() {
            let time = match blockers.is_empty() && left.replicas > 0 {
                true => format!(", {}", about(estimate(first.time(rate), left.time(rate), waiting.elapsed()))),
                false => String::new(),
            };
            let (replicas, total, bytes) = (left.replicas, first.replicas.max(left.replicas), size(left.bytes));
            failure::note(&format!("{replicas} of {total} replicas left, {bytes}{time}{note}"));
            if blockers != printed_blockers && !blockers.is_empty() {
                failure::note(&format!("Waiting:{blockers}"));
            }
            printed_blockers.clone_from(&blockers);
        }
        let is_blocked = is_withdrawn || !blockers.is_empty();
        blocked_since = is_blocked.then(|| blocked_since.unwrap_or(waiting.elapsed()));
        if blocked_since.is_some_and(|since| waiting.stalled().min(waiting.elapsed() - since) >= BLOCKED_MAX) {
            return Err(Failure::failed(match is_withdrawn {
                true => "the request was taken back. Run the command again to continue".to_owned(),
                false => format!("this cannot finish now:{blockers}\n  {CONTINUES}"),
            }));
        }
        if waiting.stalled() >= STALLED_MAX {
            let hidden = match !look.moves.counts.hidden_partitions.is_empty() {
                true => " A copy of a topic that this user may not describe counts as progress only when it ends.",
                false => "",
            };
            return Err(Failure::failed(format!(
                "no progress for {} s. Producers may write faster than the copies, which are limited to {}/s: raise \
                 --rate. Other moves, or throttles of kafka-reassign-partitions.sh, may hold them up, too.{hidden}\n  {CONTINUES}",
                STALLED_MAX.as_secs(),
                size(rate)
            )));
        }
        Ok(None)
    })
}

/// Ends a command: prints `result` with the `state` as JSON, or else the `text`.
pub fn conclude(client: &ClientArgs, mut result: Value, state: &str, text: &str) -> Result<(), Failure> {
    result["state"] = state.into();
    client.say(result, text)
}

/// The seconds that are left, from the planned ones at the beginning and now.
fn estimate(first: f64, now: f64, elapsed: Duration) -> f64 {
    if elapsed >= MEASURED_AFTER && now < first { now * elapsed.as_secs_f64() / (first - now) } else { now }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_estimate_follows_the_measured_speed() {
        assert_eq!(estimate(100.0, 99.0, Duration::from_secs(1)), 99.0, "it is too early to measure");
        assert_eq!(estimate(100.0, 75.0, Duration::from_secs(50)), 150.0, "half as fast as planned");
        assert_eq!(estimate(100.0, 120.0, Duration::from_secs(50)), 120.0, "producers were faster");
    }
}
