//! `chronik config check|print`: checks and prints the configuration, without starting a broker.

use super::ConfigArgs;
use super::broker_user::become_owner;
use super::client_certificate::{ClientCertificate, Verdicts};
use super::principal::Users;
use crate::config::{self, ConfigError, Entry, Problem, Sources};
use crate::server::trial::{self, Finding};
use chronik_admin::failure::Failure;
use chronik_commands::output;
use clap::Subcommand;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

/// The file that the service of the packages reads.
const PACKAGED_FILE: &str = "/etc/chronik/chronik.toml";

#[derive(Debug, Subcommand)]
pub(super) enum ConfigCommand {
    /// Try what a start with the configuration does, short of listening, and print everything that is wrong. Changes nothing
    Check {
        #[command(flatten)]
        source: ConfigArgs,
        /// Print JSON
        #[arg(long)]
        json: bool,
        /// Also tell whether each listener would accept a client with this certificate (PEM), and as which user
        #[arg(long, value_name = "FILE")]
        client_certificate: Option<PathBuf>,
        /// Also tell which user this Kerberos principal becomes on each listener, like alice@EXAMPLE.COM
        #[arg(long, value_name = "NAME", value_parser = clap::builder::NonEmptyStringValueParser::new())]
        principal: Option<String>,
    },
    /// Print every key with its effective value and origin, as a valid configuration file
    Print {
        #[command(flatten)]
        source: ConfigArgs,
        /// Print JSON
        #[arg(long)]
        json: bool,
        /// Add what each key is for
        #[arg(long, short)]
        verbose: bool,
        /// Print values that may contain passwords, too
        #[arg(long)]
        secrets: bool,
    },
}

pub(super) fn run(command: ConfigCommand) -> Result<(), Failure> {
    match command {
        ConfigCommand::Check { source, json, client_certificate, principal } => {
            check(source, json, client_certificate.as_deref(), principal.as_deref())
        }
        ConfigCommand::Print { source, json, verbose, secrets } => {
            let mut entries = source.load()?.entries();
            for entry in &mut entries {
                entry.is_secret &= !secrets;
            }
            match json {
                true => output::json(entries.iter().map(entry_json).collect::<Vec<_>>()),
                false => Ok(print(&entries, verbose, &mut io::stdout().lock())?),
            }
        }
    }
}

/// The problems of a configuration, and warnings.
#[derive(Default)]
struct Checked {
    problems: Vec<Problem>,
    warnings: Vec<Problem>,
    /// The user whose rights were used instead of root's, and its directory.
    user: Option<(String, PathBuf)>,
}

fn check(
    source: ConfigArgs,
    json: bool,
    client_certificate: Option<&Path>,
    principal: Option<&str>,
) -> Result<(), Failure> {
    // The broker's user need not be able to read this file.
    let certificate = client_certificate.map(ClientCertificate::read).transpose()?;
    let sources = source.sources();
    let checked = names_of(&sources);
    let Checked { problems, warnings, user } = find_problems(&sources)?;
    let verdicts = certificate.map(|certificate| certificate.judge(&sources));
    let users = principal.map(|name| Users::of(name, &sources));
    let accepted = || {
        verdicts.as_ref().map_or(Ok(()), Verdicts::result)?;
        users.as_ref().map_or(Ok(()), Users::result)
    };
    if json {
        let shown = |problems: &[Problem]| problems.iter().map(problem_json).collect::<Vec<_>>();
        let (shown, warnings) = (shown(&problems), shown(&warnings));
        let ok = shown.is_empty();
        let mut result = serde_json::json!({ "ok": ok, "checked": checked, "problems": shown, "warnings": warnings });
        if let Some(verdicts) = &verdicts {
            result["client_certificate"] = verdicts.json();
        }
        if let Some(users) = &users {
            result["principal"] = users.json();
        }
        output::json(result)?;
        return match problems.len() {
            0 => accepted(),
            count => Err(Failure::usage(format!("problems in the configuration: {count}"))),
        };
    }
    let mut out = io::stdout().lock();
    writeln!(out, "Checked: {}.", checked.join(", "))?;
    if sources.file.is_none() && Path::new(PACKAGED_FILE).parent().is_some_and(Path::exists) {
        writeln!(out, "The file of the service was not read. Check it with --config {PACKAGED_FILE}.")?;
    }
    if let Some((user, directory)) = user {
        writeln!(out, "Checked with the rights of {user}, the owner of {}.", directory.display())?;
    }
    for warning in &warnings {
        writeln!(out, "Warning: {warning}")?;
    }
    if let Some(verdicts) = &verdicts {
        write!(out, "{verdicts}")?;
    }
    if let Some(users) = &users {
        write!(out, "{users}")?;
    }
    if !problems.is_empty() {
        return Err(Failure::usage(ConfigError { problems }.to_string()));
    }
    writeln!(out, "The configuration is right.")?;
    accepted()
}

