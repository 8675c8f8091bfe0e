//! Translates the environment variables of Kafka's container images (Apache, Confluent, Bitnami, wurstmeister) to settings.
//!
//! `KAFKA_NUM_PARTITIONS` and Bitnami's `KAFKA_CFG_NUM_PARTITIONS` both stand for Kafka's `num.partitions`. [`VARIABLES`] says what
//! happens to each name. [`security`] reads further ones if a listener has SASL, or if there is an authorizer.
//!
//! **Invariant:** each variable has its effect, is refused, or is named in a log message.

mod container;
mod listeners;
mod one_broker;
mod security;
#[cfg(test)]
mod tests;
mod topics;

pub use container::Container;

use super::kafka_names;
use super::problem::Problem;
use super::sources::unreadable;
use super::topics_at_start::cleanup_policy;
use super::{ByteSize, Config, Millis, Secret};
use std::collections::BTreeMap;
use std::path::Path;

/// What happens to a variable.
#[derive(Clone, Copy)]
enum Treatment {
    /// The key of [`kafka_names`] gets the value.
    Same,
    /// This function reads the variable, and perhaps others.
    By(fn(&mut Translation<'_>, &Variable)),
    /// [`listeners`] reads it.
    Listeners,
    /// It is read together with other variables or with the volumes.
    WithOthers,
}

use Treatment::{By, Listeners, Same, WithOthers};

/// A year, since the key has no value for "never".
const IDLE_WITHOUT_LIMIT: Millis = Millis::hours(365 * 24);

/// All variables that have an effect, by Kafka's name. Of two names for one key, the later one counts. A name that ends with a dot
/// stands for those that begin with it and have a key in [`kafka_names`].
const VARIABLES: &[(&str, Treatment)] = &[
    ("listeners", Listeners),
    ("advertised.listeners", Listeners),
    ("advertised.host.name", Listeners),
    ("advertised.port", Listeners),
    ("port", Listeners),
    ("listener.security.protocol.map", Listeners),
    ("controller.listener.names", Listeners),
    ("broker.id", By(node_id)),
    ("node.id", By(node_id)),
    ("broker.rack", Same),
    ("log.dir", WithOthers),
    ("log.dirs", WithOthers),
    ("create.topics", By(topics::translate)),
    ("create.topics.separator", WithOthers),
    ("auto.create.topics.enable", Same),
    ("delete.topic.enable", Same),
    ("num.partitions", Same),
    ("log.cleanup.policy", By(policy)),
    ("compression.type", Same),
    ("log.message.timestamp.", Same),
    ("log.retention.hours", Same),
    ("log.retention.minutes", Same),
    ("log.retention.ms", Same),
    ("log.retention.bytes", Same),
    ("log.retention.check.interval.ms", Same),
    ("log.roll.hours", Same),
    ("log.roll.ms", Same),
    ("log.segment.bytes", Same),
    ("message.max.bytes", Same),
    ("socket.request.max.bytes", Same),
    ("fetch.max.bytes", Same),
    ("connections.max.idle.ms", By(idle_time)),
    ("group.", Same),
    ("offset.metadata.max.bytes", Same),
    ("offsets.retention.", Same),
    ("offsets.topic.num.partitions", Same),
    ("producer.id.expiration.ms", Same),
    ("transaction.max.timeout.ms", Same),
    ("transaction.state.log.num.partitions", Same),
    ("transactional.id.expiration.ms", Same),
    ("process.roles", By(one_broker::roles)),
    ("controller.quorum.voters", By(one_broker::voters)),
    ("controller.quorum.bootstrap.servers", By(one_broker::voters)),
    ("initial.controllers", By(one_broker::voters)),
    ("zookeeper.connect", By(one_broker::separate_controller)),
    ("authorizer.class.name", WithOthers),
];

/// Where the images keep their data if no variable says it.
const DATA_DIRECTORIES: [&str; 6] = [
    "/var/lib/kafka/data",
    "/bitnami/kafka/data",
    "/kafka",
    "/tmp/kraft-combined-logs",
    "/tmp/kafka-logs",
    "/var/lib/chronik",
];

/// A variable that is set.
#[derive(Clone, Debug)]
struct Variable {
    /// As it is written in the environment.
    name: String,
    value: String,
}

impl Variable {
    fn origin(&self) -> String {
        format!("environment variable {}", self.name)
    }

    /// The items of a list. Some programs end it with a comma.
    fn items(&self) -> impl Iterator<Item = &str> {
        self.value.split(',').map(str::trim).filter(|item| !item.is_empty())
    }
}

/// A key with its value, as after `--set`.
#[derive(Clone)]
pub(super) struct Setting {
    pub origin: String,
    pub key: &'static str,
    pub value: String,
}

/// What the variables ask for and no key can say.
#[derive(Clone, Debug, Default)]
pub struct Additions {
    /// They turn on logins or the authorizer.
    pub is_secured: bool,
    /// The passwords that each start sets, by user.
    pub users: BTreeMap<String, Secret>,
    /// Configurations for topics of `topics.create`, by topic.
    pub topic_configs: BTreeMap<String, Vec<(String, String)>>,
}

/// The result of [`translate`].
#[derive(Clone, Default)]
pub(super) struct Translated {
    /// Later ones override earlier ones.
    pub settings: Vec<Setting>,
    pub problems: Vec<Problem>,
    pub notes: Vec<String>,
    pub additions: Additions,
}

struct Translation<'a> {
    container: &'a Container,
    /// By Kafka's name.
    variables: BTreeMap<String, Variable>,
    /// The names of the variables without an effect.
    ignored: Vec<String>,
    result: Translated,
}

impl Translation<'_> {
    fn get(&self, name: &str) -> Option<Variable> {
        self.variables.get(name).cloned()
    }

