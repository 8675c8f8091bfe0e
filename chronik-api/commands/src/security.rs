//! The options with which commands encrypt their connections and log in, and the brokers that a file of such settings names.

use super::output::Failure;
use crate::properties;
use crate::tls::{TlsSettings, certificates, private_key};
use chronik_client::security::{BadSecurity, Login, Mechanism, Security, password};
use clap::Args;
use std::path::{Path, PathBuf};

const COMMAND_CONFIG_VARIABLE: &str = "CHRONIK_COMMAND_CONFIG";
const BOOTSTRAP_VARIABLE: &str = "CHRONIK_BOOTSTRAP";

#[derive(Args, Clone, Debug, Default)]
#[command(next_help_heading = "Security")]
pub struct SecurityArgs {
    /// Log in as this user
    #[arg(long, value_name = "NAME", env = "CHRONIK_USER", requires = "password_file")]
    user: Option<String>,
    /// File with the user's password. A line end at the end of the file does not belong to it
    #[arg(long, value_name = "FILE", env = "CHRONIK_PASSWORD_FILE")]
    password_file: Option<PathBuf>,
    /// How to log in: SCRAM-SHA-512, SCRAM-SHA-256, PLAIN or OAUTHBEARER; by default, the strongest that the listener offers
    #[arg(long, value_name = "NAME", env = "CHRONIK_MECHANISM", value_parser = mechanism)]
    mechanism: Option<Mechanism>,
    /// Log in with the token of an OAuth provider in this file
    #[arg(long, value_name = "FILE", env = "CHRONIK_TOKEN_FILE", conflicts_with = "user")]
    token_file: Option<PathBuf>,
    /// Use TLS, with the authorities that this system knows
    #[arg(long)]
    tls: bool,
    /// Use TLS, and accept brokers whose certificate is signed by this authority (PEM)
    #[arg(long, value_name = "FILE", env = "CHRONIK_CA")]
    ca: Option<PathBuf>,
    /// Use TLS with this client certificate (PEM)
    #[arg(long, value_name = "FILE", env = "CHRONIK_CERT", requires = "key")]
    cert: Option<PathBuf>,
    /// The private key of the client certificate (PEM)
    #[arg(long, value_name = "FILE", env = "CHRONIK_KEY", requires = "cert")]
    key: Option<PathBuf>,
    /// Take these settings and bootstrap.servers from a client.properties of Kafka's tools. Other options override them
    #[arg(long, value_name = "FILE", env = COMMAND_CONFIG_VARIABLE)]
    command_config: Option<PathBuf>,
}

fn mechanism(name: &str) -> Result<Mechanism, String> {
    let known = Mechanism::ALL.map(Mechanism::name).join(", ");
    Mechanism::by_name(name).ok_or_else(|| format!("the supported mechanisms are {known}"))
}

impl SecurityArgs {
    /// The addresses of the brokers, and how to connect to them. `bootstrap` is the option of that name.
    pub fn read(&self, bootstrap: Option<&str>) -> Result<(String, Security), Failure> {
        let usage = |BadSecurity(why)| Failure::usage(why);
        let file = self.command_config.as_deref().map(properties::read_with_brokers);
        let (security, of_file) = file.transpose().map_err(usage)?.unwrap_or_default();
        let addresses = bootstrap.map_or_else(|| self.addresses(of_file), |given| Ok(given.to_owned()))?;
        Ok((addresses, self.settings(security).map_err(usage)?))
    }

    /// The addresses without `--bootstrap`. A variable that was set for another cluster must not win over a file that is named
    /// for this command.
    fn addresses(&self, of_file: Option<String>) -> Result<String, Failure> {
        let of_variable = std::env::var_os(BOOTSTRAP_VARIABLE).map(|value| value.to_string_lossy().into_owned());
        let of_environment = std::env::var_os(COMMAND_CONFIG_VARIABLE).map(PathBuf::from);
        let named = self.command_config.as_ref().filter(|_| self.command_config != of_environment);
        if let (Some(of_variable), Some(of_file), Some(file)) = (&of_variable, &of_file, named)
            && !of_variable.split(',').any(|one| of_file.split(',').any(|other| one.trim() == other))
        {
            return Err(Failure::usage(format!(
                "{BOOTSTRAP_VARIABLE} is {of_variable}, but bootstrap.servers in {} is {of_file}. Choose one with --bootstrap, \
                 or unset the variable",
                file.display()
            )));
        }
        Ok(of_variable.or(of_file).unwrap_or_else(|| super::DEFAULT_BOOTSTRAP.to_owned()))
    }

    /// The settings of the file, overridden by the options.
    fn settings(&self, mut security: Security) -> Result<Security, BadSecurity> {
        if let Some(file) = &self.token_file {
            security.login = Some(Login::Token(file.clone()));
        } else if let (Some(user), Some(file)) = (&self.user, &self.password_file) {
            security.login = Some(Login::Password {
                user: user.clone(),
                password: password(&read(file)?, &file.display().to_string())?,
                mechanism: self.mechanism,
                is_delegation_token: false,
            });
        }
        if self.tls || self.ca.is_some() || self.cert.is_some() {
            let authorities = match &self.ca {
                Some(file) => Some(certificates(&read(file)?, &file.display().to_string())?),
                None => None,
            };
            let identity = match (&self.cert, &self.key) {
                (Some(cert), Some(key)) => Some((
                    certificates(&read(cert)?, &cert.display().to_string())?,
                    private_key(&read(key)?, &key.display().to_string())?,
                )),
                _ => None,
            };
            security.tls = Some(TlsSettings { authorities, identity, checks_host: true }.build()?);
        }
        Ok(security)
    }
}

fn read(file: &Path) -> Result<Vec<u8>, BadSecurity> {
    std::fs::read(file).map_err(|why| BadSecurity(format!("{} cannot be read: {why}", file.display())))
}
