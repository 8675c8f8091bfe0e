//! Groups with members of both protocols.

use super::*;
use crate::group::coordinator::NotConverted;
use crate::group::joining::Join;
use crate::group::limits::FIELD_BYTES_MAX;
use crate::group::members::Protocol;
use crate::group::membership::Sync;
use crate::record_fields::{Field, Reader, key};
use bytes::Bytes;

/// A consumer with the classic protocol.
#[derive(Clone, Debug, Default)]
struct Classic {
    id: String,
    generation: i32,
    owned: Vec<(String, Vec<i32>)>,
}

impl Classic {
    fn subscription(&self) -> Bytes {
        // Version 1: topics, user data, owned partitions.
        key(1, |out| {
            vec!["t".to_owned()].put(out);
            out.length(None, true);
            out.length(Some(self.owned.len()), true);
            for (topic, partitions) in &self.owned {
                topic.put(out);
                partitions.put(out);
            }
        })
    }

    fn request(&self, fresh: u64) -> Join {
        Join {
            group: GROUP.into(),
            member_id: self.id.clone(),
            fresh: fresh.into(),
            client_id: "classic".into(),
            protocol_type: "consumer".into(),
            protocols: vec![Protocol { name: "cooperative-sticky".into(), metadata: self.subscription() }],
            session_timeout_ms: 45_000,
            rebalance_timeout_ms: 60_000,
            ..Join::default()
        }
    }

    fn join(&self, world: &mut World) -> u64 {
        world.next_key += 1;
        world.sim.coordinator.join(world.sim.now(), self.request(world.next_key), world.next_key);
        world.sim.commit_writes();
        world.next_key
    }

    /// Joins if a heartbeat says so, and adopts its assignment. As the leader of a classic group, it assigns all partitions to
    /// itself.
    fn turn(&mut self, world: &mut World) {
        let now = world.sim.now();
        let beat = world.sim.coordinator.heartbeat(now, GROUP, &self.id, None, self.generation);
        if beat.is_ok() {
            return;
        }
        if beat == Err(GroupError::UnknownMember) {
            *self = Self::default();
        }
        let key = self.join(world);
        let Some(Reply::Joined(joined)) = world.sim.replies.remove(&key) else { return };
        assert_eq!(joined.error, None);
        (self.id, self.generation) = (joined.member_id, joined.generation);
        let all = [("t".to_owned(), vec![0, 1, 2, 3])];
        let assignment = crate::record_fields::key(1, |out| {
            out.length(Some(all.len()), true);
            all.iter().for_each(|(topic, partitions)| {
                topic.put(out);
                partitions.put(out);
            });
            out.length(None, true);
        });
        let assignments =
            if joined.leader == self.id { BTreeMap::from([(self.id.clone(), assignment)]) } else { BTreeMap::new() };
        let sync = Sync {
            group: GROUP.into(),
            member_id: self.id.clone(),
            generation: self.generation,
            assignments,
            ..Sync::default()
        };
        world.next_key += 1;
        world.sim.coordinator.sync(now, sync, world.next_key);
        world.sim.commit_writes();
        if let Some(Reply::Synced(Ok(synced))) = world.sim.replies.remove(&world.next_key) {
            let mut input = Reader::of_key(synced.assignment);
            i16::take(&mut input).expect("a version");
            let count = input.length(true).expect("a length").unwrap_or(0);
            let mut one = || (String::take(&mut input).expect("a topic"), Vec::take(&mut input).expect("partitions"));
            self.owned = (0..count).map(|_| one()).collect();
        }
    }

    fn len(&self) -> usize {
        self.owned.iter().map(|(_, partitions)| partitions.len()).sum()
    }
}

fn settle(world: &mut World, classic: &mut [Classic], clients: &mut [Client]) {
    for _ in 0..20 {
        world.sim.pass(1_000);
        classic.iter_mut().for_each(|member| member.turn(world));
        clients.iter_mut().for_each(|client| client.turn(world));
        let mut all = owned(clients);
        for partition in classic.iter().flat_map(|member| &member.owned).flat_map(|(_, all)| all) {
            assert!(all.insert((topic("t"), *partition)), "{partition} belongs to a classic member, too");
        }
    }
}

