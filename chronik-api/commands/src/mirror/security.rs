//! Copies ACLs. Those that the copier has added follow the source, and all others stay.

use super::choice::Choice;
use super::settings;
use super::source::{Sides, at_source};
use super::survey::ALLOW_EVERYONE;
use super::topics::Chosen;
use super::written::Written;
use crate::acl;
use chronik_admin::acl::plan::Shown;
use chronik_admin::failure::Failure;
use chronik_admin::text::counted;
use chronik_client::{Client, To};
use chronik_core::metadata::mirror::Mirrored;
use chronik_core::metadata::mirror::settings::SettingKind;
use chronik_core::mirror::lock;
use chronik_core::mirror::settings::{applies_to_topic, removals};
use chronik_core::security::ResourceKind;
use chronik_core::security::acl::{Acl, PatternType, Permission, WILDCARD};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Far below the records that a controller accepts in one request.
pub const CHANGES_PER_REQUEST_MAX: usize = 500;

/// The rules of both clusters.
#[derive(Default)]
struct Rules {
    /// All of the source. `None` if it checks no rights.
    at_source: Option<BTreeSet<Acl>>,
    /// Those of them that are not part of a lock.
    unlocked: Vec<Acl>,
    /// Those of them that are copied.
    wanted: Vec<Acl>,
    /// `None` if this cluster checks no rights.
    here: Option<BTreeSet<Acl>>,
}

impl Rules {
    /// The rules to add, in that order.
    fn missing(&self) -> Vec<Acl> {
        let lacks = |acl: &&Acl| self.here.as_ref().is_some_and(|here| !here.contains(*acl));
        let mut missing = Vec::from_iter(self.wanted.iter().filter(lacks).cloned());
        // No client may have more rights meanwhile than it has at the source.
        missing.sort_by_key(|acl| acl.permission != Permission::Deny);
        missing
    }

    /// A rule that protects the topic at the source, while it is open here.
    fn protecting(&self, topic: &str) -> Option<&Acl> {
        self.unlocked.iter().filter(|_| self.here.is_none()).find(|acl| applies_to_topic(acl, topic))
    }
}

fn key(acl: &Acl) -> String {
    let Shown { resource, name, pattern, principal, permission, operation, host } = acl.into();
    json!([resource, name, pattern, principal, permission, operation, host]).to_string()
}

fn rules_of(client: &mut Client) -> Result<Option<BTreeSet<Acl>>, chronik_client::ClientError> {
    Ok(client.retry_anywhere(|client| acl::rules(client, To::Any))?.map(BTreeSet::from_iter))
}

/// Refuses the new topics that ACLs protect at the source, if this cluster lets every client do everything.
pub fn refuse_protected(sides: &mut Sides, chosen: &mut Chosen) -> Result<(), Failure> {
    const CHOICE: &str =
        "every client could read it here. Set authorization.enabled here, or accept that with --skip acls";
    if !chosen.has_new() || rules_of(&mut sides.target)?.is_some() {
        return Ok(());
    }
    match read(sides, chosen, &|_| true, &mut Vec::new()) {
        Ok(rules) => chosen.refuse_new(|name| {
            rules
                .protecting(name)
                .map(|acl| format!("the source protects it with ACLs such as \"{acl}\", and {CHOICE}"))
        }),
        Err(why @ Failure::Unavailable(_)) => return Err(why),
        Err(why) => {
            chosen.refuse_new(|_| Some(format!("the source's ACLs are unknown ({}), and {CHOICE}", why.text())))
        }
    }
    Ok(())
}

