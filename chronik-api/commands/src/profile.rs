//! `chronik profile create|list|use|delete`: names for clusters, each with its addresses and its login.
//!
//! All profiles are in one TOML file that only its owner can read. It is replaced as a whole.

use crate::cluster_choice::{addresses, without_protocols};
use crate::output::{self, Table};
use crate::password;
use crate::security::SecurityArgs;
use chronik_admin::failure::{self, Failure};
use chronik_client::security::{BadSecurity, Login, Secret};
use chronik_core::text;
use clap::{Args, Subcommand};
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeMap;
use std::fmt::Display;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};

const FILE_VARIABLE: &str = "CHRONIK_PROFILES_FILE";
const NAME_BYTES_MAX: usize = 64;

#[derive(Debug, Subcommand)]
pub enum ProfileCommand {
    /// Save the addresses and the login of a cluster under a name
    ///
    /// The profile keeps the paths of files, not their contents. It takes nothing from variables.
    Create(Box<CreateArgs>),
    /// List the profiles, without passwords
    List {
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Choose the profile for commands that name no cluster
    Use {
        /// The profile
        #[arg(required_unless_present = "none")]
        name: Option<String>,
        /// Use no profile
        #[arg(long, conflicts_with = "name")]
        none: bool,
    },
    /// Delete a profile
    Delete {
        /// The profile
        name: String,
    },
}

#[derive(Args, Debug)]
pub struct CreateArgs {
    /// A name for the profile, like prod
    #[arg(value_parser = name)]
    name: String,
    /// Addresses of one or more brokers, separated by commas
    #[arg(long, short, visible_alias = "bootstrap-server", value_name = "HOST:PORT")]
    bootstrap: String,
    /// Keep the password itself in the profile. It comes from --password-file, or the terminal asks for it
    #[arg(long, requires = "user")]
    save_password: bool,
    /// Replace a profile with this name
    #[arg(long)]
    replace: bool,
    #[command(flatten)]
    security: SecurityArgs,
}

fn name(text: &str) -> Result<String, String> {
    let is_plain = text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"._-".contains(&byte));
    let valid = (is_plain && (1..=NAME_BYTES_MAX).contains(&text.len())).then(|| text.to_owned());
    valid.ok_or_else(|| format!("a name has 1 to {NAME_BYTES_MAX} of the characters a-z A-Z 0-9 . _ -"))
}

/// It has no `Debug`, since it may contain a password.
#[derive(Deserialize, Serialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Profile {
    /// Its key in the file. [`Profiles::take_valid`] sets it.
    #[serde(skip)]
    pub name: String,
    pub bootstrap: String,
    #[serde(flatten)]
    pub security: SecurityArgs,
    pub password: Option<String>,
}

/// The content of the file.
#[derive(Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Profiles {
    /// The name of the profile in use.
    current: Option<String>,
    profiles: BTreeMap<String, Profile>,
}

fn path() -> Option<PathBuf> {
    let of = |variable| std::env::var_os(variable).filter(|value| !value.is_empty()).map(PathBuf::from);
    let directory =
        || of("XDG_CONFIG_HOME").filter(|path| path.is_absolute()).or_else(|| Some(of("HOME")?.join(".config")));
    of(FILE_VARIABLE).or_else(|| Some(directory()?.join("chronik/profiles.toml")))
}

impl Profiles {
    /// Without a file, there are no profiles.
    pub fn read() -> Result<Self, Failure> {
        let Some((path, found)) = path().and_then(|path| Some((path.clone(), fs::metadata(path).ok()?))) else {
            return Ok(Self::default());
        };
        let failed =
            |why: &dyn Display| Failure::usage(format!("cannot use the profiles in {}: {why}", path.display()));
        if !found.is_file() {
            return Err(failed(&"it is no regular file"));
        }
        if found.permissions().mode() & 0o077 != 0 {
            return Err(failed(&"other users may read or change the file. Make it private with chmod 600"));
        }
        let content = File::open(&path).and_then(text::read_file).map_err(|why| failed(&why))?;
        let text = chronik_config::decode_toml(&content).map_err(|why| failed(&why))?;
        toml::from_str(&text).map_err(|why| {
            // The full error quotes the line, which may have a password.
            let before = text.bytes().take(why.span().map_or(0, |span| span.start));
            failed(&format!("line {}: {}", 1 + before.filter(|byte| *byte == b'\n').count(), why.message()))
        })
    }

    pub fn take(&mut self, name: &str) -> Result<Profile, Failure> {
        let missing = || Failure::usage(format!("there is no profile {name:?}: `chronik profile list` shows all"));
        self.profiles.remove(name).ok_or_else(missing)
    }

    /// A profile for a connection. The file may be edited, so the checks of `profile create` are repeated.
    pub fn take_valid(&mut self, name: &str) -> Result<Profile, Failure> {
        let profile = Profile { name: name.to_owned(), ..self.take(name)? };
        check(&profile.bootstrap, &profile.security, profile.password.is_some()).map_err(|why| {
            Failure::usage(format!(
                "profile {name} is invalid: {why}\n  `chronik profile create --replace` replaces it."
            ))
        })?;
        Ok(profile)
    }

    pub fn take_current(mut self) -> Result<Option<Profile>, Failure> {
        self.current.take().map(|name| self.take_valid(&name)).transpose()
    }