    fn set(&mut self, origin: String, key: &'static str, value: impl ToString) {
        self.result.settings.push(Setting { origin, key, value: value.to_string() });
    }

    fn refuse(&mut self, variable: &Variable, why: impl std::fmt::Display) {
        self.result.problems.push(unreadable(variable.origin(), format!("is {:?}, but {why}", variable.value)));
    }

    /// Like [`Self::refuse`], for a value that may contain passwords.
    fn refuse_secret(&mut self, variable: &Variable, what: String) {
        self.result.problems.push(unreadable(variable.origin(), what));
    }

    /// Reads a variable that [`VARIABLES`] does not list, so that it does not count as ignored. Only letters and digits are compared,
    /// since the images have several ways to write `_` and `-`.
    fn take(&mut self, name: &str) -> Option<Variable> {
        let letters = |name: &str| name.to_ascii_lowercase().replace(|c: char| !c.is_ascii_alphanumeric(), "");
        let (_, variable) = self.variables.iter().find(|(known, _)| letters(known) == letters(name))?;
        self.ignored.retain(|ignored| *ignored != variable.name);
        Some(variable.clone())
    }

    fn ignore(&mut self, variable: &Variable) {
        self.ignored.push(variable.name.clone());
    }

    /// The size that a variable has given to this key.
    fn size(&self, key: &str) -> Option<ByteSize> {
        ByteSize::parse(&self.result.settings.iter().rfind(|setting| setting.key == key)?.value).ok()
    }
}

/// Translates the variables of a container.
pub(super) fn translate(container: &Container) -> Translated {
    let mut translation =
        Translation { container, variables: BTreeMap::new(), ignored: Vec::new(), result: Translated::default() };
    // In Bitnami's image, `KAFKA_CFG_` overrides the shorter form.
    let mut all: Vec<_> = container.variables.iter().filter(|(_, value)| !value.trim().is_empty()).collect();
    all.sort_by_key(|(name, _)| name.starts_with("KAFKA_CFG_"));
    for (name, value) in all {
        let variable = Variable { name: name.clone(), value: value.trim().to_owned() };
        let unused = match name.strip_prefix("KAFKA_CFG_").or_else(|| name.strip_prefix("KAFKA_")) {
            Some(rest) => translation.variables.insert(rest.to_ascii_lowercase().replace('_', "."), variable),
            None => Some(variable),
        };
        translation.ignored.extend(unused.map(|variable| variable.name));
    }
    let mut left = translation.variables.clone();
    for (listed, treatment) in VARIABLES {
        let is_listed = |name: &String| match listed.ends_with('.') {
            true => name.starts_with(listed) && kafka_names::key_and_unit(name).is_some(),
            false => name == listed,
        };
        for (name, variable) in left.extract_if(.., |name, _| is_listed(name)) {
            match treatment {
                Same => same(&mut translation, &name, &variable),
                By(read) => read(&mut translation, &variable),
                Listeners | WithOthers => {}
            }
        }
    }
    left.values().for_each(|variable| translation.ignore(variable));
    listeners::translate(&mut translation);
    security::finish(&mut translation);
    data_directory(&mut translation);
    fit_sizes(&mut translation);
    let Translation { mut ignored, mut result, .. } = translation;
    if !ignored.is_empty() {
        ignored.sort();
        result.notes.push(format!("these variables have no effect on this broker: {}", ignored.join(", ")));
    }
    result
}

