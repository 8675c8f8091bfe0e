//! The directories in which a node keeps the logs of the engine "segment".

use super::Config;
use super::sasl::items;
use super::setting::Leaf;
use super::validate::Conflict;
use std::path::{Path, PathBuf};

const KEY: &str = "storage.disks";

/// The value of `storage.disks`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Disks(pub Vec<PathBuf>);

impl Leaf for Disks {
    const IS_LIST: bool = true;
    fn wanted() -> String {
        "a list of paths".into()
    }
    fn parse(text: &str) -> Result<Self, Option<String>> {
        Self::of_items(&Vec::from_iter(items(text)))
    }
    fn of_items(paths: &[&str]) -> Result<Self, Option<String>> {
        paths.iter().try_for_each(|path| chronik_core::text::check_not_pem(path)).map_err(Some)?;
        Ok(Self(paths.iter().map(|path| Path::new(path).components().collect()).collect()))
    }
    fn json(&self) -> serde_json::Value {
        self.0.iter().map(|path| path.to_string_lossy()).collect()
    }
}

impl Config {
    fn absolute_data_dir(&self) -> PathBuf {
        std::path::absolute(&self.node.data_dir).unwrap_or_else(|_| self.node.data_dir.clone())
    }

    /// The disks other than the data directory.
    #[doc(hidden)]
    pub fn further_disks(&self) -> Vec<PathBuf> {
        let data_dir = self.absolute_data_dir();
        self.storage.disks.0.iter().filter(|path| **path != data_dir).cloned().collect()
    }

    /// The directories that take replicas, as absolute paths.
    #[doc(hidden)]
    pub fn log_dirs(&self) -> Vec<PathBuf> {
        if self.storage.disks.0.is_empty() { vec![self.absolute_data_dir()] } else { self.storage.disks.0.clone() }
    }

    pub(super) fn disk_conflicts(&self, found: &mut Vec<Conflict>) {
        let disks = &self.storage.disks.0;
        if !disks.is_empty() && !self.has_data_dir() {
            let what = "is set, but storage.engine is \"memory\": this node alone stores nothing in files";
            found.push(Conflict::new(
                &[KEY, "storage.engine"],
                what,
                "Write another storage.engine, or remove the key.",
            ));
        }
        let data_dir = self.absolute_data_dir();
        for (at, path) in disks.iter().enumerate() {
            let shown = path.display();
            let is_nested = |other: &&PathBuf| *other != path && (path.starts_with(other) || other.starts_with(path));
            if path.is_relative() {
                found.push(Conflict::new(&[KEY], format!("has the relative path {shown}"), "Write an absolute path."));
            } else if disks[..at].contains(path) {
                found.push(Conflict::new(&[KEY], format!("names {shown} twice"), "Name each disk once."));
            } else if let Some(other) = disks[..at].iter().chain([&data_dir]).find(is_nested) {
                let what = format!("has {shown}, and one of it and {} is inside the other", other.display());
                found.push(Conflict::new(&[KEY], what, "Give each disk and node.data_dir a directory of its own."));
            }
        }
    }
}
