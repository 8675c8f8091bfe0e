//! The source: a model of a Kafka cluster with three brokers, one topic and one group.
//!
//! - [`log`]: a partition. [`script`]: its applications, elections, retention, compaction and accidents.

pub mod log;
pub mod script;

use super::TOPIC;
use super::plan::{Plan, Security};
use crate::rng::Rng;
use chronik_core::batch::{Batch, Compression};
use chronik_core::ids::{LeaderEpoch, Offset, TopicId};
use chronik_core::mirror::lock::{NoLock, Rules};
use chronik_core::mirror::returning::Setting;
use chronik_core::security::acl::{
    self, Acl, AclOperation, Acls, PatternType, Permission, ResourcePattern, WithoutAcls,
};
use chronik_core::security::{Operation, Principal, Resource, ResourceKind};
use chronik_core::time::Timestamp;
use log::Log;
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::time::Duration;

pub const CLUSTER_ID: &str = "source";
pub const BROKERS: usize = 3;
/// The users: the applications, the mirror's commands, and a user without ACLs.
pub const APPLICATION: &str = "application";
pub const MIRROR: &str = "mirror";
pub const STRANGER: &str = "stranger";
pub const TIMESTAMP_TYPE: &str = "message.timestamp.type";
pub const TIMESTAMP_BEFORE: &str = "message.timestamp.before.max.ms";

/// The group of the application that reads the topic.
#[derive(Clone, Debug, Default)]
pub struct Group {
    /// By partition, each with its leader epoch.
    pub offsets: BTreeMap<usize, (Offset, i32)>,
    /// The partition in which an open transaction has an offset.
    pub pending: Option<usize>,
    pub has_members: bool,
}

pub struct Source {
    pub topic_id: TopicId,
    pub logs: Vec<Log>,
    /// The histories that were replaced by an unclean election or a new topic, with their partitions.
    pub lost: Vec<(usize, Vec<Batch>)>,
    /// A leader that does not know its successor yet: its partition, its log, and until when it answers.
    former_leader: Option<(usize, Log, Duration)>,
    security: Security,
    is_super_user: bool,
    /// The rules of the controller.
    pub acls: BTreeSet<Acl>,
    /// All changes of the rules in their order: whether the rule was added.
    acl_changes: Vec<(Acl, bool)>,
    /// The rules of each broker, and the number of changes that it has applied.
    brokers: [(Acls, usize); BROKERS],
    /// This broker applies no changes until this time.
    late_broker: (usize, Duration),
    /// For each broker: it has added a rule that the controller had already removed, and has not caught up since.
    replays_removed_rule: [bool; BROKERS],
    /// The configurations that the topic sets.
    pub configs: BTreeMap<String, String>,
    defaults: BTreeMap<&'static str, String>,
    /// The partitions that each open transaction has added.
    pub transactions: BTreeMap<i64, BTreeSet<usize>>,
    pub group: Group,
    pub producers_run: bool,
    /// For each partition, the highest offset up to which a copier was sent records.
    pub served: Vec<Offset>,
    /// For each partition, the highest start of any of its histories.
    pub deleted: Vec<Offset>,
}

fn allows_all(user: &str) -> Acl {
    let pattern = ResourcePattern { kind: ResourceKind::Topic, pattern_type: PatternType::Prefixed, name: "o".into() };
    let (principal, host) = (Principal::user(user), acl::WILDCARD.into());
    Acl { pattern, principal, host, operation: AclOperation::All, permission: Permission::Allow }
}

