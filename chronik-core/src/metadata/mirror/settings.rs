//! Which ACLs, quotas and configurations of groups the copiers have written. Only these follow their source.
//!
//! The copier chooses the keys, and [`crate::mirror::settings`] has its rules. Backups omit all of this: a restored cluster follows
//! no source.

use crate::metadata::apply::ApplyError;
use crate::metadata::controller::Decision;
use crate::metadata::features::{RELEASE, RELEASE_0_6};
use crate::metadata::image::Image;
use crate::metadata::records::Record;
use prost::{Enumeration, Message};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// The most bytes of all entries. That is enough for about 150,000 ACLs.
const BYTES_MAX: usize = 32 << 20;
/// What an entry needs in memory besides its texts.
const ENTRY_BYTES: usize = 100;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Enumeration, Serialize, Deserialize)]
#[repr(i32)]
pub enum SettingKind {
    Acl = 0,
    Quota = 1,
    Group = 2,
    /// A report: this cluster lacks authorization, and ACLs of the source apply to the topic that the key names.
    OpenTopic = 3,
    /// A report: the rule that the key names stays, although the source has removed it.
    KeptAcl = 4,
}

/// A setting that a copier has written. It replaces an earlier record with the same kind, source and key.
#[derive(Clone, PartialEq, Eq, Message, Serialize, Deserialize)]
pub struct MirroredSettingRecord {
    #[prost(enumeration = "SettingKind", tag = "1")]
    pub kind: i32,
    /// The source's cluster id.
    #[prost(string, tag = "2")]
    pub source: String,
    #[prost(string, tag = "3")]
    pub key: String,
    /// The written value. There are two while it changes. None removes the entry.
    #[prost(string, repeated, tag = "4")]
    pub values: Vec<String>,
}

/// By kind, source and key.
pub(in crate::metadata) type MirroredSettings =
    rpds::RedBlackTreeMapSync<(i32, String, String), Arc<MirroredSettingRecord>>;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreSettingsError {
    #[error("this needs level 3 of chronik.release. Run `chronik cluster upgrade --finalize`")]
    NotFinalized,
    #[error("the cluster remembers at most {} MiB of copied ACLs, quotas and configurations. Copy fewer, with --skip", BYTES_MAX >> 20)]
    TooMany,
    #[error("there is no kind {0} of copied settings. Use the release of the nodes for the copier")]
    UnknownKind(i32),
}

impl MirroredSettingRecord {
    fn id(&self) -> (i32, String, String) {
        (self.kind, self.source.clone(), self.key.clone())
    }

    fn bytes(&self) -> usize {
        if self.values.is_empty() { 0 } else { ENTRY_BYTES + self.encoded_len() }
    }
}

/// Stores all entries, or none.
pub fn store_settings(image: &Image, entries: Vec<MirroredSettingRecord>) -> Result<Decision<()>, StoreSettingsError> {
    if !image.remembers_mirrored_settings() {
        return Err(StoreSettingsError::NotFinalized);
    }
    if let Some(entry) = entries.iter().find(|entry| SettingKind::try_from(entry.kind).is_err()) {
        return Err(StoreSettingsError::UnknownKind(entry.kind));
    }
    let before = |entry: &MirroredSettingRecord| image.mirrored_settings.get(&entry.id()).map_or(0, |it| it.bytes());
    let added: usize = entries.iter().map(|entry| entry.bytes().saturating_sub(before(entry))).sum();
    if added > 0 && added + image.mirrored_settings.values().map(|it| it.bytes()).sum::<usize>() > BYTES_MAX {
        return Err(StoreSettingsError::TooMany);
    }
    Ok(Decision::new(entries.into_iter().map(Record::MirroredSetting).collect(), ()))
}

impl Image {
    pub fn remembers_mirrored_settings(&self) -> bool {
        self.feature_level(RELEASE) >= RELEASE_0_6
    }

    /// The entries of all sources.
    pub fn mirrored_settings(&self, kind: SettingKind) -> impl Iterator<Item = &MirroredSettingRecord> {
        let first = |kind: i32| (kind, String::new(), String::new());
        self.mirrored_settings.range(first(kind as i32)..first(kind as i32 + 1)).map(|(_, entry)| &**entry)
    }

    pub(in crate::metadata) fn apply_mirrored_setting(
        &mut self,
        record: &MirroredSettingRecord,
    ) -> Result<(), ApplyError> {
        if !self.remembers_mirrored_settings() {
            return Err(ApplyError::Malformed("a mirrored setting, while chronik.release is below level 3"));
        }
        if record.values.is_empty() {
            self.mirrored_settings.remove_mut(&record.id());
        } else {
            self.mirrored_settings.insert_mut(record.id(), Arc::new(record.clone()));
        }
        Ok(())
    }
}
