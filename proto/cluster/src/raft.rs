//! The encoding of Raft messages. Decoded entries share the received frame's bytes, and messages that no node sends are
//! refused.
//!
//! **Two sources of the message types.** This workspace replaces `raft-proto` and `protobuf` with `[patch.crates-io]`. A project that
//! depends on chronik gets the originals. So this module uses only what both have, and checks the numbers of types in the
//! frame itself: the original reads an unknown number as the first value.

use bytes::{Buf, Bytes};
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use protobuf::Message as _;
use raft::eraftpb::{EntryType, Message, MessageType};

/// Maximum number of entries in one message. A node puts at most 1 MiB of entries into a message, and an encoded entry
/// with data has at least four bytes. The limit is needed because an empty entry has two bytes in the frame but needs
/// about a hundred bytes in memory.
pub const ENTRIES_MAX: usize = (1 << 20) / 4;

/// Why a frame is not a valid Raft message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NotAMessage {
    Malformed(String),
    /// There are more than [`ENTRIES_MAX`] entries.
    Entries(usize),
    /// A type of message or entry that nodes do not send to each other.
    Kind(i32),
}

impl std::fmt::Display for NotAMessage {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Malformed(why) => write!(f, "it cannot be read: {why}"),
            Self::Entries(count) => write!(f, "it has {count} entries, more than {ENTRIES_MAX}"),
            Self::Kind(kind) => write!(f, "its kind {kind} is none that nodes send"),
        }
    }
}

impl std::error::Error for NotAMessage {}

impl From<prost::DecodeError> for NotAMessage {
    fn from(why: prost::DecodeError) -> Self {
        Self::Malformed(why.to_string())
    }
}

/// Encodes a message. **Copies** the entries' data.
pub fn encode(message: &Message) -> Bytes {
    message.write_to_bytes().expect("Raft's messages have no required fields").into()
}

/// Decodes a message from a peer. The entries share the frame's bytes.
pub fn decode(bytes: Bytes) -> Result<Message, NotAMessage> {
    check(&bytes)?;
    Message::parse_from_carllerche_bytes(&bytes).map_err(|why| NotAMessage::Malformed(why.to_string()))
}

/// The types of messages that nodes send to each other. The other types are internal to a node.
const SENT: [MessageType; 13] = {
    use MessageType::*;
    [
        MsgAppend,
        MsgAppendResponse,
        MsgRequestVote,
        MsgRequestVoteResponse,
        MsgSnapshot,
        MsgHeartbeat,
        MsgHeartbeatResponse,
        MsgTransferLeader,
        MsgTimeoutNow,
        MsgReadIndex,
        MsgReadIndexResp,
        MsgRequestPreVote,
        MsgRequestPreVoteResponse,
    ]
};

/// Checks the number of entries and all types, without allocating memory.
fn check(message: &[u8]) -> Result<(), NotAMessage> {
    const ENTRIES: u32 = 7;
    const SNAPSHOT: u32 = 9;
    /// The snapshot's metadata, and the members in that.
    const IN_SNAPSHOT: [u32; 2] = [2, 1];
    let (mut entries, mut unknown) = (0, None);
    let kind = kind_of(message, |tag, entry| {
        if tag == SNAPSHOT {
            check_nesting(entry, &IN_SNAPSHOT)?;
        } else if tag == ENTRIES {
            entries += 1;
            let kind = kind_of(entry, |_, _| Ok(()))?;
            if !(EntryType::EntryNormal as i32..=EntryType::EntryConfChangeV2 as i32).contains(&kind) {
                unknown.get_or_insert(kind);
            }
        }
        Ok(())
    })?;
    if entries > ENTRIES_MAX {
        return Err(NotAMessage::Entries(entries));
    }
    if !SENT.iter().any(|sent| *sent as i32 == kind) {
        return Err(NotAMessage::Kind(kind));
    }
    unknown.map_or(Ok(()), |kind| Err(NotAMessage::Kind(kind)))
}

/// Refuses deeply nested groups in a message and in those along `path`. They overflow the stack of the original `protobuf`.
fn check_nesting(message: &[u8], path: &[u32]) -> Result<(), NotAMessage> {
    let inner = |tag, field: &[u8]| path.strip_prefix(&[tag]).map_or(Ok(()), |rest| check_nesting(field, rest));
    kind_of(message, inner).map(drop)
}

