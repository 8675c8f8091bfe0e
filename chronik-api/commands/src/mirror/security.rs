//! Copies ACLs and quotas. Both are only added: nothing that this cluster has is changed or removed.

use super::choice::Choice;
use super::source::{Sides, at_source};
use super::topics::Chosen;
use crate::output::{Failure, counted};
use crate::{acl, quota};
use chronik_client::{Client, ClientError, Role, To, check};
use chronik_core::metadata::mirror::Mirrored;
use chronik_core::mirror::lock;
use chronik_core::security::ResourceKind;
use chronik_core::security::acl::{Acl, PatternType, Permission, WILDCARD};
use chronik_proto_kafka::api::alter_client_quotas::{AlterClientQuotasRequest, EntityData, EntryData, OpData};
use chronik_proto_kafka::api::describe_client_quotas::DescribeClientQuotasRequest;
use std::collections::{BTreeMap, BTreeSet};

/// Far below the records that a controller accepts in one request.
const CHANGES_PER_REQUEST_MAX: usize = 500;

/// Adds the source's rules, except those of other topics and those of a lock. `is_chosen` also knows topics that do not exist yet.
pub fn copy_acls(
    sides: &mut Sides,
    chosen: &Chosen,
    is_chosen: &dyn Fn(&str) -> bool,
    lines: &mut Vec<String>,
) -> Result<(), Failure> {
    let missing = missing_acls(sides, chosen, is_chosen, lines)?;
    missing.chunks(CHANGES_PER_REQUEST_MAX).try_for_each(|some| acl::create(&mut sides.target, some))?;
    lines.extend((!missing.is_empty()).then(|| format!("added {}", counted(missing.len(), "ACL"))));
    Ok(())
}

/// A warning if this cluster lacks rules that a copier of these topics would add. They may be left out on purpose.
pub fn warn_of_acls(sides: &mut Sides, topics: &[Mirrored]) -> Option<String> {
    let choice = Choice { topics: topics.iter().map(|topic| topic.name.clone()).collect(), exclude: Vec::new() };
    let missing = Chosen::find(sides, &choice, &BTreeSet::new())
        .and_then(|chosen| missing_acls(sides, &chosen, &|name| choice.has(name), &mut Vec::new()));
    match missing {
        Ok(missing) => missing.first().map(|first| {
            format!(
                "This cluster lacks {} of the source, such as {first}. `chronik mirror run TOPIC --once` copies ACLs, also \
                 after the switch.",
                counted(missing.len(), "ACL")
            )
        }),
        Err(why) => Some(format!("Whether this cluster has the source's ACLs is unknown: {}", why.text())),
    }
}

/// The rules that [`copy_acls`] adds, in that order.
fn missing_acls(
    sides: &mut Sides,
    chosen: &Chosen,
    is_chosen: &dyn Fn(&str) -> bool,
    lines: &mut Vec<String>,
) -> Result<Vec<Acl>, Failure> {
    let Some(all) = sides.source.retry_anywhere(|source| acl::all_rules(source, To::Any)).map_err(at_source)? else {
        return Ok(Vec::new());
    };
    lines.extend(all.iter().filter_map(|rule| rule.as_ref().err().cloned()));
    // A lock is stored before it is made, and forgotten after it is removed. So one of both descriptions shows it.
    let after = sides.target.describe_mirrors()?;
    let rules: BTreeSet<Acl> = all.into_iter().flatten().collect();
    let names: BTreeSet<&str> = chosen.mirrored.iter().map(|topic| &*topic.name).collect();
    let applies = |name: &str, pattern| {
        let is_prefix = || names.range(name..).next().is_some_and(|topic| topic.starts_with(name));
        name == WILDCARD
            || (is_chosen(name) && !chosen.refused.contains_key(name))
            || (pattern == PatternType::Prefixed && is_prefix())
    };
    let mut wanted = without_locks(&rules, &chosen.mirrored, &after);
    let is_unknown_lock = |topic: &&Mirrored| {
        rules.contains(&lock::deny(&topic.name))
            && topic.mirror.source_changes.is_empty()
            && chosen.mirrored.iter().any(|it| it.id == topic.id && it.mirror.version == topic.mirror.version)
    };
    let unknown = after.iter().filter(is_unknown_lock).map(|topic| lock::deny(&topic.name));
    lines.extend(
        unknown.map(|acl| format!("{acl} is not copied, since it may be a lock. `chronik acl add` adds it here")),
    );
    wanted.retain(|Acl { pattern, .. }| {
        pattern.kind != ResourceKind::Topic || applies(&pattern.name, pattern.pattern_type)
    });
    let Some(here) = sides.target.retry_anywhere(|target| acl::rules(target, To::Any))? else {
        let note = "the source's ACLs are not copied, since this cluster lets every client do everything. Set \
                    authorization.enabled, or add --skip acls";
        lines.extend((!wanted.is_empty()).then(|| note.to_owned()));
        return Ok(Vec::new());
    };
    let here = BTreeSet::from_iter(here);
    let mut missing: Vec<Acl> = wanted.into_iter().filter(|acl| !here.contains(acl)).cloned().collect();
    // No client may have more rights meanwhile than it has at the source.
    missing.sort_by_key(|acl| acl.permission != Permission::Deny);
    Ok(missing)
}

