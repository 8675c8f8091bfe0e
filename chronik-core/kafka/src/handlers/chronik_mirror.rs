//! ChronikMirror (20002): appends the source's batches to mirrored topics, moves their log starts, and returns their ends.
//!
//! Only for super users, since it writes markers and bypasses all checks of records. No ACL grants it.
//!
//! The batches are appended when the request arrives, so requests keep their order while earlier ones wait for the replicas. The
//! leader decides under its lock whether it takes copies. The metadata is only used to find it.

pub use chronik_proto_kafka::api::chronik_mirror::ChronikMirrorRequest;

use super::delete_records::move_start;
use crate::audited::request_event;
use crate::broker::Broker;
use crate::fetch_sessions::TopicRef;
use crate::handler::{Call, Handler, Reply};
use crate::resolve;
use chronik_core::driver::AppendError;
use chronik_core::ids::Offset;
use chronik_core::metadata::Image;
use chronik_core::partition::leader::{Abandoned, Refused};
use chronik_core::partition::mirrored::CopiedBatch;
use chronik_core::security::Resource;
use chronik_core::time::Monotonic;
use chronik_proto_kafka::api::chronik_mirror::*;
use chronik_proto_kafka::{ErrorCode, Request};
use chronik_replicas::error_codes::KafkaError;
use chronik_replicas::partitions::Partition;
use chronik_replicas::partitions::partition::AckReceiver;
use chronik_runtime::audit::{Kind, Outcome};
use futures_util::{StreamExt, stream};
use std::sync::Arc;
use std::time::Duration;

/// The partitions of a request whose log starts move at the same time. Each needs a few syncs.
const TRIMS_MAX: usize = 32;

/// The error of a partition.
struct Failure(ErrorCode, Option<String>);

impl From<ErrorCode> for Failure {
    fn from(code: ErrorCode) -> Self {
        Self(code, None)
    }
}

impl<E: KafkaError> From<&E> for Failure {
    fn from(why: &E) -> Self {
        Self(why.code(), Some(why.to_string()))
    }
}

/// The part of a request for one partition that this broker leads.
struct Entry {
    partition: Arc<Partition>,
    batches: Vec<CopiedBatch>,
    log_start: Offset,
    ack: Option<AckReceiver>,
    is_misplaced: bool,
}

impl Handler for ChronikMirrorRequest {
    fn handle(self, call: Call) -> Reply<ChronikMirrorResponse> {
        if !is_allowed(&call) {
            let error_code = ErrorCode::CLUSTER_AUTHORIZATION_FAILED.0;
            return Reply::Now(ChronikMirrorResponse { error_code, ..Default::default() });
        }
        let (broker, timeout) = (call.broker, Duration::from_millis(self.timeout_ms.max(0).unsigned_abs().into()));
        let (image, deadline) = (broker.metadata.image(), broker.runtime.monotonic() + timeout);
        let entries: Vec<_> = self.partitions.iter().map(|sent| Entry::new(&broker, &image, sent)).collect();
        if entries.iter().flatten().any(Entry::may_lack_marker) {
            return Reply::exclusive(async move {
                let mut appended = Vec::with_capacity(entries.len());
                for entry in entries {
                    let trimmed = match &entry {
                        Ok(entry) if entry.may_lack_marker() => entry.move_start(&broker).await,
                        _ => Ok(()),
                    };
                    appended.push(trimmed.and(entry).and_then(Entry::append));
                }
                respond(&broker, appended, deadline).await
            });
        }
        let appended = entries.into_iter().map(|entry| entry?.append()).collect();
        Reply::later(async move { respond(&broker, appended, deadline).await })
    }
}

fn is_allowed(call: &Call) -> bool {
    let is_allowed = call.broker.security.authorizer.allows_everything(&call.context);
    let outcome = Outcome::of(is_allowed);
    // There are as many of these requests as of a producer.
    if call.broker.security.audit.wants(Kind::Records, outcome) {
        let reason = (!is_allowed).then(|| "only super users may use the logs of mirrored topics".into());
        call.broker.security.audit.record(request_event(
            &call.context,
            Some(Resource::Cluster.type_and_name()),
            outcome,
            reason,
        ));
    }
    is_allowed
}

