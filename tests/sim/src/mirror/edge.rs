//! The process of a copier or a command: its requests to both clusters, its stalls, and its crash.
//!
//! Each request is sent once, and gives `None` after an error or without an answer. A request that was sent before a crash
//! still arrives.

use super::records::Record;
use super::source::script::TICK;
use super::{Sites, TOPIC};
use crate::clients::PATIENCE;
use crate::clients::connection::Client;
use crate::rt::SIMULATION;
use bytes::Bytes;
use chronik_client::records::Unread;
use chronik_core::batch::Batch;
use chronik_core::ids::{LeaderEpoch, NodeId, Offset};
use chronik_core::metadata::mirror::{MirrorChange, Mirrored, NewSourceEpochs};
use chronik_core::mirror::lock::{self, Rules};
use chronik_core::mirror::returning::{LEASE, QUIET};
use chronik_core::security::acl::Acl;
use chronik_proto_kafka::api::chronik_mirror::{ChronikMirrorRequest, MirrorPartition, MirrorPartitionResponse};
use chronik_proto_kafka::api::fetch::{FetchPartition, FetchRequest, FetchTopic, PartitionData};
use chronik_proto_kafka::api::offset_commit::*;
use chronik_proto_kafka::api::offset_fetch::{OffsetFetchRequest, OffsetFetchRequestTopic};
use chronik_proto_kafka::{Request, Str, Uuid};
use chronik_wire::operations::mirrors::{pack, unpack};
use chronik_wire::operations::{ChangeMirrors, DescribeMirrors, Operation, StoreSourceEpochs};
use futures::future::{Either, select};
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::{Notify, oneshot};

const GROUP: &str = "readers";
/// The `key_type` of FindCoordinator.
pub const OF_GROUP: i8 = 0;
pub const OF_TRANSACTION: i8 = 1;
/// How long a leader here waits for its replicas.
pub const TIMEOUT_MS: i32 = 2_000;
/// How long the source has for an answer.
pub const SOURCE_PATIENCE: Duration = Duration::from_secs(1);
/// The latest arrival of a write that a return allows for.
const LATE_MS_MAX: u64 = (QUIET.as_millis() - LEASE.as_millis()) as u64;
const STALL_MS_MAX: u64 = 2_500;

/// What a request does to the cluster that gets it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Effect {
    None,
    Changes,
    /// A write of a return. It may arrive after its sender has given up.
    Appends,
}

pub struct Edge {
    pub sites: Rc<Sites>,
    client: Client,
    leaders: RefCell<BTreeMap<usize, NodeId>>,
    /// The process crashes at this one of its next changes.
    crashes_at: Cell<Option<usize>>,
    crash: Notify,
    stalls: bool,
}

impl Sites {
    /// Runs a process. Returns `None` if it has crashed at one of its first `changes`, or was killed after `limit`.
    pub(super) async fn attempt<T>(
        self: &Rc<Self>,
        changes: usize,
        limit: Duration,
        process: impl AsyncFnOnce(&Edge) -> T,
    ) -> Option<T> {
        let crashes_at = (changes > 0 && self.fails_once_in(2)).then(|| self.roll(|rng| rng.index(changes)));
        let edge = Edge { crashes_at: Cell::new(crashes_at), stalls: true, ..Edge::new(self) };
        let crash = async {
            edge.crash.notified().await;
            self.pause(5).await;
        };
        match self.simulation.sim.within(SIMULATION, limit, select(pin!(process(&edge)), pin!(crash))).await? {
            Either::Left((result, _)) => Some(result),
            Either::Right(_) => {
                self.simulation.count_fault("command or copier crashed");
                None
            }
        }
    }
}

impl Edge {
    /// For a process that neither stalls nor crashes.
    pub fn new(sites: &Rc<Sites>) -> Self {
        let (client, leaders, crashes_at, crash) =
            (Client::of_command(sites.simulation.clone()), <_>::default(), <_>::default(), Notify::new());
        Self { sites: sites.clone(), client, leaders, crashes_at, crash, stalls: false }
    }

