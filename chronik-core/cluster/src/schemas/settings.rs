//! Requests about configurations, modes, and the highest ids of contexts.

use super::access::scope_resource;
use super::annotations::{metadata_of, metadata_text, rules_of, rules_text};
use super::leader::{Step, Work};
use chronik_core::schemas::{Command, Config, Done, Level, Mode};
use chronik_core::security::Operation;
use chronik_wire::schemas::{self as api, Answer, Error, Request, code, subject};

/// The name of a property.
const GROUP_BYTES_MAX: usize = 1_000;

/// Refuses new settings under Confluent's name for all contexts. Stored ones can be read and deleted.
pub(super) fn check_scope(request: &Request) -> Result<(), Error> {
    let is_change = matches!(request, Request::SetConfig { .. } | Request::SetMode { .. });
    if !is_change || request.stored_subject()? != subject::CONFLUENT_GLOBAL {
        return Ok(());
    }
    let why = format!("This registry has no scope '{}'.", subject::CONFLUENT_GLOBAL);
    Err(Error::new(code::INVALID_SUBJECT, format!("{why} Leave it out: /config and /mode apply to all contexts.")))
}

fn to_stored(config: &api::Config) -> Result<Config, Error> {
    if config.alias.as_deref().is_some_and(|alias| !alias.is_empty()) {
        let message =
            "This registry has no aliases of subjects. Register the schemas under both subjects: they keep their ids.";
        return Err(Error::new(code::INVALID_SUBJECT, message));
    }
    if let Some(group) = config.compatibility_group.as_ref().filter(|group| group.len() > GROUP_BYTES_MAX) {
        let message = format!("The compatibilityGroup has {} bytes, and the limit is {GROUP_BYTES_MAX}.", group.len());
        return Err(Error::new(code::TOO_LARGE, message));
    }
    let level = config.compatibility.as_deref().or(config.compatibility_level.as_deref());
    let stored = Config {
        compatibility: level.map(Level::named).transpose()?.map(|level| level.name.to_owned()),
        normalizes: config.normalize,
        group: config.compatibility_group.clone(),
        default_metadata: config.default_metadata.as_ref().map(metadata_text).transpose()?,
        override_metadata: config.override_metadata.as_ref().map(metadata_text).transpose()?,
        default_rules: config.default_rule_set.as_ref().map(rules_text).transpose()?,
        override_rules: config.override_rule_set.as_ref().map(rules_text).transpose()?,
    };
    if stored == Config::default() {
        let message =
            r#"The configuration has no field that this registry stores. Send one such as {"compatibility":"FULL"}."#;
        return Err(Error::new(code::INVALID_LEVEL, message));
    }
    Ok(stored)
}

fn to_answer(config: Config) -> api::Config {
    api::Config {
        compatibility_level: config.compatibility,
        normalize: config.normalizes,
        compatibility_group: config.group,
        default_metadata: config.default_metadata.as_deref().and_then(metadata_of),
        override_metadata: config.override_metadata.as_deref().and_then(metadata_of),
        default_rule_set: config.default_rules.as_deref().and_then(rules_of),
        override_rule_set: config.override_rules.as_deref().and_then(rules_of),
        ..api::Config::default()
    }
}

fn mode_answer(mode: Mode) -> Answer {
    Answer::Mode(api::Mode { mode: mode.name().to_owned() })
}

impl Work {
    pub(crate) fn authorize_settings(&self) -> Result<(), Error> {
        let (access, request, scope) = (&self.access, &*self.request, self.subject.as_str());
        let is_of_subject = !subject::split(scope).1.is_empty() && !matches!(request, Request::ReserveIds { .. });
        let begins_import = matches!(request, Request::SetMode { mode, .. } if Mode::named(mode) == Ok(Mode::Import));
        match (request.is_write(), is_of_subject) {
            (true, true) if !begins_import => access.require(request, Operation::AlterConfigs, scope),
            (true, _) => access.require_cluster(request, scope),
            (false, true) => access.require(request, Operation::Describe, scope),
            (false, false) => {
                let needed = || "Describe on a topic, or DescribeConfigs on the cluster".to_owned();
                access.decided(request, Operation::Describe, scope_resource(scope), access.shows_defaults(), needed)
            }
        }
    }

    pub fn settings(&self) -> Result<Step, Error> {
        check_scope(&self.request)?;
        let subject = self.subject.clone();
        Ok(match &*self.request {
            Request::Config { default_to_global, .. } => {
                let config = self.read(|state| match default_to_global {
                    true => Ok(state.config(&subject)),
                    false => Ok(state.own_config(&subject)?),
                })?;
                let compatibility = Some(config.level().name.to_owned());
                Step::Answer(Answer::Config(to_answer(Config { compatibility, ..config })))
            }
            Request::Mode { default_to_global, .. } => {
                Step::Answer(mode_answer(self.read(|state| match default_to_global {
                    true => Ok(state.mode(&subject)),
                    false => Ok(state.own_mode(&subject)?),
                })?))
            }
            Request::SetConfig { config, .. } => {
                Step::Write(Command::Configure { subject, config: Some(to_stored(config)?) })
            }
            Request::DeleteConfig { .. } => Step::Write(Command::Configure { subject, config: None }),
            Request::SetMode { mode, force, .. } => {
                Step::Write(Command::SetMode { subject, mode: Some(Mode::named(mode)?), is_forced: *force })
            }
            Request::DeleteMode { .. } => Step::Write(Command::SetMode { subject, mode: None, is_forced: false }),
            &Request::ReserveIds { upto: upto @ 1.., .. } => {
                Step::Write(Command::ReserveIds { context: self.context().to_owned(), upto, skipped: self.skipped })
            }
            _ => Step::Answer(Answer::Number(self.read(|state| Ok(state.highest_id(self.context(), self.skipped)))?)),
        })
    }

    pub(crate) fn after_settings(&self, done: Done) -> Result<Answer, Error> {
        Ok(match (done, &*self.request) {
            (_, Request::SetConfig { config, .. }) => {
                let mut sent = to_answer(to_stored(config)?);
                sent.compatibility = sent.compatibility_level.take();
                Answer::Config(sent)
            }
            (_, Request::SetMode { mode, .. }) => mode_answer(Mode::named(mode)?),
            (Done::Configured(before), _) => Answer::Config(to_answer(before)),
            (Done::ModeSet(before), _) => mode_answer(before),
            (Done::HighestId(id), _) => Answer::Number(id),
            (_, other) => {
                return Err(Error::new(code::INTERNAL, format!("{} has an unexpected result.", other.name())));
            }
        })
    }
}
