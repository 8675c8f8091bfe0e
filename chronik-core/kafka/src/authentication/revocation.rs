//! Ends the connections whose password or delegation token is no longer valid.
//!
//! A login is checked after it is stored, and again after each change of the credentials. So no change falls between the two.

use crate::broker::Broker;
use crate::context::ConnectionContext;
use chronik_core::metadata::credentials::{UsedCredential, Validity};
use chronik_runtime::lock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;

/// How often connections are checked while some credential ends with time.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The credential of one connection.
#[derive(Debug, Default)]
pub struct Login {
    credential: Mutex<Option<UsedCredential>>,
    is_revoked: AtomicBool,
    revoked: Notify,
}

impl Login {
    pub fn is_revoked(&self) -> bool {
        self.is_revoked.load(Ordering::Acquire)
    }

    /// Completes when the credential has ended. Only the connection's task waits for it.
    pub async fn revoked(&self) {
        self.revoked.notified().await;
    }
}

/// Stores the credential with which a client has just logged in.
pub(super) fn watch(broker: &Broker, connection: &ConnectionContext, credential: Option<UsedCredential>) {
    *lock(&connection.login.credential) = credential;
    check(broker, connection);
}

fn check(broker: &Broker, ConnectionContext { login, activity, .. }: &ConnectionContext) {
    let credential = lock(&login.credential);
    let Some(used) = &*credential else { return };
    match broker.metadata.image().credentials().validity(used, broker.runtime.credential_time()) {
        Validity::Current => activity.set_old_password(false),
        Validity::Old => activity.set_old_password(true),
        Validity::Ended => {
            login.is_revoked.store(true, Ordering::Release);
            login.revoked.notify_one();
        }
    }
}

/// Checks the connections of this node, until its metadata stops.
pub async fn run(broker: Arc<Broker>) {
    let mut images = broker.metadata.subscribe();
    loop {
        let image = broker.metadata.image();
        broker.connections.all_open().iter().for_each(|connection| check(&broker, connection));
        let (rights, credentials) = (image.rights(), image.credentials());
        let ends_with_time = !credentials.old().is_empty() || !credentials.tokens().is_empty();
        drop(image);
        tokio::select! {
            biased;
            is_running = async { images.wait_for(|image| !rights.are_in(image)).await.is_ok() } => if !is_running {
                return;
            },
            () = broker.runtime.sleep(CHECK_INTERVAL), if ends_with_time => {}
        }
    }
}
