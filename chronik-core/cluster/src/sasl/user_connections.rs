//! Limits the connections of each user. The user of a connection is known once its client has authenticated, so only then
//! is it counted. Clients that have not authenticated are limited by their address.

use chronik_core::security::Principal;
use chronik_runtime::lock;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

/// The open connections of each user.
#[derive(Debug)]
pub struct UserConnections {
    max: usize,
    open: Mutex<BTreeMap<Principal, usize>>,
}

/// A counted connection. Its slot is released when this is dropped.
#[derive(Debug)]
pub struct UserSlot {
    connections: Arc<UserConnections>,
    user: Principal,
}

/// A connection must be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0} connections of its user are open, as many as limits.connections_per_user allows")]
pub struct TooManyOfUser(usize);

impl UserConnections {
    /// A user may have `max` connections.
    pub fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { max, open: Mutex::default() })
    }

    fn open(&self) -> MutexGuard<'_, BTreeMap<Principal, usize>> {
        lock(&self.open)
    }

    /// Counts a connection.
    pub fn enter(self: &Arc<Self>, user: &Principal) -> Result<UserSlot, TooManyOfUser> {
        let mut open = self.open();
        let count = open.get(user).copied().unwrap_or_default();
        if count >= self.max {
            return Err(TooManyOfUser(self.max));
        }
        open.insert(user.clone(), count + 1);
        Ok(UserSlot { connections: self.clone(), user: user.clone() })
    }
}

impl Drop for UserSlot {
    fn drop(&mut self) {
        let mut open = self.connections.open();
        match open.get_mut(&self.user) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(open.remove(&self.user)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_user_has_its_own_connections() {
        let connections = UserConnections::new(2);
        let [alice, bob] = ["alice", "bob"].map(Principal::user);
        let mut slots: Vec<_> = (0..2).map(|_| connections.enter(&alice).expect("there is room")).collect();
        assert_eq!(connections.enter(&alice).err(), Some(TooManyOfUser(2)));
        assert!(connections.enter(&bob).is_ok());
        slots.pop();
        assert!(connections.enter(&alice).is_ok());
        drop(slots);
        assert!(connections.open().is_empty(), "users without connections need no memory");
    }
}
