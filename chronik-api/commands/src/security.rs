//! The options with which commands encrypt their connections and log in. Variables and profiles have the same settings.

use crate::{password, properties};
use chronik_admin::tls::{TlsSettings, certificates, private_key};
use chronik_client::security::{BadSecurity, Kerberos, Login, Mechanism, Secret, Security, Tickets, Tls};
use chronik_core::text;
use clap::Args;
use serde::{Deserialize, Serialize};
use std::fs::File;
use std::path::{Path, PathBuf};

#[derive(Args, Clone, Debug, Default, Deserialize, Serialize)]
#[command(next_help_heading = "Security")]
#[serde(default, rename_all = "kebab-case")]
pub struct SecurityArgs {
    /// Log in as this user. Without --password-file, the terminal asks for the password [env: CHRONIK_USER]
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    /// File with the user's password. A line end at the end of the file does not belong to it [env: CHRONIK_PASSWORD_FILE]
    #[arg(long, value_name = "FILE")]
    pub password_file: Option<PathBuf>,
    /// How to log in: SCRAM-SHA-512, SCRAM-SHA-256, PLAIN, OAUTHBEARER, or GSSAPI for your Kerberos tickets; by default, the
    /// strongest that the listener offers for a password [env: CHRONIK_MECHANISM]
    #[arg(long, value_name = "NAME", value_parser = |name: &str| mechanism(name).map(|known| known.name().to_owned()))]
    pub mechanism: Option<String>,
    /// Log in with the token of an OAuth provider in this file [env: CHRONIK_TOKEN_FILE]
    #[arg(long, value_name = "FILE", conflicts_with = "user")]
    pub token_file: Option<PathBuf>,
    /// Log in with Kerberos, with a key from this keytab [env: CHRONIK_KEYTAB]
    #[arg(long, value_name = "FILE")]
    pub keytab: Option<PathBuf>,
    /// Log in with Kerberos as this principal; by default, that of your tickets, or the first in the keytab
    /// [env: CHRONIK_KERBEROS_PRINCIPAL]
    #[arg(long, value_name = "NAME")]
    pub kerberos_principal: Option<String>,
    /// Log in with Kerberos to brokers whose principals are NAME/HOST; by default, kafka [env: CHRONIK_KERBEROS_SERVICE]
    #[arg(long, value_name = "NAME")]
    pub kerberos_service: Option<String>,
    /// Use TLS, with the authorities that this system knows
    #[arg(long)]
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub tls: bool,
    /// Use TLS, and accept brokers whose certificate is signed by this authority (PEM) [env: CHRONIK_CA]
    #[arg(long, value_name = "FILE")]
    pub ca: Option<PathBuf>,
    /// Use TLS with this client certificate (PEM) [env: CHRONIK_CERT]
    #[arg(long, value_name = "FILE")]
    pub cert: Option<PathBuf>,
    /// The private key of the client certificate (PEM) [env: CHRONIK_KEY]
    #[arg(long, value_name = "FILE")]
    pub key: Option<PathBuf>,
    /// Take these settings and bootstrap.servers from a file for Kafka's tools or for librdkafka. Other options override them
    /// [env: CHRONIK_COMMAND_CONFIG]
    #[arg(long, value_name = "FILE")]
    pub command_config: Option<PathBuf>,
}

pub(crate) const COMMAND_CONFIG_VARIABLE: &str = "CHRONIK_COMMAND_CONFIG";

pub(crate) fn variable(name: &str) -> Option<String> {
    std::env::var_os(name).map(|value| value.to_string_lossy().into_owned())
}

pub(crate) fn mechanism(name: &str) -> Result<Mechanism, String> {
    let known = Mechanism::ALL.map(Mechanism::name).join(", ");
    Mechanism::by_name(name)
        .ok_or_else(|| format!("there is no mechanism {name}: the supported mechanisms are {known}"))
}