impl Source {
    pub fn new(plan: &Plan, rng: &mut Rng) -> Self {
        let new_log = |_| Log::new(plan.first_offset, LeaderEpoch(rng.below(30) as i32), rng.index(BROKERS));
        let logs = (0..plan.partitions).map(new_log).collect();
        let mut defaults =
            BTreeMap::from([(TIMESTAMP_TYPE, "CreateTime".into()), (TIMESTAMP_BEFORE, i64::MAX.to_string())]);
        let mut configs = BTreeMap::new();
        for (name, value) in plan.time_configs() {
            match rng.once_in(2) {
                true => configs.insert(name.to_owned(), value.to_owned()),
                false => defaults.insert(name, value.to_owned()),
            };
        }
        let mut source = Self {
            topic_id: TopicId(rng.identity()),
            logs,
            lost: Vec::new(),
            former_leader: None,
            security: plan.security,
            is_super_user: plan.is_super_user,
            acls: BTreeSet::new(),
            acl_changes: Vec::new(),
            brokers: Default::default(),
            late_broker: (0, Duration::ZERO),
            replays_removed_rule: [false; BROKERS],
            configs,
            defaults,
            transactions: BTreeMap::new(),
            group: Group { has_members: true, ..Group::default() },
            producers_run: true,
            served: vec![Offset::ZERO; plan.partitions],
            deleted: vec![plan.first_offset; plan.partitions],
        };
        if plan.security == Security::Rules {
            source.change_acls(&[APPLICATION, MIRROR].map(allows_all), true);
            while source.apply_acl_change(Duration::ZERO) {}
        }
        source
    }

    /// The epoch of a partition's leader, according to any broker.
    pub fn any_leader_epoch(&self, partition: usize, now: Duration, rng: &mut Rng) -> LeaderEpoch {
        let former = self.former_leader.as_ref().filter(|(of, _, until)| *of == partition && now < *until);
        former.filter(|_| rng.once_in(2)).map_or(&self.logs[partition], |(_, log, _)| log).epoch()
    }

    /// The log of the leader with this epoch, if it still answers.
    pub fn leader(&self, partition: usize, epoch: LeaderEpoch, now: Duration) -> Option<&Log> {
        let former = self.former_leader.iter().filter(|(of, _, until)| *of == partition && now < *until);
        std::iter::once(&self.logs[partition]).chain(former.map(|(_, log, _)| log)).find(|log| log.epoch() == epoch)
    }

    /// Whether a broker lets a user do this with the topic.
    pub fn allows(&self, broker: usize, user: &str, operation: Operation) -> bool {
        let without = match self.security {
            _ if user == MIRROR && self.is_super_user => return true,
            Security::None => return true,
            Security::Open => WithoutAcls::Allow,
            Security::Rules => WithoutAcls::Deny,
        };
        let principal = Principal::user(user);
        let client = acl::Client::new(&principal, Ipv4Addr::LOCALHOST.into());
        self.brokers[broker].0.authorized(client, Resource::Topic(TOPIC), without).contains(operation)
    }

    /// The brokers that refuse the application's writes, although a command could have waited for them. It cannot wait for a
    /// broker that shows a lock only after the lock's removal.
    pub fn locked_brokers(&self) -> Vec<usize> {
        let refusing = (0..BROKERS).filter(|broker| !self.allows(*broker, APPLICATION, Operation::Write));
        refusing.filter(|broker| !self.replays_removed_rule[*broker]).collect()
    }

    /// DescribeAcls at each broker.
    pub fn rules(&self) -> Result<Rules, NoLock> {
        let by_broker = self.brokers.iter().map(|(acls, _)| acls.iter().collect()).collect();
        let allows_everyone = Some(self.security == Security::Open);
        (self.security != Security::None).then_some(Rules { by_broker, allows_everyone }).ok_or(NoLock::NoAuthorizer)
    }

    /// CreateAcls or DeleteAcls. The brokers learn of the change later.
    pub fn change_acls(&mut self, acls: &[Acl], adds: bool) {
        for acl in acls {
            if if adds { self.acls.insert(acl.clone()) } else { self.acls.remove(acl) } {
                self.acl_changes.push((acl.clone(), adds));
            }
        }
    }