/// Names the sources in the order in which they apply. Values are left out, since they may be secrets.
fn names_of(sources: &Sources) -> Vec<String> {
    let file = sources.file.as_ref().map(|file| format!("the file {}", file.display()));
    let mut names = vec![file.unwrap_or_else(|| "the defaults (no file)".to_owned())];
    names.extend(sources.container.as_ref().map(|_| "the variables of Kafka's images".to_owned()));
    names.extend(sources.environment.iter().map(|(name, _)| name).filter(|name| name.contains("__")).cloned());
    names.extend((!sources.sets.is_empty()).then(|| "the values of --set".to_owned()));
    names
}

fn find_problems(sources: &Sources) -> Result<Checked, Failure> {
    let loaded = match config::load(sources) {
        Ok(loaded) => loaded,
        Err(ConfigError { problems }) => return Ok(Checked { problems, ..Checked::default() }),
    };
    let directory = loaded.config.node.data_dir.clone();
    let user = become_owner(&directory).map_err(|why| {
        Failure::failed(format!("cannot take the rights of the owner of {}: {why}", directory.display()))
    })?;
    let (user, warnings) = (user.map(|user| (user, directory)), loaded.warnings.clone());
    let mut checked = Checked { user, warnings, ..Checked::default() };
    // The broker's user must be able to read the file, too.
    if let Err(ConfigError { problems }) = config::load(sources) {
        return Ok(Checked { problems, ..checked });
    }
    let runtime =
        tokio::runtime::Runtime::new().map_err(|why| Failure::failed(format!("cannot start threads: {why}")))?;
    for Finding { key, what, is_problem } in runtime.block_on(trial::run(&loaded.config, loaded.ignores_acls())) {
        let found = loaded.problem(&key, what);
        if is_problem { &mut checked.problems } else { &mut checked.warnings }.push(found);
    }
    // Do not wait for the engines, which have nothing to write.
    runtime.shutdown_background();
    Ok(checked)
}

fn problem_json(problem: &Problem) -> serde_json::Value {
    serde_json::json!({
        "key": problem.key,
        "origin": problem.origin,
        "problem": problem.what,
        "suggestion": problem.suggestion,
    })
}

fn entry_json(entry: &Entry) -> serde_json::Value {
    serde_json::json!({
        "key": entry.key,
        "value": if entry.is_secret { &serde_json::Value::Null } else { &entry.value },
        "hidden": entry.is_secret,
        "origin": entry.origin,
        "documentation": entry.documentation,
    })
}

/// Prints TOML with dotted keys, so that each line is complete, and the origin as a comment.
fn print(entries: &[Entry], verbose: bool, out: &mut dyn Write) -> io::Result<()> {
    let line = |entry: &Entry| match &entry.toml {
        Some(_) if entry.is_secret => format!("# {} is hidden; --secrets shows it", entry.key),
        Some(value) => format!("{} = {value}", entry.key),
        None => format!("# {} is not set", entry.key),
    };
    // Very long values do not count for the alignment of the comments.
    let width = entries.iter().map(|entry| line(entry).chars().count()).filter(|width| *width < 70).max().unwrap_or(0);
    for entry in entries {
        if verbose {
            writeln!(out, "\n# {}", entry.documentation)?;
        }
        match &entry.toml {
            Some(_) => writeln!(out, "{:width$}  # {}", line(entry), entry.origin)?,
            None => writeln!(out, "{}", line(entry))?,
        }
    }
    Ok(())
}
