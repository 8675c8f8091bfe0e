//! Refuses the requests of transactions that come from connections which their client has given up.
//!
//! [`chronik_core::txn::late`] has the rule. A handler checks a request when it arrives, and closes the connection of a late one. A
//! client that still uses this connection then opens a new one, which is the newest. After an error it would repeat the request on the
//! same connection for ever. A handler that has waited checks again before it acts. It then answers with a retriable error, and the
//! repetition closes the connection.
//!
//! **Closed connections.** Records and offsets may arrive before the client has sent any on its new connection. So they are also refused
//! if the client is known to have closed their connection. It gets no answer, so it sends them again or aborts.

use crate::answer::Close;
use crate::context::NO_CONNECTION;
use crate::handler::Call;
use chronik_core::security::{Operation, Resource};
use chronik_core::txn::Identity;
pub(super) use chronik_core::txn::late::Kind;
use chronik_core::txn::late::{Arrival, NewestConnections};
use chronik_proto_kafka::Request;
use chronik_proto_kafka::api::produce::ProduceRequest;
use chronik_proto_kafka::api::txn_offset_commit::TxnOffsetCommitRequest;
use chronik_runtime::lock;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Mutex;

/// A producer is remembered until about this many others have sent requests after it. The node remembers at most twice as many, in
/// about 14 MiB.
const PRODUCERS_MIN: usize = 32_768;
/// Producers are spread over this many locks, so that their requests seldom wait for each other.
const LOCKS: usize = 16;

/// The newest connections of this broker's transactional producers. No other lock is taken under these.
#[derive(Debug)]
pub(super) struct LateRequests([Mutex<NewestConnections>; LOCKS]);

impl Default for LateRequests {
    fn default() -> Self {
        Self(std::array::from_fn(|_| Mutex::new(NewestConnections::new(PRODUCERS_MIN / LOCKS))))
    }
}

/// Records a request, and returns whether it must have no effect. The client must be authorized for the transactional
/// id.
pub(super) fn is_late(call: &Call, kind: Kind, id: &str, producer: Identity) -> bool {
    let connection = &call.context.connection;
    if connection.number == NO_CONNECTION {
        return false;
    }
    let mut hasher = DefaultHasher::new();
    id.hash(&mut hasher);
    let arrival = Arrival { kind, id_hash: hasher.finish(), producer, connection: connection.number };
    let newest = &call.broker.connections.late_requests.0[producer.producer.0.unsigned_abs() as usize % LOCKS];
    let is_replaced = lock(newest).is_late(arrival);
    let is_abandoned = matches!(kind, Kind::Produce | Kind::CommitOffsets) && connection.is_closed();
    is_replaced || is_abandoned
}

/// The first check of a request. The handler refuses a client that is not authorized.
pub(super) fn admit(call: &Call, kind: Kind, id: &str, producer: Identity) -> Result<(), Close> {
    if call.shows(Operation::Write, Resource::TransactionalId(id)) && is_late(call, kind, id, producer) {
        return close(call);
    }
    Ok(())
}

/// Closes the connection of a late request, unless the client has done so. Its requests outside transactions are still handled then.
pub(super) fn close(call: &Call) -> Result<(), Close> {
    if call.context.connection.is_closed() {
        return Ok(());
    }
    let api = call.context.api;
    Err(Close(format!("{api} is not served here: its producer has sent such a request on a newer connection")))
}

/// Whether a frame may have records or offsets of a transaction. Only for these does the connection check that it is still open.
pub(super) fn needs_open_connection(frame: &[u8]) -> bool {
    // The key, version and correlation id are followed by the length of the client's id.
    let Some((&[key_high, key_low, .., length_high, length_low], rest)) = frame.split_first_chunk::<10>() else {
        return false;
    };
    let key = i16::from_be_bytes([key_high, key_low]);
    if key != ProduceRequest::KEY {
        return key == TxnOffsetCommitRequest::KEY;
    }
    let client_id_bytes = usize::try_from(i16::from_be_bytes([length_high, length_low])).unwrap_or(0);
    // A missing transactional id has the length -1. In flexible versions it is a zero, after a zero for the header's tagged fields.
    !matches!(rest.get(client_id_bytes..), Some([0xff, 0xff, ..] | [0, 0, ..]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_proto_kafka::api::end_txn::EndTxnRequest;
    use chronik_proto_kafka::encode_request;

    fn needs<R: Request>(request: &R, version: i16, client_id: Option<&str>) -> bool {
        needs_open_connection(&encode_request(request, version, 1, client_id).concat()[4..])
    }

    #[test]
    fn only_records_and_offsets_of_transactions_need_an_open_connection() {
        let transactional = ProduceRequest { transactional_id: Some("id".into()), ..Default::default() };
        let plain = ProduceRequest { transactional_id: None, ..Default::default() };
        for client_id in [None, Some(""), Some("client")] {
            for version in ProduceRequest::VERSIONS {
                assert!(needs(&transactional, version, client_id), "{version} {client_id:?}");
                assert!(!needs(&plain, version, client_id), "{version} {client_id:?}");
            }
            assert!(needs(&TxnOffsetCommitRequest::default(), 3, client_id));
            assert!(!needs(&EndTxnRequest::default(), 3, client_id));
        }
        assert!(!needs_open_connection(&[0; 9]));
    }
}
