//! Converts the value of a setting of Kafka's to TOML for chronik's key.
//!
//! **Invariant:** the key itself has accepted each value that is shown, and none is a password or a private key.

use crate::Config;
use crate::file::Lines;
use crate::problem::Report;
use crate::sasl::items;
use crate::setting::Setting;
use crate::topics_at_start::cleanup_policy;
use figment::Figment;

/// The settings whose value is the content of a PEM file.
pub(super) const INLINE_PEM: [&str; 3] =
    ["ssl.keystore.certificate.chain", "ssl.keystore.key", "ssl.truststore.certificates"];

/// Their keys have the same purpose, but Kafka's value would be wrong there.
const ONLY_SIMILAR: &[&str] = &[
    "advertised.host.name",
    "advertised.port",
    "broker.heartbeat.interval.ms",
    "broker.session.timeout.ms",
    "controller.listener.names",
    "controller.quorum.bootstrap.servers",
    "controller.quorum.election.timeout.ms",
    "controller.quorum.fetch.timeout.ms",
    "host.name",
    "inter.broker.listener.name",
    "log.dir",
    "log.dirs",
    "log.flush.interval.ms",
    "log.flush.scheduler.interval.ms",
    "metadata.log.dir",
    "num.io.threads",
    "num.network.threads",
    "num.replica.fetchers",
    "port",
    "queued.max.request.bytes",
    "queued.max.requests",
    "replica.socket.receive.buffer.bytes",
];

/// What to write for a key.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Written {
    Toml(String),
    /// The key refuses the value. The text continues a sentence that begins with the key.
    Refused(String),
    /// The value is a reference like `${file:PATH:NAME}`.
    LookedUp,
    Nothing,
}

/// The value for `key`, which corresponds to Kafka's `setting`. A number needs `unit` there.
pub(super) fn convert(setting: &str, key: &str, unit: &str, value: &str) -> Written {
    if ONLY_SIMILAR.contains(&setting) || INLINE_PEM.contains(&setting) {
        return Written::Nothing;
    }
    if is_reference(value) {
        return Written::LookedUp;
    }
    match (value.parse::<i64>(), unit) {
        // A negative number means no limit, in each unit.
        (Ok(..0), _) if ["topics.retention_ms", "topics.retention_bytes"].contains(&key) => written(key, "-1"),
        (Ok(number), "m" | "h" | "s") => {
            let text = format!("{number}{unit}");
            match written(key, &text) {
                Written::Toml(_) => Written::Toml(quoted(&text)),
                other => other,
            }
        }
        _ => in_own_words(setting, value).map_or(Written::Nothing, |text| written(key, &text)),
    }
}

/// The text that means the same for chronik's key, if there is one.
fn in_own_words(setting: &str, value: &str) -> Option<String> {
    let text = match setting {
        "authorizer.class.name" if value.is_empty() => "false",
        "authorizer.class.name" => "true",
        "auto.leader.rebalance.enable" if value.eq_ignore_ascii_case("true") => "leaders",
        "auto.leader.rebalance.enable" if value.eq_ignore_ascii_case("false") => "off",
        // ZooKeeper would choose it.
        "broker.id" if value == "-1" => return None,
        "log.cleanup.policy" | "cleanup.policy" => cleanup_policy(value).map_or(value, |policy| policy.word()),
        "log.flush.interval.messages" | "flush.messages" if value == "1" => "fsync",
        "log.flush.interval.messages" | "flush.messages" | "flush.ms" => return None,
        "ssl.enabled.protocols" if value.is_empty() => return None,
        "ssl.enabled.protocols" if items(value).all(|version| version == "TLSv1.3") => "1.3",
        "ssl.enabled.protocols" => "1.2",
        "sasl.oauthbearer.jwks.endpoint.url" => return Some(path_of_url(value)),
        _ => value,
    };
    Some(text.to_owned())
}

/// Java writes `file:/PATH` and `file:///PATH`. Other text stays as it is.
pub(super) fn path_of_url(text: &str) -> String {
    text.strip_prefix("file:/").map_or_else(|| text.to_owned(), |path| format!("/{}", path.trim_start_matches('/')))
}

/// Whether a provider of Kafka's `config.providers` replaces a part of the value.
pub(super) fn is_reference(value: &str) -> bool {
    value.split("${").skip(1).filter_map(|rest| rest.split_once('}')).any(|(inside, _)| inside.contains(':'))
}

/// A wrong quotation mark or backslash joins a value with the next setting.
fn may_have_secret(text: &str) -> bool {
    let text = text.to_ascii_lowercase().replace(' ', "");
    ["password=", "secret=", "passphrase=", "key=", "-----begin"].iter().any(|sign| text.contains(sign))
}

/// Lets the key read a text, and formats what it has read.
pub(super) fn written(key: &str, text: &str) -> Written {
    if text.is_empty() || may_have_secret(text) {
        return Written::Nothing;
    }
    if is_reference(text) {
        return Written::LookedUp;
    }
    let figment = Figment::new();
    let lines = Lines::default();
    let mut report = Report::new(&figment, &lines);
    let mut config = Config::default();
    config.merge("", &figment::util::nest(key, text.into()), None, &mut report);
    if let Some(problem) = report.problems.pop() {
        return Written::Refused(problem.what);
    }
    let mut toml = None;
    config.visit("", Default::default(), &mut |shown| {
        if shown.key != key || shown.is_secret {
            return;
        }
        toml = match (&shown.json, text.parse::<i64>()) {
            // The user recognizes the number of the file.
            (serde_json::Value::Number(_), Ok(number)) => Some(number.to_string()),
            (serde_json::Value::String(text), _) => Some(quoted(text)),
            (serde_json::Value::Array(all), _) => {
                let all: Vec<String> = all.iter().filter_map(serde_json::Value::as_str).map(quoted).collect();
                Some(format!("[{}]", all.join(", ")))
            }
            _ => shown.toml,
        };
    });
    toml.map_or(Written::Nothing, Written::Toml)
}

/// A string of TOML.
pub(super) fn quoted(text: &str) -> String {
    toml::Value::from(text).to_string()
}

impl Written {
    /// The end of a sentence that has named the key.
    pub fn ending(&self) -> String {
        match self {
            Self::Toml(toml) => format!(": write {toml}."),
            Self::Refused(what) => format!(", which {}.", what.trim_end_matches('.')),
            Self::LookedUp => ": write the value that Kafka's config provider looks up.".into(),
            Self::Nothing => ".".into(),
        }
    }
}
