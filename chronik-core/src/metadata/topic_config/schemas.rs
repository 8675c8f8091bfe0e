//! The configurations that make a topic validate its records against the schema registry, and the rules between them.

use super::{InvalidConfig, Value};
use crate::metadata::Image;
use crate::names;
use crate::schemas::subject;
use std::collections::BTreeMap;

pub(super) const MODE: &str = "chronik.schema.validation.mode";
pub const CONTEXT: &str = "confluent.schema.validation.context.name";
pub(super) const KEY: Names = Names {
    level: "chronik.key.schema.validation",
    switch: "confluent.key.schema.validation",
    strategy: "confluent.key.subject.name.strategy",
};
pub(super) const VALUE: Names = Names {
    level: "chronik.value.schema.validation",
    switch: "confluent.value.schema.validation",
    strategy: "confluent.value.subject.name.strategy",
};
pub(super) const LEVELS: &[&str] = &["none", "id", "full"];
/// Confluent's names of classes, and the same without their package.
pub(super) const STRATEGIES: &[&str] = &[
    "TopicNameStrategy",
    "RecordNameStrategy",
    "TopicRecordNameStrategy",
    "io.confluent.kafka.serializers.subject.TopicNameStrategy",
    "io.confluent.kafka.serializers.subject.RecordNameStrategy",
    "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy",
];

/// The names of the configurations for keys, or for values.
pub(super) struct Names {
    pub level: &'static str,
    /// Confluent's way to ask for [`SchemaLevel::Id`].
    pub switch: &'static str,
    pub strategy: &'static str,
}

/// How much of a key or value is validated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SchemaLevel {
    /// Its schema id belongs to the topic's subject.
    Id,
    /// Its payload also matches that schema.
    Full,
}

/// How the subject of a key or value is named.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SubjectStrategy {
    /// `TOPIC-key` or `TOPIC-value`.
    Topic,
    /// The full name of the schema's record or message.
    Record,
    /// `TOPIC-`, followed by that name.
    TopicRecord,
}

/// What a topic requires of its keys, or of its values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SchemaRule {
    pub level: SchemaLevel,
    pub strategy: SubjectStrategy,
}

/// The effective values for a topic that validates keys, values or both.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SchemaRules {
    pub key: Option<SchemaRule>,
    pub value: Option<SchemaRule>,
    /// Invalid records are stored, and only counted.
    pub only_counts: bool,
    /// The context of the subjects, without its leading dot. The default context is empty.
    pub context: String,
}

impl SchemaRules {
    pub(super) fn resolve(read: impl Fn(&str) -> Value) -> Option<Self> {
        let rule = |names: Names| {
            let level = match read(names.level).as_text() {
                "full" => SchemaLevel::Full,
                level if level == "id" || read(names.switch).as_bool() => SchemaLevel::Id,
                _ => return None,
            };
            let strategy = match read(names.strategy).as_text().rsplit('.').next() {
                Some("RecordNameStrategy") => SubjectStrategy::Record,
                Some("TopicRecordNameStrategy") => SubjectStrategy::TopicRecord,
                _ => SubjectStrategy::Topic,
            };
            Some(SchemaRule { level, strategy })
        };
        let (key, value) = (rule(KEY), rule(VALUE));
        key.or(value)?;
        let context = schema_context(read(CONTEXT).as_text()).to_owned();
        Some(Self { key, value, only_counts: read(MODE).as_text() == "count", context })
    }
}

/// The level that Confluent's switch in `own` gives to the configuration with this name, if it is on.
pub(in crate::metadata) fn level_of_switch(name: &str, own: &BTreeMap<String, String>) -> Option<&'static str> {
    let names = [KEY, VALUE].into_iter().find(|names| names.level == name)?;
    own.get(names.switch)?.trim().eq_ignore_ascii_case("true").then_some("id")
}

