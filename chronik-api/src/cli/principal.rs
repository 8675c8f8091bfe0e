//! `chronik config check --principal`: which user a Kerberos principal becomes on each listener.
//!
//! It asks the rules that logins use. It needs neither a ticket nor the keytab.

use crate::config::{self, Config, SaslMechanism, Sources};
use chronik_admin::failure::Failure;
use chronik_core::security::Principal;
use chronik_wire::printable;
use serde_json::{Value, json};
use std::fmt;

/// What each listener with GSSAPI would do with a principal.
pub(super) struct Users {
    /// With its realm, if one is known.
    principal: String,
    listeners: Vec<(String, Verdict)>,
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Accepted {
        user: String,
        /// The user is in `authorization.super_users`.
        is_super_user: bool,
    },
    /// The text continues a sentence that begins with the principal.
    Refused(String),
}

impl Users {
    /// It has no listeners if the configuration cannot be read, which `config check` reports.
    pub(super) fn of(name: &str, sources: &Sources) -> Self {
        let config = config::load(sources).map(|loaded| loaded.config).unwrap_or_default();
        let default_realm = chronik_gssapi::default_realm().map_err(|why| why.to_string());
        Self::judge(name, &config, default_realm.as_deref().map_err(String::as_str))
    }

    /// A name without a realm is in the default realm, as for `kinit`.
    fn judge(name: &str, config: &Config, default_realm: Result<&str, &str>) -> Self {
        let principal = match default_realm {
            Ok(realm) if !name.contains('@') => format!("{name}@{realm}"),
            _ => name.to_owned(),
        };
        let mut listeners = Vec::new();
        for listener in config.listeners().into_iter().filter(|listener| listener.sasl.has(SaslMechanism::Gssapi)) {
            let rules = &listener.sasl.gssapi.principal_to_local_rules;
            let verdict = match (default_realm, rules.user_of(&principal, default_realm.ok())) {
                (Err(why), _) if rules.needs_default_realm() => {
                    Verdict::Refused(format!("needs the default realm for the rule DEFAULT: {why}"))
                }
                (_, Ok(user)) => {
                    let user = Principal::user(&user);
                    let is_super_user = config.authorization.super_users.0.contains(&user);
                    Verdict::Accepted { user: user.to_string(), is_super_user }
                }
                (_, Err(why)) => Verdict::Refused(why.to_string()),
            };
            listeners.push((listener.name, verdict));
        }
        Self { principal, listeners }
    }

    fn is_accepted(&self) -> bool {
        self.listeners.iter().any(|(_, verdict)| matches!(verdict, Verdict::Accepted { .. }))
    }

    /// Fails if no listener accepts the principal.
    pub(super) fn result(&self) -> Result<(), Failure> {
        if self.is_accepted() {
            return Ok(());
        }
        let remedy = match self.listeners[..] {
            [] => "none has \"GSSAPI\" in sasl.mechanisms. Name the broker's file with --config",
            _ => "check the name, or add a rule to sasl.gssapi.principal_to_local_rules",
        };
        Err(Failure::failed(format!("no listener accepts the principal {}: {remedy}", printable(&self.principal))))
    }

    pub(super) fn json(&self) -> Value {
        let shown = |(listener, verdict): &(String, Verdict)| match verdict {
            Verdict::Accepted { user, is_super_user } => {
                json!({ "listener": listener, "result": "accepted", "user": user, "super_user": is_super_user })
            }
            Verdict::Refused(why) => {
                json!({ "listener": listener, "result": "refused", "reason": format!("it {why}") })
            }
        };
        let listeners: Vec<Value> = self.listeners.iter().map(shown).collect();
        json!({ "name": self.principal, "accepted": self.is_accepted(), "listeners": listeners })
    }
}

/// One line for each listener.
impl fmt::Display for Users {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let principal = printable(&self.principal);
        for (listener, verdict) in &self.listeners {
            match verdict {
                Verdict::Accepted { user, is_super_user } => {
                    let rights = if *is_super_user { ", a super user who may do everything" } else { "" };
                    writeln!(f, "Listener {listener} accepts {principal} as {}{rights}", printable(user))?;
                }
                Verdict::Refused(why) => writeln!(f, "Listener {listener} refuses {principal}: it {why}")?,
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LISTENERS: &str = r"
        authorization = { enabled = true, super_users = ['User:admin'] }
        [[kafka.listeners]]
        name = 'home'
        listen = '127.0.0.1:1'
        sasl = { mechanisms = ['GSSAPI'], gssapi.keytab = '/k' }
        [[kafka.listeners]]
        name = 'corp'
        listen = '127.0.0.1:2'
        sasl.mechanisms = ['GSSAPI']
        sasl.gssapi = { keytab = '/k', principal_to_local_rules = ['RULE:[1:$1@$0](.*@CORP\.COM)s/@.*//L'] }
        [[kafka.listeners]]
        name = 'passwords'
        listen = '127.0.0.1:3'
        sasl.mechanisms = ['SCRAM-SHA-512']
    ";

    #[test]
    fn an_anonymous_principal_is_refused_as_at_a_login() {
        let config = config::load_text("file", LISTENERS, &Sources::default()).expect("valid").config;
        for realm in ["", "@HOME.TEST", "@WELLKNOWN:ANONYMOUS"] {
            let users = Users::judge(&format!("WELLKNOWN/ANONYMOUS{realm}"), &config, Ok("HOME.TEST"));
            let refused = |listener: &str| (listener.to_owned(), Verdict::Refused("is anonymous".into()));
            assert_eq!(users.listeners, ["home", "corp"].map(refused));
            assert!(users.result().is_err());
        }
    }

    #[test]
    fn each_listener_with_kerberos_applies_its_own_rules() {
        let config = config::load_text("file", LISTENERS, &Sources::default()).expect("valid").config;
        let judged = |name: &str| Users::judge(name, &config, Ok("HOME.TEST"));
        assert_eq!(
            judged("Admin@CORP.COM").to_string(),
            "Listener home refuses Admin@CORP.COM: it matches none of principal_to_local_rules\n\
             Listener corp accepts Admin@CORP.COM as User:admin, a super user who may do everything\n"
        );
        assert!(judged("app/host").to_string().starts_with("Listener home accepts app/host@HOME.TEST as User:app\n"));
        assert!(judged("app").result().is_ok() && judged("bob@OTHER.COM").result().is_err());
        assert!(Users::judge("app", &Config::default(), Ok("HOME.TEST")).result().is_err());

        let without_realm = Users::judge("app@CORP.COM", &config, Err("there is none")).json();
        assert_eq!(
            without_realm["listeners"][0]["reason"],
            "it needs the default realm for the rule DEFAULT: there is none"
        );
        assert_eq!(without_realm["listeners"][1]["user"], "User:app");
    }
}