impl SecurityArgs {
    /// The variables. They are not read together with the options, since a profile ranks between the two.
    pub(crate) fn of_variables() -> Self {
        let path = |name| std::env::var_os(name).map(PathBuf::from);
        Self {
            user: variable("CHRONIK_USER"),
            password_file: path("CHRONIK_PASSWORD_FILE"),
            mechanism: variable("CHRONIK_MECHANISM"),
            token_file: path("CHRONIK_TOKEN_FILE"),
            keytab: path("CHRONIK_KEYTAB"),
            kerberos_principal: variable("CHRONIK_KERBEROS_PRINCIPAL"),
            kerberos_service: variable("CHRONIK_KERBEROS_SERVICE"),
            tls: false,
            ca: path("CHRONIK_CA"),
            cert: path("CHRONIK_CERT"),
            key: path("CHRONIK_KEY"),
            command_config: path(COMMAND_CONFIG_VARIABLE),
        }
    }

    /// These settings, and those of `other` that they lack. A user, a token and Kerberos replace each other.
    pub(crate) fn or(self, mut other: Self) -> Self {
        let (has_user, has_token) = (self.user.is_some(), self.token_file.is_some());
        if self.has_kerberos() {
            other = Self { user: None, token_file: None, mechanism: None, ..other };
        } else if has_user || has_token {
            other.mechanism.take_if(|name| is_gssapi(name));
            other = Self { keytab: None, kerberos_principal: None, kerberos_service: None, ..other };
        }
        Self {
            user: self.user.or(other.user.filter(|_| !has_token)),
            password_file: self.password_file.or(other.password_file),
            mechanism: self.mechanism.or(other.mechanism),
            token_file: self.token_file.or(other.token_file.filter(|_| !has_user)),
            keytab: self.keytab.or(other.keytab),
            kerberos_principal: self.kerberos_principal.or(other.kerberos_principal),
            kerberos_service: self.kerberos_service.or(other.kerberos_service),
            tls: self.tls || other.tls,
            ca: self.ca.or(other.ca),
            cert: self.cert.or(other.cert),
            key: self.key.or(other.key),
            command_config: self.command_config.or(other.command_config),
        }
    }

    /// Whether a setting asks for a login with Kerberos.
    pub(crate) fn has_kerberos(&self) -> bool {
        self.keytab.is_some()
            || self.kerberos_principal.is_some()
            || self.kerberos_service.is_some()
            || self.mechanism.as_deref().is_some_and(is_gssapi)
    }

    /// The settings of `--command-config` with the options for TLS, and the brokers that the file names.
    pub(crate) fn without_login(&self) -> Result<(Security, Option<String>), BadSecurity> {
        let file = self.command_config.as_deref().map(properties::read_with_brokers);
        let (mut security, brokers) = file.transpose()?.unwrap_or_default();
        security.tls = self.tls()?.or(security.tls);
        Ok((security, brokers))
    }

    fn tls(&self) -> Result<Option<Tls>, BadSecurity> {
        let identity = match (&self.cert, &self.key) {
            (Some(cert), Some(key)) => Some((read(cert, certificates)?, read(key, private_key)?)),
            (None, None) => None,
            _ => return Err(BadSecurity("a client certificate needs both --cert and --key".into())),
        };
        let authorities = self.ca.as_deref().map(|file| read(file, certificates)).transpose()?;
        let is_on = self.tls || authorities.is_some() || identity.is_some();
        is_on.then(|| TlsSettings { authorities, identity, checks_host: true }.build()).transpose()
    }

    /// The login of the options, or else `of_file`. `without_file` gives the password of a user if there is no file with it.
    pub(crate) fn login(
        &self,
        of_file: Option<Login>,
        without_file: impl FnOnce(&str) -> Result<Secret, BadSecurity>,
    ) -> Result<Option<Login>, BadSecurity> {
        if self.has_kerberos() {
            return self.kerberos(of_file).map(|login| Some(Login::Kerberos(login)));
        }
        match (&self.user, &self.token_file) {
            (None, token) => Ok(token.clone().map(Login::Token).or(of_file)),
            (Some(user), None) => Ok(Some(Login::Password {
                user: user.clone(),
                mechanism: self.mechanism.as_deref().map(mechanism).transpose().map_err(BadSecurity)?,
                password: self.password_file.as_deref().map_or_else(|| without_file(user), password::of_file)?,
                is_delegation_token: false,
            })),
            (Some(user), Some(file)) => Err(BadSecurity(format!(
                "both user {user} and the token in {} are set: choose one with --user or --token-file",
                file.display()
            ))),
        }
    }