#[test]
fn a_classic_group_becomes_one_of_the_new_protocol_and_back() {
    let mut world = World::new(&[("t", 4)]);
    let mut classic = vec![Classic::default()];
    settle(&mut world, &mut classic, &mut []);
    assert_eq!((classic[0].len(), world.state()), (4, "Stable"));
    let mut clients = vec![Client::new("new", &["t"])];
    settle(&mut world, &mut classic, &mut clients);
    assert_eq!((classic[0].len(), clients[0].len(), world.state()), (2, 2, "Stable"));
    world.restart();
    settle(&mut world, &mut classic, &mut clients);
    assert_eq!((classic[0].len(), clients[0].len()), (2, 2));
    clients[0].leave(&mut world);
    assert!(!world.sim.coordinator.group(GROUP).expect("a group").has_consumers(), "only a classic member is left");
    settle(&mut world, &mut classic, &mut []);
    assert_eq!((classic[0].len(), world.state()), (4, "Stable"));
    world.restart();
    settle(&mut world, &mut classic, &mut []);
    assert_eq!(classic[0].len(), 4);
}

#[test]
fn the_rebalance_after_a_conversion_survives_a_new_coordinator() {
    let mut world = World::new(&[("t", 4)]);
    let (mut classic, mut clients) = (vec![Classic::default()], vec![Client::new("new", &["t"])]);
    settle(&mut world, &mut classic, &mut []);
    settle(&mut world, &mut classic, &mut clients);
    clients[0].leave(&mut world);
    world.restart();
    settle(&mut world, &mut classic, &mut []);
    assert_eq!((classic[0].len(), world.state()), (4, "Stable"));
}

#[test]
fn a_member_keeps_its_partitions_through_conversions_that_it_has_not_noticed() {
    let mut world = World::new(&[("t", 4)]);
    let mut classic = vec![Classic::default()];
    settle(&mut world, &mut classic, &mut []);
    let [mut first, mut second] = ["first", "second"].map(|id| Client::new(id, &["t"]));
    first.turn(&mut world);
    first.leave(&mut world);
    world.sim.pass(2_000);
    second.turn(&mut world);
    assert_eq!((classic[0].len(), second.len()), (4, 0));
    let mut clients = [second];
    settle(&mut world, &mut classic, &mut clients);
    assert_eq!((classic[0].len(), clients[0].len()), (2, 2));
}

#[test]
fn a_conversion_that_cannot_be_stored_is_undone() {
    let mut world = World::new(&[("t", 4)]);
    let mut classic = vec![Classic::default()];
    settle(&mut world, &mut classic, &mut []);
    let client = Client::new("new", &["t"]);
    world.sim.coordinator.consumer_heartbeat(world.sim.now(), &world.image, client.request(), 1_000);
    world.sim.fail_writes();
    assert!(!world.sim.coordinator.group(GROUP).expect("a group").has_consumers());
    settle(&mut world, &mut classic, &mut []);
    assert_eq!((classic[0].len(), world.state()), (4, "Stable"));
}

/// Lets a member of the new protocol join a classic group whose assignment has user data.
fn convert_with_user_data(assignor: &str) -> Result<(), GroupError> {
    let mut world = World::new(&[("t", 4)]);
    let mut join = Classic::default().request(1);
    join.protocols[0].name = assignor.into();
    world.sim.coordinator.join(world.sim.now(), join, 998);
    world.sim.commit_writes();
    let Some(Reply::Joined(joined)) = world.sim.replies.remove(&998) else { panic!("not joined") };
    let custom = crate::record_fields::key(1, |out| {
        out.length(Some(0), true);
        Bytes::from_static(b"own data").put(out);
    });
    let sync = Sync {
        group: GROUP.into(),
        member_id: joined.member_id.clone(),
        generation: joined.generation,
        assignments: BTreeMap::from([(joined.member_id, custom)]),
        ..Sync::default()
    };
    world.sim.coordinator.sync(world.sim.now(), sync, 999);
    world.sim.commit_writes();
    world.beat(Client::new("new", &["t"]).request()).map(drop)
}

#[test]
fn members_with_data_of_a_custom_assignor_are_not_converted() {
    assert_eq!(convert_with_user_data("by-tenant"), Err(GroupError::NotConverted(NotConverted::Assignment)));
}

#[test]
fn members_with_user_data_of_a_standard_assignor_are_converted() {
    for assignor in ["range", "roundrobin", "sticky", "cooperative-sticky"] {
        assert_eq!(convert_with_user_data(assignor), Ok(()), "{assignor}");
    }
}

/// A request with a second protocol of this size.
fn padded(fresh: u64, bytes: usize) -> Join {
    let mut join = Classic::default().request(fresh);
    join.protocols.push(Protocol { name: "other".into(), metadata: vec![0; bytes].into() });
    join
}

