//! Tests of a single Raft node with explicit inputs.

use super::*;
use crate::rng::{Rng, Seed};
use crate::time::Monotonic;
use ::raft::eraftpb::{ConfState, Entry as RaftEntry, EntryType, Message, MessageType, Snapshot as RaftSnapshot};

fn member(node: u8) -> Member {
    Member::new(NodeId(node.into()), [node; 16], format!("node-{node}:9093")).expect("well formed")
}

fn id(node: u8) -> u64 {
    member(node).id().get()
}

fn group(voters: u8) -> Members {
    (1..=voters).map(member).collect()
}

/// Node 1 of a group, and the time.
struct TestNode {
    raft: MetadataRaft,
    now: Monotonic,
}

impl TestNode {
    fn new(voters: u8) -> TestNode {
        TestNode::of(Recovered::genesis(&group(voters)))
    }

    fn of(recovered: Recovered) -> TestNode {
        let now = Monotonic::default();
        let raft = MetadataRaft::open(now, member(1), Settings::default(), 1, recovered, Members::default());
        let mut test = TestNode { raft: raft.expect("opens"), now };
        // Ignore the effects of the start.
        test.effects();
        test
    }

    fn effects(&mut self) -> Vec<Effect> {
        std::iter::from_fn(|| self.raft.poll_effect()).collect()
    }

    fn input(&mut self, input: Input) -> Vec<Effect> {
        self.raft.handle(self.now, input);
        self.effects()
    }

    fn receive(&mut self, from: u8, change: impl FnOnce(&mut Message)) -> Vec<Effect> {
        let mut message = Message { from: id(from), to: id(1), term: 2, ..Message::default() };
        change(&mut message);
        self.input(Input::Message { from: NodeId(from.into()), message: Box::new(message) })
    }

    /// Advances the time until there is an effect.
    fn wait(&mut self) -> Vec<Effect> {
        for _ in 0..100 {
            self.now = self.raft.deadline();
            let effects = self.input(Input::Tick);
            if !effects.is_empty() {
                return effects;
            }
        }
        Vec::new()
    }

    /// Completes all persist and apply effects until no more follow.
    fn complete(&mut self, mut effects: Vec<Effect>) -> Vec<Effect> {
        let mut all = Vec::new();
        while !effects.is_empty() {
            let mut next = Vec::new();
            for effect in &effects {
                let input = match effect {
                    Effect::Persist(persist) => Input::Persisted { number: persist.number },
                    Effect::Apply(entries) => Input::Applied { index: entries.last().expect("some").at.index },
                    Effect::Install(snapshot) => Input::Applied { index: snapshot.at.index },
                    _ => continue,
                };
                next.extend(self.input(input));
            }
            all.append(&mut effects);
            effects = next;
        }
        all
    }

    /// A leader that nodes 1 and 2 have elected in term 2. Its first entry, at index 2, is committed.
    fn leader(voters: u8) -> TestNode {
        let mut test = TestNode::new(voters);
        let effects = test.wait();
        test.complete(effects);
        if voters > 1 {
            for kind in [MessageType::MsgRequestPreVoteResponse, MessageType::MsgRequestVoteResponse] {
                let effects = test.receive(2, |message| message.set_msg_type(kind));
                test.complete(effects);
            }
        }
        test.acknowledge(2);
        assert!(test.raft.role().applied_own_term, "{:?}", test.raft.role());
        test
    }

    /// Node 2 has all entries up to this index.
    fn acknowledge(&mut self, index: u64) -> Vec<Effect> {
        let effects = self.receive(2, |message| {
            message.set_msg_type(MessageType::MsgAppendResponse);
            message.index = index;
        });
        self.complete(effects)
    }
}

fn sent(effects: &[Effect]) -> Vec<MessageType> {
    let kind = |effect: &Effect| match effect {
        Effect::Send { message, .. } => Some(message.get_msg_type()),
        _ => None,
    };
    effects.iter().filter_map(kind).collect()
}

