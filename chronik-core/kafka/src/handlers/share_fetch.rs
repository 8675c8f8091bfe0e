//! ShareFetch (78) and ShareAcknowledge (79): a member of a share group acquires records, and acknowledges them (KIP-932).
//!
//! Acknowledgements take effect when the request arrives, and are answered when they are stored. Meanwhile the same request can
//! acquire further records. [`crate::shares`] does the work.

use crate::coordination::{Refusal, authorize, check_enabled};
use crate::fetch_sessions::TopicRef;
use crate::handler::{Call, Handler, Reply};
use crate::nodes;
use crate::resolve::{self, by_topic, log_id};
use crate::shares::acknowledging::{self, Acknowledged, Acknowledger};
use crate::shares::check_group_id;
use crate::shares::fetching::{self, Wanted};
use crate::shares::sessions::{CLOSE, OPEN, Session, SessionRequest};
use chronik_core::ids::LogId;
use chronik_core::metadata::group_config::{GroupType, ShareGroupConfig};
use chronik_core::security::Operation;
use chronik_proto_kafka::api::share_acknowledge::*;
use chronik_proto_kafka::api::share_fetch::*;
use chronik_proto_kafka::{ErrorCode, Str};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

pub use chronik_proto_kafka::api::share_acknowledge::ShareAcknowledgeRequest;
pub use chronik_proto_kafka::api::share_fetch::ShareFetchRequest;

/// Kafka's limit: the length of a UUID.
const MEMBER_ID_BYTES_MAX: usize = 36;
const RECORD_LIMIT: i8 = 1;

/// What both requests have.
struct Common<'a> {
    group: &'a Option<Str>,
    member: &'a Option<Str>,
    epoch: i32,
    renews: bool,
    topics: &'a [AcknowledgeTopic],
    added: &'a [LogId],
    forgotten: &'a [LogId],
}

/// A request whose acknowledgements have taken effect.
struct Begun {
    group: Str,
    session: Arc<Session>,
    config: Arc<ShareGroupConfig>,
    acknowledged: Acknowledged,
}

/// Checks the rights and the session, and applies the acknowledgements. `check` refuses what only one of the requests must not have.
fn begin(call: &Call, request: &Common<'_>, check: Result<(), Refusal>) -> Result<Begun, Refusal> {
    let image = call.broker.metadata.image();
    check_enabled(&image, GroupType::Share)?;
    let group = request.group.clone().ok_or(Refusal::invalid("GroupId can't be null."))?;
    authorize(call, &group, Operation::Read)?;
    let member = request.member.as_ref().filter(|id| (1..=MEMBER_ID_BYTES_MAX).contains(&id.len()));
    let member = member.ok_or(Refusal::invalid("MemberId must have 1 to 36 characters."))?;
    check_group_id(&group)?;
    check?;
    let Common { epoch, added, forgotten, renews, .. } = *request;
    let change = SessionRequest { group: &group, member, epoch, added, forgotten };
    let session = call.broker.coordinators.shares.continue_session(call, &image, &change)?;
    let config = session.config(&image, &group);
    let mut limits = config.limits;
    if epoch == CLOSE {
        // Clients release the records that the application has not seen.
        limits.waits.backoff = Duration::ZERO;
    }
    let by = Acknowledger { group: &group, member, limits: &limits, renews };
    let acknowledged = acknowledging::apply(call, &by, request.topics);
    if epoch == CLOSE {
        call.broker.coordinators.shares.close_session(&group, &session);
    }
    Ok(Begun { group, session, config, acknowledged })
}

fn named(topics: &[AcknowledgeTopic]) -> Vec<LogId> {
    topics
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|it| log_id(topic.topic_id, it.partition_index)))
        .collect()
}

fn lock_ms(config: &ShareGroupConfig) -> i32 {
    i32::try_from(config.limits.lock.as_millis()).unwrap_or(i32::MAX)
}