    /// Changes the file, while other commands that change it wait. Returns its path.
    fn change(change: impl FnOnce(&mut Self) -> Result<(), Failure>) -> Result<PathBuf, Failure> {
        let unknown = || Failure::usage(format!("HOME is not set: name the file for profiles in {FILE_VARIABLE}"));
        let path = path().ok_or_else(unknown)?;
        let failed =
            |why: io::Error| Failure::failed(format!("cannot write the profiles to {}: {why}", path.display()));
        let target = fs::canonicalize(&path).or_else(|_| std::path::absolute(&path)).map_err(failed)?;
        let directory = target.parent().unwrap_or(Path::new("/"));
        DirBuilder::new().recursive(true).mode(0o700).create(directory).map_err(failed)?;
        let lock = File::open(directory).map_err(failed)?;
        lock.lock().map_err(failed)?;
        let mut profiles = Self::read()?;
        change(&mut profiles)?;
        let text = toml::to_string(&profiles).map_err(|why| failed(io::Error::other(why)))?;
        chronik_admin::files::replace(&target, "new", text.as_bytes(), 0o600).map_err(failed)?;
        Ok(path)
    }
}

pub fn run(command: ProfileCommand) -> Result<(), Failure> {
    match command {
        ProfileCommand::Create(args) => create(*args),
        ProfileCommand::List { json } => list(json),
        ProfileCommand::Use { name, .. } => {
            Profiles::change(|all| {
                if let Some(name) = &name {
                    let profile = all.take(name)?;
                    all.profiles.insert(name.clone(), profile);
                }
                all.current.clone_from(&name);
                Ok(())
            })?;
            let used = name.map_or("no profile".into(), |name| format!("profile {name}"));
            output::line(&format!("commands that name no cluster use {used}"))
        }
        ProfileCommand::Delete { name } => {
            Profiles::change(|all| {
                all.current.take_if(|current| *current == name);
                all.take(&name).map(drop)
            })?;
            output::line(&format!("profile {name} deleted"))
        }
    }
}

fn create(CreateArgs { name, bootstrap, save_password, replace, mut security }: CreateArgs) -> Result<(), Failure> {
    let is_free = |all: &Profiles| match all.profiles.contains_key(&name) && !replace {
        true => Err(Failure::failed(format!("profile {name} exists already: add --replace, or choose another name"))),
        false => Ok(()),
    };
    // Mistakes are reported before somebody types a password.
    is_free(&Profiles::read()?)?;
    check(&bootstrap, &security, save_password).map_err(Failure::usage)?;
    let SecurityArgs { password_file, token_file, keytab, ca, cert, key, command_config, .. } = &mut security;
    let kept = password_file.as_mut().filter(|_| !save_password);
    for path in [token_file, keytab, ca, cert, key, command_config].into_iter().flatten() {
        *path = lasting(path, "")?;
    }
    if let Some(path) = kept {
        *path = lasting(path, ", or keep the password with --save-password")?;
    }
    let plain = without_protocols(&bootstrap, &security, &security.without_login()?.0)?;
    let login =
        security.login(None, |user| if save_password { password::ask(user, &plain) } else { Ok(Secret::new("")) })?;
    let mut profile = Profile { name: name.clone(), bootstrap, security, password: None };
    if let Some(Login::Password { password, .. }) = login.filter(|_| save_password) {
        (profile.password, profile.security.password_file) = (Some(password.reveal().to_owned()), None);
    }
    let path = Profiles::change(|all| is_free(all).map(|()| drop(all.profiles.insert(name.clone(), profile))))?;
    let path = path.display();
    output::line(&format!(
        "profile {name} saved in {path}. Use it with --profile {name}, or `chronik profile use {name}`"
    ))
}

fn check(bootstrap: &str, security: &SecurityArgs, has_password: bool) -> Result<(), String> {
    let wrong = match security.user {
        _ if addresses(bootstrap).next().is_none() => "--bootstrap has no address: write HOST:PORT",
        None if security.password_file.is_some() => "--password-file needs --user",
        None if has_password => "a saved password needs --user",
        _ => return security.mechanism.as_deref().map(crate::security::mechanism).transpose().map(drop),
    };
    Err(wrong.into())
}

/// The path by which later commands find a file, in any directory. `alternative` continues the remedy.
fn lasting(path: &Path, alternative: &str) -> Result<PathBuf, BadSecurity> {
    let absolute = std::path::absolute(path).ok().filter(|path| path.is_file() && !path.starts_with("/dev/fd"));
    absolute.filter(|path| path != Path::new("/dev/stdin")).ok_or_else(|| {
        BadSecurity(format!(
            "{} is no regular file, and a profile keeps only its path. Name an existing file{alternative}",
            path.display()
        ))
    })
}

fn list(as_json: bool) -> Result<(), Failure> {
    let all = Profiles::read()?;
    let (mut table, mut rows) = (Table::new(&["PROFILE", "IN USE", "BOOTSTRAP", "SETTINGS"]), Vec::new());
    for (name, profile) in &all.profiles {
        let is_current = all.current.as_ref() == Some(name);
        let mut settings = json!(profile.security).as_object().cloned().unwrap_or_default();
        settings.retain(|_, value| !value.is_null());
        settings.extend(profile.password.as_ref().map(|_| ("save-password".into(), true.into())));
        let option = |(option, value): (&String, &serde_json::Value)| match value.as_str() {
            Some(value) => format!("--{option} {value}"),
            None => format!("--{option}"),
        };
        let options = settings.iter().map(option).collect::<Vec<_>>().join(" ");
        table.row([name, &if is_current { "yes" } else { "-" }, &profile.bootstrap, &options]);
        rows.push(
            json!({ "profile": name, "in_use": is_current, "bootstrap": profile.bootstrap, "settings": settings }),
        );
    }
    if rows.is_empty() && !as_json {
        failure::note("There are no profiles. `chronik profile create NAME --bootstrap HOST:PORT` makes one.");
        return Ok(());
    }
    if as_json { output::json(rows) } else { table.show() }
}
