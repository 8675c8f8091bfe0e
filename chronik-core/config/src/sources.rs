//! The sources of settings, in the order in which they override each other: the file, the variables of Kafka's images, the
//! environment, `--set`.
//!
//! Each file, variable and argument is a separate layer in the figment, so that the origin of each value is known.

use super::file::{self, Lines};
use super::kafka_names;
use super::kafka_variables::{self, Additions, Container, Setting, Translated};
use super::problem::{Problem, all_keys};
use crate::memory_limit::{self, Memory};
use figment::value::{Dict, Map, Value};
use figment::{Figment, Metadata, Profile, Provider};
use std::path::{Path, PathBuf};

/// The prefix of environment variables for keys; `__` stands for the dot.
pub const ENVIRONMENT_PREFIX: &str = "CHRONIK_";

/// The maximum number of parts of a key from the environment or `--set`. Chronik's keys have up to four parts, and
/// Kafka's, which are recognized for suggestions, up to seven. Each part becomes a nested table. Thousands would need
/// quadratic memory and overflow the stack. (The TOML parser has its own limit.)
pub(super) const KEY_PARTS_MAX: usize = 16;

/// All settings, merged.
#[derive(Debug, Default)]
pub(super) struct Layers {
    pub figment: Figment,
    /// The lines of the file's keys.
    pub lines: Lines,
    /// Sources that cannot be read.
    pub problems: Vec<Problem>,
    /// Some keys of the file are missing because their lines are not valid TOML.
    pub incomplete: bool,
    /// See [`crate::Loaded::notes`].
    pub notes: Vec<String>,
    pub additions: Additions,
}

/// The sources of a configuration.
#[derive(Clone, Debug, Default)]
pub struct Sources {
    /// A TOML file.
    pub file: Option<PathBuf>,
    /// Environment variables with their values. Those without the [`ENVIRONMENT_PREFIX`] are ignored.
    pub environment: Vec<(String, String)>,
    /// Settings as `key=value`. Later ones override earlier ones.
    pub sets: Vec<String>,
    /// What some defaults follow from; `None` leaves them as they are.
    pub memory: Option<Memory>,
    /// The variables of Kafka's images; `None` if they are not read.
    pub container: Option<Container>,
}

impl Sources {
    /// The given file and settings, and the environment of this process.
    pub fn of_process(file: Option<PathBuf>, sets: Vec<String>) -> Self {
        let text = |os: std::ffi::OsString| os.to_string_lossy().into_owned();
        let ours = |(name, value)| (text(name), text(value));
        let environment = std::env::vars_os().map(ours).filter(|(name, _)| name.starts_with(ENVIRONMENT_PREFIX));
        Self { file, environment: environment.collect(), sets, memory: memory_limit::of_process(), container: None }
    }

    /// Merges all sources, and reports those that cannot be read.
    pub(super) fn layers(&self) -> Layers {
        self.layers_over(self.file.as_ref().map(|path| {
            let name = path.display().to_string();
            let text = match std::fs::File::open(path).and_then(chronik_core::text::read_file) {
                Ok(bytes) => {
                    file::decode(&bytes).map_err(|why| unreadable(name.clone(), format!("cannot be read: {why}")))
                }
                Err(why) => Err(unreadable(name.clone(), format!("cannot be read: {why}"))),
            };
            (name, text)
        }))
    }

    /// Like [`Sources::layers`], with the name and text of a file that was already read.
    pub(super) fn layers_over(&self, file: Option<(String, Result<String, Problem>)>) -> Layers {
        let Some(container) = &self.container else { return self.merge(file, None) };
        let mut translated = kafka_variables::translate(container);
        let layers = self.merge(file.clone(), Some(translated.clone()));
        let Some(at) = translated.settings.iter().position(|it| it.key == "storage.disks") else { return layers };
        let disks = translated.settings.remove(at);
        let Some(key) = layers.key_against(&disks) else { return layers };
        translated.notes.push(format!("{} adds no disks, since {key} is overridden", disks.origin));
        self.merge(file, Some(translated))
    }

