//! Log levels that can be changed while the broker runs: by `log.level` when the configuration is reloaded, and for
//! single loggers by Kafka's tools (`kafka-configs --entity-type broker-loggers`).
//!
//! A logger stands for Rust modules. Its level applies to all modules below it that have no level of their own. Levels that
//! Kafka's tools set override `log.level`, and are lost when the process ends, as in Kafka.
//!
//! All levels are compiled into one filter when they change. A disabled log statement costs one comparison, as with
//! fixed levels.

use crate::lock;
use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::{Mutex, OnceLock};
use tracing::level_filters::LevelFilter;
use tracing_subscriber::EnvFilter;

/// The name of the root logger in Kafka's tools. Its level applies to all modules without a level of their own.
pub const ROOT: &str = "root";

/// The loggers that Kafka's tools can list and change.
pub const LOGGERS: [&str; 20] = [
    ROOT,
    "chronik_api",
    "chronik_api::admin",
    "chronik_api::assemble",
    "chronik_api::broker",
    "chronik_api::cli",
    "chronik_api::cluster",
    "chronik_api::groups",
    "chronik_api::kafka",
    "chronik_api::metadata",
    "chronik_api::partitions",
    "chronik_api::server",
    "chronik_link",
    "chronik_link::hub",
    "chronik_link::raft",
    "chronik_link::replication",
    "chronik_link_grpc",
    "chronik_link_quic",
    "chronik_link_tcp",
    "chronik_plugin_host",
];

/// The beginning of the names of the broker's loggers.
const API: &str = "chronik_api";

/// The crates that share these names: `chronik_api::groups` stands for the module `groups` of each.
const CRATES: [&str; 5] = ["chronik_cluster", "chronik_node", "chronik_replicas", "chronik_runtime", "chronik_web"];

/// The loggers that also stand for a module with another name.
const OTHER_NAMES: [(&str, &str); 5] = [
    ("chronik_api::backup", "chronik_backup"),
    ("chronik_api::cluster", "chronik_cluster::quorum"),
    ("chronik_api::kafka", "chronik_kafka"),
    (API, "chronik_backup"),
    (API, "chronik_kafka"),
];

/// Activates a new filter.
type Apply = Box<dyn Fn(EnvFilter) -> Result<(), String> + Send + Sync>;

/// The log levels of this process.
pub struct LogLevels {
    levels: Mutex<Levels>,
    apply: Apply,
}

#[derive(Clone, Debug, Default)]
struct Levels {
    /// `log.level`.
    configured: String,
    /// The levels that Kafka's tools have set.
    set: BTreeMap<&'static str, LevelFilter>,
}

static OF_PROCESS: OnceLock<LogLevels> = OnceLock::new();

/// Parses a value of `log.level`.
pub fn filter(level: &str) -> Result<EnvFilter, String> {
    EnvFilter::builder().parse(with_modules(level)).map_err(|why| why.to_string())
}

/// Repeats each directive for a logger of `chronik_api` for the modules that the logger stands for.
fn with_modules(level: &str) -> String {
    let mut loggers =
        Vec::from_iter(level.split(',').map(str::trim).filter(|it| it.starts_with(API) && !it.contains('[')));
    // Two loggers can stand for one module. The last directive applies, so that is the one with the longer name.
    loggers.sort_by_key(|directive| directive.find('=').unwrap_or(directive.len()));
    let mut all = level.to_owned();
    for directive in loggers {
        for (logger, module) in CRATES.map(|name| (API, name)).into_iter().chain(OTHER_NAMES) {
            if let Some(rest) = directive.strip_prefix(logger) {
                all += &format!(",{module}{rest}");
            }
        }
    }
    all
}

/// Makes the levels of this process changeable. Called once, when logging is set up.
pub fn init(configured: &str, apply: impl Fn(EnvFilter) -> Result<(), String> + Send + Sync + 'static) {
    let levels = Levels { configured: configured.to_owned(), set: BTreeMap::new() };
    // Ignore a second call: a process has only one log.
    let _ = OF_PROCESS.set(LogLevels { levels: Mutex::new(levels), apply: Box::new(apply) });
}

/// `None` if the broker is embedded in a program that sets up its own logging.
pub fn of_process() -> Option<&'static LogLevels> {
    OF_PROCESS.get()
}

impl LogLevels {
    /// Replaces `log.level`. The levels that Kafka's tools have set stay.
    pub fn configure(&self, level: &str) -> Result<(), String> {
        self.change(|levels| levels.configured = level.to_owned())
    }

