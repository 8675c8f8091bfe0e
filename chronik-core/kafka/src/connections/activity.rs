//! What one connection has done, and what its client has said about itself.

use super::software::{Counted, SoftwareCounts};
use chronik_runtime::identity::{AuthenticationMethod, Identity};
use chronik_runtime::lock;
use chronik_wire::operations::connections::{Row, TEXT_BYTES_MAX, shown, shown_reason};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

/// A character more than a list shows, so that the list marks a text that was cut.
const STORED_BYTES_MAX: usize = TEXT_BYTES_MAX + 4;

/// The counters and the texts of a connection.
#[derive(Debug)]
pub struct Activity {
    opened: Instant,
    /// Since `opened`.
    last_traffic_ms: AtomicU64,
    requests: AtomicU64,
    received_bytes: AtomicU64,
    sent_bytes: AtomicU64,
    /// No other connection takes this lock. A list holds it while it copies the texts.
    texts: Mutex<Texts>,
}

#[derive(Debug, Default)]
struct Texts {
    client_id: String,
    software: Option<(String, String)>,
    /// Set while the connection is in the table.
    counted: Option<Counted>,
    login: Option<Login>,
    /// It is shown only after the close, since the client has not proved the user in it.
    refusal: Option<Box<Refusal>>,
}

#[derive(Debug)]
struct Login {
    user: Arc<str>,
    mechanism: &'static str,
    has_old_password: bool,
}

/// A failed authentication. Its texts are escaped and cut.
#[derive(Debug)]
pub(super) struct Refusal {
    pub user: Option<String>,
    pub mechanism: Option<String>,
    pub reason: String,
}

fn cut(text: &str) -> &str {
    &text[..text.floor_char_boundary(STORED_BYTES_MAX)]
}

fn shown_unless_empty(text: &str) -> Option<String> {
    (!text.is_empty()).then(|| shown(text))
}

pub(super) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

impl Activity {
    pub(crate) fn begin() -> Self {
        Self {
            opened: Instant::now(),
            last_traffic_ms: AtomicU64::new(0),
            requests: AtomicU64::new(0),
            received_bytes: AtomicU64::new(0),
            sent_bytes: AtomicU64::new(0),
            texts: Mutex::default(),
        }
    }

    /// Counts a request. It allocates only for a client id that is longer than all earlier ones.
    pub(crate) fn count_request(&self, client_id: &str) {
        self.requests.fetch_add(1, Ordering::Relaxed);
        let client_id = cut(client_id);
        let mut texts = lock(&self.texts);
        if texts.client_id != client_id {
            texts.client_id.clear();
            texts.client_id.push_str(client_id);
        }
    }

    pub(crate) fn count_received(&self, bytes: u64, now: Instant) {
        self.received_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.record_traffic(now);
    }

    pub(crate) fn count_sent(&self, bytes: u64, now: Instant) {
        self.sent_bytes.fetch_add(bytes, Ordering::Relaxed);
        self.record_traffic(now);
    }

    fn record_traffic(&self, now: Instant) {
        self.last_traffic_ms.store(millis(now.saturating_duration_since(self.opened)), Ordering::Relaxed);
    }

    pub(crate) fn software(&self) -> Option<(String, String)> {
        lock(&self.texts).software.clone()
    }

    pub(crate) fn set_software(&self, name: &str, version: &str) {
        let software = Some((cut(name).to_owned(), cut(version).to_owned()));
        let mut texts = lock(&self.texts);
        if texts.software != software {
            if let Some(counted) = &mut texts.counted {
                counted.change(software.as_ref());
            }
            texts.software = software;
        }
    }

    pub(super) fn count_in(&self, counts: &Arc<SoftwareCounts>, listener: &str) {
        let mut texts = lock(&self.texts);
        texts.counted = Some(counts.add(listener, texts.software.as_ref()));
    }

    pub(super) fn stop_counting(&self) {
        lock(&self.texts).counted = None;
    }

    /// Stores who the client has proved to be. `sasl` is the name of its SASL mechanism, if it uses one.
    pub fn set_login(&self, identity: &Identity, sasl: Option<&'static str>, has_old_password: bool) {
        // A delegation token is sent with SCRAM, but is not the password of its owner.
        let sasl = sasl.filter(|_| identity.method != AuthenticationMethod::DelegationToken);
        let mechanism = sasl.unwrap_or(identity.method.name());
        let mut texts = lock(&self.texts);
        texts.login = Some(Login { user: identity.principal.name.clone(), mechanism, has_old_password });
        texts.refusal = None;
    }

    /// Stores whether the client's password has become the old one of a rotation.
    pub(crate) fn set_old_password(&self, is_old: bool) {
        if let Some(login) = &mut lock(&self.texts).login {
            login.has_old_password = is_old;
        }
    }

    /// Stores why the client is refused. `user` and `mechanism` are what it has asked for, or empty.
    pub fn set_refusal(&self, user: &str, mechanism: &str, reason: &str) {
        let refusal = Refusal {
            user: shown_unless_empty(user),
            mechanism: shown_unless_empty(mechanism),
            reason: shown_reason(reason),
        };
        lock(&self.texts).refusal = Some(Box::new(refusal));
    }

    pub(super) fn take_refusal(&self) -> Option<Refusal> {
        lock(&self.texts).refusal.take().map(|refusal| *refusal)
    }

    /// The fields of a row that this knows.
    pub(super) fn row(&self, now: Instant) -> Row {
        let age_ms = millis(now.saturating_duration_since(self.opened));
        let texts = lock(&self.texts);
        let login = texts.login.as_ref();
        Row {
            user: login.map(|login| shown(&login.user)),
            mechanism: login.map(|login| login.mechanism.to_owned()),
            has_old_password: login.is_some_and(|login| login.has_old_password),
            client_id: shown_unless_empty(&texts.client_id),
            software: texts.software.as_ref().map(|(name, _)| shown(name)),
            version: texts.software.as_ref().map(|(_, version)| shown(version)),
            connections: 1,
            age_ms,
            idle_ms: age_ms.saturating_sub(self.last_traffic_ms.load(Ordering::Relaxed)),
            requests: self.requests.load(Ordering::Relaxed),
            received_bytes: self.received_bytes.load(Ordering::Relaxed),
            sent_bytes: self.sent_bytes.load(Ordering::Relaxed),
            ..Row::default()
        }
    }
}
