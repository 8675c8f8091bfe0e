//! The workers of a share group (KIP-932), and the reader of its dead letters (KIP-1191).
//!
//! A worker sends heartbeats, and has a [`session`] with each leader of its partitions. The rules are in
//! [`crate::check::shares`].

pub mod growing;
mod session;

use super::PATIENCE;
use super::connection::Client;
use super::members::assigned_logs;
use super::transactions::{GROUP, LEDGER};
use crate::check::shares::WAIT;
use crate::check::{Violation, violation};
use crate::rng::Rng;
use crate::rt::SIMULATION;
use crate::scenario::ShareGroup;
use crate::simulation::Simulation;
use chronik_core::batch::{Records, batches};
use chronik_core::ids::{LogId, NodeId, Offset, TopicId};
use chronik_core::metadata::controller::{self, AlterOp, AlterResource, ResourceAlteration, SuperUsers};
use chronik_core::metadata::{Image, Topic};
use chronik_core::payload::Payload;
use chronik_core::share::coordinator::ShareKey;
use chronik_proto_kafka::api::fetch::PartitionData;
use chronik_proto_kafka::api::share_group_heartbeat::ShareGroupHeartbeatRequest;
use chronik_proto_kafka::{ErrorCode, Str};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

const SHARE_GROUP: &str = "workers";
/// The dead-letter topic. It is never deleted, and its records are kept.
pub const LETTERS: &str = "dlq.workers";
const SHARE_GROUP_HEARTBEAT: i16 = 1;
/// The kind of a group's configuration.
const GROUP_RESOURCE: i8 = 32;
const LEAVE: i32 = -1;
/// The pause after an error, and while there is nothing to do.
const PAUSE: Duration = Duration::from_millis(100);
/// A group with waits is paused for one second in this many.
const PAUSED_ONCE_IN: u64 = 7;

/// What the tasks of a worker share.
struct Worker {
    simulation: Rc<Simulation>,
    /// For heartbeats and metadata.
    client: Client,
    id: Str,
    /// The assigned partitions, with their leaders as far as the worker knows them.
    assigned: RefCell<BTreeMap<LogId, Option<NodeId>>>,
    /// Whether it uses `share.acquire.mode=record_limit`.
    is_exact: bool,
    max_records: i32,
    is_leaving: Cell<bool>,
}

/// What a worker knows about its membership.
#[derive(Default)]
struct Membership {
    coordinator: Option<NodeId>,
    epoch: i32,
    /// The subscription that the coordinator has confirmed.
    topics: Option<Vec<Str>>,
    next_beat: Duration,
}

fn logs_of(topic: &Topic) -> impl Iterator<Item = LogId> {
    (0..).zip(&topic.partitions).map(|(partition, _)| LogId { topic: topic.id, partition })
}

fn shared_topics(image: &Image) -> impl Iterator<Item = &Topic> {
    image.topics().map(|topic| &**topic).filter(|topic| !topic.internal && &*topic.name != LETTERS)
}

impl Simulation {
    /// Configures the group, and starts the workers when all brokers know the configuration.
    pub async fn begin_workers(self: Rc<Self>, group: ShareGroup) {
        // Most jumps of a clock exceed this limit.
        let configs = [("errors.deadletterqueue.group.enable", "true"), ("message.timestamp.after.max.ms", "60000")];
        let topic = self.create_kept(LETTERS, 1, &configs).await;
        let wait = WAIT.as_millis().to_string();
        let mut configs = vec![
            ("errors.deadletterqueue.topic.name", LETTERS),
            ("errors.deadletterqueue.copy.record.enable", if group.copies_records { "true" } else { "false" }),
            ("share.auto.offset.reset", if group.from_latest { "latest" } else { "earliest" }),
            ("share.isolation.level", if group.read_committed { "read_committed" } else { "read_uncommitted" }),
            ("share.partition.max.record.locks", if group.has_few_locks { "100" } else { "2000" }),
        ];
        if group.waits {
            configs.extend(["chronik.retry.backoff.ms", "chronik.delivery.delay.ms"].map(|name| (name, wait.as_str())));
        }
        let knows = |image: &Image| image.share_group_config(SHARE_GROUP).limits.has_dead_letters;
        while !self.image().is_some_and(|image| knows(&image))
            || !self.running().iter().all(|node| node.image().is_some_and(|image| knows(&image)))
        {
            self.configure_workers(&configs);
            self.sim.sleep(SIMULATION, PAUSE).await;
        }
        self.rules.borrow_mut().count("share group begun");
        self.letters_read.set(Some(Offset::ZERO));
        self.sim.spawn(SIMULATION, self.clone().read_committed(LogId { topic, partition: 0 }, Self::take_letters));
        for _ in 0..group.workers {
            self.sim.spawn(SIMULATION, self.clone().be_a_worker());
        }
        if group.waits {
            self.sim.spawn(SIMULATION, self.clone().pause_workers());
        }
        if let Some(seed) = group.added_partitions.filter(|_| self.scenario.administers) {
            self.sim.spawn(SIMULATION, self.clone().add_partitions(Rng::new(seed)));
        }
    }

