//! The lock that stops the writes to a topic at the source: the rule `DENY User:* WRITE`. Super users can still write.
//!
//! With `allow.everyone.if.no.acl.found`, the first rule of a topic would lock out its readers. Such a topic gets
//! `ALLOW User:* ALL` first, and loses that rule last. Without the setting, the same rule would open the topic to everyone.
//!
//! No configuration can serve as a lock. `max.message.bytes=0` also refuses the markers of transactions, which then hang, and
//! a high `min.insync.replicas` refuses nothing.

use crate::metadata::mirror::SourceChange;
use crate::security::acl::{Acl, AclOperation, PatternType, Permission, ResourcePattern, WILDCARD};
use crate::security::{Operation, Principal, ResourceKind};
use std::collections::BTreeSet;

/// What the source says about its rules for topics.
#[derive(Clone, Debug, Default)]
pub struct Rules {
    /// What each broker has applied. One set has all rules, and the others have at least those of `User:*`.
    pub by_broker: Vec<BTreeSet<Acl>>,
    /// `allow.everyone.if.no.acl.found`, if it is known.
    pub allows_everyone: Option<bool>,
}

/// Why a topic cannot be locked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoLock {
    #[error("the source has no authorizer")]
    NoAuthorizer,
    #[error("the user may not alter the source's cluster")]
    Forbidden,
    #[error("no rule applies to the topic, and the source does not show allow.everyone.if.no.acl.found")]
    UnknownDefault,
}

fn rule(topic: &str, permission: Permission, operation: AclOperation) -> Acl {
    let pattern = ResourcePattern { kind: ResourceKind::Topic, pattern_type: PatternType::Literal, name: topic.into() };
    Acl { pattern, principal: Principal::user(WILDCARD), host: WILDCARD.into(), operation, permission }
}

/// The rule that refuses writes.
pub fn deny(topic: &str) -> Acl {
    rule(topic, Permission::Deny, AclOperation::One(Operation::Write))
}

/// The rule that keeps the rights that everyone has on a topic without rules.
pub fn allow(topic: &str) -> Acl {
    rule(topic, Permission::Allow, AclOperation::All)
}

fn applies(pattern: &ResourcePattern, topic: &str) -> bool {
    pattern.kind == ResourceKind::Topic
        && match pattern.pattern_type {
            PatternType::Literal => *pattern.name == *topic || *pattern.name == *WILDCARD,
            PatternType::Prefixed => topic.starts_with(&*pattern.name),
        }
}

/// The rules among these changes.
pub fn acls<'a>(changes: impl IntoIterator<Item = &'a SourceChange>) -> impl Iterator<Item = &'a Acl> {
    changes.into_iter().filter_map(|change| match change {
        SourceChange::AddedAcl(acl) => Some(acl),
        SourceChange::Config { .. } => None,
    })
}

/// These rules in the order of their removal. No broker may have any of one part when the next part is removed.
pub fn removals(acls: &[Acl]) -> impl Iterator<Item = Vec<Acl>> {
    let with = |permission| Vec::from_iter(acls.iter().filter(|acl| acl.permission == permission).cloned());
    [Permission::Deny, Permission::Allow].map(with).into_iter().filter(|part| !part.is_empty())
}

impl Rules {
    fn is_everywhere(&self, acl: &Acl) -> bool {
        !self.by_broker.is_empty() && self.by_broker.iter().all(|rules| rules.contains(acl))
    }

    /// Whether the brokers disagree about a rule of `User:*` for the topic. It may be left from an earlier lock on a broker that
    /// is behind, so [`Rules::lock`] cannot tell whether the topic has rules.
    pub fn are_changing(&self, topic: &str) -> bool {
        let (everyone, mut all) = (Principal::user(WILDCARD), self.by_broker.iter().flatten());
        all.any(|acl| acl.principal == everyone && applies(&acl.pattern, topic) && !self.is_everywhere(acl))
    }

