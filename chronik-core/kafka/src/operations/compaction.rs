//! Reports how far this node has carried out a request to compact a topic.

use super::handlers::of_topic;
use super::{Outcome, invalid};
use crate::handler::Call;
use chronik_core::ids::LogId;
use chronik_runtime::metrics::CompactionBlocker;
use chronik_wire::operations::DescribeCompaction;
use chronik_wire::operations::reports::{Compaction, UncompactedLog};

pub(super) async fn describe(
    call: Call,
    DescribeCompaction { topic: name }: DescribeCompaction,
) -> Outcome<Compaction> {
    let broker = &call.broker;
    let (rules, logs) = of_topic(&call, &name, |topic| {
        let own = (0..).zip(&topic.partitions).filter(|(_, state)| state.replicas.contains(&broker.node));
        let logs: Vec<LogId> = own.map(|(partition, _)| LogId { topic: topic.id, partition }).collect();
        (broker.compaction_rules(topic.id), logs)
    })?;
    let rules =
        rules.ok_or_else(|| invalid(format!("topic {name} is not compacted: set cleanup.policy=compact first")))?;
    let mut unfinished = Vec::new();
    for log in logs {
        let mut record = |cause: Option<&str>, is_blocked| {
            unfinished.push(UncompactedLog { partition: log.partition, cause: cause.map(str::to_owned), is_blocked });
        };
        let Some(partition) = broker.replicas.partitions.get(log.topic, log.partition).filter(|it| !it.has_failed())
        else {
            record(Some("the log is not open. `chronik cluster status` shows whether it has failed"), false);
            continue;
        };
        if !rules.is_supported {
            record(Some("its storage engine cannot compact"), true);
            continue;
        }
        let progress = partition.checkpointer.compacted(partition.checkpointer.truncations()).await.ok().flatten();
        if progress.is_some_and(|progress| progress.request == rules.request) {
            continue;
        }
        let status = partition.status();
        match broker.replicas.compactions.sample(log, broker.runtime.monotonic()).and_then(|sample| sample.blocker) {
            Some(CompactionBlocker::UnreadableBatch) => {
                record(Some("a batch cannot be read. The node's log names it"), true);
            }
            Some(CompactionBlocker::Storage) => {
                record(Some("the disk is full, or it or the storage engine fails. It is retried each minute"), false)
            }
            _ if status.last_stable_offset < status.high_watermark => record(Some("a transaction is open"), false),
            _ => record(None, false),
        }
    }
    Ok(Compaction { request: rules.request, unfinished })
}
