//! The handlers of the operations on mirrored topics ([`chronik_core::metadata::mirror`]), and on those that are restored
//! from a backup.

use super::Outcome;
use crate::audited::{config_change_event, request_event};
use crate::handler::Call;
use chronik_core::ids::TopicId;
use chronik_core::metadata::controller::{self, ConfigChange, Decision, MirrorsReply};
use chronik_core::metadata::mirror::settings::{self, MirroredSettingRecord};
use chronik_core::metadata::mirror::{MIRROR, Mirrored};
use chronik_core::metadata::{ConfigResource, Image};
use chronik_core::partition::mirrored::State;
use chronik_core::security::{Operation, Resource};
use chronik_proto_kafka::ErrorCode;
use chronik_replicas::error_codes::{KafkaError, with_message};
use chronik_runtime::audit::{self, Kind};
use chronik_wire::operations::mirrors::{Packed, pack, unpack};
use chronik_wire::operations::{BeginRestore, DescribeMirroredSettings, EndRestore, StoreMirroredSettings};
use chronik_wire::operations::{ChangeMirrors, CreateMirrors, DescribeMirrors, ReportMirrors, StoreSourceEpochs};
use std::convert::Infallible;

type EachTopic = Vec<Result<Packed<Mirrored>, String>>;

/// No ACL grants these operations, as for the API that appends the copies. Only refusals are recorded here: the copier reports
/// every second.
fn require_super_user(call: &Call) -> Outcome<()> {
    const WHY: &str = "only super users may mirror or restore topics";
    if call.broker.security.authorizer.allows_everything(&call.context) {
        return Ok(());
    }
    if call.broker.security.audit.wants(Kind::Other, audit::Outcome::Denied) {
        let resource = Some(Resource::Cluster.type_and_name());
        call.broker.security.audit.record(request_event(
            &call.context,
            resource,
            audit::Outcome::Denied,
            Some(WHY.into()),
        ));
    }
    Err(with_message(ErrorCode::CLUSTER_AUTHORIZATION_FAILED, WHY.to_owned()))
}

async fn decide<R: Send + 'static>(
    call: &Call,
    decision: impl FnOnce(&Image) -> Decision<R> + Send + 'static,
) -> Outcome<R> {
    call.broker.metadata.propose_infallible::<_, Infallible>(decision).await.map_err(|why| why.code_and_message())
}

fn each_topic(reply: MirrorsReply) -> EachTopic {
    reply.into_iter().map(|outcome| outcome.map(Packed).map_err(|why| why.to_string())).collect()
}

/// Writes a new state to the log and to the audit log.
fn record(call: &Call, topic: &Mirrored, before: Option<State>) {
    let (name, state) = (&topic.name, topic.mirror.state);
    match state {
        _ if before == Some(state) => return,
        State::Stopped => tracing::warn!(reason = ?topic.mirror.reason, "the mirrored topic {name} has stopped"),
        _ => tracing::info!("the mirrored topic {name} has the state {state} now"),
    }
    if call.broker.security.audit.wants(Kind::Other, audit::Outcome::Allowed) {
        let (before, after) = (before.map(|state| state.to_string()), Some(state.to_string()));
        let change = ConfigChange { resource: ConfigResource::Topic(name.clone()), name: MIRROR.into(), before, after };
        call.broker.security.audit.record(config_change_event(&call.context, change));
    }
}

pub(super) async fn describe(call: Call, _: DescribeMirrors) -> Outcome<Vec<Packed<Mirrored>>> {
    // A decision waits for the changes before it, and fails on a node that does not control the cluster.
    let image = decide(&call, |image| Decision::new(Vec::new(), image.clone())).await?;
    let shown = image.mirrors().filter(|(topic, _)| call.shows(Operation::Describe, Resource::Topic(&topic.name)));
    Ok(pack(shown.filter_map(|(topic, _)| image.mirrored(topic.id))))
}

pub(super) async fn create(call: Call, request: CreateMirrors) -> Outcome<EachTopic> {
    require_super_user(&call)?;
    let (wanted, runtime) = (unpack(request.topics), call.broker.runtime.clone());
    let decided = decide(&call, move |image| {
        let Decision { records, reply } =
            controller::create_mirrors(image, &wanted, runtime.wall(), || runtime.topic_id());
        let created = reply.iter().flatten().filter(|topic| image.topic_by_id(topic.id).is_none());
        Decision::new(records, (Vec::from_iter(created.cloned()), reply))
    });
    let (created, reply) = decided.await?;
    created.iter().for_each(|topic| record(&call, topic, None));
    Ok(each_topic(reply))
}

