//! The handlers of the host's operations. The larger ones are in [`move_report`] and [`undo`].

use super::{Operations, Outcome, ask, disks, invalid, mirrors, moves, queues, sessions};
use crate::broker::Broker;
use crate::handler::Call;
use crate::handlers::alter_configs;
use crate::{move_report, nodes, registry, undo};
use async_trait::async_trait;
use chronik_cluster::quorum::balancing::LoadSource;
use chronik_cluster::quorum::load;
use chronik_cluster::repair;
use chronik_core::causes::with_causes;
use chronik_core::copies::inventory::Holding;
use chronik_core::ids::{NodeId, Offset, TopicId};
use chronik_core::metadata::apply::{RESOURCE_BROKER, RESOURCE_TOPIC};
use chronik_core::metadata::controller::{self, AlterOp, AlterResource, ResourceAlteration, balance};
use chronik_core::metadata::second_engine::{SHADOW, SecondEngine};
use chronik_core::metadata::topic_config::COMPACT_REQUEST;
use chronik_core::metadata::{Topic, backup, rebalancing};
use chronik_core::time::Timestamp;
use chronik_proto_kafka::ErrorCode;
use chronik_replicas::error_codes::{KafkaError, with_message};
use chronik_runtime::metrics::{ShareSample, shares};
use chronik_wire::operations::repair::{Offer, Position, StaleCopyOffer, Step};
use chronik_wire::operations::{CompleteTransaction, *};
use std::convert::Infallible;
use std::time::Duration;

impl Default for Operations {
    fn default() -> Self {
        let all = Self(Default::default());
        all.serve(compact);
        all.serve(super::compaction::describe);
        all.serve(restart_shadow);
        all.serve(future_logs);
        all.serve(|call, IsController {}| async move { Ok(answers_for_controller(&call)) });
        all.serve(undo::list_kept);
        all.serve(undo::run);
        all.serve(|call, request| async move { undo::retention::store(&call.broker, request).await });
        all.serve(move_report::moves);
        all.serve(move_report::proposal);
        all.serve(|call, Rebalance { plan }| set(call, None, rebalancing::PLAN, plan));
        all.serve(moves::cancel_drain);
        all.serve(moves::reduce_replicas);
        all.serve(remote);
        all.serve(|call, BeginStoreTest {}| async move { Ok(call.broker.replicas.remote.begin_check()) });
        all.serve(|call, AwaitStoreTest { number, wait_ms }| async move {
            Ok(call
                .broker
                .replicas
                .remote
                .await_check(number, Duration::from_millis(wait_ms).min(store_test::WAIT_MAX))
                .await)
        });
        all.serve(|call, ProbeStore { of_other }| async move { Ok(call.broker.replicas.remote.probe(of_other).await) });
        all.serve(record_backup);
        all.serve(why_unreadable);
        all.serve(own_load);
        all.serve(|call, ListConnections { query }| async move { Ok(call.broker.list_connections(query).await) });
        all.serve(disks::describe);
        all.serve(disks::drain);
        all.serve(disks::replace);
        all.serve(disks::forget);
        all.serve(super::promotions::promote);
        all.serve(read_copy);
        all.serve(scrub);
        all.serve(|call, request: DescribeDamage| async move { Ok(call.broker.replicas.repairs.describe(&request)) });
        all.serve(read_spare);
        all.serve(|call, GiveUpDamage { topic }| give_up_damage(call, topic, false));
        all.serve(|call, GiveUpDamageNow { topic }| give_up_damage(call, topic, true));
        all.serve(|call, DescribeLoss { order }| async move { Ok(call.broker.replicas.repairs.loss(&order).await) });
        all.serve(list_copies);
        all.serve(hand_over_damaged);
        all.serve(|call, CompleteTransaction { id }| async move {
            Ok(call.broker.coordinators.transactions.sender.stuck.force(&id, call.broker.runtime.monotonic()))
        });
        all.serve(|call, ResolveTransactions { open }| async move {
            Ok(call.broker.coordinators.transactions.outcomes(&open))
        });
        all.serve(registry::handle);
        all.serve(mirrors::describe);
        all.serve(mirrors::create);
        all.serve(mirrors::change);
        all.serve(mirrors::store_epochs);
        all.serve(mirrors::report);
        all.serve(mirrors::describe_settings);
        all.serve(mirrors::store_settings);
        all.serve(mirrors::begin_restore);
        all.serve(mirrors::end_restore);
        all.serve(queues::describe);
        all.serve(queues::pause);
        all.serve(super::users::revoke);
        all.serve(sessions::log_out);
        all.serve(|call, request| async move { sessions::open(sessions::of_node(&call)?, request).await });
        all.serve(|call, request| async move { sessions::end(sessions::of_node(&call)?, request).await });
        all.serve(
            |call, DescribeShares {}| async move { Ok(shares::report(call.broker.coordinators.shares.samples())) },
        );
        all
    }
}

