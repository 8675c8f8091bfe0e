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

    /// Refuses `sso:NAME` in place of `User:sso:NAME`: no client has the type `sso`. The error is a message for users.
    #[doc(hidden)]
    pub fn check_type(&self) -> Result<(), String> {
        if SSO_PREFIX.strip_suffix(':') != Some(&*self.kind) {
            return Ok(());
        }
        Err(format!("{self} matches no user, since its type is not {USER}: write {USER}:{self}"))
    }

    /// Whether this is its text.
    pub fn is(&self, text: &str) -> bool {
        text.strip_prefix(&*self.kind).and_then(|rest| rest.strip_prefix(':')).is_some_and(|name| *name == *self.name)
    }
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
