//! Writes batches of another cluster to mirrored topics, and reads the ends of their logs: the API ChronikMirror.
//!
//! The leader gives the batches its own leader epoch, verifies their checksums, and changes their producer ids. A request can
//! be repeated without harm. The errors of a partition:
//!
//! | Error | Meaning |
//! |---|---|
//! | UNKNOWN_TOPIC_ID (transient) | the leader does not know the topic yet, or it was deleted |
//! | other transient ones | some batches may be appended. Look up the leader, and continue at the end of its log |
//! | POLICY_VIOLATION | the topic is not mirrored, or takes no copies in its state |
//! | INVALID_RECORD | the batches have gaps or invalid headers |

use crate::fetcher::{millis, not_now};
use crate::leaders::{Led, OfPartition, by_leader};
use crate::{Client, ClientError, Pending, check};
use bytes::BytesMut;
use chronik_core::batch::{Batch, HEADER_BYTES};
use chronik_proto_kafka::api::chronik_mirror::{ChronikMirrorRequest, MirrorPartition, MirrorPartitionResponse};
use chronik_proto_kafka::{ErrorCode, Records, Uuid};
use std::collections::BTreeMap;
use std::rc::Rc;

/// What is sent to one partition.
#[derive(Clone, Copy, Debug)]
pub struct Append<'a> {
    /// Its leader epoch is not used.
    pub partition: &'a Led,
    /// The leader answers only if it knows at least this many changes of the topic's state.
    pub changes: u64,
    /// Without gaps. They are appended if the log ends at their first offset. May be empty.
    pub batches: &'a [Batch],
    /// Records below this offset are deleted after the append, up to the high watermark. 0 deletes none.
    pub log_start: i64,
}

/// The offsets of a leader's log when it answers. They may include later appends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ends {
    pub log_start: i64,
    /// The next append begins here. Records above the high watermark can be lost with their leader.
    pub log_end: i64,
    pub high_watermark: i64,
    pub last_stable: i64,
}

/// The answer for one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Appended {
    /// The log did not end where a batch begins, so that batch and the later ones were left out. Otherwise all are committed.
    pub is_misplaced: bool,
    pub ends: Ends,
}

/// A request that waits for its response.
pub struct Sent {
    pending: Pending<ChronikMirrorRequest>,
    partitions: Vec<Led>,
}

/// **Copies** the headers, and shares the records.
fn records(batches: &[Batch]) -> Records {
    let mut headers = BytesMut::with_capacity(batches.len() * HEADER_BYTES);
    let parts = batches.iter().flat_map(|batch| {
        headers.extend_from_slice(&batch.header.to_bytes());
        [headers.split().freeze(), batch.records.clone()]
    });
    parts.collect()
}

impl Client {
    /// Sends batches to partitions of one leader, without waiting. The leader appends requests in their order, so the next one
    /// may be sent at once.
    pub fn send_copies(&mut self, appends: &[Append<'_>]) -> Result<Sent, ClientError> {
        let to = appends.first().map_or(Ok(crate::To::Any), |first| first.partition.to())?;
        let partition = |append: &Append<'_>| MirrorPartition {
            topic_id: Uuid(append.partition.id.topic.0),
            partition: append.partition.id.partition,
            changes: i64::try_from(append.changes).unwrap_or(i64::MAX),
            log_start_offset: append.log_start,
            records: records(append.batches),
        };
        let (wait, partitions) = (self.timeout(), appends.iter().map(partition).collect());
        let pending = self.send(to, &ChronikMirrorRequest { timeout_ms: millis(wait), partitions }, 0, wait)?;
        Ok(Sent { pending, partitions: appends.iter().map(|append| append.partition.clone()).collect() })
    }

    /// Waits for the results of [`Client::send_copies`], which are in the same order.
    pub fn receive_copies(&mut self, sent: Sent) -> Result<Vec<Result<Appended, ClientError>>, ClientError> {
        let answer = self.receive(sent.pending)?;
        let for_whom = (ErrorCode(answer.error_code) == ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
            .then(|| "only super users may do this (authorization.super_users)".into());
        check(answer.error_code, for_whom.as_ref(), || "using the logs of mirrored topics".into())?;
        let mut answers = answer.partitions.into_iter();
        let result = |led: &Led| {
            let doing = || format!("mirrored topic {led}");
            let it: MirrorPartitionResponse =
                answers.next().ok_or_else(|| not_now(doing(), "the response lacks it"))?;
            check(it.error_code, it.error_message.as_ref(), doing)?;
            let ends = Ends {
                log_start: it.log_start_offset,
                log_end: it.log_end_offset,
                high_watermark: it.high_watermark,
                last_stable: it.last_stable_offset,
            };
            Ok(Appended { is_misplaced: it.is_misplaced, ends })
        };
        Ok(sent.partitions.iter().map(result).collect())
    }

    /// The ends of partitions of mirrored topics in any state, in the same order, with one request to each leader and without
    /// retries. `changes`: see [`Append::changes`].
    pub fn mirrored_ends(&mut self, partitions: &[Led], changes: impl Fn(&Led) -> u64) -> Vec<OfPartition<Ends>> {
        let mut results = BTreeMap::new();
        for (leader, of_leader) in by_leader(partitions) {
            let nothing = |&partition| Append { partition, changes: changes(partition), batches: &[], log_start: 0 };
            let sent = self.send_copies(&Vec::from_iter(of_leader.iter().map(nothing)));
            let found: Vec<_> = match sent.and_then(|sent| self.receive_copies(sent)) {
                Ok(found) => found.into_iter().map(|it| it.map(|it| it.ends).map_err(Rc::new)).collect(),
                Err(why) => vec![Err(Rc::new(why)); of_leader.len()],
            };
            results.insert(leader, found.into_iter());
        }
        partitions.iter().filter_map(|led| results.get_mut(&led.leader)?.next()).collect()
    }
}