fn persists(effects: &[Effect]) -> Vec<Persist> {
    let persist = |effect: &Effect| match effect {
        Effect::Persist(persist) => Some((**persist).clone()),
        _ => None,
    };
    effects.iter().filter_map(persist).collect()
}

fn applied(effects: &[Effect]) -> Vec<Committed> {
    let apply = |effect: &Effect| match effect {
        Effect::Apply(entries) => Some(entries.clone()),
        _ => None,
    };
    effects.iter().filter_map(apply).flatten().collect()
}

fn entry(index: u64, term: u64, data: &'static [u8]) -> RaftEntry {
    RaftEntry { index, term, data: Bytes::from_static(data), ..RaftEntry::default() }
}

fn append(message: &mut Message, after: (u64, u64), entries: Vec<RaftEntry>) {
    message.set_msg_type(MessageType::MsgAppend);
    (message.index, message.log_term) = after;
    message.set_entries(entries);
}

#[test]
fn votes_are_sent_when_they_are_durable() {
    let mut test = TestNode::new(3);
    let effects = test.receive(2, |message| {
        message.set_msg_type(MessageType::MsgRequestVote);
        (message.index, message.log_term) = (1, 1);
    });
    let [persist] = &persists(&effects)[..] else { panic!("expected one persist effect: {effects:?}") };
    let vote = HardState { term: 2, vote: RaftId::new(id(2)), commit: 1 };
    assert_eq!((persist.hard_state, sent(&effects)), (Some(vote), vec![]));
    let effects = test.input(Input::Persisted { number: persist.number });
    assert_eq!(sent(&effects), [MessageType::MsgRequestVoteResponse]);
}

#[test]
fn entries_are_acknowledged_when_they_are_durable() {
    let mut test = TestNode::new(3);
    let entries = || vec![entry(2, 2, b"a"), entry(3, 2, b"b")];
    let first = persists(&test.receive(2, |message| append(message, (1, 1), entries())));
    assert_eq!(first[0].entries.len(), 2);
    let again = test.receive(2, |message| append(message, (1, 1), entries()));
    assert_eq!((persists(&again), sent(&again)), (vec![], vec![]), "the first copy is not durable yet");
    let effects = test.input(Input::Persisted { number: first[0].number });
    assert_eq!(sent(&effects), [MessageType::MsgAppendResponse; 2]);
    // Another leader replaces the second entry.
    let effects = test.receive(3, |message| {
        message.term = 3;
        append(message, (2, 2), vec![entry(3, 3, b"c")]);
    });
    let replaced = &persists(&effects)[0];
    assert_eq!((replaced.truncate_from, replaced.hard_state.map(|state| state.term)), (Some(3), Some(3)));
}

#[test]
fn heartbeat_responses_wait_for_the_term_but_not_for_entries() {
    let mut test = TestNode::new(3);
    let beat = |message: &mut Message| message.set_msg_type(MessageType::MsgHeartbeat);
    let effects = test.receive(2, beat);
    let [term] = &persists(&effects)[..] else { panic!("expected one persist effect: {effects:?}") };
    assert_eq!(sent(&effects), [], "the term is not durable yet");
    let effects = test.input(Input::Persisted { number: term.number });
    assert_eq!(sent(&effects), [MessageType::MsgHeartbeatResponse]);

    let written = persists(&test.receive(2, |message| append(message, (1, 1), vec![entry(2, 2, b"a")])));
    assert_eq!(
        sent(&test.receive(2, beat)),
        [MessageType::MsgHeartbeatResponse],
        "a slow disk does not delay heartbeat responses"
    );
    let effects = test.input(Input::Persisted { number: written[0].number });
    assert_eq!(sent(&effects), [MessageType::MsgAppendResponse]);
}

