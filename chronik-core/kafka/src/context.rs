//! The context of a request: its connection and its client.

use crate::answer::Effect;
use crate::authentication::revocation::Login;
use crate::connections::Activity;
use crate::last_topic::LastTopic;
use crate::quotas::ConnectionQuotas;
use crate::redirects::Redirects;
use crate::shares::sessions::ConnectionGuard;
use chronik_cluster::remote::reads::Reader;
use chronik_cluster::sasl::user_connections::{TooManyOfUser, UserConnections, UserSlot};
use chronik_config::Listener;
use chronik_core::security::Principal;
use chronik_proto_kafka::Str;
use chronik_replicas::partitions::ack_latency::AckSampleSlot;
use chronik_runtime::identity::Identity;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};

/// The name that the commands of all releases give their software.
const OWN_SOFTWARE: &str = "chronik-cli";

/// The number of a context whose requests have not come from a connection to this broker.
pub(super) const NO_CONNECTION: u64 = u64::MAX;

/// A running listener: its configuration and its advertised address.
#[derive(Clone, Debug)]
pub struct ListenerContext {
    pub config: Listener,
    pub advertised_host: String,
    pub advertised_port: u16,
}

/// The state of one connection.
#[derive(Debug)]
pub struct ConnectionContext {
    pub listener: Arc<ListenerContext>,
    pub peer: SocketAddr,
    /// The listener that a caller has used, if that is not one of Kafka.
    pub(super) callers_listener: Option<String>,
    /// The sequence number of the connection, which identifies it in logs. A newer connection has a higher one, on any listener.
    pub number: u64,
    /// The measurement of the request that is being dispatched.
    pub ack_sample: AckSampleSlot,
    /// The quotas of the client, and the pause that they impose.
    pub quotas: ConnectionQuotas,
    /// The last decision of the authorizer.
    pub last_topic: LastTopic,
    /// Ends the share sessions of this connection with it.
    pub share_sessions: OnceLock<ConnectionGuard>,
    pub(super) redirects: Mutex<Redirects>,
    pub(super) effect: Effect,
    /// Set at its first read of uploaded records.
    pub(super) cold_reader: OnceLock<Reader>,
    pub activity: Activity,
    pub(super) login: Login,
    is_own_command: AtomicBool,
    is_closed: AtomicBool,
    user_slot: OnceLock<UserSlot>,
}

impl ConnectionContext {
    pub fn new(listener: Arc<ListenerContext>, peer: SocketAddr, number: u64) -> Self {
        Self {
            listener,
            peer,
            callers_listener: None,
            number,
            ack_sample: AckSampleSlot::default(),
            quotas: ConnectionQuotas::default(),
            last_topic: LastTopic::default(),
            share_sessions: OnceLock::new(),
            redirects: Mutex::default(),
            effect: Effect::default(),
            cold_reader: OnceLock::new(),
            activity: Activity::begin(),
            login: Login::default(),
            is_own_command: AtomicBool::new(false),
            is_closed: AtomicBool::new(false),
            user_slot: OnceLock::new(),
        }
    }

    /// The listener as the audit log names it.
    pub(super) fn audited_listener(&self) -> &str {
        self.callers_listener.as_deref().unwrap_or(&self.listener.config.name)
    }

    /// Counts the connection for its user until it ends. The user never changes.
    pub fn count_user(&self, connections: &Arc<UserConnections>, user: &Principal) -> Result<(), TooManyOfUser> {
        if self.user_slot.get().is_none() {
            // Nothing else sets it at the same time, since clients authenticate one step after the other.
            let _ = self.user_slot.set(connections.enter(user)?);
        }
        Ok(())
    }

    /// Name and version of the client's software, if it has sent them (KIP-511). Long ones are cut.
    pub fn software(&self) -> Option<(String, String)> {
        self.activity.software()
    }

    pub fn set_software(&self, name: &str, version: &str) {
        self.activity.set_software(name, version);
        // It stays, because a mirror sends another name later on the same connection.
        self.is_own_command.fetch_or(name == OWN_SOFTWARE, Ordering::Relaxed);
    }

    /// Whether the client is a command of chronik, such as a mirror or a backup. The client says so itself, so it gives no rights.
    pub(crate) fn is_own_command(&self) -> bool {
        self.is_own_command.load(Ordering::Relaxed)
    }

    /// Records that the client takes no more responses.
    pub fn set_closed(&self) {
        self.is_closed.store(true, Ordering::Relaxed);
    }

    pub fn is_closed(&self) -> bool {
        self.is_closed.load(Ordering::Relaxed)
    }
}

/// The context of one request.
#[derive(Clone, Debug)]
pub struct RequestContext {
    pub connection: Arc<ConnectionContext>,
    /// The client, as the connection has authenticated it.
    pub identity: Arc<Identity>,
    pub client_id: Option<Str>,
    /// The name of the API, or the route of the admin endpoint.
    pub api: &'static str,
    pub api_key: i16,
    pub version: i16,
}

impl RequestContext {
    /// The client's id and address, as groups show them.
    pub fn client(&self) -> (String, String) {
        (self.client_id.as_deref().unwrap_or_default().to_owned(), format!("/{}", self.connection.peer.ip()))
    }
}
