//! Makes the changes of a switch or a return at the source, and takes them back. Both can be repeated, and both return when
//! every broker shows the result: Kafka confirms a change before its brokers know it.

use super::ends;
use crate::configs;
use chronik_admin::acl;
use chronik_admin::configs::{Operation, Owner};
use chronik_admin::mirror_locks::rules;
use chronik_client::{Client, ClientError, check};
use chronik_core::metadata::mirror::{Mirrored, SourceChange};
use chronik_core::mirror::lock::{self, NoLock, Rules};
use chronik_core::security::acl::Acl;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::describe_configs::{DescribeConfigsRequest, DescribeConfigsResource};
use std::collections::BTreeMap;

/// Kafka's controller refuses a request that needs more than 10,000 records.
const RULES_PER_REQUEST: usize = 1_000;

/// A change with the name of its topic.
pub(super) type Change = (String, SourceChange);

/// The changes that are stored with these topics.
pub(super) fn stored(topics: &[Mirrored]) -> Vec<Change> {
    topics
        .iter()
        .flat_map(|it| it.mirror.source_changes.iter().map(|change| (it.name.clone(), change.clone())))
        .collect()
}

fn acls(changes: &[Change]) -> Vec<Acl> {
    lock::acls(changes.iter().map(|(_, change)| change)).cloned().collect()
}

type Apply = fn(&mut Client, &[Acl]) -> Result<(), ClientError>;

fn send(source: &mut Client, acls: &[Acl], apply: Apply) -> Result<(), ClientError> {
    acls.chunks(RULES_PER_REQUEST).try_for_each(|some| source.retry_anywhere(|source| apply(source, some)))
}

/// Applies the rules that `next` names, until it names none.
fn settle(source: &mut Client, next: &dyn Fn(&Rules) -> Vec<Acl>, apply: Apply) -> Result<(), ClientError> {
    let (doing, mut sent) = ("waiting until every broker of the source knows the change of its ACLs", Vec::new());
    source.retry_anywhere(|source| {
        let refused =
            |why: NoLock| ClientError::refused(doing, ErrorCode::CLUSTER_AUTHORIZATION_FAILED, why.to_string());
        let acls = next(&rules(source)?.map_err(refused)?);
        if acls.is_empty() {
            return Ok(());
        }
        if acls != sent {
            send(source, &acls, apply)?;
            sent = acls;
        }
        Err(ClientError::not_yet(doing))
    })
}

/// Adds rules, those that allow first.
pub(super) fn add(source: &mut Client, acls: &[Acl]) -> Result<(), ClientError> {
    if acls.is_empty() { Ok(()) } else { settle(source, &|rules| rules.to_add(acls), acl::create) }
}

/// Removes rules, those that deny first. Each is deleted even if no broker shows it, since it may be on its way to them.
pub(super) fn remove(source: &mut Client, acls: &[Acl]) -> Result<(), ClientError> {
    let delete = |source: &mut Client, acls: &[Acl]| acl::delete(source, acls).map(drop);
    for some in lock::removals(acls) {
        match send(source, &some, delete) {
            // The source's authorizer was turned off, so the rules have no effect.
            Err(why) if why.code() == Some(ErrorCode::SECURITY_DISABLED) => return Ok(()),
            sent => sent.and_then(|()| settle(source, &|rules| rules.to_remove(&some), delete))?,
        }
    }
    Ok(())
}

/// Sets the configurations among the changes to their new or their earlier values. Skips topics that were deleted.
fn configure(source: &mut Client, changes: &[Change], is_back: bool) -> Result<(), ClientError> {
    let mut by_topic: BTreeMap<&str, Vec<(&str, Option<&str>)>> = BTreeMap::new();
    for (topic, change) in changes {
        if let SourceChange::Config { name, value, earlier } = change {
            by_topic.entry(topic).or_default().push((name, if is_back { earlier.as_deref() } else { Some(value) }));
        }
    }
    if by_topic.is_empty() {
        return Ok(());
    }
    let names: Vec<&str> = by_topic.keys().copied().collect();
    let existing = source.retry_anywhere(|source| ends::look_up(source, &names))?.topics;
    by_topic.retain(|topic, _| existing.contains_key(*topic));
    let mut alike: BTreeMap<_, Vec<Owner<'_>>> = BTreeMap::new();
    by_topic.iter().for_each(|(topic, values)| alike.entry(values).or_default().push(Owner::Topic(topic)));
    for (values, owners) in alike {
        let operations: Vec<_> = values.iter().map(|(name, value)| (*name, Operation::to(*value))).collect();
        configs::alter_at_controller(source, &owners, &operations, false, "changing configurations at the source")?;
    }
    let resource = |(topic, values): (&&str, &Vec<(&str, Option<&str>)>)| {
        let (resource_type, resource_name) = Owner::Topic(topic).type_and_name();
        let configuration_keys = Some(values.iter().map(|(name, _)| (*name).into()).collect());
        DescribeConfigsResource { resource_type, resource_name, configuration_keys }
    };
    let request = DescribeConfigsRequest { resources: by_topic.iter().map(resource).collect(), ..Default::default() };
    source.retry_anywhere(|source| {
        source.metadata(Some(&[]), false)?;
        for node in source.all_nodes() {
            for shown in source.ask(node, &request)?.results {
                let topic = &*shown.resource_name;
                let doing = || format!("waiting until every broker of the source knows the configuration of {topic}");
                check(shown.error_code, shown.error_message.as_ref(), doing)?;
                let mut values = by_topic.get(topic).into_iter().flatten();
                if !values.all(|(name, value)| Owner::Topic(topic).has(&shown.configs, name, *value)) {
                    return Err(ClientError::not_yet(&doing()));
                }
            }
        }
        Ok(())
    })
}

pub(super) fn make(source: &mut Client, changes: &[Change]) -> Result<(), ClientError> {
    add(source, &acls(changes))?;
    configure(source, changes, false)
}

pub(super) fn take_back(source: &mut Client, changes: &[Change]) -> Result<(), ClientError> {
    configure(source, changes, true)?;
    remove(source, &acls(changes))
}
