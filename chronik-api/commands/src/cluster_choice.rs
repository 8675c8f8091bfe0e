//! Decides which cluster a command talks to, and with which login: from its options, a profile, variables and a file.
//!
//! **Invariant:** the login of a profile goes only to the profile's addresses, and no variable changes what a profile says.

use crate::profile::{Profile, Profiles};
use crate::security::{COMMAND_CONFIG_VARIABLE, SecurityArgs, variable};
use crate::{ClientArgs, DEFAULT_BOOTSTRAP, password, properties};
use chronik_admin::failure::Failure;
use chronik_client::security::{BadSecurity, Secret, Security};

const BOOTSTRAP_VARIABLE: &str = "CHRONIK_BOOTSTRAP";
const PROFILE_VARIABLE: &str = "CHRONIK_PROFILE";
/// Of an address without a port, as in librdkafka.
const DEFAULT_PORT: u16 = 9092;

impl ClientArgs {
    /// Whether an option names the cluster.
    pub fn names_cluster(&self) -> bool {
        self.bootstrap.is_some() || self.profile.is_some() || self.security.command_config.is_some()
    }

    /// Whether an option, a variable or the profile in use names the cluster.
    pub fn has_cluster(&self) -> bool {
        self.names_cluster() || variable_with_cluster().is_some() || !matches!(self.profile(), Ok(None))
    }

    /// Whether an option is given that only a listener for clients takes.
    pub fn has_login(&self) -> bool {
        let SecurityArgs { user, password_file, mechanism, tls, cert, key, .. } = &self.security;
        *tls || user.is_some()
            || mechanism.is_some()
            || self.security.has_kerberos()
            || [password_file, cert, key].iter().any(|file| file.is_some())
    }

    /// The addresses of the brokers, and how to connect to them.
    pub(crate) fn choose(&self) -> Result<(String, Security), Failure> {
        let (of_profile, others, saved) = match self.profile()? {
            // The password belongs to the profile's user.
            Some(profile) if self.security.user.is_some() && self.security.user != profile.security.user => {
                (Some(profile.bootstrap), SecurityArgs { password_file: None, ..profile.security }, None)
            }
            Some(profile) => (Some(profile.bootstrap), profile.security, profile.password),
            None => (None, SecurityArgs::of_variables(), None),
        };
        let settings = self.security.clone().or(others);
        let (mut security, of_file) = settings.without_login()?;
        let given = self.bootstrap.clone().or(of_profile).map_or_else(|| self.addresses(of_file), Ok)?;
        let addresses = without_protocols(&given, &settings, &security)?;
        let password = |user: &str| saved.map_or_else(|| password::ask(user, &addresses), |it| Ok(Secret::new(it)));
        security.login = settings.login(security.login.take(), password)?;
        Ok((addresses, security))
    }

    /// The addresses that a variable names, itself or in its file. `None` if that file has not been read.
    pub(crate) fn bootstrap_of_variables(&self) -> Option<String> {
        variable_with_cluster()?;
        variable(BOOTSTRAP_VARIABLE).or_else(|| self.chosen.get().map(|(addresses, _)| addresses.clone()))
    }

    /// Names the profile in a failure to connect: it may have been chosen long ago.
    pub(crate) fn with_profile(&self, failure: Failure) -> Failure {
        let Ok(Some(Profile { name, .. })) = self.profile() else { return failure };
        failure.with_hint(&format!("The command uses profile {name}: `chronik profile list` shows its settings."))
    }

    /// The profile of this command. Without `--profile`, there is none if anything else names a cluster.
    fn profile(&self) -> Result<Option<Profile>, Failure> {
        if let Some(name) = &self.profile {
            let profile = Profiles::read()?.take_valid(name)?;
            let is_known = |address: &str| addresses(&profile.bootstrap).any(|known| known == address);
            return match self.bootstrap.as_deref().and_then(|all| addresses(all).find(|it| !is_known(it))) {
                None => Ok(Some(profile)),
                Some(other) => Err(Failure::usage(format!(
                    "--bootstrap {other} is no address of profile {name}, whose login is only for {}. Leave out one of the two \
                     options",
                    profile.bootstrap
                ))),
            };
        }
        match (variable(PROFILE_VARIABLE), variable_with_cluster()) {
            _ if self.names_cluster() => Ok(None),
            (Some(name), Some(other)) => Err(Failure::usage(format!(
                "{PROFILE_VARIABLE} is {name}, but {other} is set, too. Choose with --profile or --bootstrap, or unset one variable"
            ))),
            (Some(name), None) => Profiles::read()?.take_valid(&name).map(Some),
            (None, Some(_)) => Ok(None),
            (None, None) => Profiles::read()?.take_current(),
        }
    }