#[test]
fn a_leader_counts_itself_when_its_entry_is_durable() {
    let mut test = TestNode::leader(3);
    let effects = test.input(Input::Propose { number: 7, data: Bytes::from_static(b"data") });
    let at = EntryId { index: 3, term: 2 };
    assert!(effects.contains(&Effect::Proposed { number: 7, at }), "{effects:?}");
    assert!(sent(&effects).contains(&MessageType::MsgAppend), "the entry is sent before it is durable");
    let [persist] = &persists(&effects)[..] else { panic!("expected one persist effect") };
    let acknowledged = test.receive(2, |message| {
        message.set_msg_type(MessageType::MsgAppendResponse);
        message.index = 3;
    });
    assert_eq!(applied(&acknowledged), [], "only one of three has the entry");
    let effects = test.input(Input::Persisted { number: persist.number });
    assert_eq!(applied(&effects), [Committed { at, kind: Kind::Data(Bytes::from_static(b"data")) }]);
}

#[test]
fn followers_are_active_while_they_answer() {
    let mut test = TestNode::leader(3);
    let of = |test: &TestNode, node| {
        let all = test.raft.progress();
        *all.iter().find(|progress| progress.id == member(node).id()).expect("a member")
    };
    let elections = 5 * test.raft.settings.election_ticks;
    for tick in 0..elections {
        test.now = test.raft.deadline();
        test.input(Input::Tick);
        assert_eq!((of(&test, 1).is_active, of(&test, 2).is_active), (true, true), "tick {tick}");
        if tick % 2 == 0 {
            let effects = test.receive(2, |message| message.set_msg_type(MessageType::MsgHeartbeatResponse));
            test.complete(effects);
            let heard = of(&test, 2);
            assert_eq!((heard.heard_at, heard.caught_up_at), (Some(test.now), Some(test.now)));
        }
    }
    assert_eq!((of(&test, 3).is_active, of(&test, 3).heard_at), (false, None), "no message was received from it");
    // The process does not run for a minute. This time must not count.
    test.now = test.now + std::time::Duration::from_secs(60);
    test.input(Input::Tick);
    assert!(of(&test, 2).is_active);
    for _ in 0..=test.raft.settings.election_ticks {
        test.now = test.raft.deadline();
        test.input(Input::Tick);
    }
    assert!(!test.raft.progress().iter().any(|progress| progress.is_active && progress.id == member(2).id()));
}

#[test]
fn a_single_voter_sends_nothing_before_its_term_is_durable() {
    let mut begin = Recovered::genesis(&group(2));
    let snapshot = begin.snapshot.as_mut().expect("the genesis state has a snapshot");
    snapshot.configuration.voters.remove(&member(2).id());
    snapshot.configuration.learners.insert(member(2).id());
    let mut test = TestNode::of(begin);
    let effects = test.wait();
    assert!(test.raft.role().is_leader, "it needs no other vote");
    assert_eq!(sent(&effects), [], "the term is not durable yet");
    let effects = test.complete(effects);
    assert!(sent(&effects).contains(&MessageType::MsgAppend));
}

#[test]
fn configuration_changes_wait_for_a_durable_commit_index() {
    let mut test = TestNode::leader(3);
    let change = Change { learners: vec![member(4)], ..Change::default() };
    let effects = test.input(Input::Change { number: 1, change });
    let written = persists(&effects);
    test.input(Input::Persisted { number: written[0].number });
    let effects = test.receive(2, |message| {
        message.set_msg_type(MessageType::MsgAppendResponse);
        message.index = 3;
    });
    let [commit] = &persists(&effects)[..] else { panic!("expected a new commit index: {effects:?}") };
    assert_eq!(commit.hard_state.map(|state| (state.term, state.commit)), Some((2, 3)));
    assert_eq!(applied(&effects), []);
    assert!(!test.raft.membership().configuration.contains(member(4).id()));
    let effects = test.input(Input::Persisted { number: commit.number });
    assert!(matches!(&applied(&effects)[..], [Committed { kind: Kind::Membership(Some(_)), .. }]), "{effects:?}");
    assert!(test.raft.membership().configuration.learners.contains(&member(4).id()));
    assert_eq!(test.raft.membership().members.get(member(4).id()), Some(&member(4)));
}