fn same(translation: &mut Translation<'_>, name: &str, variable: &Variable) {
    let Some((key, unit)) = kafka_names::key_and_unit(name) else { return translation.ignore(variable) };
    // −1 means no limit, in each unit.
    let unit = if variable.value == "-1" { "" } else { unit };
    translation.set(variable.origin(), key, format!("{}{unit}", variable.value));
}

fn node_id(translation: &mut Translation<'_>, variable: &Variable) {
    match variable.value.as_str() {
        // ZooKeeper would choose it.
        "-1" => translation.ignore(variable),
        id => translation.set(variable.origin(), "node.id", id),
    }
}

fn policy(translation: &mut Translation<'_>, variable: &Variable) {
    let value = cleanup_policy(&variable.value).map_or(variable.value.as_str(), |policy| policy.word());
    translation.set(variable.origin(), "topics.cleanup_policy", value);
}

/// In Kafka, a negative time means no limit.
fn idle_time(translation: &mut Translation<'_>, variable: &Variable) {
    match variable.value.parse::<i64>() {
        Ok(..0) => translation.set(variable.origin(), "limits.connection_idle_ms", IDLE_WITHOUT_LIMIT.0),
        _ => same(translation, "connections.max.idle.ms", variable),
    }
}

/// Keeps the data in files if a volume is mounted for them. Further mounted directories of `log.dirs` become disks.
fn data_directory(translation: &mut Translation<'_>) {
    let container = translation.container;
    let named = translation.get("log.dirs").or_else(|| translation.get("log.dir"));
    let candidates = named.iter().flat_map(Variable::items).chain(DATA_DIRECTORIES);
    let Some(directory) = candidates.map(Path::new).find(|directory| container.is_mounted(directory)) else {
        return named.iter().for_each(|variable| translation.ignore(variable));
    };
    let origin = format!("the volume for {}", directory.display());
    translation.set(origin.clone(), "storage.engine", "segment");
    // The volume may have files of Kafka, which stay as they are.
    translation.set(origin, "node.data_dir", directory.join("chronik").display());
    let mut disks = vec![directory];
    for further in named.iter().flat_map(Variable::items).map(Path::new) {
        if !container.is_mounted(further) || disks.contains(&further) {
            continue;
        }
        if container.cannot_create(&further.join("chronik")) {
            let further = further.display();
            translation.result.notes.push(format!("{further} is not used as a disk, since it cannot be written"));
        } else {
            disks.push(further);
        }
    }
    if let Some(variable) = named.as_ref().filter(|_| disks.len() > 1) {
        let paths: Vec<_> = disks.iter().map(|disk| disk.join("chronik").display().to_string()).collect();
        translation.set(variable.origin(), "storage.disks", paths.join(","));
    }
    for directory in disks.into_iter().filter(|disk| disk.join("meta.properties").exists()) {
        let directory = directory.display();
        translation.result.notes.push(format!("the topics that Kafka has stored in {directory} are not served"));
    }
}

/// Kafka starts with sizes that contradict each other, and the smallest one applies. chronik would refuse them.
fn fit_sizes(translation: &mut Translation<'_>) {
    let Config { limits, topics, .. } = Config::default();
    let request = translation.size("limits.request_bytes").unwrap_or(limits.request_bytes);
    let fits = request.min(translation.size("topics.segment_bytes").unwrap_or(topics.segment_bytes));
    let origin = || "the sizes in the variables of Kafka".to_owned();
    if translation.size("topics.max_message_bytes").unwrap_or(topics.max_message_bytes) > fits {
        translation.set(origin(), "topics.max_message_bytes", fits.0);
        translation.result.notes.push(format!("the largest batch has {fits}, the size of a request or a segment"));
    }
    let largest = request.max(translation.size("limits.fetch_bytes").unwrap_or(limits.fetch_bytes));
    if largest > limits.memory_bytes {
        translation.set(origin(), "limits.memory_bytes", largest.0);
    }
}
