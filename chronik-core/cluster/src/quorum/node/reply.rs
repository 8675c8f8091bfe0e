//! Sends the controller's answers.

use crate::quorum::network::RaftNetwork;
use chronik_core::ids::NodeId;
use chronik_core::metadata::requests::Answer;
use chronik_core::raft_transport::Message;
use chronik_proto_cluster::frames::ASK_CONTROLLER;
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
                let body = [&[ASK_CONTROLLER], &answer.to_bytes()[..]].concat().into();
                match answer {
                    Answer::Forwarded { .. } => transport.send_bulk(to, Message::Answer { number, body }),
                    _ => transport.send(to, Message::Answer { number, body }),
                }
            }
        }
    }
}