/// The leader to report with these errors of a partition. Adds its address.
fn current_leader(call: &Call, log: LogId, codes: &[i16], endpoints: &mut Vec<NodeEndpoint>) -> LeaderIdAndEpoch {
    for code in codes.iter().filter(|code| **code != 0) {
        call.broker.metrics.api(call.context.api_key).error(*code);
    }
    let new = codes
        .iter()
        .find_map(|code| nodes::new_leader(call, &TopicRef::Id(log.topic), log.partition, ErrorCode(*code)));
    let Some(new) = new else { return LeaderIdAndEpoch::default() };
    let unknown = new.endpoint.filter(|node| endpoints.iter().all(|known| known.node_id != node.id.0));
    endpoints.extend(unknown.map(|node| NodeEndpoint {
        node_id: node.id.0,
        host: node.host,
        port: node.port,
        rack: node.rack,
    }));
    LeaderIdAndEpoch { leader_id: new.leader_id, leader_epoch: new.leader_epoch }
}

fn check_fetch(request: &ShareFetchRequest) -> Result<(), Refusal> {
    let mut partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    if request.share_session_epoch == OPEN && partitions.any(|it| !it.acknowledgement_batches.is_empty()) {
        return Err(Refusal::invalid("The request that opens a session must have no acknowledgements."));
    }
    if request.is_renew_ack
        && [request.max_bytes, request.min_bytes, request.max_records, request.max_wait_ms] != [0; 4]
    {
        return Err(Refusal::invalid("MaxBytes, MinBytes, MaxRecords and MaxWaitMs must be 0 with IsRenewAck."));
    }
    if !(0..=RECORD_LIMIT).contains(&request.share_acquire_mode) {
        return Err(Refusal::invalid("ShareAcquireMode must be 0 or 1."));
    }
    Ok(())
}

impl Handler for ShareFetchRequest {
    fn handle(self, call: Call) -> Reply<ShareFetchResponse> {
        let (broker, added) = (call.broker.clone(), named(&self.topics));
        let forgotten = self.forgotten_topics_data.iter();
        let forgotten: Vec<_> =
            forgotten.flat_map(|it| it.partitions.iter().map(|index| log_id(it.topic_id, *index))).collect();
        let common = Common {
            group: &self.group_id,
            member: &self.member_id,
            epoch: self.share_session_epoch,
            renews: self.is_renew_ack,
            topics: &self.topics,
            added: &added,
            forgotten: &forgotten,
        };
        let wait = Duration::from_millis(self.max_wait_ms.max(0).unsigned_abs().into());
        let wait = wait.min(broker.config.limits.fetch_wait_ms.duration());
        let Begun { group, session, config, acknowledged } = match begin(&call, &common, check_fetch(&self)) {
            Ok(begun) => begun,
            Err(Refusal(code, error_message)) => {
                let response = ShareFetchResponse { error_code: code.0, error_message, ..Default::default() };
                if code != ErrorCode::SHARE_SESSION_LIMIT_REACHED {
                    return Reply::Now(response);
                }
                // Clients retry without a pause.
                return Reply::later(async move {
                    broker.runtime.sleep(wait).await;
                    response
                });
            }
        };
        let (image, logs) = (broker.metadata.image(), session.fetch_order());
        // One event for each topic in the audit log. The fetch checks the right again whenever it reads.
        for topic in logs.topics() {
            let _ = resolve::authorized_topic(&call, &image, &TopicRef::Id(topic), Operation::Read);
        }
        let quota_bytes =
            broker.security.quotas.of_client(&call.context).map_or(usize::MAX, |quotas| quotas.fetch_bytes_max());
        let bytes_max = broker.config.limits.fetch_bytes.as_usize().min(quota_bytes);
        let max_bytes = usize::try_from(self.max_bytes).unwrap_or(0).min(bytes_max);
        let wanted = Wanted {
            group,
            session,
            config,
            logs,
            max_records: self.max_records.into(),
            is_exact: self.share_acquire_mode == RECORD_LIMIT,
            min_bytes: usize::try_from(self.min_bytes).unwrap_or(0).min(max_bytes),
            max_bytes,
            deadline: broker.runtime.monotonic() + wait,
        };
        Reply::in_order(respond(call, wanted, added, acknowledged))
    }
}