    pub fn log(&self, line: impl FnOnce() -> String) {
        self.sites.log(|| format!("process {}: {}", self.client.number(), line()));
    }

    /// What the process has observed gets old.
    async fn stall(&self) {
        if self.stalls && self.sites.fails_once_in(60) {
            self.sites.simulation.count_fault("command or copier stalled");
            self.sites.pause(STALL_MS_MAX).await;
        }
    }

    /// A crash comes before the request is sent, or while it is on its way.
    async fn before_change(&self) {
        let left = self.crashes_at.get();
        self.crashes_at.set(left.and_then(|left| left.checked_sub(1)));
        if left == Some(0) {
            self.log(|| "crashes".into());
            self.crash.notify_one();
            if self.sites.once_in(3) {
                std::future::pending::<()>().await;
            }
        }
    }

    /// Sends a request to the source, which `serve` answers when it arrives.
    pub async fn at_source<T: 'static>(&self, effect: Effect, serve: impl FnOnce(&Sites) -> T + 'static) -> Option<T> {
        if effect != Effect::Appends {
            self.stall().await;
        }
        if effect != Effect::None {
            self.before_change().await;
        }
        let (sites, sim, (answer, answered)) = (self.sites.clone(), &self.sites.simulation.sim, oneshot::channel());
        let is_lost = !sites.simulation.is_ending() && sites.roll(|rng| rng.per_mille(sites.plan.lost_requests));
        let delay_ms = if is_lost && effect == Effect::Appends { LATE_MS_MAX } else { 3 };
        if !is_lost || !sites.once_in(3) {
            let delay = Duration::from_micros(sites.roll(|rng| rng.below(delay_ms * 1_000)));
            sim.after(SIMULATION, delay, move || drop(answer.send(serve(&sites))));
        }
        if is_lost {
            self.sites.simulation.count_fault("request to the source without an answer");
            sim.sleep(SIMULATION, SOURCE_PATIENCE).await;
            return None;
        }
        let answer = answered.await.ok();
        self.sites.pause(3).await;
        answer
    }

    /// Waits like `acks=all` until the leader with this epoch has replicated its log up to `end`.
    pub async fn is_replicated(&self, partition: usize, epoch: LeaderEpoch, end: Offset) -> bool {
        for _ in 0..SOURCE_PATIENCE.as_millis() / TICK.as_millis() {
            self.sites.simulation.sim.sleep(SIMULATION, TICK).await;
            let log = &self.sites.source().logs[partition];
            if log.epoch() != epoch || log.high_watermark >= end {
                return log.epoch() == epoch;
            }
        }
        false
    }

    async fn change_acls(&self, acls: Vec<Acl>, adds: bool) -> Option<()> {
        self.log(|| {
            format!(
                "{} {}",
                if adds { "adds" } else { "removes" },
                acls.iter().map(|it| format!("[{it}]")).collect::<String>()
            )
        });
        self.at_source(Effect::Changes, move |sites| sites.source().change_acls(&acls, adds)).await
    }

    /// Adds or removes the rules that `next` names, until it names none.
    async fn settle_acls(&self, adds: bool, next: impl Fn(&Rules) -> Vec<Acl>) -> Option<()> {
        loop {
            let acls = next(&self.at_source(Effect::None, |sites| sites.source().rules()).await?.ok()?);
            if acls.is_empty() {
                return Some(());
            }
            self.change_acls(acls, adds).await?;
            self.sites.pause(200).await;
        }
    }

    pub async fn add_acls(&self, acls: &[Acl]) -> Option<()> {
        if acls.is_empty() { Some(()) } else { self.settle_acls(true, |rules| rules.to_add(acls)).await }
    }

    /// A rule is also deleted if no broker shows it, since it may be on its way to them.
    pub async fn remove_acls(&self, acls: &[Acl]) -> Option<()> {
        for some in lock::removals(acls) {
            self.change_acls(some.clone(), false).await?;
            self.settle_acls(false, |rules| rules.to_remove(&some)).await?;
        }
        Some(())
    }

    /// Asks any broker here. Returns the report, or `None` also for a refusal.
    pub async fn operate<O: Operation>(&self, effect: Effect, request: &O) -> Option<O::Report> {
        self.stall().await;
        if effect != Effect::None {
            self.before_change().await;
        }
        let response = self.client.call(self.sites.simulation.any_node()?, 0, &request.encode(), PATIENCE).await?;
        O::decode(&response, O::NAME).inspect_err(|why| self.log(|| why.to_string())).ok()
    }

    /// The mirrored topics: one, or none.
    pub async fn describe_all(&self) -> Option<Vec<Mirrored>> {
        self.operate(Effect::None, &DescribeMirrors {}).await.map(unpack)
    }

    pub async fn describe(&self) -> Option<Mirrored> {
        self.describe_all().await?.pop()
    }

    pub async fn change(&self, changes: Vec<MirrorChange>) -> Option<Mirrored> {
        for MirrorChange { version, state, reason, switch_offsets, .. } in &changes {
            self.log(|| format!("changes version {version} to {state} {switch_offsets:?} {reason}"));
        }
        unpack(self.operate(Effect::Changes, &ChangeMirrors { changes: pack(changes) }).await?).pop()
    }

    pub async fn store_epochs(&self, topics: Vec<NewSourceEpochs>) -> Option<()> {
        self.log(|| format!("stores {topics:?}"));
        let outcomes = self.operate(Effect::Changes, &StoreSourceEpochs { topics: pack(topics) }).await?;
        outcomes.iter().all(Result::is_ok).then_some(())
    }

    /// Asks the leader here. It is looked up again unless `take` accepts its response.
    pub async fn at_leader<R: Request<Response: 'static>, T>(
        &self,
        partition: usize,
        version: i16,
        request: &R,
        take: impl FnOnce(R::Response) -> Option<T>,
    ) -> Option<T> {
        let known = self.leaders.borrow_mut().remove(&partition);
        let leader = match known {
            Some(leader) => leader,
            None => self.sites.simulation.leader_of(&self.client, self.sites.log_id(partition)).await?.node,
        };
        let taken = take(self.client.call(leader, version, request, PATIENCE).await?)?;
        self.leaders.borrow_mut().insert(partition, leader);
        Some(taken)
    }

    pub async fn at_coordinator<R: Request<Response: 'static>>(
        &self,
        (kind, key): (i8, Str),
        version: i16,
        request: &R,
    ) -> Option<R::Response> {
        let node = self.sites.simulation.coordinator_of(&self.client, kind, key).await?;
        self.client.call(node, version, request, PATIENCE).await
    }

    pub async fn at_any<R: Request<Response: 'static>>(&self, version: i16, request: &R) -> Option<R::Response> {
        self.client.call(self.sites.simulation.any_node()?, version, request, PATIENCE).await
    }

    /// ChronikMirror.
    pub async fn append(
        &self,
        topic: &Mirrored,
        partition: usize,
        batches: &[Batch],
        start: Offset,
    ) -> Option<MirrorPartitionResponse> {
        self.stall().await;
        if !batches.is_empty() {
            self.before_change().await;
        }
        let records: Bytes = batches.iter().flat_map(|batch| batch.to_payload().to_bytes()).collect();
        let sent = MirrorPartition {
            topic_id: Uuid(topic.id.0),
            partition: partition as i32,
            changes: topic.mirror.version as i64,
            log_start_offset: start.0,
            records: records.into(),
        };
        let request = ChronikMirrorRequest { timeout_ms: TIMEOUT_MS, partitions: vec![sent] };
        self.at_leader(partition, 0, &request, |mut it| it.partitions.pop().filter(|it| it.error_code == 0)).await
    }

    /// The ends of the log here, from a leader that knows this version of the topic.
    pub async fn ends(&self, topic: &Mirrored, partition: usize) -> Option<MirrorPartitionResponse> {
        self.append(topic, partition, &[], Offset::ZERO).await
    }

    pub async fn all_ends(&self, topic: &Mirrored) -> Option<Vec<MirrorPartitionResponse>> {
        let mut all = Vec::new();
        for partition in 0..topic.mirror.partitions.len() {
            all.push(self.ends(topic, partition).await?);
        }
        Some(all)
    }

    /// Fetches from the leader here. Of the errors, only OFFSET_OUT_OF_RANGE is returned.
    pub async fn fetch(&self, partition: usize, wanted: FetchPartition, is_committed: bool) -> Option<PartitionData> {
        let wanted = FetchPartition { partition: partition as i32, partition_max_bytes: 1 << 20, ..wanted };
        let topic_id = Uuid(self.sites.log_id(partition).topic.0);
        let request = FetchRequest {
            isolation_level: is_committed.into(),
            session_epoch: -1,
            topics: vec![FetchTopic { topic_id, partitions: vec![wanted], ..Default::default() }],
            ..Default::default()
        };
        let take = |mut it: <FetchRequest as Request>::Response| it.responses.pop()?.partitions.pop();
        self.at_leader(partition, 17, &request, |it| take(it).filter(|it| matches!(it.error_code, 0 | 1))).await
    }

    /// The committed records here from `from` up to `to`.
    pub async fn read(&self, partition: usize, from: i64, to: i64) -> Option<Vec<Record>> {
        let (mut unread, mut records) = (Unread::new(from, to), Vec::new());
        while !unread.is_empty() {
            let fetch_offset = unread.next;
            let data = self.fetch(partition, FetchPartition { fetch_offset, ..Default::default() }, true).await?;
            let read = unread.read(data.records.as_ref(), data.aborted_transactions.as_deref(), |record| {
                records.push(Record::of(record));
                true
            });
            read.expect("brokers send valid batches");
            if unread.next == fetch_offset {
                return None;
            }
        }
        Some(records)
    }

    /// The group's offset here with its leader epoch. The offset is −1 if it has none.
    pub async fn group_offset(&self, partition: usize) -> Option<(Offset, i32)> {
        let topic = OffsetFetchRequestTopic { name: TOPIC.into(), partition_indexes: vec![partition as i32] };
        let request = OffsetFetchRequest { group_id: GROUP.into(), topics: Some(vec![topic]), ..Default::default() };
        let response = self.at_coordinator((OF_GROUP, GROUP.into()), 7, &request).await;
        let found = response.filter(|it| it.error_code == 0)?.topics.pop()?.partitions.pop()?;
        (found.error_code == 0).then_some((Offset(found.committed_offset), found.committed_leader_epoch))
    }

    /// Commits an offset of the group here, unless `is_refused` when the coordinator is found.
    pub async fn commit(&self, partition: usize, offset: i64, epoch: i32, is_refused: impl Fn() -> bool) -> Option<()> {
        let committed = OffsetCommitRequestPartition {
            partition_index: partition as i32,
            committed_offset: offset,
            committed_leader_epoch: epoch,
            committed_metadata: None,
        };
        let topic = OffsetCommitRequestTopic { name: TOPIC.into(), partitions: vec![committed], ..Default::default() };
        let request = OffsetCommitRequest { group_id: GROUP.into(), topics: vec![topic], ..Default::default() };
        self.before_change().await;
        let node = self.sites.simulation.coordinator_of(&self.client, OF_GROUP, GROUP.into()).await;
        let node = node.filter(|_| !is_refused())?;
        self.log(|| format!("commits offset {offset} of partition {partition} here"));
        let mut response = self.client.call(node, 8, &request, PATIENCE).await?;
        (response.topics.pop()?.partitions.pop()?.error_code == 0).then_some(())
    }
}
