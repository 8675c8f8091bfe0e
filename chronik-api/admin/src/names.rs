//! The names that people type into commands and the console. A typed name must not become another one, or a rule without effect.
//!
//! Spaces at the ends of a name are removed, unless a user has exactly that name.

use crate::user;
use chronik_client::Client;
use chronik_core::metadata::Image;
use chronik_core::names::check_topic_name;
use chronik_core::security::acl::{PatternType, ResourcePattern, WILDCARD};
use chronik_core::security::{Principal, ResourceKind, SSO_PREFIX, USER};
use std::collections::BTreeSet;

/// The users that have a password.
#[derive(Debug, Default)]
pub struct Users(BTreeSet<String>);

impl Users {
    /// Has none if the client may not list them.
    pub fn ask(client: &mut Client) -> Self {
        Self(user::described(client, None).into_iter().flatten().map(|it| it.user.to_string()).collect())
    }

    pub fn of(image: &Image) -> Self {
        Self(image.credentials().users().keys().map(ToString::to_string).collect())
    }

    pub fn contains(&self, name: &str) -> bool {
        self.0.contains(name)
    }

    /// The user that `alice` or `User:alice` means.
    pub fn name<'a>(&self, typed: &'a str) -> &'a str {
        let name = typed.trim_start().strip_prefix("User:").unwrap_or(typed);
        [typed, name].into_iter().find(|name| self.contains(name)).unwrap_or(name.trim())
    }

    /// The principal that `TYPE:NAME` means.
    pub fn principal(&self, typed: &str) -> Result<Principal, String> {
        let Principal { kind, name } = typed.trim_start().parse::<Principal>().map_err(|why| why.to_string())?;
        let name = if self.contains(&name) { &name } else { name.trim() };
        let principal = format!("{kind}:{name}").parse::<Principal>().map_err(|why| why.to_string())?;
        principal.check_type().map(|()| principal)
    }

    /// Why a rule or a quota for this principal may have no effect.
    pub fn doubt(&self, principal: &Principal) -> Option<String> {
        let name = &*principal.name;
        if &*principal.kind != USER {
            return Some(format!("{principal} matches no client of chronik, whose principals all begin with User:."));
        }
        // Names from certificates and from single sign-on cannot be looked up.
        let is_special = name.contains('=') || name.starts_with(SSO_PREFIX) || [WILDCARD, "ANONYMOUS"].contains(&name);
        (!is_special && !self.0.is_empty() && !self.contains(name))
            .then(|| format!("There is no user {name} with a password. Check the name, unless it logs in another way."))
    }

    /// The resource that a typed one means. Refuses a name that no topic can have.
    pub fn resource(&self, typed: &ResourcePattern) -> Result<ResourcePattern, String> {
        let name = match typed.kind {
            ResourceKind::User => self.principal(&typed.name)?.to_string(),
            _ => typed.name.trim().to_owned(),
        };
        let is_prefix = typed.pattern_type == PatternType::Prefixed;
        if is_prefix && typed.kind != ResourceKind::Topic && *name != *typed.name && typed.kind != ResourceKind::User {
            return Err(format!("the prefix {:.250?} has a space at an end. Remove it", typed.name));
        }
        let is_free = if is_prefix { [".", ".."].contains(&&*name) } else { name == WILDCARD };
        // A subject such as google/type/date.proto has the rights of a topic with its name.
        if typed.kind == ResourceKind::Topic
            && !is_free
            && let Err(why) = check_topic_name(&name.replace('/', "-"))
        {
            let remedy = match (name.contains('*'), is_prefix) {
                (true, true) => "A prefix needs no *",
                (true, false) => "Only * alone means all topics. For names with a common beginning, use a prefix",
                (false, _) => "Name each topic in a rule of its own",
            };
            return Err(format!("a rule for {name:.250?} would match no topic: {why}. {remedy}"));
        }
        Ok(ResourcePattern { name: name.into(), ..typed.clone() })
    }
}

/// Why a rule for this resource may have no effect.
pub fn resource_doubt(pattern: &ResourcePattern) -> Option<String> {
    let (name, is_prefix) = (&*pattern.name, pattern.pattern_type == PatternType::Prefixed);
    let doubt = match pattern.kind {
        ResourceKind::Topic if name.contains('/') => "No topic can have a /, so this applies only to schema subjects.",
        _ if is_prefix && name.ends_with('*') => "In a prefix, * is an ordinary character. Leave it out.",
        _ if name != WILDCARD && name.ends_with('*') => {
            "Only * alone means all names. For names with a common beginning, use a prefix."
        }
        ResourceKind::Group | ResourceKind::TransactionalId if name.contains(',') => {
            "A comma is a part of the name. For several names, add a rule for each."
        }
        _ => return None,
    };
    Some(doubt.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn users() -> Users {
        Users(["bob", "odd ", "User:eve"].map(String::from).into())
    }

    #[test]
    fn a_typed_user_loses_its_spaces_and_its_type_unless_a_user_has_them() {
        for (typed, meant) in
            [("bob ", "bob"), (" User: bob", "bob"), ("odd ", "odd "), ("User:odd ", "odd "), ("User:eve", "User:eve")]
        {
            assert_eq!(users().name(typed), meant);
        }
        let principal = |typed| users().principal(typed).map(|it| it.to_string());
        assert_eq!((principal("User: bob "), principal("User:odd ")), (Ok("User:bob".into()), Ok("User:odd ".into())));
        assert!(principal("user:bob").is_err_and(|why| why.contains("write User:bob")));
        assert!(principal("User: ").is_err());
        let doubts = ["bob", "bop", "CN=a", "*"].map(|name| users().doubt(&Principal::user(name)).is_some());
        assert_eq!(doubts, [false, true, false, false]);
    }

    #[test]
    fn a_rule_names_a_topic_that_can_exist() {
        let read = |pattern_type, name: &str| {
            let typed = ResourcePattern { kind: ResourceKind::Topic, pattern_type, name: name.into() };
            users().resource(&typed).ok().map(|it| it.name.to_string())
        };
        let literal = ["pay-new ", "*", "a, b", "pay*", " "].map(|name| read(PatternType::Literal, name));
        assert_eq!(literal, [Some("pay-new".into()), Some("*".into()), None, None, None]);
        let prefixes = [".", "*", "google/"].map(|name| read(PatternType::Prefixed, name));
        assert_eq!(prefixes, [Some(".".into()), None, Some("google/".into())]);
        let group =
            ResourcePattern { kind: ResourceKind::Group, pattern_type: PatternType::Prefixed, name: "team ".into() };
        assert!(users().resource(&group).is_err_and(|why| why.contains("has a space")));
        let has_doubt = |name: &str| resource_doubt(&ResourcePattern { name: name.into(), ..group.clone() }).is_some();
        assert_eq!(["team", "*", "team*", "a,b"].map(has_doubt), [false, true, true, true]);
    }
}
