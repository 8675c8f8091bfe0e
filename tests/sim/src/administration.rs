//! What an operator does: creates, changes and deletes topics, reassigns partitions and elects leaders.

use crate::clients::members::KEPT;
use crate::clients::transactions::{LEDGER, PARTITIONS};
use crate::clients::workers::LETTERS;
use crate::node::Node;
use crate::rng::Rng;
use crate::rt::SIMULATION;
use crate::scenario::Protocols;
use crate::simulation::Simulation;
use chronik_core::ids::{LogId, TopicId};
use chronik_core::metadata::Image;
use chronik_core::metadata::controller::{
    self, AlterOp, AlterResource, Decision, ElectionKind, FeatureUpdate, MorePartitions, NewTopic, Reassignment,
    ResourceAlteration, SuperUsers, UpdateKind,
};
use chronik_core::metadata::features::GROUP_VERSION;
use chronik_core::metadata::remote::Commit;
use chronik_core::names::CONSUMER_OFFSETS;
use chronik_core::partition::retention::{Retention, drop_old};
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::rc::Rc;
use std::time::Duration;

/// Random settings of a compacted topic.
fn any_compaction(rng: &mut Rng) -> [(&'static str, &'static str); 3] {
    let policy = if rng.once_in(3) { "compact,delete" } else { "compact" };
    let ratio = *rng.pick(&["0", "0.2", "0.5"]).unwrap_or(&"0.5");
    let retention = if rng.once_in(3) { "0" } else { "86400000" };
    [("cleanup.policy", policy), ("min.cleanable.dirty.ratio", ratio), ("delete.retention.ms", retention)]
}

impl Simulation {
    /// Creates topics at the beginning. Changes them and reassigns their partitions if the scenario includes this.
    pub async fn administer(self: Rc<Self>) {
        if self.scenario.members > 0 {
            // The first request for a coordinator creates the topic of the groups, as soon as enough brokers are there.
            self.sim.spawn(SIMULATION, self.clone().find_coordinator());
        }
        let mut names = 0;
        // A rebalance needs several partitions to choose from.
        let first = self.sim.roll(|rng| rng.between(1, 3)).max(if self.scenario.procedures.rebalances { 3 } else { 1 });
        while names < first {
            self.sim.sleep(SIMULATION, Duration::from_millis(300)).await;
            let is_up = self.image().is_some_and(|image| {
                image.brokers().values().filter(|broker| broker.is_active()).count() >= self.present().len()
            });
            if is_up && (self.scenario.procedures.grows || self.new_disks_vote()) && self.create(names) {
                names += 1;
            }
        }
        self.begin_procedures();
        if self.scenario.members > 0 {
            self.create_kept(KEPT, 1, &[]).await;
            if self.scenario.protocols != Protocols::Classic && self.sim.roll(|rng| rng.once_in(3)) {
                // As in a cluster that has been upgraded.
                self.set_group_version(0).await;
                self.sim.spawn(SIMULATION, self.clone().enable_groups());
            }
            self.sim.spawn(SIMULATION, self.clone().begin_group(self.scenario.members));
        }
        if self.scenario.transactions > 0 {
            let topic = self.create_kept(LEDGER, PARTITIONS, &[]).await;
            self.begin_transactions(LogId { topic, partition: 0 });
        }
        if let Some(group) = self.scenario.shares {
            self.sim.spawn(SIMULATION, self.clone().begin_workers(group));
        }
        if self.scenario.node.has_registry {
            self.begin_schemas();
        }
        if self.scenario.node.moves {
            self.sim.spawn(SIMULATION, self.clone().move_topics());
        }
        self.begin_absences();
        self.begin_several_disks();
        if self.scenario.replaces_sessions {
            self.sim.spawn(SIMULATION, self.clone().replace_sessions());
        }
        if self.scenario.trims {
            self.sim.spawn(SIMULATION, self.clone().trim_now_and_then());
        }
        while self.scenario.administers && !self.is_ending() {
            let pause = self.sim.roll(|rng| rng.span(Duration::from_millis(200), Duration::from_secs(4)));
            self.sim.sleep(SIMULATION, pause).await;
            if self.is_ending() {
                return;
            }
            match self.sim.roll(|rng| rng.below(10)) {
                0 if names < 8 => names += u64::from(self.create(names)),
                // A topic of the same name may have been deleted.
                0 => drop(self.create(self.sim.roll(|rng| rng.below(names)))),
                1 => self.delete_any(names),
                2 if self.scenario.node.tiers.is_on => self.switch_tier(self.any_topic(names)),
                2..=3 => self.configure_any(names),
                4..=6 => self.reassign_any(names),
                7 => self.cancel_any(names),
                8 if self.scenario.members > 0 => self.grow_any(names),
                _ => self.elect_any(names),
            }
        }
    }