    /// Sets the levels of loggers. `None` removes a level, so that the logger inherits one.
    pub fn set(&self, changes: &[(&'static str, Option<LevelFilter>)]) -> Result<(), String> {
        self.change(|levels| {
            for (logger, level) in changes {
                match level {
                    Some(level) => drop(levels.set.insert(logger, *level)),
                    None => drop(levels.set.remove(logger)),
                }
            }
        })
    }

    /// All loggers with their effective levels.
    pub fn all(&self) -> Vec<(&'static str, LevelFilter)> {
        let levels = lock(&self.levels);
        LOGGERS.iter().map(|logger| (*logger, levels.of(logger))).collect()
    }

    fn change(&self, change: impl FnOnce(&mut Levels)) -> Result<(), String> {
        let mut levels = lock(&self.levels);
        let mut changed = levels.clone();
        change(&mut changed);
        (self.apply)(filter(&changed.directives())?)?;
        *levels = changed;
        Ok(())
    }
}

impl Levels {
    /// All levels in the syntax of `log.level`. If a module occurs twice, the last level applies.
    fn directives(&self) -> String {
        let mut text = self.configured.clone();
        for (logger, level) in &self.set {
            text += &match *logger {
                ROOT => format!(",{level}"),
                _ => format!(",{logger}={level}"),
            };
        }
        text
    }

    /// The effective level of a logger: that of the longest matching prefix.
    fn of(&self, logger: &str) -> LevelFilter {
        let directives = self.directives();
        let parts = directives.split(',').map(str::trim).filter(|part| !part.is_empty());
        let levels = parts.filter_map(|part| match part.split_once('=') {
            Some((name, level)) => Some((name, LevelFilter::from_str(level).ok()?)),
            None => Some(LevelFilter::from_str(part).map_or((part, LevelFilter::TRACE), |level| ("", level))),
        });
        let matching = levels.filter(|(name, _)| logger.starts_with(name));
        // For equal lengths, `max_by_key` returns the last element, which is the one that applies.
        matching.max_by_key(|(name, _)| name.len()).map_or(LevelFilter::ERROR, |(_, level)| level)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::Arc;

    fn levels(configured: &str) -> (Arc<Mutex<String>>, LogLevels) {
        let applied = Arc::new(Mutex::new(String::new()));
        let apply = {
            let applied = applied.clone();
            move |filter: EnvFilter| {
                *applied.lock().expect("the lock is not poisoned") = filter.to_string();
                Ok(())
            }
        };
        let levels = Mutex::new(Levels { configured: configured.to_owned(), set: BTreeMap::new() });
        (applied, LogLevels { levels, apply: Box::new(apply) })
    }

    fn of(levels: &LogLevels, logger: &str) -> LevelFilter {
        levels.all().into_iter().find(|(name, _)| *name == logger).expect("it is listed").1
    }

    #[test]
    fn a_logger_has_its_own_level_or_inherits_one() {
        let (applied, levels) = levels("info,chronik_api::groups=debug");
        assert_eq!(of(&levels, ROOT), LevelFilter::INFO);
        assert_eq!(of(&levels, "chronik_api::groups"), LevelFilter::DEBUG);
        levels.set(&[("chronik_api", Some(LevelFilter::WARN)), (ROOT, Some(LevelFilter::ERROR))]).expect("it is valid");
        assert_eq!(of(&levels, "chronik_api::kafka"), LevelFilter::WARN);
        assert_eq!(of(&levels, "chronik_api::groups"), LevelFilter::DEBUG);
        assert_eq!(of(&levels, "chronik_link"), LevelFilter::ERROR);
        let filter = applied.lock().expect("the lock is not poisoned").clone();
        assert!(
            filter.contains("chronik_api=warn")
                && filter.contains("chronik_kafka=warn")
                && filter.contains("error")
                && !filter.contains("info"),
            "{filter}"
        );
        levels.set(&[("chronik_api", None), (ROOT, None)]).expect("it is valid");
        assert_eq!(of(&levels, "chronik_api::kafka"), LevelFilter::INFO);
    }

    #[test]
    fn a_logger_applies_to_its_modules_in_all_crates() {
        use tracing::{Level, enabled};
        use tracing_subscriber::layer::SubscriberExt;

        let level =
            "error,chronik_api::kafka=debug,chronik_api::cluster=debug,chronik_api::partitions=debug,chronik_api=info";
        let _guard =
            tracing::subscriber::set_default(tracing_subscriber::registry().with(filter(level).expect("it is valid")));
        assert!(enabled!(target: "chronik_kafka::handlers", Level::DEBUG));
        assert!(enabled!(target: "chronik_node::kafka", Level::DEBUG));
        assert!(enabled!(target: "chronik_cluster::quorum::node", Level::DEBUG));
        assert!(enabled!(target: "chronik_replicas::partitions::table", Level::DEBUG));
        assert!(!enabled!(target: "chronik_cluster::groups", Level::DEBUG));
        assert!(enabled!(target: "chronik_cluster::groups", Level::INFO));
        assert!(enabled!(target: "chronik_backup", Level::INFO));
        assert!(!enabled!(target: "chronik_link", Level::INFO));
    }

    #[test]
    fn levels_of_loggers_survive_a_reload_and_an_invalid_level_changes_nothing() {
        let (applied, levels) = levels("info");
        levels.set(&[("chronik_link", Some(LevelFilter::TRACE))]).expect("it is valid");
        levels.configure("warn").expect("it is valid");
        assert_eq!((of(&levels, ROOT), of(&levels, "chronik_link")), (LevelFilter::WARN, LevelFilter::TRACE));
        let before = applied.lock().expect("the lock is not poisoned").clone();
        assert!(levels.configure("chronik_api=loud").is_err());
        assert_eq!(
            (of(&levels, ROOT), applied.lock().expect("the lock is not poisoned").clone()),
            (LevelFilter::WARN, before)
        );
    }
}
