//! A second storage engine for the logs of a topic: a shadow that is only observed, or the other engine of a move.
//!
//! | Configuration | Value | Meaning |
//! |---|---|---|
//! | [`SHADOW`] | `ENGINE`, `ENGINE,restart,N` or `ENGINE,kill,N` | A higher `N` restarts or kills the shadow's process once. |
//! | [`MOVE`] | `FROM,TO` | Both engines keep the logs. [`STORAGE`] may change between them. |
//!
//! Each replica changes its engine by itself, once its future log is complete. So no order of these changes loses
//! records.

use super::engines::{BUILT_IN, STORAGE};
use super::image::Image;
use super::topic_config::{InvalidConfig, TopicConfigDef, definition, is_engine_name, split_list};
use crate::time::Timestamp;
use crate::wal::Survives;
use std::collections::BTreeMap;
use std::fmt;

pub const SHADOW: &str = "chronik.storage.shadow";
pub const MOVE: &str = "chronik.storage.move";

/// The value of [`SHADOW`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shadow {
    pub engine: String,
    /// The number of the last command; zero if there was none.
    pub command: u32,
    /// The last command kills the process, instead of letting it close its engine.
    pub kills: bool,
}

/// The value of [`MOVE`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    pub from: String,
    pub to: String,
}

/// What the second engine of a topic is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SecondEngine {
    Shadow(Shadow),
    Move(Move),
}

impl Shadow {
    pub fn parse(text: &str) -> Option<Self> {
        let (engine, command, kills) = match text.split(',').map(str::trim).collect::<Vec<_>>()[..] {
            [engine] => (engine, 0, false),
            [engine, how @ ("restart" | "kill"), number] => (engine, number.parse().ok()?, how == "kill"),
            _ => return None,
        };
        is_engine_name(engine).then(|| Self { engine: engine.to_owned(), command, kills })
    }

    /// With a new command. The time keeps its number above those of an earlier shadow that a broker may still run.
    pub fn restarted(self, kills: bool, now: Timestamp) -> Self {
        let command = u32::try_from(now.0 / 1_000).unwrap_or(0).max(self.command.saturating_add(1));
        Self { command, kills, ..self }
    }
}

impl fmt::Display for Shadow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.command, self.kills) {
            (0, _) => f.write_str(&self.engine),
            (number, true) => write!(f, "{},kill,{number}", self.engine),
            (number, false) => write!(f, "{},restart,{number}", self.engine),
        }
    }
}

impl Move {
    pub fn parse(text: &str) -> Option<Self> {
        let [from, to] = <[String; 2]>::try_from(split_list(text)).ok()?;
        (is_engine_name(&from) && is_engine_name(&to)).then_some(Self { from, to })
    }

    /// The engine of the move that is not this one.
    pub fn other_than(&self, engine: &str) -> &str {
        if self.from == engine { &self.to } else { &self.from }
    }
}

impl fmt::Display for Move {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{},{}", self.from, self.to)
    }
}

impl fmt::Display for SecondEngine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Shadow(shadow) => shadow.fmt(f),
            Self::Move(moves) => moves.fmt(f),
        }
    }
}

impl SecondEngine {
    /// From the values of [`MOVE`] and [`SHADOW`], which are empty if they are not set.
    pub fn parse(moves: &str, shadow: &str) -> Option<Self> {
        Move::parse(moves).map(Self::Move).or_else(|| Shadow::parse(shadow).map(Self::Shadow))
    }
}

type Configs = BTreeMap<String, String>;

fn storage(configs: &Configs) -> &str {
    configs.get(STORAGE).map_or(BUILT_IN, |name| name.trim())
}

fn second(configs: &Configs) -> Result<Option<SecondEngine>, InvalidConfig> {
    let bad = |name: &str, value: &String, why: &str| InvalidConfig::BadValue {
        name: name.to_owned(),
        value: value.clone(),
        why: why.to_owned(),
    };
    Ok(match (configs.get(MOVE), configs.get(SHADOW)) {
        (None, None) => None,
        (Some(text), None) => {
            Some(SecondEngine::Move(Move::parse(text).ok_or_else(|| bad(MOVE, text, "Write two engines: FROM,TO"))?))
        }
        (None, Some(text)) => Some(SecondEngine::Shadow(
            Shadow::parse(text).ok_or_else(|| bad(SHADOW, text, "Write the name of an engine"))?,
        )),
        (Some(_), Some(_)) => {
            return Err(InvalidConfig::Conflict(format!(
                "A topic cannot have both {SHADOW} and {MOVE}: stop the shadow, or confirm or cancel the move"
            )));
        }
    })
}

