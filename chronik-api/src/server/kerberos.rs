//! Gives the listeners with GSSAPI their keytabs and the node's replay cache, through MIT's library.
//!
//! The library reads the keytab at each login, so a new one needs no restart.
//!
//! **Invariant:** only the node's own [`probes`] make it hand over its partitions. Anybody can send a ticket, so refused ones
//! are only reported. So is a lack of descriptors or memory.

mod replay_cache;

pub use replay_cache::{ReplayCache, open_existing};

use super::ServeError;
use crate::config::{Config, Gssapi, Listener, SaslMechanism};
use chronik_cluster::sasl::gssapi::{Accepted, Kerberos, SessionKey, TicketError, Tickets};
use chronik_core::metadata::demotion_reasons::DemotionReason;
use chronik_core::outlier::Episode;
use chronik_gssapi::{Acceptor, ClaimedKey, ErrorKind};
use chronik_kafka::broker::Broker;
use chronik_node::certificates::{Probe, ProbeFailure, version_of};
use chronik_web::observed::Observed;
use chronik_web::observed::lacking_keys::{self, LackingKeys};
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often a node looks at the results of its probes and logins.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// A key of the configuration that cannot be used.
#[derive(Debug)]
pub struct Unusable {
    pub key: String,
    /// It continues a sentence that begins with the key.
    pub what: String,
}

impl From<Unusable> for ServeError {
    fn from(Unusable { key, what }: Unusable) -> Self {
        Self::Kerberos(format!("{key} {what}"))
    }
}

/// What a node remembers of the logins on all its listeners.
#[derive(Default)]
pub struct Logins {
    pub cache: ReplayCache,
    pub(crate) lacking_keys: Arc<LackingKeys>,
}

/// The files and the service of one listener.
struct Keytab {
    path: PathBuf,
    service: String,
    /// The host that the listener advertises.
    host: String,
    cache_path: PathBuf,
    logins: Arc<Logins>,
}

/// Why there is no acceptor. It names the file.
fn explain(keytab: &Path, why: &chronik_gssapi::Error) -> String {
    match why.kind() {
        ErrorKind::Keytab => why.to_string(),
        _ => format!("the keytab {} cannot be used: {why}", keytab.display()),
    }
}

impl Keytab {
    /// Fails unless the keytab can be read and has a key of the service.
    fn acceptor(&self) -> Result<Acceptor, String> {
        Acceptor::new(&self.path, &self.service, &self.cache_path).map_err(|why| explain(&self.path, &why))
    }
}

impl Tickets for Keytab {
    fn accept(&self, token: &[u8]) -> Result<Accepted, TicketError> {
        let Logins { cache, lacking_keys } = &*self.logins;
        // Before the keytab is read, so that a change during this login counts as a later one.
        let file = version_of(&self.path);
        // The file may be absent for a moment while it is replaced.
        let mut acceptor = self.acceptor().map_err(TicketError::NotNow)?;
        let checked = cache.guard(&self.cache_path, || acceptor.step(token)).map_err(|why| {
            TicketError::NotNow(format!("the replay cache {} cannot be used: {why}", self.cache_path.display()))
        })?;
        match (&checked, ClaimedKey::of(token).filter(|claimed| claimed.service == self.service)) {
            (Ok(_), Some(claimed)) => lacking_keys.accepted(&self.path, &claimed),
            (Err(why), Some(claimed)) if why.kind() == ErrorKind::NoKey => {
                if let Some(key) = lacking_keys::lacking(&self.path, acceptor.keys(), &self.host, &claimed) {
                    lacking_keys.refused(&self.path, file, key, Instant::now());
                }
            }
            _ => {}
        }
        let step = checked.map_err(ticket_error)?;
        // An ordinary ticket needs one step.
        let Some(principal) = acceptor.client().map(str::to_owned) else {
            return Err(TicketError::Refused("the client's first token is no ordinary ticket".into()));
        };
        let is_anonymous = acceptor.is_anonymous();
        Ok(Accepted { principal, is_anonymous, proof: step.token, key: Box::new(Established(acceptor)) })
    }
}

struct Established(Acceptor);

impl SessionKey for Established {
    fn wrap(&mut self, message: &[u8]) -> Result<Vec<u8>, TicketError> {
        self.0.wrap(message).map_err(ticket_error)
    }

    fn unwrap(&mut self, token: &[u8]) -> Result<Vec<u8>, TicketError> {
        self.0.unwrap(token).map_err(ticket_error)
    }
}

fn ticket_error(why: chronik_gssapi::Error) -> TicketError {
    match why.kind() {
        ErrorKind::Replay | ErrorKind::NotYetValid | ErrorKind::ReplayCache => TicketError::NotNow(why.to_string()),
        _ if why.is_shortage() => TicketError::NotNow(why.to_string()),
        _ => TicketError::Refused(why.to_string()),
    }
}

/// The listeners with GSSAPI, each with its section of the configuration.
pub fn listeners(config: &Config) -> Vec<(String, Listener)> {
    let mut listeners = config.listeners_with_sections();
    listeners.retain(|(_, listener)| listener.sasl.has(SaslMechanism::Gssapi));
    listeners
}

/// The full name of a key in a listener's `sasl`. The external listener has the settings of the first one.
pub fn sasl_key(section: &str, key: &str) -> String {
    format!("{}.sasl.{key}", section.strip_suffix(".external").unwrap_or(section))
}

