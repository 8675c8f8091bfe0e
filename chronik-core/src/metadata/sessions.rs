//! The sessions of people who are logged in to the console. Every node has all of them, so a browser may reach any node.
//!
//! The metadata has only the hash of a session's cookie. Sessions are in snapshots, but in no backup: a restored cluster would
//! otherwise accept cookies whose sessions were ended since.

use super::apply::ApplyError;
use super::image::Image;
use super::records::Record;
use crate::time::Timestamp;
use prost::Message;
use std::collections::BTreeMap;
use std::sync::Arc;

/// The SHA-256 of the secret in a session's cookie.
pub type SessionId = [u8; 32];

/// All sessions, also those that have expired and were not removed yet.
pub type Sessions = BTreeMap<SessionId, Arc<Session>>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Session {
    /// The name of a principal of the type `User`.
    pub user: String,
    /// How the user has logged in, as the audit log names it.
    pub method: String,
    /// The session is valid before this time.
    pub expires: Timestamp,
}

/// A user has logged in to the console.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SessionRecord {
    /// A [`SessionId`].
    #[prost(bytes = "vec", tag = "1")]
    pub id: Vec<u8>,
    #[prost(string, tag = "2")]
    pub user: String,
    #[prost(string, tag = "3")]
    pub method: String,
    #[prost(int64, tag = "4")]
    pub expires_ms: i64,
}

/// A session was ended, or has expired.
#[derive(Clone, PartialEq, Eq, Message)]
pub struct SessionRemovedRecord {
    #[prost(bytes = "vec", tag = "1")]
    pub id: Vec<u8>,
}

impl Session {
    pub fn is_expired(&self, now: Timestamp) -> bool {
        self.expires <= now
    }

    pub(super) fn to_record(&self, id: &SessionId) -> Record {
        let Self { user, method, expires } = self.clone();
        Record::Session(SessionRecord { id: id.to_vec(), user, method, expires_ms: expires.0 })
    }
}

fn session_id(bytes: &[u8]) -> Result<SessionId, ApplyError> {
    bytes.try_into().map_err(|_| ApplyError::Malformed("a session's id"))
}

impl Image {
    pub fn sessions(&self) -> &Sessions {
        &self.sessions
    }

    pub(super) fn apply_session(&mut self, record: &SessionRecord) -> Result<(), ApplyError> {
        let SessionRecord { id, user, method, expires_ms } = record.clone();
        let id = session_id(&id)?;
        let session = Session { user, method, expires: Timestamp(expires_ms) };
        Arc::make_mut(&mut self.sessions).insert(id, Arc::new(session));
        Ok(())
    }

    pub(super) fn apply_session_removal(&mut self, record: &SessionRemovedRecord) -> Result<(), ApplyError> {
        let id = session_id(&record.id)?;
        let removed = Arc::make_mut(&mut self.sessions).remove(&id);
        removed.map(drop).ok_or(ApplyError::Malformed("a removed session, which does not exist"))
    }
}