    /// The addresses without `--bootstrap` and a profile. A variable that was set for another cluster must not win over a file
    /// that is named for this command.
    fn addresses(&self, of_file: Option<String>) -> Result<String, Failure> {
        let of_variable = variable(BOOTSTRAP_VARIABLE);
        let file = self.security.command_config.as_ref().map(|file| file.display().to_string());
        let named = file.filter(|file| Some(file) != variable(COMMAND_CONFIG_VARIABLE).as_ref());
        if let (Some(of_variable), Some(of_file), Some(file)) = (&of_variable, &of_file, named)
            && !addresses(of_variable).any(|one| addresses(of_file).any(|other| one == other))
        {
            return Err(Failure::usage(format!(
                "{BOOTSTRAP_VARIABLE} is {of_variable}, but bootstrap.servers in {file} is {of_file}. Choose one with --bootstrap, \
                 or unset the variable"
            )));
        }
        Ok(of_variable.or(of_file).unwrap_or_else(|| DEFAULT_BOOTSTRAP.to_owned()))
    }
}

fn variable_with_cluster() -> Option<&'static str> {
    [BOOTSTRAP_VARIABLE, COMMAND_CONFIG_VARIABLE].into_iter().find(|name| variable(name).is_some())
}

/// The addresses of a list, each with a port, and without a protocol in front of it.
pub(crate) fn addresses(list: &str) -> impl Iterator<Item = String> {
    let plain = list.split(',').filter_map(|address| address.trim().rsplit("://").next());
    plain.filter(|address| !address.is_empty()).map(|address| {
        // A number is a port without its host. The system would take it for an IPv4 address.
        let is_host = address.ends_with(']') || (!address.contains(':') && address.parse::<u32>().is_err());
        if is_host { format!("{address}:{DEFAULT_PORT}") } else { address.to_owned() }
    })
}

/// Removes the protocols from a list of addresses. They must agree with the settings, and with what `of_file` adds.
pub(crate) fn without_protocols(
    list: &str,
    settings: &SecurityArgs,
    of_file: &Security,
) -> Result<String, BadSecurity> {
    let has_login =
        of_file.login.is_some() || settings.user.is_some() || settings.token_file.is_some() || settings.has_kerberos();
    for (protocol, address) in list.split(',').filter_map(|address| address.trim().split_once("://")) {
        let why = match properties::protocol(protocol) {
            None => "is not PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL: write only HOST:PORT",
            Some((true, _)) if of_file.tls.is_none() => "needs TLS: add --ca FILE, or --tls",
            Some((false, _)) if of_file.tls.is_some() => {
                "has no TLS, but the other settings use it: correct one of them"
            }
            Some((_, true)) if !has_login => "needs a login: add --user NAME, --token-file FILE, or --mechanism GSSAPI",
            Some((_, false)) if has_login => "has no login, but the other settings have one: correct one of them",
            Some(_) => continue,
        };
        return Err(BadSecurity(format!("the protocol of {protocol}://{address} {why}")));
    }
    Ok(addresses(list).collect::<Vec<_>>().join(","))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_protocol_before_an_address_must_agree_with_the_settings() {
        let home = tempfile::tempdir().expect("a directory");
        let ca = chronik_kit::authority::Authority::new().issue(home.path(), "a", &["localhost"]).cert;
        let protocols = ["PLAINTEXT", "SSL", "sasl_plaintext", "SASL_SSL", "http"];
        for (agrees, has_tls, has_login) in [(0, false, false), (1, true, false), (2, false, true), (3, true, true)] {
            let (ca, user) = (has_tls.then(|| ca.clone()), has_login.then(|| "alice".into()));
            let settings = SecurityArgs { ca, user, ..SecurityArgs::default() };
            let (security, _) = settings.without_login().expect("valid");
            for (at, protocol) in protocols.iter().enumerate() {
                let plain = without_protocols(&format!("a:1, {protocol}://[::1]:2"), &settings, &security);
                assert_eq!(plain.ok().as_deref(), (at == agrees).then_some("a:1,[::1]:2"), "{protocol}: {settings:?}");
            }
        }
    }

    #[test]
    fn a_host_without_a_port_gets_that_of_kafka() {
        let all: Vec<_> = addresses("a, SSL://b,,[::1],[::1]:2,c:3,9093").collect();
        assert_eq!(all, ["a:9092", "b:9092", "[::1]:9092", "[::1]:2", "c:3", "9093"]);
    }
}
