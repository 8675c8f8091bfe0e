//! Rules for data directories and addresses on the Raft plane.

use super::raft::{RaftNode, peer, raft_node};
use super::sessions::wait_for_reason;
use super::{Setup, listener, within_limit};
use chronik_core::ids::NodeId;
use chronik_core::metadata::raft::{Configuration, Member, MemberDirectories, Members, Membership};
use chronik_core::raft_transport::RaftTransport;
use chronik_link::handshake::{Identity, Plane, Replaced};
use chronik_link::raft::{RaftLanes, settings};
use std::time::Duration;
use tokio::sync::mpsc;

/// A node with this data directory that announces its address.
async fn with_directory(setup: &Setup, node: i32, directory: u8) -> RaftNode {
    let (incoming, at) = listener(setup, node).await;
    let (sender, events) = mpsc::channel(1_000);
    let (link, address) = ((setup.node)(node), at.to_string());
    let own = Identity::new(NodeId(node), [directory; 16], Plane::Raft, "c".into(), None);
    let lanes = RaftLanes::start(link, incoming, own.at(address.clone()), settings(), sender);
    RaftNode { lanes, events, address }
}

async fn until(what: &str, is_so: impl Fn() -> bool) {
    let look = async {
        while !is_so() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    within_limit(what, look).await;
}

/// Members with these data directories, at this index of the log.
fn member_directories(as_of: u64, directories: &[(i32, u8)]) -> MemberDirectories {
    let member = |(node, directory): &(i32, u8)| Member::new(NodeId(*node), [*directory; 16], "host:1");
    let members: Members = directories.iter().filter_map(member).collect();
    let configuration = Configuration::of_voters(members.iter().map(Member::id));
    MemberDirectories::new(as_of, &Membership { configuration, members })
}

/// A running node cannot be replaced by one with the same id and another data directory, until the quorum has replaced
/// it. The replaced node is then informed.
pub async fn have_one_data_directory(setup: &Setup) {
    let one = with_directory(setup, 1, 1).await;
    let former = with_directory(setup, 2, 2).await;
    one.lanes.set_peers(vec![peer(2, &former.address)]);
    until("a session", || one.lanes.is_up(NodeId(2))).await;
    let latter = with_directory(setup, 2, 7).await;
    latter.lanes.set_peers(vec![peer(1, &one.address)]);
    let running = format!("node 2 is already running at {} with another data directory", former.address);
    wait_for_reason(&latter, &running).await;
    assert_eq!(
        one.lanes.announced(NodeId(2), &[2; 16]),
        Some(former.address.clone()),
        "the first node must keep its session"
    );
    let answers = within_limit("an answer", one.lanes.identify_node(&peer(2, &latter.address))).await;
    assert_eq!(answers, Some((NodeId(2), [7; 16])), "the id must be available without a session");

    // The quorum has replaced the former node's directory with the latter's.
    former.lanes.set_member_directories(member_directories(10, &[(1, 1), (2, 2)]));
    one.lanes.set_member_directories(member_directories(20, &[(1, 1), (2, 7)]));
    former.lanes.set_peers(vec![peer(1, &one.address)]);
    let replaced = Replaced { directory_id: [7; 16], reported_by: NodeId(1) };
    until("that it was replaced", || former.lanes.identity().replaced().as_ref() == Some(&replaced)).await;
    former.lanes.stop();
    until("the latter's session", || one.lanes.announced(NodeId(2), &[7; 16]).is_some()).await;
    assert_eq!((one.lanes.identity().replaced(), latter.lanes.identity().replaced()), (None, None));
}

/// A clone of a running node's data directory is refused and learns why. It is accepted when the original has ended.
pub async fn have_one_process(setup: &Setup) {
    let (one, original) = (with_directory(setup, 1, 1).await, with_directory(setup, 2, 2).await);
    one.lanes.set_peers(vec![peer(2, &original.address)]);
    until("a session", || one.lanes.is_up(NodeId(2))).await;
    let clone = with_directory(setup, 2, 2).await;
    clone.lanes.set_peers(vec![peer(1, &one.address)]);
    until("that it is a clone", || clone.lanes.identity().found_original() == Some(NodeId(1))).await;
    assert_eq!(one.lanes.announced(NodeId(2), &[2; 16]), Some(original.address.clone()), "the original stays");
    assert_eq!(original.lanes.identity().found_original(), None);
    original.lanes.stop();
    until("the clone's session", || one.lanes.announced(NodeId(2), &[2; 16]) == Some(clone.address.clone())).await;
}

/// A peer is found at any of its addresses.
pub async fn are_found_at_any_address(setup: &Setup) {
    let one = raft_node(setup, 1, "c").await;
    let (two, three) = (raft_node(setup, 2, "c").await, raft_node(setup, 3, "c").await);
    let (nobody, at) = listener(setup, 2).await;
    drop(nobody);
    // No process listens at the first address, and another node at the second.
    one.lanes.set_peers([&at.to_string(), &three.address, &two.address].map(|address| peer(2, address)).to_vec());
    until("a session", || one.lanes.is_up(NodeId(2))).await;
}