#[test]
fn the_commit_index_is_stored_once_after_it_has_risen() {
    let mut test = TestNode::leader(1);
    let effects = test.wait();
    let stored = Vec::from_iter(persists(&effects).iter().filter_map(|it| Some(it.hard_state?.commit)));
    assert_eq!(stored, [2]);
    test.complete(effects);
    assert!(persists(&test.wait()).is_empty());
}

#[test]
fn a_member_can_change_its_address() {
    let mut test = TestNode::leader(3);
    let before = test.raft.membership().configuration.clone();
    for (number, node) in [(1, 3), (2, 1)] {
        let moved = Member::new(NodeId(node.into()), [node; 16], "elsewhere:1").expect("well formed");
        let change = Change { moved: vec![moved.clone()], ..Change::default() };
        let effects = test.input(Input::Change { number, change });
        test.complete(effects);
        test.acknowledge(2 + number);
        assert_eq!(test.raft.membership().members.get(moved.id()), Some(&moved));
    }
    assert_eq!((&test.raft.membership().configuration, test.raft.role().is_leader), (&before, true));
    let unknown = Change { moved: vec![member(9)], ..Change::default() };
    let effects = test.input(Input::Change { number: 3, change: unknown });
    assert!(
        matches!(effects[..], [Effect::Refused { why: RaftError::BadChange(BadChange::Absent(_)), .. }]),
        "{effects:?}"
    );
}

#[test]
fn configuration_changes_are_made_one_at_a_time() {
    let mut test = TestNode::leader(3);
    let learner = |node| Change { learners: vec![member(node)], ..Change::default() };
    let effects = test.input(Input::Change { number: 1, change: learner(4) });
    test.complete(effects);
    let effects = test.input(Input::Change { number: 2, change: learner(5) });
    assert_eq!(effects, [Effect::Refused { number: 2, why: RaftError::ChangePending }]);
    test.acknowledge(3);
    // Two changes at once, which need a joint configuration.
    let change = Change { promote: vec![member(4).id()], remove: vec![member(3).id()], ..Change::default() };
    let effects = test.input(Input::Change { number: 3, change });
    test.complete(effects);
    test.acknowledge(4);
    assert!(test.raft.membership().configuration.is_joint());
    assert_eq!(test.raft.last_index(), 5, "the entry that leaves the joint configuration is proposed immediately");
    test.acknowledge(5);
    let effects = test.receive(4, |message| {
        message.set_msg_type(MessageType::MsgAppendResponse);
        message.index = 5;
    });
    test.complete(effects);
    let now = &test.raft.membership().configuration;
    assert_eq!(now.voters, [member(1).id(), member(2).id(), member(4).id()].into());
    assert!(!now.is_joint());
}

#[test]
fn a_removed_leader_steps_down() {
    let now = Configuration::of_voters(group(3).iter().map(Member::id));
    let bytes = Change { remove: vec![member(1).id()], ..Change::default() }
        .encode(member(2).id(), &now)
        .expect("node 2 may remove node 1");
    let mut test = TestNode::new(3);
    let effects = test.receive(2, |message| {
        let mut change = RaftEntry { index: 2, term: 2, data: bytes.into(), ..RaftEntry::default() };
        change.set_entry_type(EntryType::EntryConfChangeV2);
        append(message, (1, 1), vec![change]);
    });
    test.complete(effects);
    // Node 2 stops responding. Node 1 is elected; it has the entry but does not know that it is committed.
    let effects = test.wait();
    test.complete(effects);
    for kind in [MessageType::MsgRequestPreVoteResponse, MessageType::MsgRequestVoteResponse] {
        let effects = test.receive(3, |message| {
            message.term = 3;
            message.set_msg_type(kind);
        });
        test.complete(effects);
    }
    assert!(test.raft.role().is_leader);
    let effects = test.receive(3, |message| {
        (message.term, message.index) = (3, 3);
        message.set_msg_type(MessageType::MsgAppendResponse);
    });
    test.complete(effects);
    assert!(!test.raft.role().is_leader && !test.raft.membership().configuration.contains(member(1).id()));
    assert_eq!(sent(&test.wait()), [], "it does not campaign again");
}