    /// The changes that lock a topic, after those that are `stored` already. A rule that someone else has made is not among
    /// them, so it is never taken back.
    pub fn lock(&self, topic: &str, stored: &[SourceChange]) -> Result<Vec<SourceChange>, NoLock> {
        let (mut changes, deny) = (stored.to_vec(), deny(topic));
        if acls(stored).any(|acl| *acl == deny) || self.is_everywhere(&deny) {
            return Ok(changes);
        }
        let is_first_rule = !self.by_broker.iter().flatten().any(|acl| applies(&acl.pattern, topic));
        if is_first_rule && self.allows_everyone.ok_or(NoLock::UnknownDefault)? {
            changes.push(SourceChange::AddedAcl(allow(topic)));
        }
        changes.push(SourceChange::AddedAcl(deny));
        Ok(changes)
    }

    /// Which of these rules to add next. None if every broker has them all.
    pub fn to_add<'a>(&self, acls: impl IntoIterator<Item = &'a Acl>) -> Vec<Acl> {
        let missing = acls.into_iter().filter(|acl| !self.is_everywhere(acl)).cloned();
        let (allowing, denying): (Vec<Acl>, _) = missing.partition(|acl| acl.permission == Permission::Allow);
        if allowing.is_empty() { denying } else { allowing }
    }

    /// Which of these rules a broker still has.
    pub fn to_remove<'a>(&self, acls: impl IntoIterator<Item = &'a Acl>) -> Vec<Acl> {
        acls.into_iter().filter(|acl| self.by_broker.iter().any(|rules| rules.contains(acl))).cloned().collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use SourceChange::AddedAcl;

    fn rules(by_broker: &[&[Acl]], allows_everyone: Option<bool>) -> Rules {
        Rules { by_broker: by_broker.iter().map(|acls| acls.iter().cloned().collect()).collect(), allows_everyone }
    }

    fn for_alice(kind: ResourceKind, pattern_type: PatternType, name: &str) -> Acl {
        let pattern = ResourcePattern { kind, pattern_type, name: name.into() };
        Acl { pattern, principal: Principal::user("alice"), ..allow("") }
    }

    #[test]
    fn only_a_topic_that_is_open_to_everyone_gets_the_rule_that_allows() {
        use {PatternType::*, ResourceKind::*};
        let (both, only_deny) =
            (vec![AddedAcl(allow("orders")), AddedAcl(deny("orders"))], vec![AddedAcl(deny("orders"))]);
        let others =
            [for_alice(Topic, Literal, "ord"), for_alice(Topic, Prefixed, "x"), for_alice(Group, Literal, "*")];
        assert_eq!(rules(&[&others], Some(true)).lock("orders", &[]), Ok(both));
        assert_eq!(rules(&[&others], Some(false)).lock("orders", &[]).as_ref(), Ok(&only_deny));
        assert_eq!(rules(&[&others], None).lock("orders", &[]), Err(NoLock::UnknownDefault));
        for (pattern_type, name) in [(Literal, "orders"), (Literal, "*"), (Prefixed, "ord")] {
            for default in [Some(true), None] {
                let rules = rules(&[&[for_alice(Topic, pattern_type, name)], &[]], default);
                assert_eq!(rules.lock("orders", &[]).as_ref(), Ok(&only_deny), "{name}");
            }
        }
    }

    #[test]
    fn a_lock_that_is_stored_or_made_by_someone_else_is_not_listed_again() {
        let stored = vec![AddedAcl(allow("t")), AddedAcl(deny("t"))];
        assert_eq!(rules(&[&[]], None).lock("t", &stored), Ok(stored));
        assert_eq!(rules(&[&[deny("t")]], None).lock("t", &[]), Ok(vec![]));
    }

    #[test]
    fn no_broker_ever_has_the_rule_that_denies_without_the_one_that_allows() {
        let both = [allow("t"), deny("t")];
        let (allows, denies) = (&both[..1], &both[1..]);
        assert_eq!(rules(&[allows, &[]], None).to_add(&both), allows);
        assert_eq!(rules(&[&both, allows], None).to_add(&both), denies);
        assert_eq!(rules(&[&both, &both], None).to_add(&both), []);
        assert_eq!(Vec::from_iter(removals(&both)), [denies, allows]);
        assert_eq!(rules(&[&[], allows], None).to_remove(&both), allows);
        assert_eq!(rules(&[&[], &[]], None).to_remove(&both), []);
    }
}
