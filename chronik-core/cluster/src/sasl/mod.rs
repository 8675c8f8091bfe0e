//! Authentication of clients with SASL. `chronik_kafka::authentication` serves its requests.
//!
//! - [`exchange`]: the tokens of each mechanism. [`plain`], [`scram`], [`bearer`], `gssapi`: their messages and
//!   computations.
//! - [`derived`]: what depends on the cluster's secret, such as the answers for unknown users.
//! - [`failures`], [`login_throttle`], [`unauthenticated`]: limits for clients that have not authenticated. [`user_connections`]: for those that
//!   have.
//!
//! Users and delegation tokens are part of the metadata ([`chronik_core::metadata::credentials`]).

pub mod bearer;
pub mod derived;
pub mod exchange;
pub mod failures;
pub mod gssapi;
pub mod login_throttle;
pub mod plain;
pub mod unauthenticated;
pub mod user_connections;

pub use chronik_wire::scram;

use bearer::token::TokenRules;
use bearer::{KeysOwner, TokenValidator};
use chronik_config::{Config, OAuthBearer, SaslMechanism};
use chronik_core::metadata::{ClusterSecret, Image};
use chronik_core::security::{ScramCredential, ScramMechanism};
use chronik_replicas::metadata::MetadataLog;
use chronik_runtime::{Runtime, lock};
use gssapi::Kerberos;
use login_throttle::LoginThrottle;
use ring::hmac;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, OnceLock};
use tokio::sync::Semaphore;
use unauthenticated::UnauthenticatedConnections;
use user_connections::UserConnections;

/// The maximum number of remembered passwords. If there are more, all are forgotten and hashed again.
const VERIFIED_MAX: usize = 10_000;

/// Questions to the controller about unknown sessions, at the same time. Anybody can invent a cookie that causes one.
const SESSION_QUESTIONS_MAX: usize = 4;

/// The keyed hash of a password.
type Digest = [u8; 32];

/// A listener that needs keys for OAUTHBEARER. They are published with `owner`.
pub struct KeysWanted {
    pub listener: String,
    pub settings: OAuthBearer,
    pub owner: KeysOwner,
}

/// What all connections of a broker share for authentication.
pub struct Authentication {
    runtime: Runtime,
    metadata: MetadataLog,
    pub unauthenticated_connections: Arc<UnauthenticatedConnections>,
    pub user_connections: Arc<UserConnections>,
    accepts_delegation_tokens: bool,
    /// The node has single sign-on, so no other login may have one of its names.
    reserves_sso_names: bool,
    /// Random, generated at the first use.
    own_secret: OnceLock<ClusterSecret>,
    /// Bounds the threads that hash passwords, so that attempts to log in leave processors for requests.
    hashing: Arc<Semaphore>,
    /// Bounds the threads that check Kerberos tickets. They can wait for a disk, which must not delay passwords.
    ticket_checks: Arc<Semaphore>,
    /// By the name of the listener.
    kerberos: OnceLock<BTreeMap<String, Kerberos>>,
    /// Limits wrong passwords.
    pub login_throttle: LoginThrottle,
    pub session_questions: Semaphore,
    /// Digests of verified passwords. Further logins with them need no slow hash.
    verified: Mutex<BTreeSet<Digest>>,
    /// By the name of the listener.
    validators: BTreeMap<String, TokenValidator>,
    keys_wanted: Mutex<Vec<KeysWanted>>,
}

fn rules(settings: &OAuthBearer) -> TokenRules {
    TokenRules {
        issuer: settings.issuer.clone().unwrap_or_default(),
        audience: settings.audience.0.clone(),
        scopes: settings.scope.0.clone(),
        scope_claim: settings.scope_claim.clone(),
        user_claim: settings.user_claim.clone(),
        clock_skew: settings.clock_skew_ms.duration(),
    }
}