    /// The file's Kerberos login, if it has one, with the changes of the options.
    fn kerberos(&self, of_file: Option<Login>) -> Result<Kerberos, BadSecurity> {
        if let Some(user) = &self.user {
            return Err(BadSecurity(format!(
                "both user {user} and Kerberos are set: --user is for passwords. Name a principal with --kerberos-principal"
            )));
        }
        if let Some(file) = &self.token_file {
            return Err(BadSecurity(format!("both the token in {} and Kerberos are set: choose one", file.display())));
        }
        if let Some(name) = self.mechanism.as_deref().filter(|name| !is_gssapi(name)) {
            return Err(BadSecurity(format!(
                "the mechanism is {name}, but Kerberos needs GSSAPI: leave out --mechanism"
            )));
        }
        let mut login = match of_file {
            Some(Login::Kerberos(login)) => login,
            _ => Kerberos::default(),
        };
        if let Some(keytab) = &self.keytab {
            login.identity.tickets = Tickets::Keytab(keytab.clone());
        }
        if let Some(principal) = &self.kerberos_principal {
            login.identity.principal = Some(principal.clone());
        }
        if let Some(service) = &self.kerberos_service {
            login.service.clone_from(service);
        }
        Ok(login)
    }
}

fn is_gssapi(name: &str) -> bool {
    Mechanism::by_name(name) == Some(Mechanism::Gssapi)
}

fn read<T>(file: &Path, parse: fn(&[u8], &str) -> Result<T, BadSecurity>) -> Result<T, BadSecurity> {
    text::check_not_pem(&file.to_string_lossy()).map_err(|why| BadSecurity(format!("a setting for TLS {why}")))?;
    let (content, name) = (File::open(file).and_then(text::read_file), file.display().to_string());
    parse(&content.map_err(|why| BadSecurity(format!("{name} cannot be read: {why}")))?, &name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_client::security::Identity;
    use clap::FromArgMatches;

    fn options(line: &str) -> SecurityArgs {
        let command = SecurityArgs::augment_args(clap::Command::new("test").no_binary_name(true));
        SecurityArgs::from_arg_matches(&command.try_get_matches_from(line.split_whitespace()).expect(line)).expect(line)
    }

    fn login(settings: &SecurityArgs, of_file: Option<Login>) -> Result<Option<Login>, String> {
        settings.login(of_file, |_| Ok(Secret::new(""))).map_err(|why| why.0)
    }

    fn kerberos(principal: Option<&str>, keytab: Option<&str>, service: &str) -> Option<Login> {
        let tickets = keytab.map_or(Tickets::OfUser, |path| Tickets::Keytab(path.into()));
        let identity = Identity { principal: principal.map(str::to_owned), tickets };
        Some(Login::Kerberos(Kerberos { identity, service: service.into() }))
    }

    #[test]
    fn each_option_for_kerberos_selects_it_and_changes_the_login_of_a_file() {
        for (line, alone, over_file) in [
            ("--mechanism gssapi", kerberos(None, None, "kafka"), kerberos(Some("f"), Some("f"), "f")),
            ("--keytab k", kerberos(None, Some("k"), "kafka"), kerberos(Some("f"), Some("k"), "f")),
            ("--kerberos-principal p", kerberos(Some("p"), None, "kafka"), kerberos(Some("p"), Some("f"), "f")),
            ("--kerberos-service s", kerberos(None, None, "s"), kerberos(Some("f"), Some("f"), "s")),
        ] {
            assert_eq!(login(&options(line), Some(Login::Token("t".into()))), Ok(alone), "{line}");
            assert_eq!(login(&options(line), kerberos(Some("f"), Some("f"), "f")), Ok(over_file), "{line}");
        }
    }

    #[test]
    fn kerberos_replaces_other_logins_of_a_lower_rank_and_conflicts_at_the_same() {
        let chosen = |first: &str, second: &str| login(&options(first).or(options(second)), None);
        for other in ["--user a --mechanism PLAIN", "--user a", "--token-file t"] {
            assert_eq!(chosen("--keytab k", other), Ok(kerberos(None, Some("k"), "kafka")), "{other}");
            assert_eq!(chosen(other, "--keytab k --mechanism GSSAPI"), chosen(other, ""), "{other}");
            assert!(chosen(&format!("--keytab k {other}"), "").is_err_and(|why| why.contains("both")), "{other}");
        }
        assert!(chosen("--keytab k --mechanism PLAIN", "").is_err_and(|why| why.contains("needs GSSAPI")));
    }
}