    pub(crate) fn controller(&self) -> Option<Rc<Node>> {
        let able = self.running().into_iter().filter(|node| self.sim.is_running(node.context.process));
        able.filter(|node| node.controls()).last()
    }

    /// Makes a decision on the controller. `done` gets its result once it was applied there.
    pub(crate) fn decide<R: Send + 'static>(
        &self,
        node: &Node,
        decide: impl FnOnce(&Image) -> Decision<R> + Send + 'static,
        done: impl FnOnce(R) + 'static,
    ) {
        let Some(metadata) = node.metadata() else { return };
        self.sim.spawn(node.context.process, async move {
            if let Ok(decided) = metadata.propose_infallible::<_, Infallible>(decide).await {
                done(decided);
            }
        });
    }

    /// The number of replicas of new topics: three, or as many as a growing cluster has nodes.
    fn replication_factor(&self) -> i16 {
        let brokers = self.image().filter(|_| self.scenario.procedures.grows).map(|image| image.brokers().len());
        brokers.and_then(|brokers| i16::try_from(brokers).ok()).map_or(3, |brokers| brokers.min(3))
    }

    fn any_topic(&self, names: u64) -> String {
        format!("topic-{}", self.sim.roll(|rng| rng.below(names)))
    }

    /// Like `any_topic`, but may also return the topic of group offsets.
    fn any_topic_at_all(&self, names: u64) -> String {
        match self.scenario.members > 0 && self.sim.roll(|rng| rng.once_in(4)) {
            true => CONSUMER_OFFSETS.to_owned(),
            false => self.any_topic(names),
        }
    }

    /// Creates a topic that stays.
    pub(crate) async fn create_kept(&self, name: &str, partitions: i32, configs: &[(&str, &str)]) -> TopicId {
        loop {
            if let Some(topic) = self.image().and_then(|image| Some(image.topic(name)?.id)) {
                return topic;
            }
            if let Some(node) = self.controller() {
                let mut ids = self.sim.roll(crate::rng::Rng::fork);
                let configs = configs.iter().map(|(name, value)| (name.to_string(), Some(value.to_string())));
                let configs = configs.chain(self.any_tiering(false)).collect();
                let topic = NewTopic {
                    partitions,
                    replication_factor: self.replication_factor(),
                    configs,
                    ..NewTopic::with_defaults(name)
                };
                let create =
                    move |image: &Image| controller::create_topics(image, &[topic], || TopicId(ids.identity()));
                self.decide(&node, create, |_| {});
            }
            self.sim.sleep(SIMULATION, Duration::from_millis(300)).await;
        }
    }

    /// Changes the level of `group.version`: with 0, there are no groups of the new protocol.
    async fn set_group_version(&self, level: i16) {
        while self.image().is_none_or(|image| image.group_version() != level) {
            if let Some(node) = self.controller() {
                let kind = if level == 0 { UpdateKind::SafeDowngrade } else { UpdateKind::Upgrade };
                let update = FeatureUpdate { name: GROUP_VERSION.into(), level, kind };
                // Refused until all brokers have registered.
                let change = move |image: &Image| {
                    let decision = controller::update_features(image, &BTreeSet::new(), &[update]);
                    decision.unwrap_or_else(|_| Decision::new(Vec::new(), ()))
                };
                self.decide(&node, change, |()| {});
            }
            self.sim.sleep(SIMULATION, Duration::from_millis(300)).await;
        }
    }

    async fn enable_groups(self: Rc<Self>) {
        let pause = self.sim.roll(|rng| rng.span(Duration::ZERO, Duration::from_secs(10)));
        self.sim.sleep(SIMULATION, pause).await;
        self.enables_groups.set(true);
        self.set_group_version(1).await;
    }

    /// Applies retention, and deletes records like an operator (DeleteRecords).
    async fn trim_now_and_then(self: Rc<Self>) {
        while !self.is_ending() {
            let pause = self.sim.roll(|rng| rng.span(Duration::from_millis(500), Duration::from_secs(5)));
            self.sim.sleep(SIMULATION, pause).await;
            let nodes = self.running();
            let Some(node) = self.sim.roll(|rng| rng.pick(&nodes).cloned()) else { continue };
            let (Some(broker), Some(image)) = (node.broker(), node.image()) else { continue };
            let is_plain = |log: chronik_core::ids::LogId| {
                image
                    .topic_by_id(log.topic)
                    .is_some_and(|topic| !topic.internal && ![LEDGER, LETTERS].contains(&&*topic.name))
            };
            let led: Vec<_> = broker
                .replicas
                .partitions
                .all()
                .into_iter()
                .filter(|log| log.status().leads && is_plain(log.id()))
                .collect();
            let Some(log) = self.sim.roll(|rng| rng.pick(&led).cloned()) else { continue };
            let status = log.status();
            let by_size = self.sim.roll(|rng| rng.once_in(2));
            let all = self.is_resting() && self.sim.roll(|rng| rng.once_in(2));
            let upto = match log.log().segmented() {
                Some(segmented) if by_size => {
                    let bytes_max = Some(self.sim.roll(|rng| rng.below(32 << 10)));
                    let retention = Retention { age_ms_max: None, bytes_max };
                    let now = self.sim.now(node.context.process).wall;
                    drop_old(&segmented.segments(), status.high_watermark, &retention, now).map(|trim| trim.start)
                }
                _ if all => Some(status.high_watermark),
                _ => {
                    let most = (status.high_watermark.0 - status.log_start.0).max(0).unsigned_abs();
                    let more = i64::try_from(self.sim.roll(|rng| rng.below(most + 1))).unwrap_or(0);
                    Some(status.log_start + more)
                }
            };
            let Some(upto) = upto.filter(|upto| *upto > status.log_start) else { continue };
            self.sim.log(|| format!("n{}: delete {} below {upto}", node.context.node, log.id()));
            self.rules.borrow_mut().count(if by_size { "retention" } else { "records deleted" });
            self.sim.spawn(node.context.process, async move {
                let commit = Commit { log: log.id(), epoch: status.epoch, start: upto, head: None };
                let _tried_again_another_time = match log.tier.pointer() {
                    Some(_) => broker.replicas.remote.commit(commit).await.is_ok(),
                    None => log.trim(upto).await.is_ok(),
                };
            });
        }
    }

    fn create(self: &Rc<Self>, number: u64) -> bool {
        let Some(node) = self.controller() else { return false };
        let (partitions, min, mut ids) =
            self.sim.roll(|rng| (rng.between(1, 2), if rng.once_in(4) { "1" } else { "2" }, rng.fork()));
        let mut configs = vec![("min.insync.replicas".into(), Some(min.into()))];
        if self.scenario.may_lose && self.sim.roll(|rng| rng.once_in(2)) {
            configs.push(("unclean.leader.election.enable".into(), Some("true".into())));
        }
        if self.scenario.unsynced && self.sim.roll(|rng| rng.once_in(2)) {
            configs.push(("chronik.durability".into(), Some("replicated".into())));
        }
        if self.scenario.unsynced && self.sim.roll(|rng| rng.once_in(2)) {
            let (name, value) = self.any_flush();
            configs.push((name, Some(value)));
        }
        if self.scenario.compacts && self.sim.roll(|rng| rng.once_in(2)) {
            let set = |(name, value): (&str, &str)| (name.to_owned(), Some(value.to_owned()));
            configs.extend(self.sim.roll(any_compaction).into_iter().map(set));
        } else if self.scenario.node.tiers.is_on && (number == 0 || !self.sim.roll(|rng| rng.once_in(3))) {
            configs.extend(self.any_tiering(true));
        }
        // A topic with one replica is available only while its node is, and its disk must not be replaced.
        let is_single = self.scenario.singles && self.sim.roll(|rng| rng.once_in(2));
        let topic = NewTopic {
            partitions: i32::try_from(partitions).unwrap_or(1),
            replication_factor: if is_single { 1 } else { self.replication_factor() },
            configs,
            ..NewTopic::with_defaults(format!("topic-{number}"))
        };
        let simulation = self.clone();
        self.decide(
            &node,
            move |image| controller::create_topics(image, &[topic], || TopicId(ids.identity())),
            move |reply| {
                if let Some((_, Ok(created))) = reply.into_iter().next() {
                    simulation.rules.borrow_mut().count("topic created");
                    simulation.sim.log(|| format!("topic {number} is {}", created.id));
                    simulation.use_topic(created.id, created.partitions);
                }
            },
        );
        true
    }

    /// Random flush settings for a topic.
    fn any_flush(&self) -> (String, String) {
        self.rules.borrow_mut().count("flush configured");
        self.sim.roll(|rng| match rng.below(3) {
            0 => ("flush.messages".into(), "1".into()),
            1 => ("flush.messages".into(), rng.between(2, 30).to_string()),
            _ => ("flush.ms".into(), rng.below(2_000).to_string()),
        })
    }

    fn delete_any(self: &Rc<Self>, names: u64) {
        if self.controller().is_none() {
            return;
        }
        let number = self.sim.roll(|rng| rng.below(names));
        let name = format!("topic-{number}");
        self.sim.log(|| format!("delete {name}"));
        self.rules.borrow_mut().count("topic deletion requested");
        self.delete_with_undo(name);
        // Many applications create the topic again, and their consumers keep their positions.
        if self.sim.roll(|rng| rng.once_in(2)) {
            let span = self.sim.roll(|rng| rng.span(Duration::from_millis(50), Duration::from_secs(1)));
            self.later(span, move |simulation| {
                let _exists_already = simulation.create(number);
            });
        }
    }

    /// Adds a partition, which the group must assign. No producer writes to it.
    fn grow_any(&self, names: u64) {
        let (Some(node), topic) = (self.controller(), self.any_topic(names)) else { return };
        self.sim.log(|| format!("add a partition to {topic}"));
        self.rules.borrow_mut().count("partition requested");
        let grow = move |image: &Image| {
            let count = image.topic(&topic).map_or(0, |it| i32::try_from(it.partitions.len()).unwrap_or(0)) + 1;
            controller::create_partitions(image, &[MorePartitions { topic, count, assignments: None }])
        };
        self.decide(&node, grow, |_| {});
    }

    fn configure_any(&self, names: u64) {
        let Some(node) = self.controller() else { return };
        let (name, min) = (self.any_topic_at_all(names), self.sim.roll(|rng| rng.between(1, 2)));
        let mut config = ("min.insync.replicas".to_owned(), min.to_string());
        // No group offsets may be lost, because the rules about groups depend on them.
        if self.scenario.unsynced && name != CONSUMER_OFFSETS && self.sim.roll(|rng| rng.once_in(3)) {
            config = ("chronik.durability".into(), if min == 1 { "fsync" } else { "replicated" }.into());
        } else if self.scenario.unsynced && self.sim.roll(|rng| rng.once_in(2)) {
            config = self.any_flush();
        } else if self.scenario.may_lose && name != CONSUMER_OFFSETS && self.sim.roll(|rng| rng.once_in(3)) {
            config = ("unclean.leader.election.enable".into(), if min == 1 { "true" } else { "false" }.into());
        }
        if self.scenario.compacts && name != CONSUMER_OFFSETS && self.sim.roll(|rng| rng.once_in(3)) {
            config = ("cleanup.policy".into(), if min == 1 { "compact" } else { "delete" }.into());
        }
        let (key, value) = config;
        self.sim.log(|| format!("set {key}={value} for {name}"));
        self.rules.borrow_mut().count("topic configured");
        let alteration = ResourceAlteration {
            resource: AlterResource { kind: 2, name },
            configs: vec![(key, AlterOp::Set(Some(value)))],
        };
        self.decide(&node, move |image| controller::alter_configs(image, &[alteration], SuperUsers::Any), |_| {});
    }

    fn reassign_any(&self, names: u64) {
        let Some(node) = self.controller() else { return };
        let name = self.any_topic_at_all(names);
        let mut replicas = self.present();
        // The same number of replicas in any order; with five nodes also on other nodes.
        let count = 3.min(replicas.len());
        self.sim.roll(|rng| {
            for at in (1..replicas.len()).rev() {
                replicas.swap(at, usize::try_from(rng.below(at as u64 + 1)).unwrap_or(0));
            }
        });
        let fewer = self.sim.roll(|rng| rng.once_in(4));
        replicas.truncate(if fewer && count == 3 { count - 1 } else { count });
        self.sim.log(|| format!("reassign {name} to {replicas:?}"));
        self.rules.borrow_mut().count("reassignment requested");
        let wanted = [Reassignment { topic: name, partition: 0, replicas: Some(replicas) }];
        self.decide(&node, move |image| controller::reassign_partitions(image, &wanted, true), |_| {});
    }

    fn cancel_any(&self, names: u64) {
        let Some(node) = self.controller() else { return };
        let wanted = [Reassignment { topic: self.any_topic(names), partition: 0, replicas: None }];
        self.decide(&node, move |image| controller::reassign_partitions(image, &wanted, true), |_| {});
    }

    fn elect_any(&self, names: u64) {
        let Some(node) = self.controller() else { return };
        let wanted = [(self.any_topic_at_all(names), 0)];
        self.decide(&node, move |image| controller::elect_leaders(image, ElectionKind::Preferred, &wanted), |_| {});
    }
}
