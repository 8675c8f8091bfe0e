//! The options with which commands encrypt their connections and log in. Variables and profiles have the same settings.

use crate::tls::{TlsSettings, certificates, private_key};
use crate::{password, properties};
use chronik_client::security::{BadSecurity, Login, Mechanism, Secret, Security, Tls};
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
    /// How to log in: SCRAM-SHA-512, SCRAM-SHA-256, PLAIN or OAUTHBEARER; by default, the strongest that the listener offers
    /// [env: CHRONIK_MECHANISM]
    #[arg(long, value_name = "NAME", value_parser = |name: &str| mechanism(name).map(|known| known.name().to_owned()))]
    pub mechanism: Option<String>,
    /// Log in with the token of an OAuth provider in this file [env: CHRONIK_TOKEN_FILE]
    #[arg(long, value_name = "FILE", conflicts_with = "user")]
    pub token_file: Option<PathBuf>,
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
            tls: false,
            ca: path("CHRONIK_CA"),
            cert: path("CHRONIK_CERT"),
            key: path("CHRONIK_KEY"),
            command_config: path(COMMAND_CONFIG_VARIABLE),
        }
    }

    /// These settings, and those of `other` that they lack. A user replaces a token, and the reverse.
    pub(crate) fn or(self, other: Self) -> Self {
        let (has_user, has_token) = (self.user.is_some(), self.token_file.is_some());
        Self {
            user: self.user.or(other.user.filter(|_| !has_token)),
            password_file: self.password_file.or(other.password_file),
            mechanism: self.mechanism.or(other.mechanism),
            token_file: self.token_file.or(other.token_file.filter(|_| !has_user)),
            tls: self.tls || other.tls,
            ca: self.ca.or(other.ca),
            cert: self.cert.or(other.cert),
            key: self.key.or(other.key),
            command_config: self.command_config.or(other.command_config),
        }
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

    /// The login of the options. `without_file` gives the password of a user if there is no file with it.
    pub(crate) fn login(
        &self,
        without_file: impl FnOnce(&str) -> Result<Secret, BadSecurity>,
    ) -> Result<Option<Login>, BadSecurity> {
        match (&self.user, &self.token_file) {
            (None, token) => Ok(token.clone().map(Login::Token)),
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
}

fn read<T>(file: &Path, parse: fn(&[u8], &str) -> Result<T, BadSecurity>) -> Result<T, BadSecurity> {
    let (content, name) = (File::open(file).and_then(text::read_file), file.display().to_string());
    parse(&content.map_err(|why| BadSecurity(format!("{name} cannot be read: {why}")))?, &name)
}