/// The rules that are not part of a lock. The topics were described `before` and `after` the rules were read.
///
/// A rule that denies all writes to one topic is never copied: it may be the lock of a mirror that was deleted, or of another one.
fn without_locks<'a>(rules: &'a BTreeSet<Acl>, before: &[Mirrored], after: &[Mirrored]) -> Vec<&'a Acl> {
    let stored: BTreeSet<&Acl> =
        lock::acls(before.iter().chain(after).flat_map(|it| &it.mirror.source_changes)).collect();
    let versions: BTreeMap<&str, u64> = before.iter().map(|topic| (&*topic.name, topic.mirror.version)).collect();
    let has_changed = |topic: &&Mirrored| versions.get(&*topic.name).is_some_and(|it| *it != topic.mirror.version);
    let changed: BTreeSet<&str> = after.iter().filter(has_changed).map(|topic| &*topic.name).collect();
    let is_lock = |acl: &Acl| {
        let (name, deny) = (&*acl.pattern.name, lock::deny(&acl.pattern.name));
        let is_beside_lock = *acl == lock::allow(name) && (rules.contains(&deny) || changed.contains(name));
        name != WILDCARD && (*acl == deny || stored.contains(acl) || is_beside_lock)
    };
    rules.iter().filter(|acl| !is_lock(acl)).collect()
}

/// The type and the name of each part, sorted. A part without a name is a default.
type Entity = Vec<(String, Option<String>)>;

/// All quotas of a cluster.
pub fn quotas(client: &mut Client) -> Result<BTreeMap<Entity, BTreeMap<String, f64>>, ClientError> {
    let answer = client.retry_anywhere(|client| client.ask(To::Any, &DescribeClientQuotasRequest::default()))?;
    check(answer.error_code, answer.error_message.as_ref(), || "listing quotas".into())?;
    let entries = answer.entries.unwrap_or_default().into_iter();
    Ok(entries
        .map(|it| (entity(&it.entity), it.values.iter().map(|it| (it.key.to_string(), it.value)).collect()))
        .collect())
}

fn entity(parts: &[EntityData]) -> Entity {
    let part = |part: &EntityData| (part.entity_type.to_string(), part.entity_name.as_deref().map(str::to_owned));
    parts.iter().map(part).collect::<BTreeSet<_>>().into_iter().collect()
}

fn name(entity: &Entity) -> String {
    quota::name(entity.iter().map(|(kind, name)| (&**kind, name.as_deref())))
}

/// Adds the limits that an entity has at the source, and lacks here.
pub fn copy_quotas(sides: &mut Sides, lines: &mut Vec<String>) -> Result<(), Failure> {
    let (there, here) = (quotas(&mut sides.source).map_err(at_source)?, quotas(&mut sides.target)?);
    let mut entries = Vec::new();
    for (entity, values) in &there {
        let mut ops = Vec::new();
        for (key, &value) in values {
            match here.get(entity).and_then(|own| own.get(key)) {
                None => ops.push(OpData { key: key.as_str().into(), value, remove: false }),
                Some(own) if *own == value => {}
                Some(own) => {
                    lines.push(format!("{key} of {} stays {own} here, and is {value} at the source", name(entity)))
                }
            }
        }
        let part = |(kind, name): &(String, Option<String>)| EntityData {
            entity_type: kind.as_str().into(),
            entity_name: name.as_deref().map(Into::into),
        };
        entries.extend((!ops.is_empty()).then(|| EntryData { entity: entity.iter().map(part).collect(), ops }));
    }
    for some in entries.chunks(CHANGES_PER_REQUEST_MAX) {
        let request = AlterClientQuotasRequest { entries: some.to_vec(), validate_only: false };
        for entry in sides.target.call(Role::Controller, &request, |answer| Ok(answer.entries))? {
            let name = name(&entity(&entry.entity));
            match check(entry.error_code, entry.error_message.as_ref(), || format!("adding the quotas of {name}")) {
                Ok(()) => lines.push(format!("added the quotas of {name}")),
                Err(why) if why.is_transient() => return Err(why.into()),
                Err(why) => lines.push(why.to_string()),
            }
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::metadata::mirror::{Mirror, SourceChange};
    use lock::{allow, deny};

    fn topic(version: u64, stored: &[Acl]) -> Mirrored {
        let source_changes = stored.iter().cloned().map(SourceChange::AddedAcl).collect();
        Mirrored {
            name: "t".into(),
            mirror: Mirror { version, source_changes, ..Mirror::default() },
            ..Mirrored::default()
        }
    }

    fn copied(rules: &[Acl], before: Mirrored, after: Mirrored) -> Vec<Acl> {
        without_locks(&rules.iter().cloned().collect(), &[before], &[after]).into_iter().cloned().collect()
    }

    #[test]
    fn no_part_of_a_lock_is_copied_at_any_moment_of_a_switch() {
        let (both, free) = ([allow("t"), deny("t")], |version| topic(version, &[]));
        assert_eq!(copied(&both[..1], free(1), topic(2, &both)), [], "the switch has just begun");
        assert_eq!(copied(&both[..1], topic(2, &both), topic(2, &both)), [], "it has crashed");
        assert_eq!(copied(&both[..1], topic(3, &both), free(4)), [], "it is taken back");
        assert_eq!(copied(&both[..1], free(1), free(4)), [], "both happened meanwhile");
        assert_eq!(copied(&both, free(0), free(0)), [], "the mirror with the lock was deleted");
        assert_eq!(copied(&both[..1], free(1), free(1)), [allow("t")], "it is the operator's own rule");
        assert_eq!(copied(&[deny("*")], free(1), free(1)), [deny("*")]);
    }
}