#[test]
fn a_node_does_not_campaign_before_a_snapshot_is_applied() {
    let mut test = TestNode::new(3);
    let snapshot = Snapshot { at: EntryId { index: 9, term: 2 }, ..Snapshot::genesis(&group(3)) };
    let effects = test.receive(2, |message| {
        message.set_msg_type(MessageType::MsgSnapshot);
        message.set_snapshot(snapshot.to_raft());
    });
    let [persist] = &persists(&effects)[..] else { panic!("expected one persist effect: {effects:?}") };
    assert_eq!(persist.snapshot, Some(SnapshotChange::Received(snapshot.clone())));
    assert_eq!(sent(&test.wait()), [], "the snapshot is not durable");
    let effects = test.input(Input::Persisted { number: persist.number });
    assert!(effects.contains(&Effect::Install(Box::new(snapshot))), "{effects:?}");
    assert_eq!(sent(&effects), [MessageType::MsgAppendResponse]);
    let stores_commit = test.wait();
    assert_eq!(sent(&test.complete(stores_commit)), []);
    assert_eq!(sent(&test.wait()), [], "the snapshot is not applied");
    let effects = test.receive(2, |message| message.set_msg_type(MessageType::MsgTimeoutNow));
    assert_eq!((sent(&effects), test.raft.dropped()[&Dropped::DiskBehind]), (vec![], 1));
    test.input(Input::Applied { index: 9 });
    let effects = test.wait();
    assert_eq!(sent(&effects), [MessageType::MsgRequestPreVote; 2]);
}

/// A single voter needs only its own vote and would become leader immediately.
#[test]
fn a_single_voter_campaigns_when_its_log_is_durable() {
    let mut test = TestNode::new(1);
    test.input(Input::Introduced(member(2)));
    let effects = test.receive(2, |message| message.set_msg_type(MessageType::MsgHeartbeat));
    test.complete(effects);
    let effects = test.receive(2, |message| append(message, (1, 1), vec![entry(2, 2, b"from an earlier leader")]));
    let [persist] = &persists(&effects)[..] else { panic!("expected one persist effect: {effects:?}") };
    assert_eq!(test.wait(), []);
    test.input(Input::Persisted { number: persist.number });
    let effects = test.wait();
    test.complete(effects);
    assert!(test.raft.role().applied_own_term);
}

#[test]
fn a_read_is_confirmed_by_a_majority_or_refused() {
    let mut test = TestNode::leader(3);
    let effects = test.input(Input::Read { number: 1 });
    let context = effects.iter().find_map(|effect| match effect {
        Effect::Send { message, .. } => Some(message.context.clone()),
        _ => None,
    });
    let effects = test.receive(2, |message| {
        message.set_msg_type(MessageType::MsgHeartbeatResponse);
        message.context = context.expect("a heartbeat with the context");
    });
    assert_eq!(effects, [Effect::ReadReady { number: 1, index: 2 }]);
    // The second read gets no answers. Either the leader steps down or the read times out.
    test.input(Input::Read { number: 2 });
    let refused = (0..60).flat_map(|_| test.wait()).find(|effect| matches!(effect, Effect::Refused { number: 2, .. }));
    assert!(refused.is_some());
    let effects = TestNode::new(3).input(Input::Read { number: 3 });
    assert_eq!(effects, [Effect::Refused { number: 3, why: RaftError::NotLeader { leader: None } }]);
}

