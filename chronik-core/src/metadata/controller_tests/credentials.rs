//! Users' credentials and delegation tokens.

use super::*;
use crate::metadata::{ClusterSecret, ConfigResource};
use crate::security::{Principal, ScramCredential, ScramMechanism};
use crate::time::Timestamp;
use std::time::Duration;

const SECRET: ClusterSecret = ClusterSecret([5; 32]);
const LIFETIMES: TokenLifetimes =
    TokenLifetimes { max: Duration::from_millis(1_000), renewal: Duration::from_millis(100) };

pub(super) fn set(user: &str, mechanism: ScramMechanism, iterations: u32) -> ScramAlteration {
    let key = vec![iterations as u8; mechanism.key_bytes()];
    let credential = ScramCredential { salt: vec![1], iterations, stored_key: key.clone(), server_key: key };
    ScramAlteration { user: user.into(), mechanism: Some(mechanism), credential: Some(credential), keep_old: None }
}

pub(super) fn delete(user: &str, mechanism: ScramMechanism) -> ScramAlteration {
    ScramAlteration { user: user.into(), mechanism: Some(mechanism), credential: None, keep_old: None }
}

impl Cluster {
    pub(super) fn alter_users(&mut self, alterations: Vec<ScramAlteration>) -> AlterScramReply {
        self.alter_users_at(0, alterations)
    }

    fn alter_users_at(&mut self, now: i64, alterations: Vec<ScramAlteration>) -> AlterScramReply {
        self.carry_out(alter_scram_credentials(&self.image, Timestamp(now), SECRET, alterations)).0
    }

    pub(super) fn restored(&self) -> Image {
        let mut image = Image::empty(ClusterDefaults::default());
        for record in self.image.to_records() {
            let at = image.position().next;
            image.apply(at, LeaderEpoch(1), &record, &mut Delta::default()).expect("a snapshot can be applied");
        }
        image
    }
}

#[test]
fn users_are_altered_each_as_a_whole() {
    use AlterScramError::*;
    use ScramMechanism::{Sha256, Sha512};
    let mut cluster = Cluster::of(&[1]);
    let reply = cluster.alter_users(vec![
        set("alice", Sha256, 4_096),
        set("alice", Sha512, 16_384),
        set("bob", Sha256, 4_096),
        set("bob", Sha512, 4_095),
        set("carol", Sha256, 16_385),
        set("dave", Sha256, 4_096),
        delete("dave", Sha256),
        delete("erin", Sha256),
        set("", Sha256, 4_096),
        ScramAlteration { mechanism: None, ..set("frank", Sha256, 1) },
    ]);
    let outcome = |user: &str, outcome| (user.to_owned(), outcome);
    assert_eq!(
        reply,
        [
            outcome("", Err(NoName)),
            outcome("alice", Ok(())),
            outcome("bob", Err(TooFewIterations(4_095))),
            outcome("carol", Err(TooManyIterations(16_385))),
            outcome("dave", Err(Duplicate)),
            outcome("erin", Err(NotFound)),
            outcome("frank", Err(UnknownMechanism)),
        ]
    );
    let credentials = cluster.image.credentials();
    assert_eq!(credentials.users().len(), 1);
    assert_eq!(credentials.scram("alice", Sha512).map(|credential| credential.iterations), Some(16_384));
    assert_eq!(credentials.secret(), Some(&SECRET));
    assert!(cluster.restored().has_same_content(&cluster.image));

    let moved = cluster.alter_users(vec![delete("alice", Sha512), set("alice", Sha256, 5_000)]);
    assert_eq!(moved, [outcome("alice", Ok(()))]);
    assert_eq!(cluster.image.credentials().scram("alice", Sha512), None);
    cluster.alter_users(vec![delete("alice", Sha256)]);
    assert!(cluster.image.credentials().users().is_empty());
}

/// Sets a password whose keys consist of this byte, and keeps the old one for 100 ms.
fn rotate(key: u8, iterations: u32) -> ScramAlteration {
    let mechanism = ScramMechanism::Sha256;
    let key = vec![key; mechanism.key_bytes()];
    let credential = ScramCredential { salt: vec![1], iterations, stored_key: key.clone(), server_key: key };
    let keep_old = Some(Duration::from_millis(100));
    ScramAlteration { user: "alice".into(), mechanism: Some(mechanism), credential: Some(credential), keep_old }
}

