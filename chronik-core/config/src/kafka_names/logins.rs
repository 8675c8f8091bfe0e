//! Advice for the login modules of a broker, in `sasl.jaas.config` or in a JAAS file.
//!
//! **Invariant:** of a module's text, only the keytab, the service and the names of users are shown.

use super::values::{self, Written, path_of_url};
use crate::jaas::{self, Module};
use crate::problem::Problem;
use crate::sources::unreadable;

const KEYTAB: &str = "kafka.sasl.gssapi.keytab";
const SERVICE: &str = "kafka.sasl.gssapi.service";
const USERS: &str = "`chronik user` and `kafka-configs.sh --entity-type users` manage the users";
/// The section of brokers. `NAME.KafkaServer` is that of one listener.
const BROKER_SECTION: &str = "KafkaServer";
const CLIENT_SECTION: &str = "KafkaClient";
/// How many users of a module are named.
const USERS_SHOWN_MAX: usize = 20;

/// The advice for one module.
pub(super) struct Login {
    pub advice: String,
    /// Whether it says to set a key.
    pub names_key: bool,
}

/// The advice for the value of `sasl.jaas.config`.
pub(super) fn of_setting(value: &str) -> Login {
    of_module("Kafka's sasl.jaas.config", jaas::parse(value).first())
}

/// `subject` names where the module is configured.
fn of_module(subject: &str, module: Option<&Module>) -> Login {
    let class = module.and_then(|module| module.class.rsplit('.').next()).unwrap_or_default();
    let all = format!("{USERS}. For Kerberos, set {KEYTAB}");
    let (advice, names_key) = match (class, module) {
        ("Krb5LoginModule", Some(module)) => (kerberos(subject, module), true),
        ("OAuthBearerLoginModule", _) => (
            format!("Leave out {subject}: kafka.sasl.oauthbearer has the settings of tokens, which must be signed."),
            false,
        ),
        ("PlainLoginModule" | "ScramLoginModule", Some(module)) => {
            (format!("Leave out {subject}: {USERS}.{}", users(module)), false)
        }
        _ if class.ends_with("LoginModule") => {
            (format!("The login module in {subject} is not supported: no Java classes are loaded. {all}."), false)
        }
        _ => (format!("Leave out {subject}: {all}."), false),
    };
    Login { advice, names_key }
}

fn kerberos(subject: &str, module: &Module) -> String {
    let option = |name: &str| module.options.get(name).map(String::as_str);
    let keytab = ending(KEYTAB, &path_of_url(option("keyTab").unwrap_or_default()));
    let mut advice = format!("The keytab of {subject} is {KEYTAB} here{keytab}");
    // Kafka accepts the tickets for its principal, whatever `serviceName` says.
    let of_principal = option("principal").and_then(|principal| principal.split_once('/')).map(|(service, _)| service);
    if let Some(service) = of_principal.or(option("serviceName")).filter(|service| *service != "kafka") {
        advice.push_str(&format!(" Its service is {SERVICE}{}", ending(SERVICE, service)));
    }
    advice
}

/// The end of a sentence that has named the key for this option. Java replaces `${NAME}` by a system property.
fn ending(key: &str, option: &str) -> String {
    match values::written(key, option) {
        Written::Toml(_) | Written::Refused(_) if option.contains("${") => {
            ": write it with the value of Java's system property in place of each ${…}.".into()
        }
        written => written.ending(),
    }
}

/// A sentence with the users that PLAIN lists; empty if there are none.
fn users(module: &Module) -> String {
    let names: Vec<&str> = module.options.keys().filter_map(|option| option.strip_prefix("user_")).collect();
    if names.is_empty() {
        return String::new();
    }
    let mut shown: Vec<String> = names.iter().take(USERS_SHOWN_MAX).map(|name| format!("{name:?}")).collect();
    shown.extend((names.len() > USERS_SHOWN_MAX).then(|| format!("and {} more", names.len() - USERS_SHOWN_MAX)));
    format!(" Create these with `chronik user create`: {}.", shown.join(", "))
}

/// The problems of a JAAS file: that it is one, and the advice for each module of a broker. `None` for other text.
pub fn of_jaas_file(name: &str, text: &str) -> Option<Vec<Problem>> {
    // JAAS has other comments, but people write these, too.
    let lines: Vec<&str> = text.lines().filter(|line| !line.trim_start().starts_with('#')).collect();
    let text = lines.join("\n");
    if !jaas::begins_with_section(&text) {
        return None;
    }
    let modules = jaas::parse(&text);
    let is_of_broker = |module: &&Module| module.section.rsplit('.').next() == Some(BROKER_SECTION);
    let is_login = |module: &Module| {
        is_of_broker(&module) || module.section == CLIENT_SECTION || module.class.ends_with("LoginModule")
    };
    if !modules.iter().any(is_login) {
        return None;
    }
    let mut problems = Vec::new();
    for module in modules.iter().filter(is_of_broker) {
        let Login { mut advice, names_key } = of_module("this section", Some(module));
        if let Some((listener, _)) = module.section.rsplit_once('.').filter(|_| names_key) {
            advice.push_str(&format!(" It applies only to the listener {}.", listener.escape_debug()));
        }
        problems.push(Problem {
            key: module.section.escape_debug().to_string(),
            origin: name.to_owned(),
            what: "is a section of JAAS, and none of chronik's".into(),
            suggestion: Some(advice),
        });
    }
    let suggestion = if problems.is_empty() {
        format!("It has no section {BROKER_SECTION}, so it has no settings of a broker.")
    } else {
        format!("Write a TOML file with chronik's own keys. Only the sections {BROKER_SECTION} concern a broker.")
    };
    let whole = unreadable(name.to_owned(), "is a JAAS file of Java's, and chronik reads TOML".into());
    problems.insert(0, Problem { suggestion: Some(suggestion), ..whole });
    Some(problems)
}
