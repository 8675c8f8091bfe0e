//! Handles what the transport reports: messages of other nodes, and the ends of sessions.

use super::Node;
use super::copies::has_markers;
use super::members::{ASK_THE_LEADER, HAS_ONLY_COPY};
use super::reply::Reply;
use bytes::Bytes;
use chronik_core::ids::NodeId;
use chronik_core::metadata::raft::{Input, Report};
use chronik_core::metadata::requests::{Answer, Request, RequestError};
use chronik_core::raft_transport::{Event, Message};
use chronik_proto_cluster::frames::{ASK_CONTROLLER, ASK_IDENTITY, ASK_REGISTRATION, ASK_TO_JOIN, ASK_VITALS};

impl Node {
    pub(super) fn handle_event(&mut self, event: Event) {
        let now = self.now();
        match event {
            Event::Unreachable { peer } => {
                self.controller_client.session_lost(peer);
                self.raft.handle(now, Input::Unreachable { node: peer });
                if self.peers.lost.add(now, peer) {
                    self.publish();
                }
            }
            // Ignored if there is a new session already.
            Event::Gone { peer } if !self.transport.is_up(peer) => {
                if let Some(state) = &mut self.controller {
                    state.process_exited(now, peer);
                }
                // If it was the controller, its successor does not wait for its heartbeats.
                self.peers.record_exit(peer);
                self.raft.handle(now, Input::Gone { node: peer });
            }
            Event::Gone { .. } => {}
            Event::Message { from, message } => {
                self.peers.record_message(from, now);
                match message {
                    Message::Raft(message) => self.receive(from, Input::Message { from, message }),
                    Message::Ask { number, body } => self.handle_request(from, number, body),
                    Message::Answer { number, body } => self.handle_answer(from, number, body),
                }
            }
        }
    }

    fn handle_request(&mut self, from: NodeId, number: u64, mut body: Bytes) {
        if body.is_empty() {
            return;
        }
        let kind = body.split_to(1)[0];
        match kind {
            ASK_IDENTITY => {
                let (member, members) = (self.raft.own().clone(), self.raft.membership().members.clone());
                let report = if members.is_empty() {
                    Report::Blank { member, token: None }
                } else {
                    Report::Started { member, members }
                };
                self.answer(from, number, ASK_IDENTITY, &report.to_bytes());
            }
            ASK_CONTROLLER => match Request::from_bytes(body) {
                // The first one is answered.
                Ok(Request::Forward { .. }) if self.copies.is_copy(from, number) => {}
                Ok(Request::Forward { listener, frame, client }) if has_markers(&frame) => {
                    let reply = Reply::Remote { to: from, number };
                    match self.copies.admit_markers(from, number, &frame) {
                        None => self.reply(reply, &Answer::Refused(RequestError::Decided)),
                        markers => self.serve_forwarded(Request::Forward { listener, frame, client }, reply, markers),
                    }
                }
                Ok(request) => self.request(from, request, Reply::Remote { to: from, number }),
                Err(why) => {
                    let refused = Answer::Refused(RequestError::Invalid(why.to_string()));
                    self.answer(from, number, ASK_CONTROLLER, &refused.to_bytes());
                }
            },
            ASK_TO_JOIN => self.handle_join_request(from, number, &body),
            ASK_REGISTRATION => self.handle_registration_request(from, number),
            ASK_VITALS => self.handle_health_sample_request(from, number, &body),
            // A request of a later release. It is not answered, and the sender falls back to an older request.
            _ => {}
        }
    }

    pub(super) fn answer(&self, to: NodeId, number: u64, kind: u8, body: &[u8]) {
        let body = [&[kind], body].concat().into();
        self.transport.send(to, Message::Answer { number, body });
    }

    fn handle_answer(&mut self, from: NodeId, number: u64, mut body: Bytes) {
        if body.is_empty() {
            return;
        }
        match body.split_to(1)[0] {
            ASK_IDENTITY => {
                if let Some(report) = Report::from_bytes(&body)
                    && report.member().node() == from
                {
                    let member = report.member().clone();
                    self.raft.handle(self.now(), Input::Introduced(member));
                }
            }
            ASK_CONTROLLER => self.controller_client.deliver(number, body),
            ASK_REGISTRATION => self.handle_registration_answer(from, &body),
            ASK_VITALS => self.handle_health_sample_answer(from, number, &body),
            ASK_TO_JOIN if body.first() == Some(&ASK_THE_LEADER) => self.handle_leader_address(&body[1..]),
            // Earlier releases may refuse without a reason.
            ASK_TO_JOIN if self.join.is_joining && body.len() > 1 => {
                let why = String::from_utf8_lossy(&body[1..]).chars().filter(|c| !c.is_control()).collect();
                self.join.record_refusal(why, body[0] == HAS_ONLY_COPY);
            }
            _ => {}
        }
    }
}
