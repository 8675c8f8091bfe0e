//! The options that name a registry by its URL, and the login there. They exist with four prefixes.
//!
//! **Invariant:** the login of a profile or of a variable is for the cluster, and never goes to a URL.

use crate::password;
use crate::security::SecurityArgs;
use chronik_admin::failure::Failure;
use chronik_client::security::Security;
use chronik_http::Proxy;
use clap::{Arg, ArgMatches, Args, Command, FromArgMatches, value_parser};
use std::path::PathBuf;

/// The values for [`AddressArgs`].
pub const REGISTRY: usize = 0;
pub const FROM: usize = 1;
pub const TO: usize = 2;
pub const FROM_REGISTRY: usize = 3;

macro_rules! options {
    ($prefix:literal) => {
        [
            $prefix,
            concat!($prefix, "-proxy"),
            concat!($prefix, "-user"),
            concat!($prefix, "-password-file"),
            concat!($prefix, "-token-file"),
            concat!($prefix, "-ca"),
            concat!($prefix, "-cert"),
            concat!($prefix, "-key"),
        ]
    };
}

/// The heading in the help, the help of the URL, and the names of the options.
static SIDES: [(&str, &str, [&str; 8]); 4] = [
    ("Registry over HTTP", "Use the registry at this URL instead of that of the cluster", options!("registry")),
    ("Source", "Read the registry at this URL", options!("from")),
    ("Target", "Write to the registry at this URL", options!("to")),
    ("Registry of the source", "Include the schemas of the registry at this URL", options!("from-registry")),
];

const PROXY_HELP: &str = "Reach it through this HTTP proxy. `environment` takes HTTPS_PROXY, HTTP_PROXY and NO_PROXY";
const LOGIN_IN_PROXY: &str = "other users of the machine can see its login. Put the URL into HTTPS_PROXY or HTTP_PROXY, and write `environment` here";

const LOGIN_HELP: [&str; 6] = [
    "Log in there as this user. Without a file for the password, the terminal asks for it",
    "File with that user's password",
    "Log in there with the token in this file",
    "The authority of its certificate (PEM); by default, those that this system knows",
    "A client certificate for it (PEM)",
    "The private key of that certificate (PEM)",
];

#[derive(Clone, Debug)]
pub struct Address {
    /// The name of the option for the URL, without dashes.
    pub option: &'static str,
    pub url: Option<String>,
    proxy: Option<String>,
    pub security: SecurityArgs,
}

impl Address {
    fn read(matches: &ArgMatches, side: usize) -> Self {
        let [option, proxy, user, files @ ..] = SIDES[side].2;
        let [url, proxy, user] = [option, proxy, user].map(|id| matches.get_one::<String>(id).cloned());
        let [password_file, token_file, ca, cert, key] = files.map(|id| matches.get_one::<PathBuf>(id).cloned());
        let security = SecurityArgs { user, password_file, token_file, ca, cert, key, ..SecurityArgs::default() };
        Self { option, url, proxy, security }
    }

    pub fn proxy(&self) -> Result<Proxy, Failure> {
        let proxy = match self.proxy.as_deref() {
            Some(_) if self.url.is_none() => Err(format!("it needs --{} URL", self.option)),
            Some(url) if url.contains('@') => Err(LOGIN_IN_PROXY.to_owned()),
            setting => Proxy::new(setting),
        };
        proxy.map_err(|why| Failure::usage(format!("--{}-proxy cannot be used: {why}", self.option)))
    }

    /// Whether an option for TLS or a login is given.
    pub fn has_security(&self) -> bool {
        let SecurityArgs { user, password_file, token_file, ca, cert, key, .. } = &self.security;
        user.is_some() || [password_file, token_file, ca, cert, key].iter().any(|file| file.is_some())
    }

    /// Fails if any of these options is given. `needed` names what they would need.
    pub fn refuse_without(&self, needed: &str) -> Result<(), Failure> {
        match self.url.is_some() || self.proxy.is_some() || self.has_security() {
            true => Err(Failure::usage(format!("the options that begin with --{} need {needed}", self.option))),
            false => Ok(()),
        }
    }

    /// Reads the files. `place` is named in the question for a password.
    pub fn security(&self, target: &str) -> Result<Security, Failure> {
        let (option, given) = (self.option, &self.security);
        if given.password_file.is_some() && given.user.is_none() {
            return Err(Failure::usage(format!("a password for --{option} needs --{option}-user")));
        }
        let read = given.without_login().and_then(|(security, _)| {
            Ok(Security { login: given.login(None, |user| password::ask(user, target))?, ..security })
        });
        read.map_err(|why| Failure::usage(self.with_own_options(&why.0)))
    }

    /// Replaces the options for the cluster in a message by these.
    pub fn with_own_options(&self, message: &str) -> String {
        let names = ["user", "password-file", "token-file", "ca", "cert", "key"];
        let own = |message: String, name| message.replace(&format!(" --{name}"), &format!(" --{}-{name}", self.option));
        names.into_iter().fold(message.to_owned(), own)
    }
}

fn with_options(command: Command, side: usize) -> Command {
    let (heading, help, [url, proxy, login @ ..]) = SIDES[side];
    let option = |name: &'static str, help: &'static str| Arg::new(name).long(name).help(help).help_heading(heading);
    let login = login.into_iter().zip(LOGIN_HELP).map(|(name, help)| match name.ends_with("-user") {
        true => option(name, help).value_name("NAME"),
        false => option(name, help).value_name("FILE").value_parser(value_parser!(PathBuf)),
    });
    command.arg(option(url, help).value_name("URL")).args(login).arg(option(proxy, PROXY_HELP).value_name("URL"))
}

/// The options with the prefix [`REGISTRY`], [`FROM`], [`TO`] or [`FROM_REGISTRY`].
#[derive(Clone, Debug)]
pub struct AddressArgs<const SIDE: usize>(pub Address);

impl<const SIDE: usize> FromArgMatches for AddressArgs<SIDE> {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        Ok(Self(Address::read(matches, SIDE)))
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        Self::from_arg_matches(matches).map(|read| *self = read)
    }
}

impl<const SIDE: usize> Args for AddressArgs<SIDE> {
    fn augment_args(command: Command) -> Command {
        with_options(command, SIDE)
    }

    fn augment_args_for_update(command: Command) -> Command {
        with_options(command, SIDE)
    }
}
