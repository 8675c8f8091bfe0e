//! Decides how ACLs, quotas and configurations of groups follow their source.
//!
//! A setting *follows* while it has a value that the copier has written. Any other value was set here, and stays. The copier
//! stores a value before it writes it, so it can be killed at any time.

use crate::security::ResourceKind;
use crate::security::acl::{Acl, PatternType, Permission, ResourcePattern, WILDCARD};
use std::collections::BTreeSet;

/// One setting in both clusters.
#[derive(Clone, Copy, Debug)]
pub struct Setting<'a> {
    pub at_source: Option<&'a str>,
    pub here: Option<&'a str>,
    /// The values that the copier has stored as its own.
    pub written: &'a [String],
    /// Clients that depend on it have switched, so it is neither changed nor removed.
    pub is_frozen: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step<'a> {
    /// Both clusters have the same.
    Equal,
    Write(&'a str),
    /// Only after a second answer of the source lacks it, too.
    Remove,
    /// It differs, and stays.
    Keep,
}

impl<'a> Setting<'a> {
    pub fn follows(&self) -> bool {
        self.here.is_some_and(|here| self.written.iter().any(|written| written == here))
    }

    pub fn step(&self) -> Step<'a> {
        match (self.at_source, self.here) {
            (there, here) if there == here => Step::Equal,
            (Some(value), None) => Step::Write(value),
            _ if self.is_frozen || !self.follows() => Step::Keep,
            (Some(value), _) => Step::Write(value),
            (None, _) => Step::Remove,
        }
    }

    /// What must be stored as written before the step. The next pass drops a value that the step has replaced.
    pub fn to_store(&self) -> Vec<String> {
        let new = if let Step::Write(value) = self.step() { Some(value) } else { None };
        self.here.filter(|_| self.follows()).into_iter().chain(new).map(str::to_owned).collect()
    }
}

/// Whether `outer` applies to each resource to which `inner` does.
pub fn covers(outer: &ResourcePattern, inner: &ResourcePattern) -> bool {
    outer.kind == inner.kind
        && match outer.pattern_type {
            PatternType::Literal => &*outer.name == WILDCARD || outer == inner,
            PatternType::Prefixed => inner.name.starts_with(&*outer.name),
        }
}

/// Whether a rule applies to this topic.
pub fn applies_to_topic(acl: &Acl, topic: &str) -> bool {
    let literal = ResourcePattern { kind: ResourceKind::Topic, pattern_type: PatternType::Literal, name: topic.into() };
    covers(&acl.pattern, &literal)
}

/// Divides the rules that the source has removed into those to remove, in that order, and those that stay.
///
/// A rule stays if its removal would open a resource here: it is the last one while `allows_without_rules`, or it denies what a rule
/// allows that the source does not have.
pub fn removals(
    mut revoked: Vec<Acl>,
    here: &BTreeSet<Acl>,
    at_source: &BTreeSet<Acl>,
    allows_without_rules: bool,
) -> (Vec<Acl>, Vec<Acl>) {
    // No client may have more rights meanwhile than it had before.
    revoked.sort_by_key(|acl| acl.permission == Permission::Deny);
    let mut left = BTreeSet::from_iter(here);
    let (mut removed, mut kept) = (Vec::new(), Vec::new());
    for acl in &revoked {
        left.remove(acl);
        let is_last = || !left.iter().any(|other| covers(&other.pattern, &acl.pattern));
        let overrides = |other: &&Acl| {
            let is_for_all = [other, acl].iter().any(|rule| &*rule.principal.name == WILDCARD);
            other.permission == Permission::Allow
                && (covers(&other.pattern, &acl.pattern) || covers(&acl.pattern, &other.pattern))
                && (is_for_all || other.principal == acl.principal)
                && !at_source.contains(*other)
        };
        if (allows_without_rules && is_last()) || (acl.permission == Permission::Deny && left.iter().any(overrides)) {
            left.insert(acl);
            kept.push(acl.clone());
        } else {
            removed.push(acl.clone());
        }
    }
    (removed, kept)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mirror::lock::{allow, deny};
    use crate::security::Principal;

    #[test]
    fn only_a_value_that_the_copier_has_written_follows() {
        let (none, old) = (&[][..], &["old".to_owned()][..]);
        for (at_source, here, written, is_frozen, step, stored) in [
            (Some("new"), None, none, false, Step::Write("new"), &["new"][..]),
            (Some("new"), Some("old"), old, false, Step::Write("new"), &["old", "new"]),
            (Some("new"), Some("old"), old, true, Step::Keep, &["old"]),
            (Some("new"), Some("own"), old, false, Step::Keep, &[]),
            (Some("own"), Some("own"), none, false, Step::Equal, &[]),
            (None, Some("old"), old, false, Step::Remove, &["old"]),
            (None, Some("old"), old, true, Step::Keep, &["old"]),
            (None, Some("own"), none, false, Step::Keep, &[]),
            (None, None, old, false, Step::Equal, &[]),
        ] {
            let setting = Setting { at_source, here, written, is_frozen };
            assert_eq!(setting.step(), step, "{setting:?}");
            assert_eq!(setting.to_store(), stored, "{setting:?}");
        }
    }

    #[test]
    fn denials_go_last_and_no_removal_opens_a_resource() {
        let decide = |revoked: &[Acl], others: &[Acl], at_source: &[Acl], is_open| {
            let here = revoked.iter().chain(others).cloned().collect();
            removals(revoked.to_vec(), &here, &at_source.iter().cloned().collect(), is_open)
        };
        let both = [deny("t"), allow("t")];
        assert_eq!(decide(&both, &[], &[], false), (vec![allow("t"), deny("t")], vec![]));
        assert_eq!(decide(&both, &[deny("other")], &[], true), (vec![allow("t")], vec![deny("t")]));
        assert_eq!(decide(&[allow("t")], &[deny("*")], &[], true), (vec![allow("t")], vec![]));
        let of_ann = [Acl { principal: Principal::user("ann"), ..allow("*") }];
        assert_eq!(decide(&[deny("t")], &of_ann, &[], false), (vec![], vec![deny("t")]));
        assert_eq!(decide(&[deny("t")], &of_ann, &of_ann, false), (vec![deny("t")], vec![]));
    }
}
