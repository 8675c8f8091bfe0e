//! `chronik mirror switch`, `finish` and `failover`: carries out the steps of [`chronik_core::mirror::switching`].

use super::Sites;
use super::copier::Copied;
use super::edge::{Edge, Effect};
use super::plan::Security;
use super::source::CLUSTER_ID;
use chronik_core::ids::Offset;
use chronik_core::mirror::lock;
use chronik_core::mirror::switching::{
    Cancel, FailOver, LogEnd, Observed, Options, Refusal, SourceTopic, Step, Switch, Topic, cancel, fail_over, finish,
};
use chronik_core::security::acl::Acl;
use chronik_proto_kafka::api::chronik_mirror::MirrorPartitionResponse;
use std::collections::BTreeMap;

/// The pause of a command between two looks at both clusters.
pub const LOOK_MS: u64 = 150;

/// How a switch ends without a refusal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Switched {
    Done,
    Cancelled,
}

impl Edge {
    /// Reads everything with its own request, in the order that the rules require.
    async fn observe(&self) -> Option<Observed> {
        let mirrored = self.describe().await?;
        let rules = self.at_source(Effect::None, |sites| sites.source().rules()).await?;
        let open = |sites: &Sites| sites.source().transactions.keys().map(i64::to_string).collect();
        let transactions = self.at_source(Effect::None, open).await?;
        let here = |it: &MirrorPartitionResponse| LogEnd {
            end: Offset(it.log_end_offset),
            stable: Offset(it.last_stable_offset),
        };
        let here = self.all_ends(&mirrored).await?.iter().map(here).collect();
        let ends = |sites: &Sites| {
            let source = sites.source();
            let ends = source.logs.iter().map(|log| LogEnd { end: log.end, stable: log.stable() }).collect();
            SourceTopic { id: source.topic_id, ends, epochs: source.logs.iter().map(|log| log.epoch()).collect() }
        };
        let source = Some(self.at_source(Effect::None, ends).await?);
        // Another switch may have ended meanwhile.
        let topics = vec![Topic { mirrored: self.describe().await?, here, source }];
        Some(Observed { rules, transactions, cluster_id: CLUSTER_ID.into(), topics, members: None })
    }

    pub async fn switch(&self) -> Result<Switched, Refusal> {
        let producers_are_stopped = self.sites.plan.security == Security::None;
        let mut switch = Switch::new(Options { producers_are_stopped, lag_max: u64::MAX });
        loop {
            let mut observed = self.sites.until(async || self.observe().await).await;
            let now = self.sites.now();
            let mut step = switch.next(now, &observed)?;
            if step == Step::LookAtGroups {
                let members =
                    |sites: &Sites| Vec::from_iter(sites.source().group.has_members.then(|| "readers".to_owned()));
                observed.members = self.at_source(Effect::None, members).await;
                step = switch.next(now, &observed)?;
            }
            let done = match step {
                Step::Begin(changes) | Step::Complete(changes) => self.change(changes).await.map(drop),
                Step::Lock(acls) => self.add_acls(&acls).await,
                Step::Copy => self.catch_up(&observed.topics[0].mirrored).await.map(|it| switch.copied(&it)),
                Step::CopyGroups => self.copy_group(&mut Copied::new()).await.map(|()| switch.groups_copied()),
                Step::Unlock(acls) => {
                    self.sites.until(async || self.remove_acls(&acls).await).await;
                    return Ok(Switched::Cancelled);
                }
                Step::Wait | Step::LookAtGroups => None,
                Step::Done => return Ok(Switched::Done),
            };
            if done.is_none() || observed.topics[0].lag() > 0 {
                self.log(|| format!("waits for {:?}", switch.pending()));
                self.sites.sleep(LOOK_MS).await;
            }
        }
    }

    pub async fn cancel_switch(&self) -> Result<(), Refusal> {
        loop {
            let topic = self.sites.until(async || self.describe().await).await;
            let acls: Vec<Acl> = lock::acls(&topic.mirror.source_changes).cloned().collect();
            match cancel(&[topic])? {
                Cancel::Follow(changes) => drop(self.change(changes).await),
                Cancel::TakeBack(changes) => {
                    if self.remove_acls(&acls).await.is_some() && self.change(changes).await.is_some() {
                        return Ok(());
                    }
                }
                Cancel::Done => return Ok(()),
            }
        }
    }

    pub async fn finish(&self) -> Result<(), Refusal> {
        loop {
            let changes = finish(&[self.sites.until(async || self.describe().await).await])?;
            if changes.is_empty() || self.change(changes).await.is_some() {
                return Ok(());
            }
        }
    }

    pub async fn fail_over(&self) {
        loop {
            let topics = [self.sites.until(async || self.describe().await).await];
            let mut step = fail_over(&topics, &BTreeMap::new());
            if step == FailOver::ReadEnds {
                let committed = |it: MirrorPartitionResponse| {
                    (it.high_watermark == it.log_end_offset).then_some(Offset(it.high_watermark))
                };
                let ends = self.all_ends(&topics[0]).await.and_then(|all| all.into_iter().map(committed).collect());
                step = fail_over(&topics, &ends.map(|ends| (topics[0].id, ends)).into_iter().collect());
            }
            match step {
                FailOver::Stop(changes) | FailOver::Open(changes) => drop(self.change(changes).await),
                FailOver::ReadEnds => self.sites.sleep(LOOK_MS).await,
                FailOver::Done => return,
            }
        }
    }
}
