//! Translates the variables for SASL and for the authorizer.
//!
//! Kafka has users for each listener and mechanism. Here, each user has one password for all of them.

use super::{Translation, Variable};
use crate::sasl::SaslMechanism::{self, Plain, ScramSha256, ScramSha512};
use crate::{Secret, jaas, kafka_names};
use chronik_core::text::{Escapes, unescape};
use std::path::Path;

const WITH_PASSWORD: [SaslMechanism; 3] = [Plain, ScramSha256, ScramSha512];
/// Where Bitnami's image looks for a JAAS file.
const JAAS_FILES: [&str; 2] = ["/opt/bitnami/kafka/config/kafka_jaas.conf", "/bitnami/kafka/config/kafka_jaas.conf"];
/// The broker needs a super user, and Kafka does not. This one has no password, so nobody can log in with it.
const UNUSED_SUPER_USER: &str = "User:chronik-nobody";

/// The mechanisms of a listener, which are none without SASL. Adds their users. The listener has the protocol that the map gives
/// it, or that of its name in `listeners`.
pub(super) fn mechanisms(
    translation: &mut Translation<'_>,
    listeners: Option<&Variable>,
    name: &str,
) -> Vec<&'static str> {
    let map = translation.get("listener.security.protocol.map");
    let mapped = map.as_ref().and_then(|map| {
        let mut pairs = map.items().filter_map(|pair| pair.split_once(':'));
        Some((map, pairs.find(|(mapped, _)| mapped.trim().eq_ignore_ascii_case(name))?.1.trim()))
    });
    let Some((variable, protocol)) = mapped.or(listeners.map(|listeners| (listeners, name))) else { return Vec::new() };
    if ["SSL", "SASL_SSL"].iter().any(|secure| protocol.eq_ignore_ascii_case(secure)) {
        let why =
            "this image has no TLS. Use PLAINTEXT or SASL_PLAINTEXT, or run a cluster with `chronik dev --secure`";
        translation.refuse(variable, format!("listener {name} cannot use {protocol}: {why}"));
    }
    if !protocol.eq_ignore_ascii_case("SASL_PLAINTEXT") {
        return Vec::new();
    }
    translation.result.additions.is_secured = true;
    let own = translation.take(&format!("listener.name.{name}.sasl.enabled.mechanisms"));
    let mut mechanisms = WITH_PASSWORD.to_vec();
    if let Some(enabled) = own.or_else(|| translation.take("sasl.enabled.mechanisms")) {
        let is = |mechanism: &SaslMechanism, item: &str| mechanism.word().eq_ignore_ascii_case(item);
        mechanisms.retain(|mechanism| enabled.items().any(|item| is(mechanism, item)));
        if mechanisms.is_empty() || enabled.items().any(|item| !WITH_PASSWORD.iter().any(|known| is(known, item))) {
            translation
                .refuse(&enabled, "this image has only PLAIN, SCRAM-SHA-256 and SCRAM-SHA-512. Write some of these");
        }
    }
    for mechanism in &mechanisms {
        let prefix = format!("listener.name.{name}.{}", mechanism.word());
        if let Some(class) = translation.take(&format!("{prefix}.sasl.server.callback.handler.class")) {
            translation.refuse(&class, "this image runs no Java classes. Name the users in a JAAS configuration");
        }
        match translation.take(&format!("{prefix}.sasl.jaas.config")) {
            Some(config) => add_users_of_value(translation, &config),
            None => add_users_of_all_listeners(translation, name),
        }
    }
    mechanisms.into_iter().map(SaslMechanism::word).collect()
}

fn add_user(translation: &mut Translation<'_>, variable: &Variable, name: &str, password: &str) {
    if name.is_empty() || password.is_empty() {
        return translation
            .refuse_secret(variable, format!("has the user {name:?}, but a user needs a name and a password"));
    }
    let earlier = translation.result.additions.users.insert(name.to_owned(), Secret(password.to_owned()));
    if earlier.is_some_and(|earlier| earlier.0 != password) {
        let remedy = "A user has one password for all listeners and mechanisms here: write the same one everywhere";
        translation.refuse_secret(variable, format!("gives user {name} a second password. {remedy}"));
    }
}

/// PLAIN lists its users. For SCRAM, the module names the broker's own user, which scripts create with this password.
fn add_users_of_module(translation: &mut Translation<'_>, variable: &Variable, module: &jaas::Module) {
    if module.class.ends_with("PlainLoginModule") {
        for (option, password) in &module.options {
            if let Some(name) = option.strip_prefix("user_") {
                add_user(translation, variable, name, password);
            }
        }
    } else if module.class.ends_with("ScramLoginModule")
        && let Some((name, password)) = module.options.get("username").zip(module.options.get("password"))
    {
        add_user(translation, variable, name, password);
    }
}

/// The images write the value into a properties file, which has its own escapes.
fn add_users_of_value(translation: &mut Translation<'_>, variable: &Variable) {
    let text = unescape(&variable.value, Escapes::InProperties).unwrap_or_else(|_| variable.value.clone());
    jaas::parse(&text).iter().for_each(|module| add_users_of_module(translation, variable, module));
}

