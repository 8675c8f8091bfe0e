//! What the registry can be asked.

use super::{Config, Error, Schema, code, subject};
use chronik_schema::framing::SchemaId;
use serde::{Deserialize, Serialize};

pub use chronik_core::schemas::LATEST;

/// Reads a version in a path: a number from 1, `latest` or −1.
pub fn parse_version(text: &str) -> Result<i32, Error> {
    let number = if text.trim().eq_ignore_ascii_case("latest") { Some(LATEST) } else { text.trim().parse().ok() };
    number.filter(|number| *number > 0 || *number == LATEST).ok_or_else(|| {
        let message = format!("'{text:.40}' is not a version. Use a number from 1 to {}, or 'latest'.", i32::MAX);
        Error::new(code::INVALID_VERSION, message)
    })
}

/// The parameters `deleted` and `deletedOnly`: whether a list has what is soft-deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Deleted {
    #[default]
    Without,
    With,
    Only,
}

/// The parameters `offset` and `limit`. The default is the whole list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Page {
    pub offset: usize,
    pub limit: Option<usize>,
}

/// A request. The documentation of each variant names its route, and the variant of its [`Answer`](super::Answer).
///
/// A `subject` may begin with a context, as in `:.name:subject`. Where only the context matters, it may be `:.name:` or empty.
/// The subject of settings is empty for the global ones. A `prefix` lists one context, or all if it begins with `:*:`.
/// `serialized` is `format=serialized`, and `deleted` also finds what is soft-deleted. A `version` may be [`LATEST`].
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Request {
    /// `POST /subjects/S/versions`: `Schema`.
    ///
    /// In the mode IMPORT the schema has `id`, and may have `version`, `guid` and `deleted`. It is stored as it is. With `force`
    /// it need not be valid there, and its references need not exist.
    Register { subject: String, schema: Schema, normalize: bool, serialized: bool, force: bool },
    /// `POST /subjects/S`: `Schema`.
    Find { subject: String, schema: Schema, normalize: bool, deleted: bool, serialized: bool },
    /// `GET /subjects/S/versions/V`: `Schema`. The route `…/schema` returns only its text.
    Version { subject: String, version: i32, deleted: bool, serialized: bool },
    /// `GET /subjects/S/versions/V/referencedby`: `Numbers`, which are ids.
    ReferencedBy { subject: String, version: i32, page: Page },
    /// `GET /subjects/S/metadata?key=&value=`: `Schema`.
    WithMetadata { subject: String, properties: Vec<(String, String)>, deleted: bool, serialized: bool },
    /// `GET /schemas/ids/N`: `Schema`. The route `…/schema` returns only its text. `max_id` is `fetchMaxId`.
    ///
    /// If the subject names no context and lacks the id, a subject with its name in another context may have it.
    ById { id: i32, subject: String, serialized: bool, max_id: bool },
    /// `GET /schemas/guids/G`: `Schema`.
    ByGuid { guid: String, serialized: bool },
    /// `GET /schemas/ids/N/subjects`: `Names`.
    SubjectsOfId { id: i32, subject: String, deleted: bool, page: Page },
    /// `GET /schemas/ids/N/versions`: `SubjectVersions`.
    VersionsOfId { id: i32, subject: String, deleted: bool, page: Page },
    /// `GET /subjects`: `Names`. Without `subjectPrefix` the prefix is `:*:`.
    Subjects { prefix: String, deleted: Deleted, page: Page },
    /// `GET /subjects/S/versions`: `Numbers`.
    Versions { subject: String, deleted: Deleted, page: Page },
    /// `GET /schemas`: `Schemas`. Without `subjectPrefix` the prefix is empty.
    Schemas { prefix: String, deleted: bool, latest_only: bool, page: Page },
    /// `GET /contexts`: `Names`, such as `.` and `.name`.
    Contexts { page: Page },
    /// `DELETE /subjects/S`: `Numbers`, which are versions.
    DeleteSubject { subject: String, permanent: bool },
    /// `DELETE /subjects/S/versions/V`: `Number`.
    DeleteVersion { subject: String, version: i32, permanent: bool },
    /// `POST /compatibility/subjects/S/versions[/V]`: `Verdict`.
    Check { subject: String, version: Option<i32>, schema: Schema, normalize: bool, verbose: bool },
    /// `GET /config[/S]`: `Config`.
    Config { subject: String, default_to_global: bool },
    /// `PUT /config[/S]`: `Config`, as it was sent. Fields that are absent keep their values.
    SetConfig { subject: String, config: Config },
    /// `DELETE /config[/S]`: `Config`, as it was before.
    DeleteConfig { subject: String },
    /// `GET /mode[/S]`: `Mode`.
    Mode { subject: String, default_to_global: bool },
    /// `PUT /mode[/S]`: `Mode`.
    SetMode { subject: String, mode: String, force: bool },
    /// `DELETE /mode[/S]`: `Mode`, as it was before.
    DeleteMode { subject: String },
    /// No route: `Names` of the subjects and contexts (`:.name:`) that have a configuration or a mode of their own.
    WithSettings { page: Page },
    /// No route: `Number`, the highest id of the subject's context. New schemas get ids above `upto` from now on. With 0 it only
    /// reads.
    ReserveIds { subject: String, upto: i32 },
    /// No route: `Resolved`. A node fills its caches with it. It has a guid, or an id in the context of the subject.
    Resolve { id: Option<i32>, guid: Option<String>, subject: String, with_references: bool },
}