pub(super) async fn change(call: Call, request: ChangeMirrors) -> Outcome<Vec<Packed<Mirrored>>> {
    require_super_user(&call)?;
    let (changes, now) = (unpack(request.changes), call.broker.runtime.wall());
    let decided = call.broker.metadata.propose(move |image| {
        let before = Vec::from_iter(changes.iter().map(|it| image.topic_by_id(it.topic)?.mirror_state()));
        controller::change_mirrors(image, &changes, now).map(|it| Decision::new(it.records, (it.reply, before)))
    });
    let (changed, before) = decided.await.map_err(|why| why.code_and_message())?;
    changed.iter().zip(before).for_each(|(topic, before)| record(&call, topic, before));
    Ok(pack(changed))
}

pub(super) async fn store_epochs(call: Call, request: StoreSourceEpochs) -> Outcome<EachTopic> {
    require_super_user(&call)?;
    let topics = unpack(request.topics);
    decide(&call, move |image| controller::store_source_epochs(image, &topics)).await.map(each_topic)
}

pub(super) async fn report(call: Call, request: ReportMirrors) -> Outcome<()> {
    require_super_user(&call)?;
    let (reports, now) = (unpack(request.topics), call.broker.runtime.wall());
    decide(&call, move |image| controller::report_mirrors(image, &reports, now)).await
}

pub(super) async fn describe_settings(
    call: Call,
    DescribeMirroredSettings { kind }: DescribeMirroredSettings,
) -> Outcome<Option<Vec<MirroredSettingRecord>>> {
    require_super_user(&call)?;
    let image = decide(&call, |image| Decision::new(Vec::new(), image.clone())).await?;
    Ok(image.remembers_mirrored_settings().then(|| image.mirrored_settings(kind).cloned().collect()))
}

pub(super) async fn store_settings(
    call: Call,
    StoreMirroredSettings { entries }: StoreMirroredSettings,
) -> Outcome<()> {
    require_super_user(&call)?;
    let stored = call.broker.metadata.propose(move |image| settings::store_settings(image, entries));
    stored.await.map_err(|why| why.code_and_message())
}

/// Writes a step of a restore to the log and to the audit log.
fn record_restore(call: &Call, name: &str, step: &str) {
    tracing::info!("the restore of topic {name} from a backup {step}");
    if call.broker.security.audit.wants(Kind::Other, audit::Outcome::Allowed) {
        let (resource, reason) = (Resource::Topic(name).type_and_name(), format!("its restore from a backup {step}"));
        let event = request_event(&call.context, Some(resource), audit::Outcome::Allowed, Some(reason.into()));
        call.broker.security.audit.record(event);
    }
}

pub(super) async fn begin_restore(call: Call, request: BeginRestore) -> Outcome<[u8; 16]> {
    require_super_user(&call)?;
    let BeginRestore { topic: Packed(new), defaults } = request;
    let (name, runtime) = (new.name.clone(), call.broker.runtime.clone());
    let decided = call
        .broker
        .metadata
        .propose(move |image| controller::begin_restore(image, &new, &defaults, runtime.wall(), || runtime.topic_id()));
    let id = decided.await.map_err(|why| why.code_and_message())?;
    record_restore(&call, &name, "begins");
    Ok(id.0)
}

pub(super) async fn end_restore(call: Call, EndRestore { topic_id, dry_run }: EndRestore) -> Outcome<bool> {
    require_super_user(&call)?;
    let now = call.broker.runtime.wall();
    let decided = call.broker.metadata.propose(move |image| {
        let decision = controller::end_restore(image, TopicId(topic_id), now);
        decision.map(|it| if dry_run { Decision::new(Vec::new(), it.reply) } else { it })
    });
    let Some(name) = decided.await.map_err(|why| why.code_and_message())? else { return Ok(false) };
    if !dry_run {
        record_restore(&call, &name, "is complete");
    }
    Ok(true)
}