/// Whether this node is the controller, or follows one that the caller cannot connect to. That one may still be starting, or lack
/// the caller's listener.
fn answers_for_controller(call: &Call) -> bool {
    let controller = call.broker.cluster.as_ref().and_then(|cluster| cluster.controller_client.controller());
    let is_hidden = |node| node != call.broker.node && !nodes::is_alive(call, &call.broker.metadata.image(), node);
    call.broker.is_controller() || controller.is_some_and(is_hidden)
}

/// Reads from the topic with this name.
pub(super) fn of_topic<T>(call: &Call, name: &str, read: impl FnOnce(&Topic) -> T) -> Outcome<T> {
    let unknown =
        || with_message(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION, format!("The topic '{name:.250}' does not exist."));
    call.broker.metadata.image().topic(name).map(|topic| read(topic)).ok_or_else(unknown)
}

/// Stores the state of an operation as a configuration of a topic, or of all brokers.
async fn set(call: Call, topic: Option<String>, key: &str, value: Option<String>) -> Outcome<()> {
    let kind = if topic.is_some() { RESOURCE_TOPIC } else { RESOURCE_BROKER } as i8;
    set_in(call, AlterResource { kind, name: topic.unwrap_or_default() }, key, value).await
}

pub(super) async fn set_in(call: Call, resource: AlterResource, key: &str, value: Option<String>) -> Outcome<()> {
    let configs = vec![(key.to_owned(), if value.is_some() { AlterOp::Set(value) } else { AlterOp::Delete })];
    let change = ResourceAlteration { resource, configs };
    let mut outcomes =
        alter_configs::apply(&call, vec![change], Default::default(), false, controller::alter_configs).await;
    outcomes.pop().filter(|(_, (code, _))| *code != 0).map_or(Ok(()), |(_, why)| Err(why))
}

async fn compact(call: Call, CompactTopic { topic }: CompactTopic) -> Outcome<()> {
    let last = of_topic(&call, &topic, |it| it.config.cleanup_policy.compact.then_some(it.config.compact_request))?;
    let last =
        last.ok_or_else(|| invalid(format!("topic {topic} is not compacted: set cleanup.policy=compact first")))?;
    // Any new value is a request.
    let now = call.broker.runtime.wall().0;
    set(call, Some(topic), COMPACT_REQUEST, Some((now + i64::from(now == last)).to_string())).await
}

async fn restart_shadow(call: Call, RestartShadow { topic, kills }: RestartShadow) -> Outcome<()> {
    let Some(SecondEngine::Shadow(shadow)) = of_topic(&call, &topic, |it| it.config.second_engine.clone())? else {
        return Err(invalid(format!("topic {topic} has no shadow: start one with `chronik topic shadow`")));
    };
    let shadow = shadow.restarted(kills, call.broker.runtime.wall());
    set(call, Some(topic), SHADOW, Some(shadow.to_string())).await
}