impl Authentication {
    pub fn new(config: &Config, runtime: Runtime, metadata: MetadataLog) -> Arc<Self> {
        let limits = &config.limits;
        let (count_max, within) = (limits.unauthenticated_connections as usize, limits.authentication_ms.duration());
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let mut validators = BTreeMap::new();
        let mut keys_wanted = Vec::new();
        for listener in config.listeners() {
            if listener.sasl.mechanisms.0.contains(&SaslMechanism::OAuthBearer) {
                let settings = listener.sasl.oauthbearer;
                let (validator, owner) = bearer::validator(rules(&settings));
                validators.insert(listener.name.clone(), validator);
                keys_wanted.push(KeysWanted { listener: listener.name, settings, owner });
            }
        }
        Arc::new(Self {
            metadata,
            unauthenticated_connections: UnauthenticatedConnections::new(runtime.clone(), count_max, within),
            user_connections: UserConnections::new(limits.connections_per_user as usize),
            accepts_delegation_tokens: config.delegation_tokens.enabled,
            reserves_sso_names: config.console.sso.is_on(),
            own_secret: OnceLock::new(),
            hashing: Arc::new(Semaphore::new((processors / 2).max(1))),
            ticket_checks: Arc::new(Semaphore::new((processors / 2).max(2))),
            kerberos: OnceLock::new(),
            // The other half is left for clients that need not wait.
            login_throttle: LoginThrottle::new(runtime.clone(), (count_max / 2).max(1)),
            session_questions: Semaphore::new(SESSION_QUESTIONS_MAX),
            verified: Mutex::default(),
            validators,
            keys_wanted: Mutex::new(keys_wanted),
            runtime,
        })
    }

    /// The listeners that need keys. Only the first call returns them.
    pub fn take_keys_wanted(&self) -> Vec<KeysWanted> {
        std::mem::take(&mut *lock(&self.keys_wanted))
    }

    /// Checks the tokens of OAuth providers on a listener that accepts them.
    pub fn validator(&self, listener: &str) -> Option<&TokenValidator> {
        self.validators.get(listener)
    }

    /// Gives the listeners with GSSAPI what they need, by their names. Only the first call has an effect.
    pub fn accept_tickets(&self, listeners: BTreeMap<String, Kerberos>) {
        self.kerberos.get_or_init(|| listeners);
    }

    pub fn kerberos(&self, listener: &str) -> Option<&Kerberos> {
        self.kerberos.get()?.get(listener)
    }

    fn own_secret(&self) -> &ClusterSecret {
        self.own_secret.get_or_init(|| self.runtime.cluster_secret())
    }

    /// The cluster's secret. It is created with the first user or token; before, a random one is used.
    fn secret<'a>(&'a self, image: &'a Image) -> &'a ClusterSecret {
        image.credentials().secret().unwrap_or_else(|| self.own_secret())
    }

    /// Runs a computation that takes milliseconds, outside of the threads that serve requests.
    async fn hash<T: Send + 'static>(&self, job: impl FnOnce() -> T + Send + 'static) -> T {
        // The semaphore is never closed.
        let permit = self.hashing.clone().acquire_owned().await;
        self.runtime
            .blocking(move || {
                let result = job();
                drop(permit);
                result
            })
            .await
    }

    /// The position of the credential that the password belongs to.
    async fn find_password(
        &self,
        mechanism: ScramMechanism,
        stored: Vec<ScramCredential>,
        password: &str,
    ) -> Option<usize> {
        let digests: Vec<Digest> = stored.iter().map(|one| self.digest(one, password)).collect();
        if let Some(known) = digests.iter().position(|digest| self.is_verified(digest)) {
            return Some(known);
        }
        let password = password.as_bytes().to_vec();
        let is_right = move |one: &ScramCredential| scram::is_password(mechanism, one, &password);
        let found = self.hash(move || stored.iter().position(is_right)).await?;
        self.set_verified(digests[found]);
        Some(found)
    }

    fn digest(&self, credential: &ScramCredential, password: &str) -> Digest {
        let mut context = hmac::Context::with_key(&hmac::Key::new(hmac::HMAC_SHA256, &self.own_secret().0));
        // The stored key belongs to one user and one password, and has a fixed size.
        context.update(&credential.stored_key);
        context.update(password.as_bytes());
        let mut digest = [0; 32];
        digest.copy_from_slice(context.sign().as_ref());
        digest
    }

    fn is_verified(&self, digest: &Digest) -> bool {
        lock(&self.verified).contains(digest)
    }

    fn set_verified(&self, digest: Digest) {
        let mut verified = lock(&self.verified);
        if verified.len() >= VERIFIED_MAX {
            verified.clear();
        }
        verified.insert(digest);
    }
}
