//! Releases the partitions that another node may lead by now ([`chronik_core::outlier::release`]).

use super::controller_client::ControllerClient;
use super::node::QuorumStatus;
use chronik_core::metadata::demotion_reasons::DemotionReason;
use chronik_core::outlier::release::{Doubt, Release, TURN_AWAY};
use chronik_replicas::metadata::MetadataLog;
use chronik_replicas::partitions::{Partition, PartitionTable};
use chronik_runtime::{lock, watch};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

const LOOK_EVERY: Duration = Duration::from_millis(500);

pub struct ReleaseTask {
    pub client: Arc<ControllerClient>,
    pub status: watch::Receiver<QuorumStatus>,
    pub metadata: MetadataLog,
    pub table: Arc<PartitionTable>,
    /// `cluster.session_timeout_ms`
    pub session: Duration,
    pub turns_away: watch::Sender<bool>,
}

impl ReleaseTask {
    /// Runs forever. It looks at the replicas only while there is a doubt.
    pub async fn run(self: Arc<Self>) {
        let (runtime, mut release, mut count) = (self.table.runtime(), Release::default(), 0);
        // A run that has panicked may have left partitions released.
        let mut had_doubt = true;
        loop {
            lock(&self.client.confirmation).look(runtime.monotonic());
            runtime.sleep(LOOK_EVERY).await;
            let (doubt, now) = (self.doubt(), runtime.monotonic());
            if !std::mem::replace(&mut had_doubt, doubt != Doubt::default()) && !had_doubt {
                continue;
            }
            let (image, demotion_reasons, all) =
                (self.metadata.image(), self.client.demotion_reasons(), self.table.all());
            let had_lost = self.table.totals().has_lost_controller.swap(doubt.has_lost_controller, Ordering::AcqRel);
            if had_lost != doubt.has_lost_controller {
                // It decides which replica consumers should read from.
                all.iter().for_each(|partition| partition.wake_watchers());
            }
            let is_doubtful = |partition: &&Arc<Partition>| {
                let following = partition.with_leader(|leader| Vec::from_iter(leader.replicas().streams()));
                following.is_some_and(|it| {
                    doubt.concerns(&image, &demotion_reasons, self.metadata.node(), partition.id(), &it)
                })
            };
            let released = release.update(now, all.iter().filter(is_doubtful).map(|partition| partition.id()));
            all.iter().for_each(|partition| partition.listed.set_released(released.contains(&partition.id())));
            match (std::mem::replace(&mut count, released.len()), count) {
                (0, 1..) => tracing::warn!(
                    "this node gets no new metadata, and other nodes may lead {count} of its partitions: it refuses their \
                     writes, and turns all clients away for up to {} s, so that they ask other nodes",
                    TURN_AWAY.as_secs()
                ),
                (1.., 0) => tracing::info!("this node accepts writes for all partitions that it leads again"),
                _ => {}
            }
            if *self.turns_away.borrow() != release.turns_away(now) {
                self.turns_away.send_replace(release.turns_away(now));
            }
        }
    }

    fn doubt(&self) -> Doubt {
        let (status, client) = (self.status.borrow(), &self.client);
        let voters = || status.members.iter().filter(|(_, votes)| *votes);
        let others = voters().filter(|(member, _)| member.node() != self.metadata.node()).count();
        let is_dispensable = 2 * others > voters().count();
        drop(status);
        let is_unanswered =
            lock(&client.answered_at).is_some_and(|at| at + self.session < self.table.runtime().monotonic());
        let is_reported = client.own_demotion_reasons.has(DemotionReason::impairs);
        Doubt {
            has_lost_controller: is_dispensable && (is_unanswered || lock(&client.unwritable).is_some()),
            is_impaired: is_dispensable && is_reported,
        }
    }
}