#[test]
fn an_old_password_stays_valid_for_the_time_that_is_given() {
    use AlterScramError::*;
    let mut cluster = Cluster::of(&[1]);
    let outcome = |outcome| [("alice".to_owned(), outcome)];
    let first = |cluster: &Cluster| {
        let credentials = cluster.image.credentials();
        credentials.scram("alice", ScramMechanism::Sha256).expect("present").stored_key[0]
    };
    let old = |cluster: &Cluster, now| {
        let credentials = cluster.image.credentials();
        let old = credentials.old_scram("alice", ScramMechanism::Sha256, Timestamp(now));
        old.map(|old| (old.credential.stored_key[0], old.until.0))
    };
    assert_eq!(cluster.alter_users_at(0, vec![rotate(1, 4_096)]), outcome(Err(NothingToKeep)));
    cluster.alter_users(vec![ScramAlteration { keep_old: None, ..rotate(1, 4_096) }]);
    assert_eq!(cluster.alter_users_at(0, vec![rotate(1, 4_096)]), outcome(Err(SamePassword)));
    assert_eq!(cluster.alter_users_at(0, vec![rotate(2, 5_000)]), outcome(Err(OtherSalt)));
    let forever = ScramAlteration { keep_old: Some(Duration::MAX), ..rotate(2, 4_096) };
    assert_eq!(cluster.alter_users_at(0, vec![forever]), outcome(Err(KeptTooLong)));

    assert_eq!(cluster.alter_users_at(10, vec![rotate(2, 4_096)]), outcome(Ok(())));
    assert_eq!((first(&cluster), old(&cluster, 109), old(&cluster, 110)), (2, Some((1, 110)), None));
    assert!(cluster.restored().has_same_content(&cluster.image));
    assert_eq!(cluster.alter_users_at(20, vec![rotate(2, 4_096)]), outcome(Ok(())), "repeated by a client");
    assert_eq!(old(&cluster, 109), Some((1, 110)));
    assert_eq!(cluster.alter_users_at(20, vec![rotate(3, 4_096)]), outcome(Err(HasOldPassword)));
    assert_eq!(cluster.alter_users_at(110, vec![rotate(3, 4_096)]), outcome(Ok(())), "the first one has ended");
    assert_eq!((first(&cluster), old(&cluster, 209)), (3, Some((2, 210))));

    assert_eq!(cluster.carry_out(remove_old_passwords(&cluster.image, Timestamp(209))).0, 0);
    assert_eq!(cluster.carry_out(remove_old_passwords(&cluster.image, Timestamp(210))).0, 1);
    assert_eq!((first(&cluster), cluster.image.credentials().old().len()), (3, 0));

    // A password that is set, and a deletion, end the old one as well.
    cluster.alter_users_at(300, vec![rotate(4, 4_096)]);
    cluster.alter_users_at(300, vec![ScramAlteration { keep_old: None, ..rotate(5, 4_096) }]);
    assert_eq!((first(&cluster), old(&cluster, 300)), (5, None));
    cluster.alter_users_at(300, vec![rotate(6, 4_096)]);
    cluster.alter_users_at(300, vec![delete("alice", ScramMechanism::Sha256)]);
    assert_eq!(old(&cluster, 300), None);
    assert!(cluster.restored().has_same_content(&cluster.image));
}