#[test]
fn a_refused_conversion_names_its_cause() {
    let plain = || Classic::default().request(1);
    let unreadable = vec![Protocol { name: "range".into(), metadata: Bytes::new() }];
    // The ids are repeated in three records of each member.
    let long_ids = (0..70).map(|fresh| Join { client_id: "c".repeat(32_000), ..padded(fresh, 100_000) });
    for (joins, cause) in [
        (vec![plain()], NotConverted::Policy),
        (vec![Join { protocol_type: "connect".into(), ..plain() }], NotConverted::NotConsumers),
        (vec![Join { protocols: unreadable, ..plain() }], NotConverted::Subscription),
        (vec![padded(1, FIELD_BYTES_MAX)], NotConverted::TooLarge),
        (long_ids.collect(), NotConverted::TooLarge),
    ] {
        let mut world = World::new(&[("t", 4)]);
        world.sim.coordinator.settings.consumer.migration.upgrades = cause != NotConverted::Policy;
        let count = joins.len();
        joins.into_iter().for_each(|join| world.sim.coordinator.join(world.sim.now(), join, 999));
        assert_eq!(world.beat(Client::new("new", &["t"]).request()), Err(GroupError::NotConverted(cause)));
        let group = world.sim.coordinator.group(GROUP).expect("the group");
        assert_eq!((group.group_type(), group.members.len()), (None, count));
    }
}

#[test]
fn large_classic_members_are_refused_or_keep_their_group_from_becoming_classic() {
    let mut world = World::new(&[("t", 4)]);
    let client = Client::new("new", &["t"]);
    world.beat(client.request()).expect("it joins");
    let mut join = |fresh, bytes| {
        let mut join = Classic::default().request(fresh);
        join.protocols[0].metadata = [&join.protocols[0].metadata[..], &vec![0; bytes]].concat().into();
        world.sim.coordinator.join(world.sim.now(), join, 999);
        world.sim.commit_writes();
        let Some(Reply::Joined(joined)) = world.sim.replies.remove(&999) else { panic!("no answer") };
        joined.error
    };
    assert_eq!(join(0, FIELD_BYTES_MAX), Some(GroupError::GroupTooLarge));
    (0..13).for_each(|fresh| assert_eq!(join(fresh, 1_000_000), None));
    world.beat(Heartbeat { epoch: LEAVE, ..client.request() }).expect("it leaves");
    assert_eq!(world.sim.coordinator.group(GROUP).map(|group| group.consumers.members().len()), Some(13));
}

#[test]
fn a_member_id_that_no_member_uses_yet_does_not_keep_the_new_protocol_out() {
    let mut world = World::new(&[("t", 4)]);
    let join = Join { requires_known_member_id: true, ..Classic::default().request(1) };
    world.sim.coordinator.join(world.sim.now(), join, 1);
    let mut clients = vec![Client::new("new", &["t"])];
    settle(&mut world, &mut [], &mut clients);
    assert_eq!((clients[0].len(), world.state()), (4, "Stable"));
}

#[test]
fn a_full_classic_group_keeps_its_members() {
    let mut world = World::new(&[("t", 4)]);
    world.sim.coordinator.settings.consumer.members_max = 1;
    let mut classic = vec![Classic::default()];
    settle(&mut world, &mut classic, &mut []);
    let before = classic[0].clone();
    assert_eq!(world.beat(Client::new("new", &["t"]).request()), Err(GroupError::GroupFull));
    settle(&mut world, &mut classic, &mut []);
    assert_eq!(
        (&classic[0].id, classic[0].generation),
        (&before.id, before.generation),
        "it did not have to join again"
    );
}

#[test]
fn classic_members_share_what_the_last_member_of_the_new_protocol_had() {
    let mut world = World::new(&[("t", 4)]);
    world.sim.coordinator.settings.consumer.migration.downgrades = false;
    let (mut classic, mut clients) = (vec![Classic::default()], vec![Client::new("new", &["t"])]);
    settle(&mut world, &mut classic, &mut clients);
    assert_eq!((classic[0].len(), clients[0].len()), (2, 2));
    clients[0].leave(&mut world);
    settle(&mut world, &mut classic, &mut []);
    assert!(world.sim.coordinator.group(GROUP).expect("a group").has_consumers(), "it may not become a classic one");
    assert_eq!((classic[0].len(), world.state()), (4, "Stable"));
}

#[test]
fn a_classic_member_may_have_a_rack_in_latin_1() {
    // Version 3: one topic, no user data, no partitions, a generation and the rack.
    let metadata = Bytes::from_static(b"\0\x03\0\0\0\x01\0\x01t\0\0\0\0\0\0\0\0\0\0\0\x01\0\x04k\xf6ln");
    let subscription = crate::group::consumer::protocol::Subscription::decode(&metadata).expect("it is readable");
    assert_eq!(subscription.rack_id.as_deref(), Some("k\u{fffd}ln"));
}