    /// Lets each broker apply one change. Returns whether there was any.
    fn apply_acl_change(&mut self, now: Duration) -> bool {
        let mut has_applied = false;
        for (broker, (acls, applied)) in self.brokers.iter_mut().enumerate() {
            let is_late = self.late_broker.0 == broker && now < self.late_broker.1;
            if let Some((acl, adds)) = self.acl_changes.get(*applied).filter(|_| !is_late) {
                has_applied |= if *adds { acls.insert(acl) } else { acls.remove(acl) };
                *applied += 1;
                self.replays_removed_rule[broker] |= *adds && !self.acls.contains(acl);
                self.replays_removed_rule[broker] &= *applied < self.acl_changes.len();
            }
        }
        has_applied
    }

    /// Whether each broker has applied all changes of the rules.
    pub fn knows_all_acls(&self) -> bool {
        self.brokers.iter().all(|(_, applied)| *applied == self.acl_changes.len())
    }

    /// DescribeConfigs.
    pub fn settings(&self) -> Vec<Setting> {
        let setting = |name: &&str| Setting {
            name: name.to_string(),
            value: self.config(name).to_owned(),
            is_own: self.configs.contains_key(*name),
        };
        self.defaults.keys().map(setting).collect()
    }

    fn config(&self, name: &str) -> &str {
        self.configs.get(name).unwrap_or_else(|| &self.defaults[name])
    }

    /// The batch with the time that the topic gives it.
    fn stamped(&self, mut batch: Batch, now: Timestamp) -> Batch {
        if self.config(TIMESTAMP_TYPE) != "LogAppendTime" {
            return batch;
        }
        (batch.header.attributes, batch.header.max_timestamp) =
            (batch.header.attributes.with_log_append_time(true), now);
        let records = batch.records.clone();
        batch.with_records(Compression::None, records)
    }

    /// Produce or WriteTxnMarkers of the mirror's user at the leader with this epoch. Returns the base offset, or `None` for a
    /// refusal. Kafka takes no empty batches, gaps, or batches of unknown transactions.
    pub fn write(&mut self, partition: usize, epoch: LeaderEpoch, batch: Batch, now: Timestamp) -> Option<Offset> {
        let (header, log) = (batch.header, &self.logs[partition]);
        if log.epoch() != epoch {
            return None;
        }
        if header.attributes.is_control() {
            return self.logs[partition].append_once(batch);
        }
        let age_max_ms: i64 = self.config(TIMESTAMP_BEFORE).parse().expect("a number");
        let is_timely = self.config(TIMESTAMP_TYPE) == "LogAppendTime" || now.0 - header.base_timestamp.0 <= age_max_ms;
        let is_whole = header.records_count > 0 && header.records_count == header.last_offset_delta + 1;
        let is_valid = batch.is_intact() && is_whole && is_timely && !header.attributes.is_transactional();
        if !is_valid || !self.allows(log.leader, MIRROR, Operation::Write) {
            return None;
        }
        let batch = self.stamped(batch, now);
        self.logs[partition].append_once(batch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_is_locked_unless_it_learns_of_the_lock_after_its_removal() {
        let mut rng = Rng::new(1);
        let plan = Plan { security: Security::Rules, ..Plan::of(&mut rng) };
        let mut source = Source::new(&plan, &mut rng);
        let lock = [Acl { permission: Permission::Deny, ..allows_all(APPLICATION) }];
        let later = Duration::from_secs(1);
        source.late_broker = (0, later);
        source.change_acls(&lock, true);
        source.apply_acl_change(Duration::ZERO);
        source.change_acls(&lock, false);
        assert_eq!(source.locked_brokers(), [1, 2]);

        source.apply_acl_change(later);
        assert!(!source.allows(0, APPLICATION, Operation::Write));
        assert!(source.locked_brokers().is_empty());

        source.apply_acl_change(later);
        source.change_acls(&lock, true);
        source.apply_acl_change(later);
        assert_eq!(source.locked_brokers(), [0, 1, 2]);
    }
}