#[test]
fn invalid_proposals_are_refused() {
    let refusal = |test: &mut TestNode, data: Bytes| {
        let effects = test.input(Input::Propose { number: 1, data });
        match effects.iter().find(|effect| matches!(effect, Effect::Refused { .. })) {
            Some(Effect::Refused { why, .. }) => Some(*why),
            _ => None,
        }
    };
    let small = Bytes::from_static(b"data");
    assert_eq!(refusal(&mut TestNode::new(3), small.clone()), Some(RaftError::NotLeader { leader: None }));
    let mut test = TestNode::leader(3);
    assert_eq!(refusal(&mut test, Bytes::new()), Some(RaftError::Empty));
    let max = Settings::default().entry_bytes_max;
    let bytes = max + 1;
    assert_eq!(refusal(&mut test, vec![0; bytes].into()), Some(RaftError::TooLarge { bytes, max }));
    let large = Bytes::from(vec![0; 8 << 20]);
    assert!(
        (0..20).any(|_| refusal(&mut test, large.clone()) == Some(RaftError::Busy)),
        "uncommitted entries must be limited"
    );
    test.input(Input::TransferLeader { to: NodeId(2) });
    assert_eq!(refusal(&mut test, small), Some(RaftError::HandingOver));
}

#[test]
fn a_new_member_needs_a_snapshot_that_includes_it() {
    let mut test = TestNode::leader(3);
    let effects =
        test.input(Input::Change { number: 1, change: Change { learners: vec![member(4)], ..Change::default() } });
    test.complete(effects);
    test.acknowledge(3);
    // Node 4 is blank and reports that it has no entries.
    let nothing = |test: &mut TestNode| {
        test.receive(4, |message| {
            message.set_msg_type(MessageType::MsgAppendResponse);
            (message.reject, message.index) = (true, 2);
        })
    };
    let effects = nothing(&mut test);
    assert!(effects.contains(&Effect::TakeSnapshot), "{effects:?}");
    test.raft.settings.snapshot_bytes_max = 100;
    let too_large = Bytes::from(vec![0; 101]);
    let effects = test.input(Input::SnapshotTaken { index: 3, image: too_large });
    assert!(matches!(effects[..], [Effect::SnapshotTooLarge { .. }]), "{effects:?}");
    let effects = test.input(Input::SnapshotTaken { index: 3, image: Bytes::from_static(b"image") });
    test.complete(effects);
    assert_eq!(test.raft.held().0, 3);
    // The snapshot is sent after the next heartbeat response.
    let effects = test.receive(4, |message| message.set_msg_type(MessageType::MsgHeartbeatResponse));
    assert_eq!(sent(&effects), [MessageType::MsgSnapshot]);
}

#[test]
fn a_large_snapshot_is_stored_and_replaced_less_often() {
    let mut test = TestNode::leader(3);
    let effects = test.input(Input::SnapshotTaken { index: 2, image: vec![0; 70 << 20].into() });
    assert_eq!(persists(&test.complete(effects)).len(), 1);
    for (index, is_due) in [(3, false), (4, true)] {
        let effects = test.input(Input::Propose { number: index, data: vec![0; 80 << 20].into() });
        test.complete(effects);
        let effects = test.acknowledge(index);
        assert_eq!((applied(&effects).len(), effects.contains(&Effect::TakeSnapshot)), (1, is_due));
    }
}

#[test]
fn a_delayed_driver_causes_no_election() {
    let mut test = TestNode::new(3);
    test.now = Monotonic(Duration::from_secs(3_600));
    assert_eq!(test.input(Input::Tick), []);
    assert!(test.raft.deadline() > test.now, "one tick at most");
}

