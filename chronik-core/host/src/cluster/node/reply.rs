//! Sends the controller's answers in a form that their receivers know.

use crate::cluster::network::RaftNetwork;
use bytes::Bytes;
use chronik_core::ids::NodeId;
use chronik_core::metadata::controller::HeartbeatAnswer;
use chronik_core::metadata::obstacles::Obstacles;
use chronik_core::metadata::requests::Answer;
use chronik_core::raft_transport::Message;
use chronik_proto_cluster::frames::ASK_CONTROLLER;
use chronik_proto_cluster::greeting::{OBSTACLES_SINCE, VITALS_SINCE};
use std::sync::Arc;
use tokio::sync::oneshot;

/// The destination of an answer.
pub(super) enum Reply {
    Local(oneshot::Sender<Answer>),
    Remote { to: NodeId, number: u64 },
}

impl Reply {
    pub(super) fn send(self, transport: &dyn RaftNetwork, answer: &Answer) {
        match self {
            // The caller may have timed out.
            Reply::Local(reply) => drop(reply.send(answer.clone())),
            Reply::Remote { to, number } => {
                let body = [&[ASK_CONTROLLER], &encoded(answer, transport.revision(to))[..]].concat().into();
                match answer {
                    Answer::Forwarded { .. } => transport.send_bulk(to, Message::Answer { number, body }),
                    _ => transport.send(to, Message::Answer { number, body }),
                }
            }
        }
    }
}

/// The encoding for a node of this protocol revision, without fields that it would refuse.
fn encoded(answer: &Answer, revision: u32) -> Bytes {
    match answer {
        Answer::Heartbeat(answer) if revision < OBSTACLES_SINCE => {
            Answer::Heartbeat(HeartbeatAnswer { obstacles: Arc::default(), ..answer.clone() }).to_bytes()
        }
        Answer::Heartbeat(answer) if revision < VITALS_SINCE => {
            let mut known = Obstacles::clone(&answer.obstacles);
            known.brokers.values_mut().for_each(|all| all.retain(|obstacle, _| obstacle.is_known_to_0_2()));
            known.brokers.retain(|_, all| !all.is_empty());
            Answer::Heartbeat(HeartbeatAnswer { obstacles: Arc::new(known), ..answer.clone() }).to_bytes()
        }
        answer => answer.to_bytes(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_core::metadata::obstacles::Obstacle;

    #[test]
    fn brokers_get_only_the_obstacles_that_their_release_knows() {
        let answer = |of_nodes: &[&[Obstacle]]| {
            let described = of_nodes.iter().map(|all| all.iter().map(|it| (*it, String::new())).collect());
            let obstacles = Obstacles { brokers: (1..).map(NodeId).zip(described).collect(), ..Default::default() };
            Answer::Heartbeat(HeartbeatAnswer { obstacles: Arc::new(obstacles), ..Default::default() })
        };
        let all = answer(&[&Obstacle::ALL, &[Obstacle::Clock]]);
        assert_eq!(encoded(&all, 7), answer(&[&[Obstacle::NoRoom, Obstacle::Certificate]]).to_bytes());
        assert_eq!(Answer::from_bytes(encoded(&all, 8)), Ok(all));
    }
}