/// Checks the configurations of a new topic.
pub(super) fn check_new(configs: &Configs) -> Result<(), InvalidConfig> {
    match [SHADOW, MOVE].into_iter().find(|name| configs.contains_key(*name)) {
        Some(name) => Err(InvalidConfig::Conflict(format!("{name} can only be set after the topic was created"))),
        None => Ok(()),
    }
}

/// Checks a change of a topic's own configurations.
pub(super) fn check_change(image: &Image, before: &Configs, after: &Configs) -> Result<(), InvalidConfig> {
    let conflict = |why: String| Err(InvalidConfig::Conflict(why));
    let (was, is) = (second(before).unwrap_or_default(), second(after)?);
    let (old, new) = (storage(before), storage(after));
    let engines = &image.defaults().storage;
    let target = match (&was, &is) {
        (Some(SecondEngine::Move(was)), Some(SecondEngine::Move(is))) if was != is => {
            return conflict(format!("The topic already has {MOVE}={was}: confirm or cancel that move first"));
        }
        (Some(SecondEngine::Move(moves)), Some(SecondEngine::Move(_))) if new == moves.other_than(old) => Some(new),
        _ if old != new => return Err(InvalidConfig::Fixed { name: STORAGE, value: old.to_owned() }),
        (_, Some(SecondEngine::Move(moves))) if was != is && moves.from != old => {
            return conflict(format!("{MOVE}={moves} must begin with the topic's engine, {old}"));
        }
        (_, Some(SecondEngine::Move(moves))) if was != is => Some(moves.to.as_str()),
        _ => None,
    };
    let Some(is) = &is else { return Ok(()) };
    let text_of = |def: &TopicConfigDef| after.get(def.name).cloned().unwrap_or_else(|| image.topic_default(def));
    check_compaction(image, is, text_of)?;
    if let Some(target) = target {
        engines.check_is_there(target)?;
        if engines.traits(target).is_some_and(|traits| traits.survives == Survives::Nothing) {
            return conflict(format!("The topic cannot move to {target}, which loses all records at a restart"));
        }
    }
    match is {
        SecondEngine::Shadow(shadow) if was.as_ref() != Some(is) => engines.check_is_configured(&shadow.engine)?,
        SecondEngine::Shadow(_) => {}
        // A topic must be able to leave an engine that does not support its configuration.
        SecondEngine::Move(moves) if moves.to == new => {
            let former =
                |def: &TopicConfigDef| before.get(def.name).cloned().unwrap_or_else(|| image.topic_default(def));
            engines.check_change(in_engine(&moves.from, former), in_engine(&moves.from, text_of))?;
        }
        SecondEngine::Move(moves) => engines.check_promises(in_engine(&moves.to, text_of))?,
    }
    Ok(())
}

/// The configurations that the topic would have in this engine.
fn in_engine(engine: &str, text_of: impl Fn(&TopicConfigDef) -> String) -> impl Fn(&TopicConfigDef) -> String {
    move |def| if def.name == STORAGE { engine.to_owned() } else { text_of(def) }
}

/// Checks that a topic with this second engine can be compacted, if it is.
fn check_compaction(
    image: &Image,
    second: &SecondEngine,
    text_of: impl Fn(&TopicConfigDef) -> String,
) -> Result<(), InvalidConfig> {
    if !definition("cleanup.policy").is_some_and(|def| split_list(&text_of(def)).iter().any(|it| it == "compact")) {
        return Ok(());
    }
    // The capabilities of an engine that is only for shadows are unknown here. Its report names the lack.
    if let SecondEngine::Shadow(shadow) = second
        && let Some(traits) = image.defaults().storage.traits(&shadow.engine)
        && !traits.replaces_segments
    {
        return Err(InvalidConfig::Conflict(format!(
            "A compacted topic cannot have the shadow {}: that storage engine cannot replace segments, which compaction needs. \
             Try it on a topic with cleanup.policy=delete",
            shadow.engine
        )));
    }
    Ok(())
}

/// Checks that the second engine of a topic with the configurations `own`, if it has one, supports these effective values.
pub(super) fn check_promises(
    image: &Image,
    own: &Configs,
    text_of: impl Fn(&TopicConfigDef) -> String,
) -> Result<(), InvalidConfig> {
    let Some(second) = second(own).unwrap_or_default() else { return Ok(()) };
    check_compaction(image, &second, &text_of)?;
    let SecondEngine::Move(moves) = second else { return Ok(()) };
    // Either engine may serve a replica.
    let other = moves.other_than(storage(own));
    image.defaults().storage.check_promises(in_engine(other, text_of))
}