#[test]
fn the_election_starts_earlier_if_the_leader_has_exited() {
    let ticks_to_campaign = |gone: Option<u16>| {
        let mut test = TestNode::new(3);
        let effects = test.receive(2, |message| message.set_msg_type(MessageType::MsgHeartbeat));
        test.complete(effects);
        assert_eq!(test.raft.role().leader, Some(NodeId(2)));
        if let Some(node) = gone {
            assert_eq!(test.input(Input::Gone { node: NodeId(node.into()) }), []);
        }
        let began = test.now;
        loop {
            let effects = test.wait();
            let asks = sent(&test.complete(effects)).contains(&MessageType::MsgRequestPreVote);
            if asks {
                break;
            }
            assert!(test.now.0 < Duration::from_secs(60), "no campaign");
        }
        test.now.0 - began.0
    };
    assert_eq!(ticks_to_campaign(Some(2)), Settings::default().tick * 2, "the first voter does not wait for others");
    assert_eq!(ticks_to_campaign(Some(3)), ticks_to_campaign(None), "only the leader's exit matters");
}

#[test]
fn a_node_does_not_start_with_a_damaged_log() {
    let open = |change: fn(&mut Recovered)| {
        let mut recovered = Recovered::genesis(&group(3));
        recovered.hard_state.term = 3;
        let at = |index, term| Entry { at: EntryId { index, term }, content: Content::Empty };
        recovered.entries = vec![at(2, 2), at(3, 3)];
        change(&mut recovered);
        let now = Monotonic::default();
        MetadataRaft::open(now, member(1), Settings::default(), 1, recovered, Members::default()).map(drop)
    };
    assert_eq!(open(|_| ()), Ok(()));
    let damages: [fn(&mut Recovered); 8] = [
        |recovered| drop(recovered.entries.remove(0)),
        |recovered| recovered.entries[0].at.term = 4,
        |recovered| recovered.entries[1].at.term = 9,
        |recovered| recovered.hard_state.commit = 4,
        |recovered| recovered.hard_state.term = 2,
        |recovered| recovered.snapshot = None,
        |recovered| recovered.cut.index = 2,
        |recovered| recovered.snapshot.as_mut().expect("a snapshot").members = Members::default(),
    ];
    for (number, damage) in damages.into_iter().enumerate() {
        assert!(matches!(open(damage), Err(OpenError::Damaged(_))), "damage {number}");
    }
}

#[test]
fn unknown_nodes_are_asked_for_their_identity() {
    let mut test = TestNode::new(3);
    let heartbeat = |message: &mut Message| message.set_msg_type(MessageType::MsgHeartbeat);
    assert_eq!(test.receive(4, heartbeat), [Effect::UnknownSender { node: NodeId(4) }]);
    assert_eq!(test.receive(4, heartbeat), [], "asked only once");
    test.input(Input::Introduced(member(4)));
    assert!(!test.receive(4, heartbeat).is_empty());
    // A member uses the id of another one.
    let message = Box::new(Message { from: id(3), to: id(1), term: 9, ..Message::default() });
    test.input(Input::Message { from: NodeId(2), message });
    test.receive(2, |message| {
        heartbeat(message);
        message.to = id(9);
    });
    assert_eq!((test.raft.dropped()[&Dropped::UnknownSender], test.raft.dropped()[&Dropped::Misaddressed]), (3, 1));
    assert_eq!(test.raft.role().term, 2);
}

/// Random numbers, often close to a limit.
fn number(rng: &mut Rng) -> u64 {
    match rng.below(8) {
        0 => u64::MAX - rng.below(2),
        1 => 0,
        2 => TERM_MAX - 1 + rng.below(3),
        _ => rng.below(9),
    }
}

