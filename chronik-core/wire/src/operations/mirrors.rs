//! The operations on mirrored topics, as methods of the [`Client`]. Each asks the controller, and repeats transient failures.
//!
//! Their values are those of [`chronik_core::metadata::mirror`]. They travel in the encoding of the metadata log ([`Packed`]).

use super::{ChangeMirrors, CreateMirrors, DescribeMirrors, Operation, ReportMirrors, StoreSourceEpochs};
use super::{DescribeMirroredSettings, StoreMirroredSettings};
use crate::{Client, ClientError};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use chronik_core::ids::TopicId;
use chronik_core::metadata::mirror::records::Encoded;
use chronik_core::metadata::mirror::settings::{MirroredSettingRecord, SettingKind};
use chronik_core::metadata::mirror::{MirrorChange, Mirrored, NewMirror, NewSourceEpochs, Seen};
use chronik_proto_kafka::ErrorCode;
use serde::{Deserialize, Deserializer, Serialize, Serializer, de};

/// The code of a [`MirrorChange`] whose topic has changed since it was described. This includes a change that took effect and
/// was sent again, because its answer was lost.
pub const CHANGED_MEANWHILE: ErrorCode = ErrorCode::INVALID_UPDATE_VERSION;

/// A value that is sent as its Protocol Buffers in Base64.
#[derive(Clone, Debug)]
pub struct Packed<T>(pub T);

impl<T: Encoded> Serialize for Packed<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&STANDARD.encode(self.0.to_bytes()))
    }
}

impl<'de, T: Encoded> Deserialize<'de> for Packed<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let bytes = STANDARD.decode(String::deserialize(deserializer)?).map_err(de::Error::custom)?;
        T::from_bytes(&bytes).map(Self).map_err(de::Error::custom)
    }
}

pub fn pack<T>(values: impl IntoIterator<Item = T>) -> Vec<Packed<T>> {
    values.into_iter().map(Packed).collect()
}

pub fn unpack<T>(values: Vec<Packed<T>>) -> Vec<T> {
    values.into_iter().map(|Packed(value)| value).collect()
}

impl Client {
    fn ask_controller<O: Operation>(&mut self, request: &O, doing: &str) -> Result<O::Report, ClientError> {
        self.retry_at(O::PLACE, |client, to| client.operate_at(to, request, doing))
    }

    /// All mirrored topics that the client may describe, by name.
    pub fn describe_mirrors(&mut self) -> Result<Vec<Mirrored>, ClientError> {
        self.ask_controller(&DescribeMirrors {}, "describe the mirrored topics").map(unpack)
    }

    /// Returns each topic, or why it was refused, in the order of the request.
    pub fn create_mirrors(&mut self, topics: Vec<NewMirror>) -> Result<Vec<Result<Mirrored, String>>, ClientError> {
        let outcomes = self.ask_controller(&CreateMirrors { topics: pack(topics) }, "create the mirrored topics")?;
        Ok(outcomes.into_iter().map(|outcome| outcome.map(|Packed(topic)| topic)).collect())
    }

    /// Makes all changes or none, and returns the changed topics. After [`CHANGED_MEANWHILE`], describe them and decide again.
    pub fn change_mirrors(&mut self, changes: Vec<MirrorChange>) -> Result<Vec<Mirrored>, ClientError> {
        self.ask_controller(&ChangeMirrors { changes: pack(changes) }, "change the mirrored topics").map(unpack)
    }

    /// Returns each topic, or why its epochs were refused, in the order of the request. Epochs are refused if the topic was
    /// deleted or has another version: describe it again.
    pub fn store_source_epochs(
        &mut self,
        topics: Vec<NewSourceEpochs>,
    ) -> Result<Vec<Result<Mirrored, String>>, ClientError> {
        let outcomes = self.ask_controller(&StoreSourceEpochs { topics: pack(topics) }, "store the source's epochs")?;
        Ok(outcomes.into_iter().map(|outcome| outcome.map(|Packed(topic)| topic)).collect())
    }

    /// Reports what the copier sees. Call it about once a second: the controller limits how often it stores a report.
    pub fn report_mirrors(&mut self, topics: Vec<(TopicId, Seen)>) -> Result<(), ClientError> {
        self.ask_controller(&ReportMirrors { topics: pack(topics) }, "report the source's ends")
    }

    /// The entries of all sources. `None` if the cluster's upgrade is not finalized.
    pub fn mirrored_settings(&mut self, kind: SettingKind) -> Result<Option<Vec<MirroredSettingRecord>>, ClientError> {
        match self.ask_controller(&DescribeMirroredSettings { kind }, "list the copied settings") {
            Err(why) if why.code() == Some(ErrorCode::UNSUPPORTED_VERSION) => Ok(None),
            listed => listed,
        }
    }

    pub fn store_mirrored_settings(&mut self, entries: Vec<MirroredSettingRecord>) -> Result<(), ClientError> {
        self.ask_controller(&StoreMirroredSettings { entries }, "store which settings are copied")
    }
}