#[test]
fn tokens_are_renewed_and_expired_by_their_owner_and_renewers() {
    let mut cluster = Cluster::of(&[1]);
    let [alice, bob, carol] = ["alice", "bob", "carol"].map(Principal::user);
    let wanted = |id: &str, lifetime_max_ms| NewToken {
        id: id.into(),
        owner: alice.clone(),
        requester: carol.clone(),
        renewers: vec![bob.clone()],
        lifetime_max_ms,
    };
    let create = |cluster: &mut Cluster, id: &str, lifetime_max_ms| {
        let wanted = wanted(id, lifetime_max_ms);
        let created = create_token(&cluster.image, Timestamp(10), LIFETIMES, SECRET, wanted).expect("created");
        cluster.carry_out(created).0
    };
    let token = create(&mut cluster, "t", -1);
    assert_eq!((token.issued, token.expires, token.expires_max), (Timestamp(10), Timestamp(110), Timestamp(1_010)));
    assert_eq!(create(&mut cluster, "short", 50).expires, Timestamp(60));
    assert!(cluster.restored().has_same_content(&cluster.image));

    let renew = |cluster: &mut Cluster, now, by: &Principal, period| {
        let renewed = renew_token(&cluster.image, Timestamp(now), LIFETIMES, "t", by, period)?;
        Ok::<_, TokenError>(cluster.carry_out(renewed).0)
    };
    assert_eq!(renew(&mut cluster, 100, &alice, 40), Ok(Timestamp(140)));
    assert_eq!(renew(&mut cluster, 100, &bob, 4_000), Ok(Timestamp(200)), "at most the default");
    assert_eq!(renew(&mut cluster, 100, &carol, 40), Err(TokenError::NotOwner));
    assert_eq!(renew(&mut cluster, 201, &alice, 40), Err(TokenError::Expired));
    assert_eq!(renew(&mut cluster, 201, &carol, 40), Err(TokenError::Expired), "which Kafka checks first");

    let expire = |cluster: &Cluster, now, id, by, period| expire_token(&cluster.image, Timestamp(now), id, by, period);
    assert_eq!(expire(&cluster, 100, "none", &alice, -1), Err(TokenError::NotFound));
    assert_eq!(expire(&cluster, 100, "t", &carol, -1), Err(TokenError::NotOwner));
    assert_eq!(expire(&cluster, 100, "t", &bob, i64::MAX).expect("expires").reply, Timestamp(1_010));
    let (expires, _) = cluster.carry_out(remove_expired_tokens(&cluster.image, Timestamp(61)));
    assert_eq!((expires, cluster.image.credentials().tokens().len()), (1, 1), "only the short one");
    let removed = expire(&cluster, 300, "t", &alice, -1).expect("an expired token can be removed");
    cluster.carry_out(removed);
    assert!(cluster.image.credentials().tokens().is_empty());
}

/// Nodes could not read the records, and would stop.
#[test]
fn tokens_with_names_that_do_not_fit_in_records_are_refused() {
    let cluster = Cluster::of(&[1]);
    let create = |renewers: Vec<Principal>| {
        let owner = Principal::user("alice");
        let wanted = NewToken { id: "t".into(), owner: owner.clone(), requester: owner, renewers, lifetime_max_ms: -1 };
        create_token(&cluster.image, Timestamp(10), LIFETIMES, SECRET, wanted).map(drop)
    };
    assert_eq!(create(vec![Principal::user("bob"); 100]), Ok(()));
    assert_eq!(create(vec![Principal::user("bob"); 101]), Err(TokenError::TooManyRenewers));
    assert!(matches!(create(vec![Principal::user("")]), Err(TokenError::Name(_))));
    assert_eq!(create(vec![Principal::user(&"b".repeat(4_096))]), Err(TokenError::LongNames));
}

#[test]
fn the_first_records_of_a_cluster_contain_its_first_user() {
    let mechanism = ScramMechanism::Sha512;
    let credential = set("admin", mechanism, 4_096).credential.expect("set");
    let user = FirstUser { name: "admin".into(), is_super: true, credentials: vec![(mechanism, credential)] };
    let mut cluster = Cluster::blank();
    let first = bootstrap(&cluster.image, FirstStart { cluster_id: [9; 16] });
    cluster.carry_out(add_first_user(first, &SECRET, &user));
    assert!(cluster.image.credentials().scram("admin", mechanism).is_some());
    let super_users = cluster.image.overrides(&ConfigResource::AllBrokers).get("super.users");
    assert_eq!(super_users.map(String::as_str), Some("User:admin"));

    let again = bootstrap(&cluster.image, FirstStart { cluster_id: [8; 16] });
    assert_eq!(add_first_user(again, &SECRET, &user).records, [], "the cluster exists");
}

#[test]
fn secrets_are_not_shown() {
    let mut cluster = Cluster::of(&[1]);
    cluster.alter_users(vec![set("alice", ScramMechanism::Sha256, 4_103)]);
    let shown = format!("{:?}\n{:?}", cluster.image, cluster.image.to_records());
    assert!(shown.contains("alice"));
    for secret in ["5, 5, 5", "7, 7, 7"] {
        assert!(!shown.contains(secret), "{secret}");
    }
}
