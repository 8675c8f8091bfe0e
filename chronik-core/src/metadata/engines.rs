//! The configured storage engines and their capabilities, as far as the controller needs them.
//!
//! They come from this node's configuration, like [`super::image::ClusterDefaults`], which contains them. All nodes of
//! a cluster must have the same engines. A node that lacks the engine of a topic does not store the topic, and reports
//! this.
//!
//! **The engine of a topic changes only by a move** ([`super::second_engine`]). The creator's choice, or the default at
//! that time, is written as a configuration of the topic, unless it is [`BUILT_IN`]. So a later default does not assign a
//! topic to an engine that does not have its records.

use super::topic_config::{InvalidConfig, REMOTE_ENABLE, TopicConfigDef, definition};
use crate::wal::Survives;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

/// The topic configuration with the name of the storage engine.
pub const STORAGE: &str = "chronik.storage";
/// The engine of topics without this configuration.
pub const BUILT_IN: &str = "segment";

/// The capabilities of an engine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EngineTraits {
    /// For messages: the engine's name and, for a plug-in, the name that it reports.
    pub label: String,
    pub survives: Survives,
    /// Whether the engine keeps segments, which are required for retention by size.
    pub segments: bool,
    /// Whether the engine can replace segments, which is required for compaction.
    pub replaces_segments: bool,
}

/// What a reload of the configuration has added for engines. The list only grows, and its clones share it. So it reaches the
/// defaults of all images, which are not replicated, and readers need no lock.
#[derive(Debug, PartialEq, Eq)]
pub struct Added<T>(Arc<OnceLock<(String, T, Added<T>)>>);

impl<T> Default for Added<T> {
    fn default() -> Self {
        Self(Arc::default())
    }
}

impl<T> Clone for Added<T> {
    fn clone(&self) -> Self {
        Self(self.0.clone())
    }
}

impl<T> Added<T> {
    pub fn push(&self, name: &str, value: T) {
        let (mut entry, mut rest) = ((name.to_owned(), value, Self::default()), self);
        while let Err(refused) = rest.0.set(entry) {
            (entry, rest) = (refused, &rest.0.wait().2);
        }
    }

    /// The oldest entry comes first.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &T)> {
        std::iter::successors(self.0.get(), |(_, _, rest)| rest.0.get()).map(|(name, value, _)| (name.as_str(), value))
    }

    /// The newest entry with this name.
    pub fn get(&self, name: &str) -> Option<&T> {
        self.iter().fold(None, |found, (known, value)| if known == name { Some(value) } else { found })
    }
}

/// All configured engines, by name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StorageEngines {
    /// The engine of topics whose creator does not choose one.
    default: String,
    /// The engine of new internal topics, if it is not the default one.
    internal: Option<String>,
    /// Engines that cannot be used have the reason.
    configured: BTreeMap<String, Result<EngineTraits, String>>,
    /// Has priority over `configured`.
    added: Added<Result<EngineTraits, String>>,
}

impl Default for StorageEngines {
    /// Only the built-in engine.
    fn default() -> Self {
        let traits = EngineTraits {
            label: BUILT_IN.to_owned(),
            survives: Survives::PowerLoss,
            segments: true,
            replaces_segments: true,
        };
        Self::new(BUILT_IN, BTreeMap::from([(BUILT_IN.to_owned(), Ok(traits))]))
    }
}

impl StorageEngines {
    pub fn new(default: impl Into<String>, configured: BTreeMap<String, Result<EngineTraits, String>>) -> Self {
        Self { default: default.into(), internal: None, configured, added: Added::default() }
    }

    /// Also has the engines that are added to this list, now or later.
    pub fn with_added(self, added: Added<Result<EngineTraits, String>>) -> Self {
        Self { added, ..self }
    }

    /// With this engine for new internal topics. `None` means the default one.
    pub fn with_internal(self, internal: Option<String>) -> Self {
        Self { internal, ..self }
    }

    fn get(&self, name: &str) -> Option<&Result<EngineTraits, String>> {
        self.added.get(name).or_else(|| self.configured.get(name))
    }

    /// The engine of topics whose creator does not choose one.
    pub fn default_name(&self) -> &str {
        &self.default
    }

    /// The capabilities of an engine, if it is configured and can be used.
    pub fn traits(&self, name: &str) -> Option<&EngineTraits> {
        self.get(name)?.as_ref().ok()
    }