/// The type of a message or an entry. Calls `inner` with the tag and the content of each field that has a length.
fn kind_of(
    mut fields: &[u8],
    mut inner: impl FnMut(u32, &[u8]) -> Result<(), NotAMessage>,
) -> Result<i32, NotAMessage> {
    const KIND: u32 = 1;
    let mut kind = 0;
    while fields.has_remaining() {
        let (tag, wire_type) = decode_key(&mut fields)?;
        let mut value = fields;
        skip_field(wire_type, tag, &mut fields, DecodeContext::default())?;
        value = &value[..value.len() - fields.len()];
        match wire_type {
            // Protocol Buffers cut a larger number in the same way.
            WireType::Varint if tag == KIND => kind = decode_varint(&mut value)? as i32,
            WireType::LengthDelimited => {
                decode_varint(&mut value)?;
                inner(tag, value)?;
            }
            _ => {}
        }
    }
    Ok(kind)
}

#[cfg(test)]
mod tests {
    use super::*;
    use raft::eraftpb::Entry;

    fn full() -> Message {
        let mut message = Message::default();
        message.set_msg_type(MessageType::MsgAppend);
        (message.to, message.from, message.term, message.log_term, message.index) = (2, 3, 4, 5, 6);
        (message.commit, message.commit_term, message.request_snapshot) = (7, 8, 9);
        (message.reject, message.reject_hint, message.priority) = (true, 10, -11);
        message.context = Bytes::from_static(b"context");
        let mut entry = Entry::default();
        entry.set_entry_type(EntryType::EntryConfChangeV2);
        (entry.term, entry.index) = (4, 7);
        entry.data = Bytes::from_static(b"data of an entry");
        entry.context = Bytes::from_static(b"c");
        message.set_entries(vec![entry.clone(), entry]);
        let snapshot = message.mut_snapshot();
        snapshot.data = Bytes::from_static(b"data");
        (snapshot.mut_metadata().index, snapshot.mut_metadata().term) = (12, 13);
        snapshot.mut_metadata().mut_conf_state().voters = vec![1, 2, u64::MAX];
        snapshot.mut_metadata().mut_conf_state().learners_next = vec![4];
        snapshot.mut_metadata().mut_conf_state().auto_leave = true;
        message
    }

    /// [`full`], encoded by Google's Protocol Buffers library. All releases use this encoding.
    const ENCODED: &str = "0803100218032004280530063a1b080210041807221064617461206f6620616e20656e7472793201633a1b0802100418\
        07221064617461206f6620616e20656e74727932016340074a210a046461746112190a130a0c0102ffffffffffffffffff012201042801100c18\
        0d5001580a6207636f6e74657874680978088001f5ffffffffffffffff01";

    #[test]
    fn a_message_has_the_documented_bytes_and_reads_back_sharing_its_data() {
        let message = full();
        let bytes = encode(&message);
        assert_eq!(bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>(), ENCODED);
        let back = decode(bytes.clone()).expect("it can be read");
        assert_eq!(back, message);
        assert!(bytes.as_ptr_range().contains(&back.entries[0].data.as_ptr()), "the entry's data was copied");
    }

    #[test]
    fn a_message_of_many_empty_entries_is_refused() {
        let empty = |count: usize| Bytes::from([0x3a, 0x00].repeat(count));
        assert_eq!(decode(empty(ENTRIES_MAX + 1)), Err(NotAMessage::Entries(ENTRIES_MAX + 1)));
        // The type is invalid too, but this is checked only after the number of entries.
        assert_eq!(decode(empty(ENTRIES_MAX)), Err(NotAMessage::Kind(0)));
    }

    #[test]
    fn deeply_nested_groups_are_refused_before_the_message_is_parsed() {
        for path in [&[][..], &[7], &[9], &[9, 2], &[9, 2, 1]] {
            let nested = |depth| {
                let groups = [[0x7b].repeat(depth), [0x7c].repeat(depth)].concat();
                let fields = path.iter().rfold(groups, |inner, tag| {
                    let mut outer = Vec::new();
                    prost::encoding::bytes::encode(*tag, &inner, &mut outer);
                    outer
                });
                check(&[&encode(&full())[..], &fields].concat())
            };
            assert_eq!(nested(3), Ok(()), "{path:?}");
            assert!(matches!(nested(1_000), Err(NotAMessage::Malformed(_))), "{path:?}");
        }
    }

    #[test]
    fn messages_that_no_node_sends_are_refused() {
        for own in [MessageType::MsgHup, MessageType::MsgPropose, MessageType::MsgCheckQuorum] {
            let mut message = full();
            message.set_msg_type(own);
            assert_eq!(decode(encode(&message)), Err(NotAMessage::Kind(own as i32)));
        }
        let mut odd = full();
        odd.entries[1].entry_type = 77;
        assert_eq!(decode(encode(&odd)), Err(NotAMessage::Kind(77)));
        let bytes = encode(&full());
        assert!(matches!(decode(bytes.slice(..bytes.len() - 1)), Err(NotAMessage::Malformed(_))));
    }
}