/// Loads the library, and checks the keytab of a listener. It writes nothing.
pub fn load(config: &Config, section: &str, gssapi: &Gssapi, logins: &Arc<Logins>) -> Result<Kerberos, Unusable> {
    let unusable = |key: &str, what: String| Unusable { key: sasl_key(section, key), what };
    chronik_gssapi::load()
        .map_err(|why| unusable("mechanisms", format!("has \"GSSAPI\", which cannot be used: {why}")))?;
    let missing = |key: &str| unusable(key, "is missing".into());
    let listener = config.listeners_with_sections().into_iter().find(|(at, _)| at == section);
    let keytab = Keytab {
        path: gssapi.keytab.clone().ok_or_else(|| missing("gssapi.keytab"))?,
        service: gssapi.service.clone(),
        cache_path: config.replay_cache(gssapi).ok_or_else(|| missing("gssapi.replay_cache"))?,
        host: listener.map(|(_, it)| it.advertise.map_or(it.listen.host, |to| to.host)).unwrap_or_default(),
        logins: logins.clone(),
    };
    keytab.acceptor().map_err(|why| unusable("gssapi.keytab", format!("cannot be used: {why}")))?;
    let rules = gssapi.principal_to_local_rules.clone();
    let default_realm = match chronik_gssapi::default_realm() {
        Ok(realm) => Some(realm),
        Err(why) if rules.needs_default_realm() => {
            let what = format!(
                "has DEFAULT, which needs a default realm: {why}. Set default_realm in krb5.conf, or write rules that name \
                 the realm"
            );
            return Err(unusable("gssapi.principal_to_local_rules", what));
        }
        Err(_) => None,
    };
    Ok(Kerberos { tickets: Arc::new(keytab), rules, default_realm })
}

/// Loads all listeners with GSSAPI, by their names. Without one, the library is not loaded.
pub fn load_all(config: &Config, logins: &Arc<Logins>) -> Result<BTreeMap<String, Kerberos>, Unusable> {
    let mut loaded = BTreeMap::new();
    for (section, listener) in listeners(config) {
        loaded.insert(listener.name, load(config, &section, &listener.sasl.gssapi, logins)?);
    }
    Ok(loaded)
}

/// Creates the node's replay cache, if a listener has GSSAPI. The data directory must be locked and checked before.
pub fn create_replay_cache(config: &Config, cache: &ReplayCache) -> Result<(), Unusable> {
    // All listeners have the same file.
    let Some((section, listener)) = listeners(config).into_iter().next() else { return Ok(()) };
    let Some(path) = config.replay_cache(&listener.sasl.gssapi) else { return Ok(()) };
    cache.create(&path).map_err(|why| unusable_cache(&section, &path, &why))
}

/// The checks of the keytabs and of the replay cache, which a running node repeats.
pub fn probes(config: &Config, logins: &Arc<Logins>) -> Vec<Probe> {
    // The external listener has the same key as the first one, and all listeners have the same cache.
    let mut keytabs = BTreeMap::new();
    let mut cache_path = None;
    for (section, listener) in listeners(config) {
        let gssapi = listener.sasl.gssapi;
        cache_path = config.replay_cache(&gssapi);
        if let Some(path) = gssapi.keytab {
            keytabs.insert(sasl_key(&section, "gssapi.keytab"), (path, gssapi.service));
        }
    }
    let Some(cache_path) = cache_path else { return Vec::new() };
    let mut probes: Vec<Probe> = Vec::new();
    for (key, (path, service)) in keytabs {
        let cache_path = cache_path.clone();
        let lacking_keys = logins.lacking_keys.clone();
        probes.push(Box::new(move || {
            lacking_keys.review(&path, version_of(&path), Instant::now());
            Acceptor::new(&path, &service, &cache_path).map(drop).map_err(|why| ProbeFailure {
                what: format!("Kerberos logins fail: {key} cannot be used: {}", explain(&path, &why)),
                is_shortage: why.is_shortage(),
            })
        }));
    }
    let logins = logins.clone();
    probes.push(Box::new(move || {
        logins.cache.check(&cache_path).map_err(|why| ProbeFailure {
            what: format!("Kerberos logins fail: the replay cache {} cannot be used: {why}", cache_path.display()),
            is_shortage: chronik_gssapi::is_shortage(&why),
        })
    }));
    probes
}

/// Counts the lacking keys, and reports a demotion reason while the probes keep failing. Runs forever.
pub async fn watch(broker: Arc<Broker>, observed: Arc<Observed>) {
    // The probes have been repeated already.
    let mut episode = Episode::new(Duration::ZERO);
    loop {
        broker.metrics.lacking_keys.set(observed.lacking_keys.all().len() as i64);
        if let Some(cluster) = &broker.cluster {
            let fault = observed.lasting_login_fault();
            cluster.demotion_reasons.observe(
                DemotionReason::Kerberos,
                &mut episode,
                broker.runtime.monotonic(),
                fault.clone(),
            );
            // The cause may have changed, and a run that has panicked may have left the demotion reason set.
            if fault.is_some() || !episode.is_on() {
                cluster.demotion_reasons.set(DemotionReason::Kerberos, fault);
            }
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

pub fn unusable_cache(section: &str, path: &Path, why: &io::Error) -> Unusable {
    let what = format!(
        "cannot be used: {}: {why}. Name a new file, in a directory that only this broker can write",
        path.display()
    );
    Unusable { key: sasl_key(section, "gssapi.replay_cache"), what }
}