impl Entry {
    fn new(broker: &Broker, image: &Image, sent: &MirrorPartition) -> Result<Self, Failure> {
        let topic = resolve::topic(image, &TopicRef::Id(resolve::topic_id(sent.topic_id)))?;
        let Some(mirror) = &topic.mirror else {
            return Err(Failure(ErrorCode::POLICY_VIOLATION, Some(format!("topic {} is not mirrored", topic.name))));
        };
        let partition = resolve::leader(broker, topic, sent.partition)?;
        let has_role = topic.partition(sent.partition).is_some_and(|it| it.leader_epoch <= partition.status().epoch);
        if !has_role || u64::try_from(sent.changes).is_ok_and(|changes| mirror.version < changes) {
            let why = "the leader does not know the topic's latest state yet";
            return Err(Failure(ErrorCode::UNKNOWN_LEADER_EPOCH, Some(why.into())));
        }
        let batches = CopiedBatch::all_of(sent.records.to_bytes()).map_err(|why| Failure::from(&why))?;
        Ok(Self { partition, batches, log_start: Offset(sent.log_start_offset), ack: None, is_misplaced: false })
    }

    /// Whether the source has deleted records of a transaction that is open here. Its marker may be among them, and a later
    /// marker of its producer must not commit it. So the records are deleted before further batches are appended.
    fn may_lack_marker(&self) -> bool {
        let status = self.partition.status();
        status.last_stable_offset < self.log_start.min(status.high_watermark)
    }

    fn append(mut self) -> Result<Self, Failure> {
        let batches = std::mem::take(&mut self.batches);
        if !batches.is_empty() {
            match self.partition.append_copied(&batches) {
                Ok(ack) => self.ack = Some(ack),
                Err(AppendError::Leader(Refused::Misplaced { .. })) => self.is_misplaced = true,
                Err(why) => return Err((&why).into()),
            }
        }
        Ok(self)
    }

    /// Deletes the committed records below the source's log start.
    async fn move_start(&self, broker: &Broker) -> Result<(), Failure> {
        if self.log_start <= self.partition.status().log_start {
            return Ok(());
        }
        // After a failover, the high watermark includes the records of clients.
        let copied_end = self.partition.with_leader(|leader| leader.accepts_copies().then(|| leader.high_watermark()));
        let copied_end = copied_end.ok_or(ErrorCode::NOT_LEADER_OR_FOLLOWER)?;
        let copied_end = copied_end.ok_or_else(|| Failure::from(&AppendError::Leader(Refused::NoCopies)))?;
        move_start(broker, &self.partition, self.log_start.min(copied_end)).await?;
        Ok(())
    }

    async fn finish(mut self, broker: &Broker, deadline: Monotonic) -> Result<MirrorPartitionResponse, Failure> {
        if let Some(ack) = self.ack.take() {
            let why = "the batches are appended, but were not committed in the time that the request allows";
            let committed = broker.runtime.timeout_at(deadline, ack).await;
            let committed = committed.map_err(|_| Failure(ErrorCode::REQUEST_TIMED_OUT, Some(why.into())))?;
            committed.unwrap_or(Err(Abandoned::LogFailed)).map_err(|why| Failure::from(&why))?;
        }
        if !self.is_misplaced {
            self.move_start(broker).await?;
        }
        let status = self.partition.status();
        if !status.leads || self.partition.is_closed() {
            return Err(ErrorCode::NOT_LEADER_OR_FOLLOWER.into());
        }
        Ok(MirrorPartitionResponse {
            is_misplaced: self.is_misplaced,
            log_start_offset: status.log_start.0,
            log_end_offset: status.log_end.0,
            high_watermark: status.high_watermark.0,
            last_stable_offset: status.last_stable_offset.0,
            ..Default::default()
        })
    }
}

async fn respond(broker: &Broker, entries: Vec<Result<Entry, Failure>>, deadline: Monotonic) -> ChronikMirrorResponse {
    let responses = stream::iter(entries).map(|entry| response(broker, entry, deadline));
    ChronikMirrorResponse { partitions: responses.buffered(TRIMS_MAX).collect().await, ..Default::default() }
}

async fn response(broker: &Broker, entry: Result<Entry, Failure>, deadline: Monotonic) -> MirrorPartitionResponse {
    let finished = match entry {
        Ok(entry) => entry.finish(broker, deadline).await,
        Err(failure) => Err(failure),
    };
    finished.unwrap_or_else(|Failure(code, why)| {
        broker.metrics.api(ChronikMirrorRequest::KEY).error(code.0);
        MirrorPartitionResponse { error_code: code.0, error_message: why.map(Into::into), ..Default::default() }
    })
}
