//! Opens and ends the sessions of the console. A login never ends a valid session of another user.

use super::Decision;
use crate::metadata::image::Image;
use crate::metadata::records::Record;
use crate::metadata::sessions::{Session, SessionId, SessionRemovedRecord};
use crate::time::Timestamp;

/// The maximum number of sessions in a cluster. Each needs about 200 bytes of memory on every node, and its user's name.
pub const SESSIONS_MAX: usize = 10_000;
/// The maximum number of sessions of one user, so that one cannot exhaust [`SESSIONS_MAX`].
pub const SESSIONS_PER_USER_MAX: usize = 20;
/// The maximum size of a user's name, so that all sessions together stay below 8 MB.
const USER_BYTES_MAX: usize = 512;
/// Expired sessions that are removed in one change.
const REMOVED_PER_ROUND: usize = 1_000;

/// Why no session is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum OpenSessionError {
    #[error(
        "the cluster has {SESSIONS_MAX} sessions, which is the limit. Wait until some expire, or ask an operator to end some \
         with `chronik user logout`"
    )]
    TooMany,
    #[error("the user's name has {0} bytes, and the console takes at most {USER_BYTES_MAX}. Use a shorter name")]
    LongName(usize),
    #[error("the user's password was changed during the login. Log in again with the present password")]
    PasswordChanged,
}

/// Opens a session, and removes some that have expired at `now`. At a limit, it replaces the user's own session that expires first.
pub fn open_session(
    image: &Image,
    now: Timestamp,
    id: SessionId,
    session: &Session,
) -> Result<Decision<()>, OpenSessionError> {
    if session.user.len() > USER_BYTES_MAX {
        return Err(OpenSessionError::LongName(session.user.len()));
    }
    let mut records = remove_expired_sessions(image, now).records;
    let is_full = image.sessions().len() - records.len() >= SESSIONS_MAX;
    let own = || image.sessions().iter().filter(|(_, other)| other.user == session.user && !other.is_expired(now));
    if is_full || own().count() >= SESSIONS_PER_USER_MAX {
        let (oldest, _) = own().min_by_key(|(_, other)| other.expires).ok_or(OpenSessionError::TooMany)?;
        records.push(removal(oldest));
    }
    records.push(session.to_record(&id));
    Ok(Decision::new(records, ()))
}

/// Ends the sessions that `ends` selects. Replies with their number.
pub fn end_sessions(image: &Image, ends: impl Fn(&SessionId, &Session) -> bool) -> Decision<usize> {
    removals(image.sessions().iter().filter(|(id, session)| ends(id, session)).map(|(id, _)| id))
}

/// Removes expired sessions. Replies with their number; if it is not zero, there may be more.
pub fn remove_expired_sessions(image: &Image, now: Timestamp) -> Decision<usize> {
    let expired = image.sessions().iter().filter(|(_, session)| session.is_expired(now));
    removals(expired.take(REMOVED_PER_ROUND).map(|(id, _)| id))
}

fn removals<'a>(ids: impl Iterator<Item = &'a SessionId>) -> Decision<usize> {
    let records: Vec<Record> = ids.map(removal).collect();
    let count = records.len();
    Decision::new(records, count)
}

fn removal(id: &SessionId) -> Record {
    Record::SessionRemoved(SessionRemovedRecord { id: id.to_vec() })
}