    fn merge(&self, file: Option<(String, Result<String, Problem>)>, translated: Option<Translated>) -> Layers {
        let mut layers = Layers::default();
        if let Some((name, text)) = file {
            match text {
                Ok(text) => {
                    let read = file::read(name, &text);
                    layers.figment = layers.figment.merge(read.layer);
                    (layers.lines, layers.problems) = (read.lines, read.problems);
                }
                Err(problem) => layers.problems.push(problem),
            }
            layers.incomplete = !layers.problems.is_empty();
        }
        if let Some(translated) = translated {
            for setting in translated.settings {
                layers.set(setting.origin, setting.key, &setting.value);
            }
            layers.problems.extend(translated.problems);
            (layers.notes, layers.additions) = (translated.notes, translated.additions);
        }
        for (name, value) in &self.environment {
            let Some(rest) = name.strip_prefix(ENVIRONMENT_PREFIX) else { continue };
            let origin = format!("environment variable {name}");
            if rest.contains("__") {
                layers.set(origin, &rest.to_ascii_lowercase().replace("__", "."), value);
            } else if let Some(key) = all_keys().iter().find(|key| key.replace('.', "_").eq_ignore_ascii_case(rest)) {
                // Container platforms set variables such as CHRONIK_SERVICE_HOST, so names without `__` are ignored,
                // unless only the second underscore is missing.
                let variable = format!("{ENVIRONMENT_PREFIX}{}", key.to_ascii_uppercase().replace('.', "__"));
                let what = format!("is not what sets {key}");
                let suggestion = Some(format!("Write {variable}, with two underscores between section and key."));
                layers.problems.push(Problem { suggestion, ..unreadable(origin, what) });
            } else if let Some(known) = kafka_names::of_variable(rest) {
                let what = "names no key".to_owned();
                let suggestion = Some(known.advice(value, &kafka_names::Neighbours::default()));
                layers.problems.push(Problem { suggestion, ..unreadable(origin, what) });
            }
        }
        for set in &self.sets {
            match set.split_once('=') {
                Some((key, value)) if key.split('.').all(|part| !part.trim().is_empty()) => {
                    layers.set(format!("--set {}", key.trim()), key.trim(), value);
                }
                _ => layers.problems.push(unreadable(format!("--set {set}"), "must be written key=value".into())),
            }
        }
        layers
    }
}

pub(super) fn unreadable(origin: String, what: String) -> Problem {
    Problem { key: String::new(), origin, what, suggestion: None }
}

/// One source with its name.
#[derive(Debug)]
pub(super) struct Layer {
    pub name: String,
    pub values: Dict,
}

impl Layers {
    /// The key with which a later layer contradicts the disks from Kafka's variables, if no layer names other disks.
    fn key_against(&self, disks: &Setting) -> Option<&'static str> {
        if self.figment.find_metadata(disks.key)?.name != disks.origin {
            return None;
        }
        let text = |key: &str| self.figment.extract_inner::<String>(key).unwrap_or_default();
        let first_disk = disks.value.split(',').next().unwrap_or_default();
        if Path::new(&text("node.data_dir")) != Path::new(first_disk) {
            return Some("node.data_dir");
        }
        text("storage.engine").trim().eq_ignore_ascii_case("memory").then_some("storage.engine")
    }

    /// Adds a layer with one key. Lists and tables are in TOML syntax; other text is parsed by the key's type.
    fn set(&mut self, name: String, key: &str, text: &str) {
        let parts = key.split('.').count();
        if parts > KEY_PARTS_MAX {
            let what = format!("has {parts} parts, and no key has more than {KEY_PARTS_MAX}");
            return self.problems.push(unreadable(name, what));
        }
        let structured = || {
            let mut table = toml::from_str::<toml::Table>(&format!("value = {text}")).ok()?;
            Value::serialize(table.remove("value")?).ok()
        };
        let value = if text.trim_start().starts_with(['[', '{']) { structured() } else { None };
        let value = value.unwrap_or_else(|| Value::from(text));
        let values = figment::util::nest(key, value).into_dict().unwrap_or_default();
        self.figment = std::mem::take(&mut self.figment).merge(Layer { name, values });
    }
}

impl Provider for Layer {
    fn metadata(&self) -> Metadata {
        Metadata::named(self.name.clone())
    }

    fn data(&self) -> Result<Map<Profile, Dict>, figment::Error> {
        Ok(Profile::Default.collect(self.values.clone()))
    }
}