    /// Asks the controller once, if there is one.
    fn configure_workers(&self, configs: &[(&str, &str)]) {
        let Some(node) = self.controller() else { return };
        let resource = AlterResource { kind: GROUP_RESOURCE, name: SHARE_GROUP.to_owned() };
        let configs = configs.iter().map(|&(name, value)| (name.to_owned(), AlterOp::Set(Some(value.to_owned()))));
        let change = [ResourceAlteration { resource, configs: configs.collect() }];
        self.decide(&node, move |image| controller::alter_configs(image, &change, SuperUsers::Any), |_| {});
    }

    /// Pauses and resumes the group. It does not end, since a pause may be committed late.
    async fn pause_workers(self: Rc<Self>) {
        loop {
            let pauses = !self.is_ending() && self.sim.elapsed().as_secs().is_multiple_of(PAUSED_ONCE_IN);
            if self.image().is_some_and(|image| image.share_group_config(SHARE_GROUP).limits.waits.is_paused != pauses)
            {
                self.rules.borrow_mut().count("share group paused or resumed");
                self.configure_workers(&[("chronik.delivery.paused", if pauses { "true" } else { "false" })]);
            }
            self.sim.sleep(SIMULATION, PAUSE * 3).await;
        }
    }

    /// Runs a worker, and starts a new one whenever it ends.
    async fn be_a_worker(self: Rc<Self>) {
        loop {
            let pause = self.sim.roll(|rng| rng.span(Duration::ZERO, Duration::from_millis(1_500)));
            self.sim.sleep(SIMULATION, pause).await;
            let client = Client::new(self.clone());
            let (is_exact, max_records) = self.sim.roll(|rng| (rng.once_in(2), 2 << rng.below(9)));
            // Some workers take one record at a time, so that several of their partitions have a backlog.
            let (is_exact, max_records) =
                if client.number().is_multiple_of(3) { (true, 1) } else { (is_exact, max_records) };
            let worker = Worker {
                simulation: self.clone(),
                id: format!("worker-{}", client.number()).into(),
                client,
                assigned: RefCell::default(),
                is_exact,
                max_records,
                is_leaving: Cell::new(false),
            };
            let sessions = futures::future::join_all(self.ids().into_iter().map(|node| worker.work_with(node)));
            let mut membership = Membership::default();
            tokio::select! {
                biased;
                () = worker.live(&mut membership) => continue,
                _ = sessions => {}
            }
            membership.epoch = LEAVE;
            worker.beat(&mut membership).await;
        }
    }

    /// Collects the letters of a response. Returns the next position.
    fn take_letters(&self, _: LogId, position: Offset, data: PartitionData) -> Offset {
        let bytes: Payload = data.records.into_iter().filter_map(|records| records.in_memory()).collect();
        let mut next = position;
        for batch in batches(&bytes).map_while(Result::ok) {
            next = batch.header.next_offset().max(next);
            for letter in Records::new(&batch.records).map_while(Result::ok) {
                let text = |name: &str| {
                    let is_it = |key: &[u8]| key.strip_prefix(b"__dlq.errors.") == Some(name.as_bytes());
                    std::str::from_utf8(letter.headers().find(|header| is_it(header.key))?.value?).ok()
                };
                let number = |name| text(name)?.parse::<i64>().ok();
                let named = || {
                    let partition = i32::try_from(number("partition")?).ok()?;
                    Some((text("topic")?, partition, number("offset")?, number("delivery.count")?, text("message")?))
                };
                let mut rules = self.rules.borrow_mut();
                rules.count("dead letter read");
                let checked = match named() {
                    Some((topic, partition, offset, count, cause)) => {
                        rules.shares.letter(topic, partition, offset, count, cause)
                    }
                    None => violation("dead letters name their records", format!("{letter:?}")),
                };
                rules.report(&self.sim, checked);
            }
        }
        self.letters_read.set(Some(next));
        next
    }

    /// The start offset of the group in a partition, from its share coordinator.
    fn stored_start(&self, log: LogId) -> Option<i64> {
        let key = ShareKey { group: SHARE_GROUP.to_owned(), log };
        let brokers = self.running().into_iter().filter_map(|node| node.broker());
        let mut shards = brokers
            .filter_map(|broker| broker.coordinators.share_states.coordinators.find(&key.coordinator_key()).ok());
        shards.find(|shard| shard.is_loaded())?.read(|states| Some(states.committed_state(&key)?.start))
    }

    /// The partitions that the group must finish. After an unclean election, new records may have finished offsets.
    fn to_be_finished(&self, image: &Image) -> Vec<LogId> {
        let topics = shared_topics(image).filter(|_| self.letters_read.get().is_some());
        topics.flat_map(logs_of).filter(|log| !self.may_have_lost(*log)).collect()
    }

    /// The sum of the share group's start offsets.
    pub(crate) fn finished_by_workers(&self) -> i64 {
        self.image().iter().flat_map(|image| self.to_be_finished(image)).filter_map(|log| self.stored_start(log)).sum()
    }

