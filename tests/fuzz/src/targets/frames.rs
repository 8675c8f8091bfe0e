//! Data that a peer sends on a lane: the handshake from either side, and then frames of the plane, split at any
//! position.
//!
//! Two bytes select the side, the plane, and the length of the parts in which the data arrives. A decoded frame must be
//! unchanged after it is encoded and decoded again.

use crate::target::{Seen, Target};
use async_trait::async_trait;
use bytes::Bytes;
use chronik_core::batch::{Builder, RecordOut};
use chronik_core::ids::{LeaderEpoch, LogId, NodeId, Offset, TopicId};
use chronik_core::metadata::requests::{Answer, Request};
use chronik_core::replication::{Attach, Attached, FilePart, Message, ObjectId, Progress, Records, Span, Stored};
use chronik_core::security::Principal;
use chronik_core::time::Timestamp;
use chronik_core::wal::FileInfo;
use chronik_link::handshake::{HELLO, Identity, Place, Plane, WELCOME, answer, greet};
use chronik_link::pieces::{Pieces, Source, slices_of};
use chronik_link::raft::{ANSWER, ASK, RAFT};
use chronik_link::replication;
use chronik_link::tls::Certified;
use chronik_link::{Endpoint, Frame, Head, Lane, LaneReceiver, LaneSender, LinkError};
use chronik_proto_cluster::calls::{ANSWERED, Caller};
use chronik_proto_cluster::frames::{ABANDON, CALL, CALLED};
use chronik_proto_cluster::greeting::{Hello, PROTOCOL_REVISION, PROTOCOL_VERSION, Welcome};
use futures::executor::block_on;
use prost::Message as _;
use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;

/// The target `frames`.
pub struct Frames;

/// Number of bytes before the data that select the variant.
const CHOICE_BYTES: usize = 2;
/// The tested node, and the node that the data claims to come from.
const OWN: NodeId = NodeId(1);
const PEER: NodeId = NodeId(2);
const CLUSTER: &str = "mine";
const LANES: u32 = 3;
/// The number of the handshake's frames.
const GREETING: u64 = u64::from_be_bytes(*b"CHRONIK\x01");

/// The data, in parts of the same length.
struct Cut {
    rest: Bytes,
    length: usize,
}

#[async_trait]
impl Source for Cut {
    async fn next(&mut self) -> Result<Option<Bytes>, LinkError> {
        let piece = self.rest.split_to(self.length.min(self.rest.len()));
        Ok((!piece.is_empty()).then_some(piece))
    }
}

struct Receiver(Pieces<Cut>);

#[async_trait]
impl LaneReceiver for Receiver {
    async fn receive(&mut self) -> Result<Option<Frame>, LinkError> {
        self.0.frame().await
    }

    fn set_frame_bytes_max(&mut self, bytes: usize) {
        self.0.set_frame_bytes_max(bytes);
    }
}

/// Discards everything that the tested node sends.
struct Nowhere;

#[async_trait]
impl LaneSender for Nowhere {
    async fn send(&mut self, frames: &mut VecDeque<Frame>) -> Result<(), LinkError> {
        frames.clear();
        Ok(())
    }

    async fn finish(&mut self) {}
}

fn identity(plane: Plane) -> Identity {
    Identity::new(OWN, [1; 16], plane, CLUSTER.into(), Some(Offset(5)))
}

/// Decodes a frame of the plane; `None` if it is invalid.
fn read(plane: Plane, kind: u8, mut body: Bytes) -> Option<()> {
    match plane {
        // The Kafka request and its response are left to the target `kafka`.
        Plane::Replication if kind == CALL => {
            let caller = Caller::split_from(&mut body)?;
            let mut again = Bytes::from([caller.to_bytes(), body.clone()].concat());
            assert_eq!((Caller::split_from(&mut again).as_ref(), again), (Some(&caller), body));
            caller.principal.parse::<Principal>().ok()?;
        }
        Plane::Replication if matches!(kind, CALLED | ABANDON) => {}
        Plane::Replication => {
            let (log, message) = replication::decode(kind, body)?;
            let again = replication::encode(&log, message.clone());
            assert_eq!(again.kind, kind);
            let read = replication::decode(kind, again.into_body());
            assert_eq!(read, Some((log, message)), "it changes when it is encoded and decoded again");
        }
        Plane::Raft => match kind {
            RAFT => {
                let message = chronik_proto_cluster::raft::decode(body).ok()?;
                let encoded = chronik_proto_cluster::raft::encode(&message);
                let read = chronik_proto_cluster::raft::decode(encoded);
                assert!(
                    read.as_ref() == Ok(&message),
                    "{message:?} changes when it is encoded and decoded again: {read:?}"
                );
            }
            ASK => {
                let request = Request::from_bytes(body).ok()?;
                assert_eq!(Request::from_bytes(request.to_bytes()), Ok(request));
            }
            ANSWER => {
                let answer = Answer::from_bytes(body).ok()?;
                assert_eq!(Answer::from_bytes(answer.to_bytes()), Ok(answer));
            }
            _ => return None,
        },
    }
    Some(())
}

