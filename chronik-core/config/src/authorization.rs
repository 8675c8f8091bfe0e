//! What clients may do.

use super::setting::{Leaf, section, trimmed};
use chronik_core::security::Principal;

section! {
    /// What clients may do.
    pub struct Authorization {
        /// Whether clients may do only what ACLs allow them. Otherwise every client may do everything. Without this
        /// key, a node refuses to serve a cluster that has ACLs: write `false` to ignore them.
        enabled: bool = false;
        /// `super.users`: users who may do everything, in addition to those that are set while the cluster runs.
        super_users: Principals = Principals::default();
        /// `allow.everyone.if.no.acl.found`: whether every client may use resources for which there are no ACLs.
        allow_everyone_if_no_acl_found: bool = false;
    }
}

/// A list of principals: an array of strings in a file, otherwise one string with semicolons, since names may contain
/// commas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Principals(pub Vec<Principal>);

impl Leaf for Principals {
    const IS_LIST: bool = true;
    fn wanted() -> String {
        "a list like [\"User:alice\", \"User:bob\"]".into()
    }
    fn parse(text: &str) -> Result<Self, Option<String>> {
        Self::of_items(&trimmed(text.split(';')))
    }
    fn of_items(items: &[&str]) -> Result<Self, Option<String>> {
        let user = |text: &&str| {
            let user = text.parse::<Principal>().map_err(|why| why.to_string())?;
            user.check_super_user().map(|()| user)
        };
        let users = items.iter().map(user).collect::<Result<_, _>>();
        users.map(Self).map_err(|why| Some(format!("must be {}, but {why}", Self::wanted())))
    }
    fn json(&self) -> serde_json::Value {
        self.0.iter().map(ToString::to_string).collect()
    }
}
