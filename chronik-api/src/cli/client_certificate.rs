//! `chronik config check --client-certificate`: whether each listener would accept a client's certificate, and as which user.
//!
//! It asks the verifier that handshakes use. Only the proof of the private key is left out.

use crate::config::{self, Config, Sources};
use chronik_admin::failure::Failure;
use chronik_link::tls::files;
use chronik_node::tls::credentials::ServerCredentials;
use chronik_web::admin;
use rustls::pki_types::CertificateDer;
use serde_json::{Value, json};
use std::fmt;
use std::path::{Path, PathBuf};

/// A certificate, followed by its intermediate certificates.
pub(super) struct ClientCertificate {
    path: PathBuf,
    chain: Vec<CertificateDer<'static>>,
}

/// What each listener would do with a certificate.
pub(super) struct Verdicts {
    path: PathBuf,
    listeners: Vec<(String, Verdict)>,
}

enum Verdict {
    /// With `needs_login`, the login determines the user.
    Accepted {
        user: String,
        needs_login: bool,
        /// The user is in `authorization.super_users`, and no login replaces it.
        is_super_user: bool,
    },
    Refused(String),
    NotRequested,
}

impl ClientCertificate {
    pub(super) fn read(path: &Path) -> Result<Self, Failure> {
        let chain = files::certificates(path)
            .map_err(|why| Failure::usage(format!("{why}. --client-certificate takes a certificate in PEM format")))?;
        chronik_admin::tls::warn_of_skipped(path);
        Ok(Self { path: path.into(), chain })
    }

    /// It leaves out listeners whose configuration is wrong, which `config check` reports.
    pub(super) fn judge(self, sources: &Sources) -> Verdicts {
        let listeners = config::load(sources).map(|loaded| self.verdicts(&loaded.config)).unwrap_or_default();
        Verdicts { path: self.path, listeners }
    }

    fn verdicts(&self, config: &Config) -> Vec<(String, Verdict)> {
        let mut verdicts = Vec::new();
        for (section, listener) in config.listeners_with_sections() {
            if let Ok(credentials) = ServerCredentials::load(&listener.tls, &section, &listener.name) {
                verdicts.push((listener.name.clone(), self.verdict(config, credentials, listener.sasl.is_on())));
            }
        }
        for (section, listener) in [("registry", config.registry_listener()), ("http", config.http_listener())] {
            if let Some(listener) = listener
                && let Ok(credentials) = ServerCredentials::load(&listener.tls, section, &listener.name)
            {
                verdicts.push((section.to_owned(), self.verdict(config, credentials, listener.sasl.is_on())));
            }
        }
        if config.admin.enabled
            && let Ok(credentials) = admin::credentials(&config.admin)
        {
            verdicts.push(("admin".to_owned(), self.verdict(config, credentials, false)));
        }
        verdicts
    }

    fn verdict(&self, config: &Config, credentials: Option<ServerCredentials>, needs_login: bool) -> Verdict {
        match credentials.and_then(|credentials| credentials.judge(&self.chain)) {
            Some(Ok(identity)) => {
                let is_super_user = !needs_login && config.authorization.super_users.0.contains(&identity.principal);
                Verdict::Accepted { user: identity.principal.to_string(), needs_login, is_super_user }
            }
            Some(Err(why)) => Verdict::Refused(why.to_string()),
            None => Verdict::NotRequested,
        }
    }
}

impl Verdicts {
    fn is_accepted(&self) -> bool {
        self.listeners.iter().any(|(_, verdict)| matches!(verdict, Verdict::Accepted { .. }))
    }

    /// Fails if no listener accepts the certificate.
    pub(super) fn result(&self) -> Result<(), Failure> {
        if self.is_accepted() {
            return Ok(());
        }
        Err(Failure::failed(format!("no listener accepts the certificate in {}", self.path.display())))
    }

    pub(super) fn json(&self) -> Value {
        let shown = |(listener, verdict): &(String, Verdict)| match verdict {
            Verdict::Accepted { user, needs_login, is_super_user } => {
                json!({
                    "listener": listener,
                    "result": "accepted",
                    "user": user,
                    "needs_login": needs_login,
                    "super_user": is_super_user,
                })
            }
            Verdict::Refused(why) => json!({ "listener": listener, "result": "refused", "reason": why }),
            Verdict::NotRequested => json!({ "listener": listener, "result": "not_requested" }),
        };
        let listeners: Vec<Value> = self.listeners.iter().map(shown).collect();
        json!({ "accepted": self.is_accepted(), "listeners": listeners })
    }
}

/// One line for each listener.
impl fmt::Display for Verdicts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let path = self.path.display();
        for (listener, verdict) in &self.listeners {
            match verdict {
                Verdict::Accepted { user, needs_login: false, is_super_user } => {
                    let rights = if *is_super_user { ", a super user who may do everything" } else { "" };
                    // Whoever made the certificate chose the name.
                    writeln!(f, "Listener {listener} accepts {path} as {}{rights}", chronik_wire::printable(user))?;
                }
                Verdict::Accepted { needs_login: true, .. } => {
                    writeln!(
                        f,
                        "Listener {listener} accepts {path}. The client must also log in, which determines its user."
                    )?;
                }
                Verdict::Refused(why) => writeln!(f, "Listener {listener} refuses a client with {path}: {why}")?,
                Verdict::NotRequested => writeln!(f, "Listener {listener} does not ask for certificates.")?,
            }
        }
        Ok(())
    }
}
