//! Lets the configurations of groups that the copier has written follow the source. Others stay.

use super::settings::{DEAD_LETTER_TOPIC, describe, describe_groups, of_both, own_values, set};
use super::source::{Sides, api_versions, at_source};
use super::written::Written;
use crate::configs;
use chronik_admin::configs::{Operation, Owner};
use chronik_admin::failure::Failure;
use chronik_client::{Client, ClientError, To};
use chronik_core::metadata::group_config::table::PAUSED;
use chronik_core::metadata::mirror::settings::SettingKind;
use chronik_core::mirror::settings::Step;
use chronik_proto_kafka::api::list_config_resources::ListConfigResourcesRequest;
use chronik_proto_kafka::{ErrorCode, Request};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// Kafka's number for a group as the owner of a configuration.
const GROUP_RESOURCE: i8 = 32;

/// The groups that may have a configuration, also before their first member. Empty if the broker does not list them for this user.
pub fn groups_with_configs(client: &mut Client) -> Result<Vec<String>, ClientError> {
    let served = client.retry_anywhere(|client| api_versions(client, To::Any))?.api_keys;
    if !served.iter().any(|api| api.api_key == ListConfigResourcesRequest::KEY && api.max_version >= 1) {
        return Ok(Vec::new());
    }
    let request = ListConfigResourcesRequest { resource_types: vec![GROUP_RESOURCE] };
    let listed = client.retry_anywhere(|client| client.ask(To::Any, &request))?.config_resources;
    Ok(listed.iter().filter(|it| it.resource_type == GROUP_RESOURCE).map(|it| it.resource_name.to_string()).collect())
}

/// A line for each configuration of a group that differs.
pub fn differences(Sides { source, target, .. }: &mut Sides) -> Result<Vec<String>, Failure> {
    let names = [groups_with_configs(source).map_err(at_source)?, groups_with_configs(target)?].concat();
    let groups = Vec::from_iter(BTreeSet::from_iter(names.iter().map(String::as_str)));
    let both = describe_groups(source, &groups).map_err(at_source)?.into_iter().zip(describe_groups(target, &groups)?);
    let mut lines = Vec::new();
    for (group, (there, here)) in groups.iter().zip(both) {
        let (there, here) = (there.map_err(at_source)?, here?);
        let (there, here) = (own_values(&there), own_values(&here));
        for name in BTreeSet::from_iter(there.keys().chain(here.keys()).filter(|it| there.get(*it) != here.get(*it))) {
            let [here, there] = [&here, &there].map(|values| values.get(name).copied().unwrap_or("not set"));
            lines.push(format!("{name} of group {group} is {here} here, and {there} at the source"));
        }
    }
    Ok(lines)
}

/// How a copy is made.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Pass {
    /// With `--adopt`, or without it.
    Following { adopts: bool },
    /// That of a switch. Only it takes a pause, since nothing would end that when the source resumes.
    Last,
}

