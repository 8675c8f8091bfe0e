//! The identity of a client or user, in Kafka's terms: a type and a name.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// The type of all principals that Kafka itself creates.
pub const USER: &str = "User";
/// The configuration of all brokers that lists the principals who may do everything, separated by semicolons.
pub const SUPER_USERS: &str = "super.users";
/// The beginning of the names of users who log in to the console by single sign-on. No other login may have such a name, on any
/// node: a node cannot know whether another one has single sign-on.
pub const SSO_PREFIX: &str = "sso:";

/// An identity, such as `User:alice`. Clones share the text.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Principal {
    pub kind: Arc<str>,
    pub name: Arc<str>,
}

/// Why text is not a principal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a principal: it has the form User:NAME")]
pub struct NotAPrincipal(pub String);

impl Principal {
    pub fn user(name: &str) -> Self {
        Self { kind: Arc::from(USER), name: Arc::from(name) }
    }

    /// Kafka's identity for clients that have not authenticated.
    pub fn anonymous() -> Self {
        Self::user("ANONYMOUS")
    }

    /// Refuses a mistyped principal, such as `user:alice`, or `sso:NAME` for `User:sso:NAME`. The error is a message for users.
    pub fn check_type(&self) -> Result<(), String> {
        let right = match &*self.kind {
            USER => return Ok(()),
            kind if kind.trim().eq_ignore_ascii_case(USER) => Self::user(self.name.trim()),
            kind if SSO_PREFIX.strip_suffix(':') == Some(kind) => Self::user(&self.to_string()),
            _ => return Ok(()),
        };
        Err(format!("{self} matches no user, since its type is not {USER}: write {right}"))
    }

    /// Refuses a principal that [`SUPER_USERS`] cannot hold: it would name another user there, or none.
    pub fn check_super_user(&self) -> Result<(), String> {
        self.check_type()?;
        let text = self.to_string();
        if text.contains(';') {
            return Err(format!("{text:?} has a `;`, which separates the names in lists such as {SUPER_USERS}"));
        }
        if self.name.contains("User:") || &*self.name == "*" {
            return Err(format!("{text:?} is no single user. Name each one, as in User:alice;User:bob"));
        }
        if self.name.trim() != &*self.name {
            return Err(format!("{text:?} has a space at an end of its name, which lists such as {SUPER_USERS} drop"));
        }
        Ok(())
    }

    /// Whether this is its text.
    pub fn is(&self, text: &str) -> bool {
        text.strip_prefix(&*self.kind).and_then(|rest| rest.strip_prefix(':')).is_some_and(|name| *name == *self.name)
    }
}

/// Refuses a name for a new user that would be taken for another one. The error is a message for users.
pub fn check_new_user(name: &str) -> Result<(), String> {
    let why = match name {
        "" => "it is empty",
        "*" => "in ACLs, * means all users",
        "ANONYMOUS" => "clients without a login have that name",
        _ if name.trim() != name => "it has a space at an end",
        _ if name.contains(char::is_control) => "it has a control character",
        _ if name.get(..5).is_some_and(|start| start.eq_ignore_ascii_case("User:")) => {
            "ACLs put User: before a name, so write the name without it"
        }
        _ if name.starts_with(SSO_PREFIX) => "names that begin with sso: are those of single sign-on",
        _ => return Ok(()),
    };
    Err(format!("{name:?} cannot be the name of a new user: {why}"))
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.kind, self.name)
    }
}

impl FromStr for Principal {
    type Err = NotAPrincipal;
    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match text.split_once(':') {
            Some((kind, name)) if !kind.is_empty() && !name.is_empty() => {
                Ok(Self { kind: Arc::from(kind), name: Arc::from(name) })
            }
            _ => Err(NotAPrincipal(text.to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_may_contain_colons() {
        let principal: Principal = "User:CN=a:b".parse().expect("valid");
        assert_eq!((&*principal.kind, &*principal.name), ("User", "CN=a:b"));
        assert_eq!(principal.to_string(), "User:CN=a:b");
        for wrong in ["", "alice", "User:", ":alice"] {
            assert_eq!(wrong.parse::<Principal>(), Err(NotAPrincipal(wrong.into())));
        }
    }
}