pub(super) async fn future_logs(call: Call, request: DescribeSecondLogs) -> Outcome<reports::SecondLogs> {
    of_topic(&call, &request.topic, |topic| call.broker.replicas.partitions.describe_future_logs(topic.id))
}

pub(super) async fn remote(call: Call, _: DescribeRemote) -> Outcome<reports::Remote> {
    Ok(call.broker.replicas.remote.report())
}

async fn record_backup(call: Call, RecordBackup { age_ms }: RecordBackup) -> Outcome<()> {
    let taken = Timestamp(call.broker.runtime.wall().0.saturating_sub(age_ms.into()));
    let recorded = call.broker.metadata.propose_infallible::<_, Infallible>(move |_| backup::record_backup(taken));
    recorded.await.map_err(|why| why.code_and_message())
}

async fn why_unreadable(call: Call, request: WhyUnreadable) -> Outcome<Option<reports::Unreadable>> {
    let Some(partition) = call.broker.replicas.partitions.get(TopicId(request.topic_id), request.partition) else {
        return Ok(None);
    };
    let found = call.broker.replicas.remote.why_unreadable(&partition, Offset(request.offset)).await;
    Ok(found.map(|(why, end)| reports::Unreadable { why: why.to_string(), lost_until: end.map(|end| end.0) }))
}

async fn read_copy(call: Call, request: ReadCopy) -> Outcome<Offer> {
    let offer = repair::sources::offer(&call.broker.replicas.repairs, request).await;
    offer.map_err(|why| with_message(ErrorCode::KAFKA_STORAGE_ERROR, with_causes(&why)))
}

async fn read_spare(call: Call, request: ReadSpare) -> Outcome<StaleCopyOffer> {
    let offer =
        repair::sources::offer_stale_copy(&call.broker.replicas.repairs, &request, repair::sources::RECORDS_BYTES_MAX)
            .await;
    offer.map_err(|why| with_message(ErrorCode::KAFKA_STORAGE_ERROR, with_causes(&why)))
}

async fn list_copies(call: Call, ListCopies { logs }: ListCopies) -> Outcome<Vec<Holding>> {
    Ok(call.broker.replicas.partitions.holdings(&Vec::from_iter(logs.iter().map(Position::log))).await)
}

async fn scrub(call: Call, Scrub { topic, from }: Scrub) -> Outcome<Step> {
    let topic = topic.map(|name| of_topic(&call, &name, |topic| topic.id)).transpose()?;
    Ok(repair::scrub::step(&call.broker.replicas.repairs, topic, from).await)
}

async fn give_up_damage(call: Call, topic: String, ignores_offline_disks: bool) -> Outcome<()> {
    call.broker.replicas.repairs.give_up(&topic, ignores_offline_disks);
    Ok(())
}

async fn hand_over_damaged(call: Call, request: HandOverDamaged) -> Outcome<()> {
    repair::handing_over::serve(&call.broker.replicas.repairs, request).await.map_err(|why| why.code_and_message())
}

async fn own_load(call: Call, _: DescribeLoad) -> Outcome<reports::Load> {
    let balancing = call.broker.balancing.as_ref().ok_or_else(|| invalid("a single broker measures no load".into()))?;
    Ok(load::report(balancing.own_load()))
}

#[async_trait]
impl LoadSource for Broker {
    async fn load(&self, node: NodeId, timeout: Duration) -> Option<balance::Load> {
        ask(self, Some(node), &DescribeLoad {}, timeout).await.ok().map(load::of_report)
    }
}

/// The values of share groups on a node; `None` if it does not answer.
pub async fn share_samples(broker: &Broker, node: NodeId, timeout: Duration) -> Option<Vec<ShareSample>> {
    if node == broker.node {
        return Some(broker.coordinators.shares.samples());
    }
    ask(broker, Some(node), &DescribeShares {}, timeout).await.ok().map(shares::of_report)
}