fn random_message(rng: &mut Rng) -> Message {
    const KINDS: [MessageType; 19] = [
        MessageType::MsgHup,
        MessageType::MsgBeat,
        MessageType::MsgPropose,
        MessageType::MsgAppend,
        MessageType::MsgAppendResponse,
        MessageType::MsgRequestVote,
        MessageType::MsgRequestVoteResponse,
        MessageType::MsgSnapshot,
        MessageType::MsgHeartbeat,
        MessageType::MsgHeartbeatResponse,
        MessageType::MsgUnreachable,
        MessageType::MsgSnapStatus,
        MessageType::MsgCheckQuorum,
        MessageType::MsgTransferLeader,
        MessageType::MsgTimeoutNow,
        MessageType::MsgReadIndex,
        MessageType::MsgReadIndexResp,
        MessageType::MsgRequestPreVote,
        MessageType::MsgRequestPreVoteResponse,
    ];
    let mut message = Message { to: id(1), ..Message::default() };
    message.set_msg_type(KINDS[rng.below(19) as usize]);
    message.term = number(rng);
    message.log_term = number(rng);
    message.index = number(rng);
    message.commit = number(rng);
    message.commit_term = number(rng);
    message.reject = rng.once_in(2);
    message.reject_hint = number(rng);
    message.request_snapshot = if rng.once_in(20) { number(rng) } else { 0 };
    message.context = if rng.once_in(5) { Bytes::from_static(b"CampaignTransfer") } else { Bytes::new() };
    if message.get_msg_type() == MessageType::MsgAppend || rng.once_in(20) {
        let plausible = rng.below(4) > 0;
        for distance in 0..rng.below(4) {
            let index = if plausible { message.index.wrapping_add(1 + distance) } else { number(rng) };
            let term = if plausible { message.log_term.max(message.term) } else { number(rng) };
            let mut entry = entry(index, term, b"data");
            match rng.below(6) {
                0 => entry.set_entry_type(EntryType::EntryConfChange),
                1 => entry.set_entry_type(EntryType::EntryConfChangeV2),
                2 => entry = RaftEntry { data: Bytes::new(), ..entry },
                3 => {
                    entry.set_entry_type(EntryType::EntryConfChangeV2);
                    entry.data = Bytes::new();
                }
                _ => {}
            }
            message.mut_entries().push(entry);
        }
    }
    if message.get_msg_type() == MessageType::MsgSnapshot || rng.once_in(20) {
        let mut snapshot = RaftSnapshot::default();
        if rng.below(3) > 0 {
            snapshot = Snapshot::genesis(&group(3)).to_raft();
        }
        let metadata = snapshot.mut_metadata();
        (metadata.index, metadata.term) = (number(rng), number(rng));
        if rng.once_in(3) {
            let numbers = |rng: &mut Rng| (0..rng.below(3)).map(|_| id(1 + rng.below(4) as u8)).collect();
            metadata.set_conf_state(ConfState {
                voters: numbers(rng),
                learners: numbers(rng),
                voters_outgoing: numbers(rng),
                learners_next: numbers(rng),
                auto_leave: rng.once_in(3),
            });
        }
        message.set_snapshot(snapshot);
    }
    message
}

/// Random messages of all types from a member, to nodes in all roles, with and without completed effects.
#[test]
fn random_messages_never_panic() {
    let mut taken = 0;
    for seed in 0..60 {
        let _seed = Seed(seed);
        let mut rng = Rng(seed);
        let voters = 1 + 2 * rng.below(2) as u8;
        let mut test = match rng.below(4) {
            0 => TestNode::of(Recovered::default()),
            1 => TestNode::new(voters),
            _ => TestNode::leader(voters),
        };
        test.input(Input::Introduced(member(2)));
        for _ in 0..1_000 {
            let mut message = random_message(&mut rng);
            let from = 2 + rng.below(2) as u8;
            message.from = id(from);
            let before: u64 = test.raft.dropped().values().sum();
            let message = Box::new(message);
            let mut effects = test.input(Input::Message { from: NodeId(from.into()), message });
            taken += u64::from(test.raft.dropped().values().sum::<u64>() == before);
            if rng.once_in(3) {
                effects.extend(test.wait());
            }
            if rng.below(4) > 0 {
                test.complete(effects);
            }
        }
    }
    assert!(taken > 1_000, "only {taken} messages were accepted");
}