/// For a listener without a JAAS configuration of its own.
fn add_users_of_all_listeners(translation: &mut Translation<'_>, listener: &str) {
    if let Some(config) = translation.take("sasl.jaas.config") {
        add_users_of_value(translation, &config);
    }
    let named = translation.get("opts").and_then(|options| {
        let mut words = options.value.split_whitespace().map(|word| word.trim_matches(['"', '\'']));
        Some(words.find_map(|word| word.strip_prefix("-Djava.security.auth.login.config="))?.to_owned())
    });
    let variable = named.as_ref().and_then(|_| translation.take("opts"));
    let usual = || JAAS_FILES.into_iter().find(|path| Path::new(path).exists()).map(str::to_owned);
    let Some(path) = named.or_else(usual) else { return };
    let variable =
        variable.unwrap_or(Variable { name: format!("KAFKA_OPTS (by default {path})"), value: String::new() });
    let mut modules = match std::fs::File::open(&path).and_then(chronik_core::text::read_file) {
        Ok(bytes) => jaas::parse(&String::from_utf8_lossy(&bytes)),
        Err(why) => {
            return translation
                .refuse_secret(&variable, format!("names {path}, which cannot be read: {why}. Mount the file"));
        }
    };
    let own = format!("{}.KafkaServer", listener.to_ascii_lowercase());
    let section = if modules.iter().any(|module| module.section == own) { &own } else { "KafkaServer" };
    modules.retain(|module| module.section == section);
    modules.iter().for_each(|module| add_users_of_module(translation, &variable, module));
}

/// The users of Bitnami's variables, and those of `kafka-storage format --add-scram`, which the image passes on as lines.
fn add_listed_users(translation: &mut Translation<'_>) {
    for (users, passwords) in [("client.users", "client.passwords"), ("inter.broker.user", "inter.broker.password")] {
        let Some(users) = translation.take(users) else { continue };
        let passwords = translation.take(passwords).map(|passwords| passwords.value).unwrap_or_default();
        let [names, passwords] = [&users.value, &passwords]
            .map(|list| list.split([',', ';', ' ']).filter(|it| !it.is_empty()).collect::<Vec<_>>());
        if names.len() != passwords.len() {
            translation.refuse(&users, format!("there are {} passwords. Write one for each user", passwords.len()));
        }
        names.into_iter().zip(passwords).for_each(|(name, password)| add_user(translation, &users, name, password));
    }
    let Some(added) = translation.take("add.scram") else { return };
    for line in added.value.lines() {
        let fields = line.split_once('[').map_or("", |(_, fields)| fields.trim_end().trim_end_matches(']'));
        let field = |wanted: &str| {
            let mut pairs = fields.split(',').filter_map(|pair| pair.split_once('='));
            pairs.find(|(name, _)| name.trim() == wanted).map_or("", |(_, value)| value.trim_matches('"'))
        };
        add_user(translation, &added, field("name"), field("password"));
    }
}

fn authorizer(translation: &mut Translation<'_>, class: &Variable) {
    if !kafka_names::applies_acls(&class.value) {
        let remedy = "Write org.apache.kafka.metadata.authorizer.StandardAuthorizer";
        return translation.refuse(class, format!("this image has only the authorizer for Kafka's ACLs. {remedy}"));
    }
    translation.result.additions.is_secured = true;
    translation.set(class.origin(), "authorization.enabled", true);
    let allows = translation.take("allow.everyone.if.no.acl.found");
    if let Some(allows) = &allows {
        translation.set(allows.origin(), "authorization.allow_everyone_if_no_acl_found", &allows.value);
    }
    match translation.take("super.users") {
        Some(users) => translation.set(users.origin(), "authorization.super_users", &users.value),
        None if allows.is_some_and(|allows| allows.value.eq_ignore_ascii_case("true")) => {
            translation.set(class.origin(), "authorization.super_users", UNUSED_SUPER_USER);
        }
        None => translation
            .refuse(class, "no client could do anything. Set KAFKA_SUPER_USERS, like User:admin or User:ANONYMOUS"),
    }
}

/// Reads what does not belong to one listener.
pub(super) fn finish(translation: &mut Translation<'_>) {
    if translation.result.additions.is_secured {
        add_listed_users(translation);
        if translation.result.additions.users.is_empty() {
            let note = "the variables name no user for SASL. Create one through a listener without SASL, or set \
                        KAFKA_CLIENT_USERS and KAFKA_CLIENT_PASSWORDS";
            translation.result.notes.push(note.into());
        }
    }
    if let Some(class) = translation.get("authorizer.class.name") {
        authorizer(translation, &class);
    }
    if translation.result.additions.is_secured {
        // The image shows records to everyone who can open the page.
        translation.set("the variables for SASL and the authorizer".into(), "admin.records", "local");
    }
    // Several listeners and mechanisms may share a mistake.
    let mut seen = std::collections::BTreeSet::new();
    translation.result.problems.retain(|problem| seen.insert((problem.origin.clone(), problem.what.clone())));
}