/// Adds the source's rules, except those of other topics and those of a lock. Removes the copied ones that the source has removed.
/// `is_chosen` also knows topics that do not exist yet. Returns how long it has slept.
pub fn copy_acls(
    sides: &mut Sides,
    chosen: &Chosen,
    (is_chosen, adopts): (&dyn Fn(&str) -> bool, bool),
    lines: &mut Vec<String>,
) -> Result<Duration, Failure> {
    let mut written = Written::read(&mut sides.source, &mut sides.target, SettingKind::Acl)?;
    let rules = read(sides, chosen, is_chosen, lines)?;
    let open = chosen.following().into_iter().filter(|topic| rules.protecting(&topic.name).is_some());
    report(sides, SettingKind::OpenTopic, &open.map(|topic| topic.name.clone()).collect(), is_chosen)?;
    let Some(here) = &rules.here else {
        let note = "the source's ACLs are not copied, since this cluster lets every client do everything. Set \
                    authorization.enabled, or add --skip acls";
        lines.extend((!rules.wanted.is_empty()).then(|| note.to_owned()));
        return Ok(Duration::ZERO);
    };
    let present: BTreeMap<String, &Acl> = here.iter().map(|acl| (key(acl), acl)).collect();
    // A copier of other topics stores an entry before it adds the rule.
    let at_source = BTreeSet::from_iter(rules.at_source.iter().flatten().map(key));
    let is_gone = |key: &&String| !present.contains_key(*key) && !at_source.contains(*key);
    Vec::from_iter(written.keys().filter(is_gone).cloned()).iter().for_each(|key| written.set(key, Vec::new()));
    for key in rules.wanted.iter().map(key) {
        if adopts || !present.contains_key(&key) || written.is_of_other_source(&key) {
            written.set(&key, vec![String::new()]);
        }
    }
    let added = add_missing(&mut sides.target, &mut written, &rules.missing(), lines);
    // A source that checks no rights says nothing about its rules. A denial stays while its replacement may be missing.
    let is_revoked = |acl: &&Acl| {
        rules.at_source.as_ref().is_some_and(|all| !all.contains(*acl))
            && (added.is_ok() || acl.permission == Permission::Allow)
    };
    let revoked = written.keys().filter_map(|key| present.get(key).copied()).filter(is_revoked).cloned().collect();
    let kept = remove_revoked(sides, &mut written, (revoked, &rules), lines);
    let kept = added.and(kept)?;
    let stays =
        |acl| format!("the source has removed \"{acl}\". It stays here, since its removal would open a resource");
    lines.extend(kept.iter().map(stays));
    report(sides, SettingKind::KeptAcl, &kept.iter().map(Acl::to_string).collect(), &|_| true)?;
    Ok(written.paused.get())
}

fn add_missing(
    target: &mut Client,
    written: &mut Written,
    missing: &[Acl],
    lines: &mut Vec<String>,
) -> Result<(), Failure> {
    written.store(target)?;
    missing.chunks(CHANGES_PER_REQUEST_MAX).try_for_each(|some| chronik_admin::acl::create(target, some))?;
    if !missing.is_empty() {
        lines.push(format!("added {}", counted(missing.len(), "ACL")));
        lines.extend(written.unremembered());
    }
    Ok(())
}

/// Removes the copied rules that a second answer of the source lacks, too. Returns those that must stay.
fn remove_revoked(
    Sides { source, target, .. }: &mut Sides,
    written: &mut Written,
    (mut revoked, first): (Vec<Acl>, &Rules),
    lines: &mut Vec<String>,
) -> Result<Vec<Acl>, Failure> {
    // Clients of a switched topic may need any rule, except one for other topics.
    let is_frozen = |acl: &mut Acl| {
        written.switched.iter().any(|topic| acl.pattern.kind != ResourceKind::Topic || applies_to_topic(acl, topic))
    };
    let frozen = revoked.extract_if(.., is_frozen);
    lines.extend(
        frozen.map(|acl| format!("the source has removed \"{acl}\". It stays here, since a topic has switched")),
    );
    if revoked.is_empty() {
        return Ok(Vec::new());
    }
    let is_open = settings::value(&settings::of_a_broker(target)?, ALLOW_EVERYONE) != Some("false");
    if let (Some(at_source), Some(here)) = (&first.at_source, &first.here)
        && let (removed, kept) = removals(revoked.clone(), here, at_source, is_open)
        && removed.is_empty()
        && first.missing().is_empty()
    {
        return Ok(kept);
    }
    let again = written.confirm(source, target, |source| rules_of(source).map_err(at_source))?.flatten();
    let (Some(at_source), Some(here)) = (again, rules_of(target)?) else { return Ok(Vec::new()) };
    revoked.retain(|acl| !at_source.contains(acl));
    let shared = Vec::from_iter(revoked.extract_if(.., |acl| written.is_of_other_source(&key(acl))));
    shared.iter().for_each(|acl| written.set(&key(acl), Vec::new()));
    let (removed, kept) = removals(revoked, &here, &at_source, is_open);
    for some in removed
        .chunk_by(|one, next| one.permission == next.permission)
        .flat_map(|it| it.chunks(CHANGES_PER_REQUEST_MAX))
    {
        chronik_admin::acl::delete(target, some)?;
        some.iter().for_each(|acl| written.set(&key(acl), Vec::new()));
    }
    written.store(target)?;
    lines
        .extend((!removed.is_empty()).then(|| format!("removed {}, as the source did", counted(removed.len(), "ACL"))));
    Ok(kept)
}