    /// The names of all configured engines, in order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        let added = self.added.iter().map(|(name, _)| name);
        self.configured.keys().map(String::as_str).chain(added).collect::<BTreeSet<_>>().into_iter()
    }

    /// The engine of a new internal topic. One that needs compaction gets the built-in engine if that engine cannot compact.
    pub(super) fn for_internal_topic(&self, is_compacted: bool) -> &str {
        let engine = self.internal.as_ref().unwrap_or(&self.default);
        let lacks = self.traits(engine).is_some_and(|traits| !traits.replaces_segments);
        if is_compacted && lacks && self.traits(BUILT_IN).is_some() { BUILT_IN } else { engine }
    }

    /// Checks that a topic can be created in this engine.
    pub(super) fn check_is_there(&self, name: &str) -> Result<(), InvalidConfig> {
        match self.get(name) {
            Some(Err(why)) => Err(InvalidConfig::Conflict(format!("{STORAGE}={name} cannot be used now: {why}"))),
            _ => self.check_is_configured(name),
        }
    }

    /// Checks that the configuration names this engine. The broker may be unable to use it.
    pub(super) fn check_is_configured(&self, name: &str) -> Result<(), InvalidConfig> {
        if self.get(name).is_some() {
            return Ok(());
        }
        let names: Vec<_> = self.names().collect();
        Err(InvalidConfig::Conflict(format!(
            "{STORAGE}={name}: no storage engine of that name is configured on this broker, which has {}",
            names.join(", ")
        )))
    }

    /// Like [`Self::check_promises`], for a change. What was not supported before is not refused, because the change is
    /// not the reason: an earlier release may have accepted it, or the name may now refer to another engine.
    pub fn check_change(
        &self,
        before: impl Fn(&TopicConfigDef) -> String,
        after: impl Fn(&TopicConfigDef) -> String,
    ) -> Result<(), InvalidConfig> {
        self.check_promises(after)
            .or_else(|why| if self.check_promises(before) == Err(why.clone()) { Ok(()) } else { Err(why) })
    }

    /// Checks that the engine supports the configurations. An engine that is not configured on this node is not
    /// checked.
    pub fn check_promises(&self, text_of: impl Fn(&TopicConfigDef) -> String) -> Result<(), InvalidConfig> {
        let read = |name: &str| {
            let def = definition(name).expect("the names below are in the table, which a test proves");
            def.parse(&text_of(def))
        };
        let name = read(STORAGE)?;
        let Some(traits) = self.traits(name.as_text()) else { return Ok(()) };
        let EngineTraits { label, survives, segments, replaces_segments } = traits;
        let beyond = |what: &str, why: &str, instead: &str| {
            Err(InvalidConfig::Conflict(format!("{what} cannot be kept: {why}; {instead} can")))
        };
        if read("chronik.durability")?.as_text() == "fsync" && *survives < Survives::PowerLoss {
            let why = format!("what the storage engine ({label}) keeps {}", survives.in_words());
            return beyond("chronik.durability=fsync", &why, "chronik.durability=replicated");
        }
        let policy = read("cleanup.policy")?;
        let has = |word: &str| policy.as_list().iter().any(|item| item == word);
        if has("compact") && !replaces_segments {
            let lack = if *segments { "cannot replace segments" } else { "keeps no segments" };
            let why = format!("the storage engine ({label}) {lack}, which compaction needs");
            return beyond("cleanup.policy=compact", &why, "cleanup.policy=delete");
        }
        if read(REMOTE_ENABLE)?.as_bool() {
            if has("compact") {
                let why = "the topic has remote.storage.enable=true, and uploaded records are not compacted";
                return beyond("cleanup.policy=compact", why, "cleanup.policy=delete");
            }
            if !segments {
                let why = format!("the storage engine ({label}) keeps no segments, which is what is uploaded");
                return beyond("remote.storage.enable=true", &why, "a topic with chronik.storage=segment");
            }
        }
        if has("delete") && !segments && read("retention.bytes")?.as_i64() >= 0 {
            let why = format!("the storage engine ({label}) keeps no segments, which is what is dropped by size");
            return beyond("retention.bytes", &why, "retention.ms");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::topic_config::table_default;
    use super::*;

    fn engines() -> StorageEngines {
        let of = |label: &str, survives, segments, replaces_segments| {
            Ok(EngineTraits { label: label.into(), survives, segments, replaces_segments })
        };
        let configured = BTreeMap::from([
            ("segment".to_owned(), of("segment", Survives::PowerLoss, true, true)),
            ("memory".to_owned(), of("memory", Survives::Nothing, true, true)),
            ("plain".to_owned(), of("plain plain-c 1.0.0", Survives::PowerLoss, false, false)),
            ("older".to_owned(), of("older engine 0.9", Survives::PowerLoss, true, false)),
            ("gone".to_owned(), Err("its file is not there".to_owned())),
        ]);
        StorageEngines::new("plain", configured)
    }

    fn promises(set: &[(&str, &str)]) -> Result<(), String> {
        let text_of = |def: &TopicConfigDef| {
            let own = set.iter().find(|(name, _)| *name == def.name);
            own.map_or_else(|| table_default(def), |(_, text)| (*text).to_owned())
        };
        engines().check_promises(text_of).map_err(|why| why.to_string())
    }

    #[test]
    fn only_available_engines_can_be_chosen() {
        assert_eq!(engines().check_is_there("memory"), Ok(()));
        let why = engines().check_is_there("gone").expect_err("the engine is unavailable").to_string();
        assert!(why.contains("its file is not there"), "{why}");
        let why = engines().check_is_there("plane").expect_err("the engine is not configured").to_string();
        assert!(why.contains("which has gone, memory, older, plain, segment"), "{why}");
    }

    #[test]
    fn an_added_engine_reaches_earlier_clones_and_replaces_the_configured_one() {
        let added = Added::default();
        let earlier = engines().with_added(added.clone());
        for (name, like) in [("gone", "older"), ("new", "plain"), ("gone", "segment")] {
            added.push(name, Ok(earlier.traits(like).expect("it is configured").clone()));
        }
        assert_eq!((earlier.check_is_there("gone"), earlier.check_is_there("new")), (Ok(()), Ok(())));
        assert_eq!(earlier.traits("gone"), earlier.traits("segment"));
        assert_eq!(earlier.names().collect::<Vec<_>>(), ["gone", "memory", "new", "older", "plain", "segment"]);
    }

    #[test]
    fn configurations_must_be_supported_by_the_engine() {
        assert_eq!(promises(&[]), Ok(()), "segment");
        assert_eq!(promises(&[(STORAGE, "memory"), ("chronik.durability", "replicated")]), Ok(()));
        let why = promises(&[(STORAGE, "memory")]).expect_err("fsync is the default");
        assert!(why.contains("what the storage engine (memory) keeps does not survive the process"), "{why}");
        assert_eq!(promises(&[(STORAGE, "plain")]), Ok(()));
        for (name, value) in
            [("cleanup.policy", "compact"), ("cleanup.policy", "delete,compact"), ("retention.bytes", "1")]
        {
            let why = promises(&[(STORAGE, "plain"), (name, value)]).expect_err("the engine has no segments");
            assert!(why.contains(name) && why.contains("plain-c 1.0.0"), "{why}");
            assert_eq!(promises(&[(name, value)]), Ok(()), "the built-in engine has segments");
        }
        assert_eq!(promises(&[(STORAGE, "plain"), ("retention.bytes", "1"), ("cleanup.policy", "")]), Ok(()));
        assert_eq!(promises(&[(STORAGE, "older"), ("retention.bytes", "1")]), Ok(()));
        let why = promises(&[(STORAGE, "older"), ("cleanup.policy", "compact")]).expect_err("it replaces no segments");
        assert!(why.contains("(older engine 0.9) cannot replace segments"), "{why}");
        assert_eq!(promises(&[(STORAGE, "on-another-broker")]), Ok(()), "unknown engines are not checked");
    }

    #[test]
    fn a_change_is_refused_only_for_what_it_changes() {
        let check = |before: &[(&str, &str)], after: &[(&str, &str)]| {
            let text_of = |set: &[(&str, &str)], def: &TopicConfigDef| {
                let own = set.iter().find(|(name, _)| *name == def.name);
                own.map_or_else(|| table_default(def), |(_, text)| (*text).to_owned())
            };
            engines().check_change(|def| text_of(before, def), |def| text_of(after, def)).is_ok()
        };
        let (older, compacts) = ((STORAGE, "older"), ("cleanup.policy", "compact"));
        assert!(check(&[older, compacts], &[older, compacts, ("retention.ms", "1")]), "it was compacted before");
        assert!(!check(&[older], &[older, compacts]));
        let volatile = (STORAGE, "memory");
        assert!(!check(&[volatile, ("chronik.durability", "replicated")], &[volatile]));
    }

    #[test]
    fn compacted_internal_topics_use_an_engine_with_segments() {
        assert_eq!(engines().for_internal_topic(false), "plain");
        assert_eq!(engines().for_internal_topic(true), "segment");
        assert_eq!(StorageEngines::default().for_internal_topic(true), "segment");
    }

    #[test]
    fn internal_topics_can_have_an_engine_of_their_own() {
        let engines = engines().with_internal(Some("memory".to_owned()));
        assert_eq!([false, true].map(|is_compacted| engines.for_internal_topic(is_compacted)), ["memory"; 2]);
        assert_eq!(engines.default_name(), "plain");
    }
}