impl Request {
    /// [`Request::Resolve`] for the id that a record names.
    pub fn resolve(subject: &str, id: SchemaId, with_references: bool) -> Self {
        let (id, guid) = match id {
            SchemaId::Number(number) => (Some(number), None),
            SchemaId::Guid(guid) => (None, Some(guid.to_string())),
        };
        Self::Resolve { id, guid, subject: subject.to_owned(), with_references }
    }

    /// Its name in the audit log.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Register { .. } => "RegisterSchema",
            Self::Find { .. } => "FindSchema",
            Self::Version { .. } | Self::WithMetadata { .. } => "GetSchemaVersion",
            Self::ById { .. } | Self::ByGuid { .. } | Self::Resolve { .. } => "GetSchema",
            Self::ReferencedBy { .. } | Self::SubjectsOfId { .. } | Self::VersionsOfId { .. } => "ListSchemaUses",
            Self::Subjects { .. } | Self::Contexts { .. } | Self::WithSettings { .. } => "ListSubjects",
            Self::Versions { .. } | Self::Schemas { .. } => "ListSchemas",
            Self::DeleteSubject { .. } => "DeleteSubject",
            Self::DeleteVersion { .. } => "DeleteSchemaVersion",
            Self::Check { .. } => "CheckSchema",
            Self::Config { .. } => "GetSchemaConfig",
            Self::SetConfig { .. } | Self::DeleteConfig { .. } => "AlterSchemaConfig",
            Self::Mode { .. } => "GetSchemaMode",
            Self::SetMode { .. } | Self::DeleteMode { .. } => "AlterSchemaMode",
            Self::ReserveIds { .. } => "ReserveSchemaIds",
        }
    }

    /// Whether it can change the registry.
    pub fn is_write(&self) -> bool {
        use Request::*;
        self.is_deletion()
            || matches!(self, Register { .. } | SetConfig { .. } | SetMode { .. } | ReserveIds { upto: 1.., .. })
    }

    /// Other requests can be repeated. A second deletion would fail, or delete another latest version.
    pub fn is_deletion(&self) -> bool {
        use Request::*;
        matches!(self, DeleteSubject { .. } | DeleteVersion { .. } | DeleteConfig { .. } | DeleteMode { .. })
    }

    pub fn is_about_settings(&self) -> bool {
        use Request::*;
        matches!(self, Self::Config { .. } | SetConfig { .. } | DeleteConfig { .. } | ReserveIds { .. })
            || matches!(self, Mode { .. } | SetMode { .. } | DeleteMode { .. })
    }

    /// Whether it has `format=serialized`.
    pub fn is_serialized(&self) -> bool {
        use Request::*;
        match self {
            Register { serialized, .. } | Find { serialized, .. } | Version { serialized, .. } => *serialized,
            WithMetadata { serialized, .. } | ById { serialized, .. } | ByGuid { serialized, .. } => *serialized,
            _ => false,
        }
    }

    /// Checks its subject, and returns the form that is stored. It is empty if the request has none.
    pub fn stored_subject(&self) -> Result<String, Error> {
        use Request::*;
        Ok(match self {
            Register { subject, .. }
            | Find { subject, .. }
            | Check { subject, .. }
            | Version { subject, .. }
            | Versions { subject, .. }
            | ReferencedBy { subject, .. }
            | WithMetadata { subject, .. }
            | DeleteSubject { subject, .. }
            | DeleteVersion { subject, .. } => subject::checked(subject)?,
            Self::Config { subject, .. }
            | SetConfig { subject, .. }
            | DeleteConfig { subject }
            | Mode { subject, .. }
            | SetMode { subject, .. }
            | DeleteMode { subject }
            | ReserveIds { subject, .. } => subject::scope(subject)?,
            // The name may come from a record, and need not be that of a subject.
            ById { subject, .. }
            | SubjectsOfId { subject, .. }
            | VersionsOfId { subject, .. }
            | Resolve { subject, .. } => {
                subject::scope(subject).or_else(|_| subject::scope(&subject::join(subject::split(subject).0, "")))?
            }
            ByGuid { .. } | Subjects { .. } | Schemas { .. } | Contexts { .. } | WithSettings { .. } => String::new(),
        })
    }
}
