//! What clients may do.

use super::setting::{Leaf, section};
use chronik_core::metadata::access::parse_super_users;
use chronik_core::security::Principal;

section! {
    /// What clients may do.
    pub struct Authorization {
        /// Whether clients may do only what ACLs allow them. Otherwise every client may do everything.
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
    const SEPARATOR: Option<&str> = Some(";");
    fn wanted() -> String {
        "a list like [\"User:alice\", \"User:bob\"]".into()
    }
    fn parse(text: &str) -> Result<Self, Option<String>> {
        let users = parse_super_users(text).collect::<Result<_, _>>();
        users.map(Self).map_err(|why| Some(format!("must be {}, but {why}", Self::wanted())))
    }
    fn json(&self) -> serde_json::Value {
        self.0.iter().map(ToString::to_string).collect()
    }
}