/// The context that a value of `confluent.schema.validation.context.name` names, without its dot.
pub fn schema_context(value: &str) -> &str {
    match value.trim() {
        "default" => "",
        name => name.strip_prefix('.').unwrap_or(name),
    }
}

/// Checks the configurations `own` of a new or changed topic.
pub fn check_schemas(image: &Image, name: &str, own: &BTreeMap<String, String>) -> Result<(), InvalidConfig> {
    let conflict = |why: String| Err(InvalidConfig::Conflict(why));
    let set = |name: &str| own.get(name).map(|text| text.trim());
    for Names { level, switch, .. } in [KEY, VALUE] {
        if let (Some(ours), Some(theirs)) = (set(level), set(switch))
            && (ours == "none") == theirs.eq_ignore_ascii_case("true")
        {
            return conflict(format!(
                "{level}={ours} contradicts {switch}={theirs}. Change both, or remove one. To keep the first, run `chronik topic \
                 configure {name} --reset {switch}`. To keep the second, run `chronik topic configure {name} {switch}={theirs} \
                 --reset {level}`."
            ));
        }
    }
    let is_context = |name: &str| !name.contains(':') && subject::scope(&subject::join(name, "")).is_ok();
    if let Some(context) = set(CONTEXT).filter(|name| !is_context(name)) {
        let why = "Not the name of a context, such as .team: it has only letters, digits, '.', '_' and '-'".into();
        return Err(InvalidConfig::BadValue { name: CONTEXT.into(), value: context.into(), why });
    }
    // A topic that validates already can always be changed, for example to only count.
    let validated = image.topic(name).is_some_and(|topic| topic.config.schemas.is_some());
    if validated || !own.keys().any(|name| name.ends_with(".schema.validation")) {
        return Ok(());
    }
    match image.effective_config(own).schemas {
        None => Ok(()),
        Some(_) if names::is_internal(name) || image.topic(name).is_some_and(|topic| topic.internal) => {
            conflict(format!("The internal topic {name} cannot validate schemas: only the broker writes to it."))
        }
        Some(_) if !image.defaults().has_registry && image.registry_topic().is_none() => conflict(
            "The validation of schemas needs the schema registry. Set registry.listen in the configuration of all nodes. If only \
             some nodes have it, register a schema first."
                .into(),
        ),
        Some(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::super::{TopicConfig, table_default};
    use super::*;

    fn rules(set: &[(&str, &str)]) -> Option<SchemaRules> {
        let text = |name: &str| set.iter().find(|(it, _)| *it == name).map(|(_, text)| (*text).to_owned());
        TopicConfig::resolve(|def| text(def.name).unwrap_or_else(|| table_default(def))).schemas.as_deref().cloned()
    }

    #[test]
    fn only_a_level_or_confluents_switch_turns_validation_on() {
        assert_eq!(rules(&[]), None);
        assert_eq!(rules(&[(MODE, "count"), (VALUE.switch, "false"), (KEY.strategy, "RecordNameStrategy")]), None);
        let value = Some(SchemaRule { level: SchemaLevel::Id, strategy: SubjectStrategy::Topic });
        let by_id = Some(SchemaRules { key: None, value, only_counts: false, context: String::new() });
        assert_eq!(rules(&[(VALUE.level, "id")]), by_id);
        assert_eq!(rules(&[(VALUE.switch, "TRUE"), (CONTEXT, "default")]), by_id);
    }

    #[test]
    fn strategies_and_contexts_have_two_spellings() {
        for (strategy, context) in [(STRATEGIES[2], "team"), (STRATEGIES[5], ".team")] {
            let set = [(KEY.level, "full"), (KEY.switch, "true"), (KEY.strategy, strategy), (CONTEXT, context)];
            let key = Some(SchemaRule { level: SchemaLevel::Full, strategy: SubjectStrategy::TopicRecord });
            assert_eq!(rules(&set), Some(SchemaRules { key, value: None, only_counts: false, context: "team".into() }));
        }
    }
}