async fn feed(choice: [u8; CHOICE_BYTES], bytes: Bytes) -> Seen {
    let plane = if choice[0] & 1 == 0 { Plane::Raft } else { Plane::Replication };
    let dialled = choice[0] & 2 != 0;
    let all = bytes.len();
    let length = usize::from(choice[1]).max(1);
    let mut lane = Lane {
        transport: "tcp",
        remote: SocketAddr::from((Ipv4Addr::LOCALHOST, 9)),
        certified: (choice[0] & 4 != 0).then(|| Certified { node: PEER, chain: Arc::new([]) }),
        sender: Box::new(Nowhere),
        receiver: Box::new(Receiver(Pieces::new(Cut { rest: bytes, length }))),
    };
    let own = identity(plane);
    let met = if dialled {
        let to = Endpoint { node: PEER, host: "host".into(), port: 9 };
        greet(&mut lane, &own, &to, Place { session: 3, lane: 0, lanes: LANES, is_probe: false }).await
    } else {
        answer(&mut lane, &own, |_, place| if place.lanes == LANES { Ok(()) } else { Err("lanes".into()) }).await.map(
            |(peer, place)| {
                assert!(place.lane < place.lanes, "invalid lane number");
                peer
            },
        )
    };
    let peer = match met {
        Ok(peer) => peer,
        Err(why) => {
            let words: String = why.to_string().chars().filter(|c| c.is_ascii_alphabetic()).take(60).collect();
            return Seen::refused((choice[0] & 3, words), None);
        }
    };
    if choice[0] & 4 != 0 || dialled {
        assert_eq!(peer.node, PEER, "the peer must match the certificate or the endpoint");
    }
    assert!(peer.node != OWN && (peer.cluster_id.is_empty() || peer.cluster_id == CLUSTER));
    lane.receiver.set_frame_bytes_max(chronik_link::raft::settings().frame_bytes_max);
    let mut seen = Vec::new();
    loop {
        match lane.receiver.receive().await {
            Ok(Some(frame)) => {
                let kind = frame.kind;
                assert!(frame.body_bytes() <= all, "the frame is longer than the data");
                let was = read(plane, kind, frame.into_body());
                let is_over = was.is_none() && kind > 4;
                if seen.len() < 3 {
                    seen.push((kind, was));
                }
                if is_over {
                    return Seen::refused((choice[0] & 3, seen), None);
                }
            }
            Ok(None) => return Seen::taken((choice[0] & 3, seen)),
            Err(why) => return Seen::refused((choice[0] & 3, seen, std::mem::discriminant(&why)), None),
        }
    }
}

fn hello(plane: Plane) -> Frame {
    let hello = Hello {
        protocol_version: PROTOCOL_VERSION,
        cluster_id: CLUSTER.into(),
        node_id: PEER.0,
        directory_id: vec![2; 16],
        broker_epoch: 7,
        plane: plane.name().into(),
        transport: "tcp".into(),
        session: 3,
        lane: 1,
        lanes: LANES,
        to: OWN.0,
        address: "host:9".into(),
        your_directories: vec![vec![1; 16]],
        as_of: 5,
        protocol_revision: PROTOCOL_REVISION,
        is_probe: false,
        release: "1.2.3".into(),
        commit: "0123456789ab".into(),
        process: 9,
    };
    Frame::new(HELLO, GREETING).with(hello.encode_to_vec().into())
}

fn welcome() -> Frame {
    let welcome = Welcome {
        refusal: String::new(),
        protocol_version: PROTOCOL_VERSION,
        cluster_id: CLUSTER.into(),
        node_id: PEER.0,
        directory_id: vec![2; 16],
        broker_epoch: 7,
        transport: "tcp".into(),
        address: "host:9".into(),
        your_directories: vec![vec![1; 16]],
        as_of: 5,
        protocol_revision: PROTOCOL_REVISION,
        release: "1.2.3".into(),
        commit: "0123456789ab".into(),
        process: 9,
        is_clone: false,
    };
    Frame::new(WELCOME, GREETING).with(welcome.encode_to_vec().into())
}