/// Stores what the status reports. `is_own` accepts the keys that this copier decides.
fn report(
    sides: &mut Sides,
    kind: SettingKind,
    keys: &BTreeSet<String>,
    is_own: &dyn Fn(&str) -> bool,
) -> Result<(), Failure> {
    let mut reported = Written::read(&mut sides.source, &mut sides.target, kind)?;
    reported.report(keys, is_own);
    reported.store(&mut sides.target)
}

/// Ends the reports of open topics: with `--skip acls`, the operator has chosen that.
pub fn accept_open(sides: &mut Sides, is_chosen: &dyn Fn(&str) -> bool) -> Result<(), Failure> {
    report(sides, SettingKind::OpenTopic, &BTreeSet::new(), is_chosen)
}

fn read_for(sides: &mut Sides, topics: &[Mirrored]) -> Result<Rules, Failure> {
    let choice = Choice { topics: topics.iter().map(|topic| topic.name.clone()).collect(), exclude: Vec::new() };
    let chosen = Chosen::find(sides, &choice, &BTreeSet::new())?;
    read(sides, &chosen, &|name| choice.has(name), &mut Vec::new())
}

/// A line for each rule that only one cluster has, among those that concern these topics.
pub fn differences(sides: &mut Sides, topics: &[Mirrored]) -> Result<Vec<String>, Failure> {
    let rules = read_for(sides, topics)?;
    let Some(at_source) = &rules.at_source else { return Ok(Vec::new()) };
    let concerns =
        |acl: &&Acl| acl.pattern.kind != ResourceKind::Topic || topics.iter().any(|it| applies_to_topic(acl, &it.name));
    let only_here = rules.here.iter().flatten().filter(|acl| !at_source.contains(*acl)).filter(concerns);
    let open = topics.iter().filter(|topic| rules.protecting(&topic.name).is_some());
    Ok((open.map(|topic| format!("ACLs protect topic {} at the source, and it is open here", topic.name)))
        .chain(rules.missing().iter().map(|acl| format!("only the source has the rule \"{acl}\"")))
        .chain(only_here.map(|acl| format!("only this cluster has the rule \"{acl}\"")))
        .collect())
}

/// A warning if this cluster lacks rules that a copier of these topics would add. They may be left out on purpose.
pub fn warn_of_acls(sides: &mut Sides, topics: &[Mirrored]) -> Option<String> {
    match read_for(sides, topics).map(|rules| rules.missing()) {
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

fn read(
    sides: &mut Sides,
    chosen: &Chosen,
    is_chosen: &dyn Fn(&str) -> bool,
    lines: &mut Vec<String>,
) -> Result<Rules, Failure> {
    let Some(all) = sides.source.retry_anywhere(|source| acl::all_rules(source, To::Any)).map_err(at_source)? else {
        return Ok(Rules::default());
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
    let unlocked = Vec::from_iter(without_locks(&rules, &chosen.mirrored, &after).into_iter().cloned());
    let mut wanted = unlocked.clone();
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
    Ok(Rules { at_source: Some(rules), unlocked, wanted, here: rules_of(&mut sides.target)? })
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