    /// What the share group has not finished, as text.
    pub fn workers_lack(&self) -> Option<String> {
        let (read, image, rules) = (self.letters_read.get()?, self.image()?, self.rules.borrow());
        let end = |log| rules.cluster.histories.get(&log).map_or(Offset::ZERO, |history| history.end);
        let letters = end(LogId { topic: image.topic(LETTERS)?.id, partition: 0 });
        if read < letters {
            return Some(format!("the dead letters are read up to {read} of {letters}"));
        }
        self.to_be_finished(&image).into_iter().find_map(|log| {
            let (start, end) = (self.stored_start(log), end(log));
            (start != Some(end.0)).then(|| format!("the share group has finished {log} up to {start:?} of {end}"))
        })
    }

    /// Checks what has become of the records, after the group has finished them.
    pub fn check_workers(&self) -> Result<(), Violation> {
        let (Some(group), Some(image)) = (self.scenario.shares, self.image()) else { return Ok(()) };
        let (rules, ledger) = (self.rules.borrow(), self.ledger.borrow());
        let aborted = rules.shares.transactional.difference(&ledger.offsets).next();
        if let Some((partition, offset)) = aborted.filter(|_| group.read_committed) {
            let what = format!("a worker got {offset} of {LEDGER}-{partition}");
            return violation("aborted records are not delivered with read_committed", what);
        }
        let of_ledger: Option<TopicId> = image.topic(LEDGER).map(|topic| topic.id);
        self.to_be_finished(&image).into_iter().try_for_each(|log| {
            let committed = ledger.offsets.range((log.partition, 0)..(log.partition + 1, 0)).map(|(_, offset)| *offset);
            let committed = (Some(log.topic) == of_ledger).then(|| committed.collect());
            rules.shares.check_finished(&rules.cluster, log, committed, group.from_latest)
        })
    }
}

impl Worker {
    /// Sends heartbeats and finds leaders. Returns when the worker is killed.
    async fn live(&self, membership: &mut Membership) {
        let (simulation, sim) = (&self.simulation, &self.simulation.sim);
        loop {
            match sim.roll(|rng| rng.below(200)) {
                _ if simulation.is_ending() => {}
                0 => return simulation.rules.borrow_mut().count("worker killed"),
                1 => self.is_leaving.set(true),
                _ => {}
            }
            if sim.elapsed() >= membership.next_beat {
                self.beat(membership).await;
            }
            for log in self.led_by(None) {
                let leader = simulation.leader_of(&self.client, log).await;
                self.set_leader(log, leader.map(|leader| leader.node));
            }
            sim.sleep(SIMULATION, PAUSE).await;
        }
    }

    fn led_by(&self, leader: Option<NodeId>) -> BTreeSet<LogId> {
        self.assigned.borrow().iter().filter(|(_, known)| **known == leader).map(|(log, _)| *log).collect()
    }

    fn set_leader(&self, log: LogId, leader: Option<NodeId>) {
        self.assigned.borrow_mut().entry(log).and_modify(|known| *known = leader);
    }

    async fn beat(&self, membership: &mut Membership) -> Option<()> {
        let (simulation, image) = (&self.simulation, self.simulation.image()?);
        let topics: Vec<Str> = shared_topics(&image).map(|topic| Str::from(topic.name.to_string())).collect();
        // After an error the worker finds its coordinator again, and repeats its subscription.
        let is_known = membership.topics.take().is_some_and(|known| known == topics);
        let coordinator = match membership.coordinator.take() {
            Some(node) => node,
            None => simulation.coordinator_of(&self.client, GROUP, SHARE_GROUP.into()).await?,
        };
        let request = ShareGroupHeartbeatRequest {
            group_id: SHARE_GROUP.into(),
            member_id: self.id.clone(),
            member_epoch: membership.epoch,
            rack_id: None,
            subscribed_topic_names: (!is_known).then(|| topics.clone()),
        };
        let response = self.client.call(coordinator, SHARE_GROUP_HEARTBEAT, &request, PATIENCE).await?;
        let assigned = match ErrorCode(response.error_code) {
            ErrorCode::NONE => {
                let interval = Duration::from_millis(response.heartbeat_interval_ms.unsigned_abs().into());
                let (epoch, next_beat) = (response.member_epoch, simulation.sim.elapsed() + interval);
                *membership = Membership { coordinator: Some(coordinator), epoch, topics: Some(topics), next_beat };
                assigned_logs(response.assignment?)
            }
            ErrorCode::UNKNOWN_MEMBER_ID | ErrorCode::FENCED_MEMBER_EPOCH => {
                simulation.rules.borrow_mut().count("worker fenced");
                membership.epoch = 0;
                BTreeSet::new()
            }
            _ => return None,
        };
        let known = self.assigned.take();
        self.assigned.replace(assigned.into_iter().map(|log| (log, known.get(&log).copied().flatten())).collect());
        Some(())
    }
}
