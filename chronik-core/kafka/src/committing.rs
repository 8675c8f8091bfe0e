//! The offsets in a request of a consumer group, for OffsetCommit and TxnOffsetCommit.

use crate::fetch_sessions::TopicRef;
use crate::handler::Call;
use crate::limits::with_warning;
use crate::resolve;
use chronik_cluster::groups::GroupShard;
use chronik_core::group::offsets::{Commit, OffsetToCommit};
use chronik_core::group::{GroupError, Reply};
use chronik_core::metadata::Topic;
use chronik_core::security::Operation;
use chronik_proto_kafka::{ErrorCode, Str};
use std::collections::BTreeMap;
use tokio::sync::oneshot;

/// The offset of one partition, as it was sent.
pub struct SentOffset<'a> {
    pub partition: i32,
    pub offset: i64,
    pub leader_epoch: i32,
    pub metadata: &'a Option<Str>,
}

/// The offsets of a request, and the result for each of them.
#[derive(Default)]
pub struct CheckedOffsets {
    /// What to pass to the coordinator. If a partition is named twice, its last offset counts.
    pub offsets: Vec<OffsetToCommit>,
    /// The error of each partition, by topic, in request order. `NONE` for those that are passed to the coordinator.
    codes: Vec<Vec<ErrorCode>>,
    /// The topic, the index in it, and the index in `offsets`.
    indexes: Vec<(usize, usize, usize)>,
}

impl CheckedOffsets {
    /// Checks that the partitions exist and that the client is allowed to read them.
    pub fn new<'a, P: Iterator<Item = SentOffset<'a>>>(
        call: &Call,
        topics: impl Iterator<Item = (TopicRef, P)>,
    ) -> Self {
        let image = call.broker.metadata.image();
        let mut checked = Self::default();
        let mut named = BTreeMap::new();
        for (at, (wanted, partitions)) in topics.enumerate() {
            let known = resolve::authorized_topic(call, &image, &wanted, Operation::Read);
            let mut codes = Vec::new();
            for (index, sent) in partitions.enumerate() {
                match known.and_then(|known| has(known, sent.partition)) {
                    Ok(known) => {
                        let which = *named.entry((known.id, sent.partition)).or_insert(checked.offsets.len());
                        checked.indexes.push((at, index, which));
                        let wanted = OffsetToCommit {
                            topic: known.name.to_string(),
                            topic_id: known.id,
                            partition: sent.partition,
                            offset: sent.offset,
                            leader_epoch: sent.leader_epoch,
                            metadata: sent.metadata.as_deref().unwrap_or_default().to_owned(),
                        };
                        match checked.offsets.get_mut(which) {
                            Some(before) => *before = wanted,
                            None => checked.offsets.push(wanted),
                        }
                        codes.push(ErrorCode::NONE);
                    }
                    Err(code) => codes.push(code),
                }
            }
            checked.codes.push(codes);
        }
        checked
    }

    /// Passes the offsets to the coordinator, and records its result for each of them. Returns the answer that follows
    /// when they are stored. `code` converts errors for the client's version.
    pub(super) fn commit(
        &mut self,
        call: &Call,
        shard: &GroupShard,
        commit: Commit,
        code: impl Fn(GroupError) -> ErrorCode,
    ) -> Result<oneshot::Receiver<Reply>, ErrorCode> {
        let (image, mut outcome) = (call.broker.metadata.image(), Ok(Vec::new()));
        let answer = shard.request(|coordinator, now, key| {
            coordinator.set_image(&image);
            outcome = coordinator.commit(now, commit, key).map_err(|(error, _)| code(error));
        });
        let each: Vec<_> = outcome?.into_iter().map(|error| error.map_or(ErrorCode::NONE, &code)).collect();
        self.set_codes(call, &each);
        Ok(answer)
    }

    /// The coordinator has returned these results for the offsets.
    pub(crate) fn set_codes(&mut self, call: &Call, of_offsets: &[ErrorCode]) {
        for (at, index, which) in &self.indexes {
            if let Some(code) = of_offsets.get(*which) {
                self.codes[*at][*index] = with_warning(&call.broker.config, *code);
            }
        }
    }

    /// The result of a partition. `whole` is the result of the request.
    pub fn code(&self, at: usize, index: usize, whole: ErrorCode) -> ErrorCode {
        match self.codes[at][index] {
            ErrorCode::NONE => whole,
            own => own,
        }
    }
}

fn has(topic: &Topic, partition: i32) -> Result<&Topic, ErrorCode> {
    topic.partition(partition).map(|_| topic).ok_or(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION)
}
