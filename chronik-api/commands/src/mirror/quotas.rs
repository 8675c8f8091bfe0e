//! Lets the quotas that the copier has written follow the source. Others stay.

use super::security::CHANGES_PER_REQUEST_MAX;
use super::source::{Sides, at_source};
use super::written::Written;
use chronik_admin::failure::Failure;
use chronik_admin::quota;
use chronik_client::{Client, ClientError, Role, To, check};
use chronik_core::metadata::mirror::settings::SettingKind;
use chronik_core::mirror::settings::Step;
use chronik_proto_kafka::api::alter_client_quotas::{AlterClientQuotasRequest, EntityData, EntryData, OpData};
use chronik_proto_kafka::api::describe_client_quotas::DescribeClientQuotasRequest;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The type and the name of each part, sorted. A part without a name is a default.
type Entity = Vec<(String, Option<String>)>;
/// By entity and the name of the quota.
type Quotas = BTreeMap<(Entity, String), f64>;

/// All quotas of a cluster.
pub fn all(client: &mut Client) -> Result<Quotas, ClientError> {
    let answer = client.retry_anywhere(|client| client.ask(To::Any, &DescribeClientQuotasRequest::default()))?;
    check(answer.error_code, answer.error_message.as_ref(), || "listing quotas".into())?;
    let entries = answer.entries.iter().flatten();
    Ok(entries
        .flat_map(|it| it.values.iter().map(|one| ((entity(&it.entity), one.key.to_string()), one.value)))
        .collect())
}

fn entity(parts: &[EntityData]) -> Entity {
    let part = |part: &EntityData| (part.entity_type.to_string(), part.entity_name.as_deref().map(str::to_owned));
    parts.iter().map(part).collect::<BTreeSet<_>>().into_iter().collect()
}

fn name(entity: &Entity) -> String {
    quota::name(entity.iter().map(|(kind, name)| (&**kind, name.as_deref())))
}

fn difference((entity, key): &(Entity, String), here: Option<&f64>, there: Option<&f64>) -> String {
    let [here, there] = [here, there].map(|value| value.map_or("not set".into(), f64::to_string));
    format!("{key} of {} is {here} here, and {there} at the source", name(entity))
}

/// A line for each quota that differs.
pub fn differences(sides: &mut Sides) -> Result<Vec<String>, Failure> {
    let (there, here) = (all(&mut sides.source).map_err(at_source)?, all(&mut sides.target)?);
    let differing = BTreeSet::from_iter(there.keys().chain(here.keys()).filter(|id| there.get(id) != here.get(id)));
    Ok(differing.into_iter().map(|id| difference(id, here.get(id), there.get(id))).collect())
}

/// Returns how long it has slept.
pub fn copy(sides: &mut Sides, adopts: bool, lines: &mut Vec<String>) -> Result<Duration, Failure> {
    let Sides { source, target, .. } = sides;
    let mut written = Written::read(source, target, SettingKind::Quota)?;
    written.adopts = adopts;
    let (there, here) = (all(source).map_err(at_source)?, all(target)?);
    let stored = Vec::from_iter(written.keys().filter_map(|key| serde_json::from_str::<(Entity, String)>(key).ok()));
    let mut changes = BTreeMap::new();
    for id in BTreeSet::from_iter(there.keys().chain(here.keys()).chain(&stored)) {
        let (key, [at_source, own]) = (json!(id).to_string(), [&there, &here].map(|it| it.get(id).map(f64::to_string)));
        let setting = written.setting(&key, at_source.as_deref(), own.as_deref());
        match setting.step() {
            Step::Write(_) | Step::Remove => drop(changes.insert(id, there.get(id).copied())),
            Step::Keep if at_source.is_some() || setting.follows() => {
                lines.push(difference(id, here.get(id), there.get(id)) + ". It stays");
            }
            Step::Keep | Step::Equal => {}
        }
        let values = written.to_store(&setting);
        written.set(&key, values);
    }
    written.store(target)?;
    if changes.values().any(Option::is_none) {
        let again = written.confirm(source, target, |source| all(source).map_err(at_source))?;
        changes.retain(|id, value| value.is_some() || again.as_ref().is_some_and(|again| !again.contains_key(*id)));
    }
    lines.extend(written.unremembered().filter(|_| !changes.is_empty()));
    let mut entries: BTreeMap<&Entity, Vec<OpData>> = BTreeMap::new();
    for ((entity, key), value) in changes {
        let op = OpData { key: key.as_str().into(), value: value.unwrap_or_default(), remove: value.is_none() };
        entries.entry(entity).or_default().push(op);
    }
    let part = |(kind, name): &(String, Option<String>)| EntityData {
        entity_type: kind.as_str().into(),
        entity_name: name.as_deref().map(Into::into),
    };
    let entries = entries.into_iter().map(|(entity, ops)| EntryData { entity: entity.iter().map(part).collect(), ops });
    for some in Vec::from_iter(entries).chunks(CHANGES_PER_REQUEST_MAX) {
        let request = AlterClientQuotasRequest { entries: some.to_vec(), validate_only: false };
        for entry in target.call(Role::Controller, &request, |answer| Ok(answer.entries))? {
            let name = name(&entity(&entry.entity));
            match check(entry.error_code, entry.error_message.as_ref(), || format!("copying the quotas of {name}")) {
                Ok(()) => lines.push(format!("copied the quotas of {name}")),
                Err(why) if why.is_transient() => return Err(why.into()),
                Err(why) => lines.push(why.to_string()),
            }
        }
    }
    Ok(written.paused.get())
}
