//! The sessions of the console.

use super::credentials::{delete, set};
use super::*;
use crate::metadata::sessions::{Session, SessionId, SessionRecord, SessionRemovedRecord};
use crate::security::ScramMechanism::{Sha256, Sha512};
use crate::time::Timestamp;
use std::time::Duration;

fn id(number: usize) -> SessionId {
    let mut id = [0; 32];
    id[..8].copy_from_slice(&(number as u64).to_be_bytes());
    id
}

fn session(user: &str, expires: i64) -> Session {
    Session { user: user.into(), method: "plain".into(), expires: Timestamp(expires) }
}

impl Cluster {
    fn log_in(&mut self, now: i64, number: usize, user: &str, expires: i64) -> Result<(), OpenSessionError> {
        self.carry_out(open_session(&self.image, Timestamp(now), id(number), &session(user, expires))?);
        Ok(())
    }

    fn has_session(&self, number: usize) -> bool {
        self.image.sessions().contains_key(&id(number))
    }

    fn logged_in(&self) -> Vec<&str> {
        self.image.sessions().values().map(|session| &*session.user).collect()
    }
}

#[test]
fn a_user_at_its_limit_loses_only_its_own_oldest_session() {
    let mut cluster = Cluster::of(&[1]);
    cluster.log_in(0, 99, "bob", 5).expect("opened");
    // The later a session expires, the lower is its id.
    for number in (0..=SESSIONS_PER_USER_MAX).rev() {
        cluster.log_in(0, number, "alice", 100 - number as i64).expect("opened");
    }
    assert_eq!(cluster.image.sessions().len(), SESSIONS_PER_USER_MAX + 1);
    assert!(cluster.has_session(99) && cluster.has_session(0) && !cluster.has_session(SESSIONS_PER_USER_MAX));
    assert_eq!(cluster.log_in(0, 50, &"x".repeat(513), 9), Err(OpenSessionError::LongName(513)));
}

#[test]
fn a_full_cluster_refuses_new_users_until_sessions_expire() {
    let mut cluster = Cluster::of(&[1]);
    let record = |number: usize| session(&format!("user{number}"), 10 + number as i64).to_record(&id(number));
    cluster.carry_out(Decision::new((0..SESSIONS_MAX).map(record).collect(), ()));
    assert_eq!(cluster.log_in(9, SESSIONS_MAX, "new", 50_000), Err(OpenSessionError::TooMany));
    cluster.log_in(9, SESSIONS_MAX, "user7", 50_000).expect("it replaces its own");
    assert!(!cluster.has_session(7) && cluster.has_session(0));
    cluster.log_in(10, SESSIONS_MAX + 1, "new", 50_000).expect("one has expired");
    assert!(!cluster.has_session(0) && cluster.has_session(1));
    assert_eq!(cluster.image.sessions().len(), SESSIONS_MAX);
    assert_eq!(cluster.carry_out(remove_expired_sessions(&cluster.image, Timestamp(13))).0, 3);
}

#[test]
fn each_change_of_a_password_ends_the_sessions_of_its_user() {
    let mut cluster = Cluster::of(&[1]);
    cluster.alter_users(vec![set("alice", Sha256, 4_096), set("alice", Sha512, 4_096), set("bob", Sha256, 4_096)]);
    cluster.log_in(0, 0, "bob", 100).expect("opened");
    let mut rotation = set("alice", Sha256, 4_097);
    rotation.keep_old = Some(Duration::from_millis(50));
    rotation.credential.as_mut().expect("set").stored_key[0] = 9;
    for change in [set("alice", Sha256, 4_097), delete("alice", Sha512), rotation] {
        cluster.log_in(0, 1, "alice", 100).expect("opened");
        // A refused change ends nothing.
        let reply = cluster.alter_users(vec![change, set("bob", Sha256, 1)]);
        assert!(reply[0].1.is_ok() && reply[1].1.is_err(), "{reply:?}");
        assert_eq!(cluster.logged_in(), ["bob"]);
    }
    cluster.log_in(0, 1, "alice", 100).expect("opened");
    assert_eq!(cluster.carry_out(remove_old_passwords(&cluster.image, Timestamp(50))).0, 1);
    assert_eq!(cluster.logged_in(), ["bob", "alice"], "the present password is unchanged");
}

#[test]
fn sessions_are_in_snapshots_and_in_no_backup() {
    let mut cluster = Cluster::of(&[1]);
    let (backup, remote_backup) = (cluster.image.to_backup(), cluster.image.to_remote_backup());
    let rights = cluster.image.rights();
    cluster.log_in(0, 1, "alice", 100).expect("opened");
    assert!(!rights.are_in(&cluster.image), "nodes report at once that they have applied it");
    assert_eq!(cluster.restored().sessions()[&id(1)], session("alice", 100).into());
    assert_eq!((cluster.image.to_backup(), cluster.image.to_remote_backup()), (backup, remote_backup));
}

#[test]
fn the_stored_records_keep_their_bytes() {
    let opened = SessionRecord { id: vec![7; 32], user: "al".into(), method: "plain".into(), expires_ms: 300 };
    let stored = [&b"\xea\x01\x30\x0a\x20"[..], &[7; 32], b"\x12\x02al\x1a\x05plain\x20\xac\x02"].concat();
    assert_eq!(Record::from_bytes(&stored), Ok(Record::Session(opened)));
    let stored = [&b"\xf2\x01\x22\x0a\x20"[..], &[7; 32]].concat();
    assert_eq!(Record::from_bytes(&stored), Ok(Record::SessionRemoved(SessionRemovedRecord { id: vec![7; 32] })));
}

#[test]
fn a_mirrored_setting_keeps_its_stored_form() {
    use crate::metadata::mirror::settings::MirroredSettingRecord;
    let entry = MirroredSettingRecord { kind: 1, source: "s".into(), key: "k".into(), values: vec!["v".into()] };
    let stored = b"\x82\x02\x0b\x08\x01\x12\x01s\x1a\x01k\x22\x01v";
    assert_eq!(Record::from_bytes(stored), Ok(Record::MirroredSetting(entry)));
}
