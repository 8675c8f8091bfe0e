//! The operations on mirrored topics. Each asks the controller, and repeats transient failures.

use crate::{Client, ClientError};
use chronik_core::ids::TopicId;
use chronik_core::metadata::mirror::settings::{MirroredSettingRecord, SettingKind};
use chronik_core::metadata::mirror::{MirrorChange, Mirrored, NewMirror, NewSourceEpochs, Seen};
use chronik_proto_kafka::ErrorCode;
use chronik_wire::operations::mirrors::{Packed, pack, unpack};
use chronik_wire::operations::{
    ChangeMirrors, CreateMirrors, DescribeMirroredSettings, DescribeMirrors, ReportMirrors, StoreMirroredSettings,
    StoreSourceEpochs,
};

impl Client {
    /// All mirrored topics that the client may describe, by name.
    pub fn describe_mirrors(&mut self) -> Result<Vec<Mirrored>, ClientError> {
        self.operate(&DescribeMirrors {}, "describe the mirrored topics").map(unpack)
    }

    /// Returns each topic, or why it was refused, in the order of the request.
    pub fn create_mirrors(&mut self, topics: Vec<NewMirror>) -> Result<Vec<Result<Mirrored, String>>, ClientError> {
        let outcomes = self.operate(&CreateMirrors { topics: pack(topics) }, "create the mirrored topics")?;
        Ok(outcomes.into_iter().map(|outcome| outcome.map(|Packed(topic)| topic)).collect())
    }

    /// Makes all changes or none, and returns the changed topics. After `CHANGED_MEANWHILE`, describe them and decide again.
    pub fn change_mirrors(&mut self, changes: Vec<MirrorChange>) -> Result<Vec<Mirrored>, ClientError> {
        self.operate(&ChangeMirrors { changes: pack(changes) }, "change the mirrored topics").map(unpack)
    }

    /// Returns each topic, or why its epochs were refused, in the order of the request. Epochs are refused if the topic was
    /// deleted or has another version: describe it again.
    pub fn store_source_epochs(
        &mut self,
        topics: Vec<NewSourceEpochs>,
    ) -> Result<Vec<Result<Mirrored, String>>, ClientError> {
        let outcomes = self.operate(&StoreSourceEpochs { topics: pack(topics) }, "store the source's epochs")?;
        Ok(outcomes.into_iter().map(|outcome| outcome.map(|Packed(topic)| topic)).collect())
    }

    /// Reports what the copier sees. Call it about once a second: the controller limits how often it stores a report.
    pub fn report_mirrors(&mut self, topics: Vec<(TopicId, Seen)>) -> Result<(), ClientError> {
        self.operate(&ReportMirrors { topics: pack(topics) }, "report the source's ends")
    }

    /// The entries of all sources. `None` if the cluster's upgrade is not finalized.
    pub fn mirrored_settings(&mut self, kind: SettingKind) -> Result<Option<Vec<MirroredSettingRecord>>, ClientError> {
        match self.operate(&DescribeMirroredSettings { kind }, "list the copied settings") {
            Err(why) if why.code() == Some(ErrorCode::UNSUPPORTED_VERSION) => Ok(None),
            listed => listed,
        }
    }

    pub fn store_mirrored_settings(&mut self, entries: Vec<MirroredSettingRecord>) -> Result<(), ClientError> {
        self.operate(&StoreMirroredSettings { entries }, "store which settings are copied")
    }
}