/// Copies the configurations of these groups, and of those that have copied values.
pub fn copy(
    source: &mut Client,
    target: &mut Client,
    groups: &[&str],
    pass: Pass,
    notes: &mut Vec<String>,
) -> Result<(), Failure> {
    let mut written = Written::read(source, target, SettingKind::Group)?;
    written.adopts = pass == Pass::Following { adopts: true };
    written.is_frozen &= pass != Pass::Last;
    let mut stored: BTreeMap<String, Vec<String>> =
        groups.iter().map(|group| ((*group).to_owned(), Vec::new())).collect();
    for (group, name) in written.keys().filter_map(|key| serde_json::from_str::<(String, String)>(key).ok()) {
        if pass != Pass::Last || stored.contains_key(&group) {
            stored.entry(group).or_default().push(name);
        }
    }
    let groups = Vec::from_iter(stored.keys().map(String::as_str));
    let owners = Vec::from_iter(groups.iter().copied().map(Owner::Group));
    let both = describe_groups(source, &groups).map_err(at_source)?.into_iter().zip(describe(target, &owners)?);
    let (mut writes, mut removals) = (Vec::new(), Vec::new());
    for ((group, names), (there, here)) in stored.iter().zip(both) {
        let owner = Owner::Group(group);
        let Some((there, here)) = of_both(there, here, owner, notes) else { continue };
        // A broker that knows configurations of groups also describes the defaults.
        let is_complete = !there.is_empty();
        let (mut there, mut here) = (own_values(&there), own_values(&here));
        let pause = follow_pause(owner, [there.remove(PAUSED.name), here.remove(PAUSED.name)], pass, notes);
        let mut values = Vec::from_iter(pause.map(|value| (PAUSED.name.to_owned(), value.to_owned())));
        for name in BTreeSet::from_iter(there.keys().copied().chain(names.iter().map(String::as_str))) {
            let key = json!([group, name]).to_string();
            let setting = written.setting(&key, there.get(name).copied(), here.get(name).copied());
            match (setting.step(), setting.here, setting.at_source) {
                (Step::Write(value), ..) => values.push((name.to_owned(), value.to_owned())),
                (Step::Remove, ..) if is_complete => removals.push((group.as_str(), name.to_owned())),
                (Step::Keep, Some(kept), Some(value)) => {
                    notes.push(format!(
                        "{owner} keeps {name}={kept}, not {value}. `chronik group configure` changes it"
                    ));
                }
                _ => {}
            }
            let to_store = written.to_store(&setting);
            written.set(&key, to_store);
        }
        let new = values.iter().find(|(name, _)| name == DEAD_LETTER_TOPIC).map(|(_, topic)| topic.as_str());
        check_dead_letters(
            target,
            owner,
            new.or(here.get(DEAD_LETTER_TOPIC).copied()).unwrap_or_default().trim(),
            notes,
        );
        writes.push((owner, values));
    }
    written.store(target)?;
    for (owner, values) in &writes {
        set(target, *owner, &Vec::from_iter(values.iter().map(|(name, value)| (&**name, &**value))), false, notes)?;
    }
    remove(source, target, &written, &removals, notes)
}

/// The value to write, from those at the source and here.
fn follow_pause<'a>(
    owner: Owner<'_>,
    [there, here]: [Option<&'a str>; 2],
    pass: Pass,
    notes: &mut Vec<String>,
) -> Option<&'a str> {
    let is_true = |value: Option<&str>| value.is_some_and(|it| it.trim().eq_ignore_ascii_case("true"));
    if is_true(here) && !is_true(there) {
        notes.push(format!("{owner} is paused here, but not at the source. `chronik group resume` ends the pause"));
    }
    if pass != Pass::Last && is_true(there) {
        notes.push(format!("{owner} is paused at the source. A switch copies the pause, but a failover does not"));
    } else if let Some(kept) = here.filter(|_| is_true(there) && !is_true(here)) {
        notes.push(format!("{owner} keeps {}={kept}, not true. `chronik group configure` changes it", PAUSED.name));
    }
    there.filter(|_| pass == Pass::Last && here.is_none())
}

fn check_dead_letters(target: &mut Client, owner: Owner<'_>, topic: &str, notes: &mut Vec<String>) {
    let is_unknown = |why: ClientError| why.code() == Some(ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    if !topic.is_empty() && target.describe_topic(topic, false).is_err_and(is_unknown) {
        notes.push(format!(
            "the dead-letter topic {topic} of {owner} does not exist where the group is copied to, so its letters can be lost \
             there. Mirror the topic, too, or create it with errors.deadletterqueue.group.enable=true"
        ));
    }
}

/// Removes the values that a second answer of the source lacks, too.
fn remove(
    source: &mut Client,
    target: &mut Client,
    written: &Written,
    removals: &[(&str, String)],
    notes: &mut Vec<String>,
) -> Result<(), Failure> {
    if removals.is_empty() || !written.switched.is_empty() {
        return Ok(());
    }
    let groups = Vec::from_iter(removals.iter().map(|(group, _)| *group));
    let again = written.confirm(source, target, |source| describe_groups(source, &groups).map_err(at_source))?;
    for ((group, name), there) in removals.iter().zip(again.into_iter().flatten()) {
        if there.is_ok_and(|there| !there.is_empty() && !own_values(&there).contains_key(name.as_str())) {
            let (owner, doing) = (Owner::Group(group), format!("removing {name} of group {group}"));
            match configs::alter_at_controller(target, &[owner], &[(name, Operation::Delete)], false, &doing) {
                Err(why) if why.is_transient() => return Err(why.into()),
                removed => notes.extend(removed.err().map(|why| why.to_string())),
            }
        }
    }
    Ok(())
}