/// Messages between leader and follower.
pub(super) fn replication_messages() -> Vec<Message> {
    let mut builder = Builder::new(Timestamp(1));
    builder.push(&RecordOut { value: Some(b"value"), ..RecordOut::default() });
    let batch = builder.build();
    let (epoch, end) = (LeaderEpoch(3), Offset(4));
    let attach = Attach {
        epoch,
        log_start: Offset(0),
        log_end: end,
        last_epoch: Some(epoch),
        credit_bytes: 4 << 20,
        files_from: None,
    };
    let file = FileInfo { base: end, end: Offset(9), bytes: 8 };
    vec![
        Message::Attach(attach),
        Message::Attach(Attach { last_epoch: None, log_end: Offset(0), files_from: Some(end), ..attach }),
        Message::FilePart(FilePart { epoch, file, position: 0, bytes: bytes::Bytes::from_static(b"file") }),
        Message::Progress(Progress {
            epoch,
            log_start: Offset(0),
            written_end: end,
            durable_end: end,
            credit_bytes: 5 << 20,
        }),
        Message::Attached(Attached::Stream { epoch, high_watermark: Offset(2), removed: Default::default() }),
        Message::Attached(Attached::Diverged { epoch, last_epoch: LeaderEpoch(2), end: Offset(3) }),
        Message::Attached(Attached::Reset { epoch, start: Offset(9), known: bytes::Bytes::from_static(b"known") }),
        Message::Attached(Attached::Fenced { current: LeaderEpoch(4) }),
        Message::Attached(Attached::NotYet { epoch }),
        Message::Stored(Box::new(Stored {
            epoch,
            high_watermark: end,
            log_start: Offset(0),
            object: ObjectId { time: Timestamp(1), nonce: 2 },
            span: Span { range: 0..200, digest: [3; 32] },
            references: 2,
            range: 100..200,
        })),
        Message::Unread("it does not exist".into()),
        Message::Records(Records { epoch, high_watermark: end, log_start: Offset(1), batches: Vec::new() }),
        Message::Records(Records { epoch, high_watermark: end, log_start: Offset(0), batches: vec![batch] }),
    ]
}

fn frames_of(plane: Plane) -> Vec<Frame> {
    let log = LogId { topic: TopicId([7; 16]), partition: 12 };
    match plane {
        Plane::Replication => {
            let caller = Caller {
                principal: "User:alice".into(),
                method: "plain".into(),
                peer: "192.0.2.1:4711".into(),
                listener: "http".into(),
                kafka_listener: "users".into(),
            };
            let calls = [
                Frame::new(CALL, 1).with(caller.to_bytes()).with(Bytes::from_static(b"request")),
                Frame::new(CALLED, 1).with(Bytes::from_static(&[ANSWERED])),
                Frame::new(ABANDON, 1),
            ];
            replication_messages().into_iter().map(|message| replication::encode(&log, message)).chain(calls).collect()
        }
        Plane::Raft => {
            let mut frames: Vec<_> = (super::raft::messages().iter())
                .map(|message| Frame::new(RAFT, 0).with(chronik_proto_cluster::raft::encode(message)))
                .collect();
            frames
                .extend((1..).zip(super::raft::requests()).map(|(n, asked)| Frame::new(ASK, n).with(asked.to_bytes())));
            frames
                .extend((1..).zip(super::raft::answers()).map(|(n, said)| Frame::new(ANSWER, n).with(said.to_bytes())));
            frames
        }
    }
}

impl Target for Frames {
    fn name(&self) -> &'static str {
        "frames"
    }

    fn seeds(&self) -> Vec<Vec<u8>> {
        let mut seeds = Vec::new();
        for (choice, plane) in [(0, Plane::Raft), (1, Plane::Replication), (4, Plane::Raft)] {
            for frame in frames_of(plane) {
                for (side, greeting) in [(0, hello(plane)), (2, welcome())] {
                    let mut frames = VecDeque::from([greeting, frame.clone(), frame.clone()]);
                    let mut seed = vec![choice | side, 100];
                    seed.extend(slices_of(&mut frames).concat());
                    seeds.push(seed);
                }
            }
        }
        seeds
    }

    fn feed(&self, input: &[u8]) -> Seen {
        match input.split_first_chunk::<CHOICE_BYTES>() {
            Some((choice, bytes)) => block_on(feed(*choice, Bytes::copy_from_slice(bytes))),
            None => Seen::refused("short", None),
        }
    }

    /// Shortens a frame that reaches beyond the end. The lengths of the others stay unchanged, so that the following
    /// frames stay valid.
    fn mend(&self, input: &mut Vec<u8>) {
        let mut at = CHOICE_BYTES;
        while let Some(head) = input.get(at..).and_then(|rest| rest.first_chunk()) {
            let mut head = Head::from_bytes(head);
            let rest = input.len() - at - chronik_link::link::HEAD_BYTES;
            head.body_bytes = head.body_bytes.min(rest as u32);
            if at == CHOICE_BYTES {
                head.number = GREETING;
            }
            let head_end = at + chronik_link::link::HEAD_BYTES;
            input[at..head_end].copy_from_slice(&head.to_bytes());
            at = head_end + head.body_bytes as usize;
        }
    }

    fn words(&self) -> &[&'static [u8]] {
        &[b"CHRONIK\x01", b"mine", b"raft", b"replication", b"tcp"]
    }

    /// A long body is assembled in steps of 1 MiB. The memory for many empty elements in Protocol Buffers is limited by
    /// their number; see the target `raft`.
    fn more_memory_bytes(&self) -> usize {
        (2 << 20) + super::raft::ELEMENTS_BYTES_MAX
    }
}