async fn respond(call: Call, wanted: Wanted, named: Vec<LogId>, acknowledged: Acknowledged) -> ShareFetchResponse {
    let fetches = wanted.max_records > 0 && !wanted.logs.is_empty();
    let mut fetched = if fetches { fetching::fetch(&call, &wanted).await } else { Default::default() };
    let mut acknowledged = acknowledged.stored().await;
    let logs: BTreeSet<LogId> = named.into_iter().chain(fetched.keys().copied()).collect();
    let mut node_endpoints = Vec::new();
    let partitions = logs.into_iter().map(|log| {
        let (acknowledge_error_code, acknowledge_error_message) =
            Refusal::fields(&acknowledged.remove(&log).unwrap_or(Ok(())));
        let (error_code, fetched) = match fetched.remove(&log).transpose() {
            Ok(fetched) => (0, fetched.unwrap_or_default()),
            Err(code) => (code.0, Default::default()),
        };
        let acquired = fetched.acquired.iter().map(|it| AcquiredRecords {
            first_offset: it.offsets.start,
            last_offset: it.offsets.end - 1,
            delivery_count: it.deliveries,
        });
        let partition = FetchedPartition {
            partition_index: log.partition,
            error_code,
            error_message: None,
            acknowledge_error_code,
            acknowledge_error_message,
            current_leader: current_leader(&call, log, &[error_code, acknowledge_error_code], &mut node_endpoints),
            acquired_records: acquired.collect(),
            records: fetched.records,
        };
        (log, partition)
    });
    let responses = by_topic(partitions, |topic_id, partitions| FetchedTopic { topic_id, partitions });
    ShareFetchResponse {
        acquisition_lock_timeout_ms: lock_ms(&wanted.config),
        responses,
        node_endpoints,
        ..Default::default()
    }
}

impl Handler for ShareAcknowledgeRequest {
    fn handle(self, call: Call) -> Reply<ShareAcknowledgeResponse> {
        let (epoch, renews) = (self.share_session_epoch, self.is_renew_ack);
        let (group, member, topics) = (&self.group_id, &self.member_id, &self.topics);
        let check = if epoch == OPEN { Err(ErrorCode::INVALID_SHARE_SESSION_EPOCH.into()) } else { Ok(()) };
        let common = Common { group, member, epoch, renews, topics, added: &[], forgotten: &[] };
        let Begun { config, acknowledged, .. } = match begin(&call, &common, check) {
            Ok(begun) => begun,
            Err(Refusal(code, error_message)) => {
                return Reply::Now(ShareAcknowledgeResponse {
                    error_code: code.0,
                    error_message,
                    ..Default::default()
                });
            }
        };
        let logs: BTreeSet<LogId> = named(topics).into_iter().collect();
        Reply::later(async move {
            let (mut acknowledged, mut node_endpoints) = (acknowledged.stored().await, Vec::new());
            let partitions = logs.into_iter().map(|log| {
                let (error_code, error_message) = Refusal::fields(&acknowledged.remove(&log).unwrap_or(Ok(())));
                let current_leader = current_leader(&call, log, &[error_code], &mut node_endpoints);
                (
                    log,
                    AcknowledgedPartition { partition_index: log.partition, error_code, error_message, current_leader },
                )
            });
            let responses = by_topic(partitions, |topic_id, partitions| AcknowledgedTopic { topic_id, partitions });
            let acquisition_lock_timeout_ms = lock_ms(&config);
            ShareAcknowledgeResponse { acquisition_lock_timeout_ms, responses, node_endpoints, ..Default::default() }
        })
    }
}
