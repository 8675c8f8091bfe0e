//! The super users of a running cluster: the value of `super.users` for all brokers.

use crate::configs::{self, Operation, Owner};
use chronik_client::{Client, ClientError};
use chronik_core::metadata::access::parse_super_users;
use chronik_core::security::{Principal, SUPER_USERS};

/// Adds a user, unless it is there already.
pub fn make_super_user(client: &mut Client, name: &str) -> Result<(), ClientError> {
    // Another node may not know the latest change.
    client.retry_at_confirmed_controller(|client, to| {
        let value = configs::value(client, to, Owner::AllBrokers, SUPER_USERS, &format!("asking for {SUPER_USERS}"))?;
        let Some(value) = with(&value, Principal::user(name)) else { return Ok(()) };
        let doing = format!("adding {name} to {SUPER_USERS}");
        configs::alter(client, to, &[Owner::AllBrokers], &[(SUPER_USERS, Operation::Set(&value))], false, &doing)
    })
}

/// The value with one more user. `None` if it has the user.
fn with(value: &str, user: Principal) -> Option<String> {
    // The controller has refused invalid ones.
    let mut users: Vec<Principal> = parse_super_users(value).filter_map(Result::ok).collect();
    if users.contains(&user) {
        return None;
    }
    users.push(user);
    Some(users.iter().map(ToString::to_string).collect::<Vec<_>>().join(";"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_are_added_once() {
        let add = |value| with(value, Principal::user("b"));
        assert_eq!(add("").as_deref(), Some("User:b"));
        assert_eq!(add("User:a; User:c").as_deref(), Some("User:a;User:c;User:b"));
        assert_eq!(add("User:a;User:b"), None);
    }
}
