//! Finds the coordinators of groups and transactions, and waits until they serve. Gets the ids of producers.

use super::exchange::Exchange;
use super::topics::check;
use chronik_core::ids::ProducerId;
use chronik_proto_kafka::api::find_coordinator::FindCoordinatorRequest;
use chronik_proto_kafka::api::init_producer_id::InitProducerIdRequest;
use chronik_proto_kafka::{ErrorCode, Str};
use std::io;
use std::thread::sleep;
use std::time::{Duration, Instant};

const FIND_VERSION: i16 = 2;
const INITIALISE_VERSION: i16 = 4;
const TRANSACTION_TIMEOUT_MS: i32 = 60_000;
/// The types of keys.
pub const GROUP: i8 = 0;
pub const TRANSACTION: i8 = 1;

/// The pause before a request is repeated. The Java client has the same for transactions.
const RETRY_PAUSE: Duration = Duration::from_millis(20);
/// Brokers create the topic of the coordinators at the first use.
const SERVED_WITHIN: Duration = Duration::from_secs(30);

/// Repeats a request while the broker answers with an error after which clients retry.
pub fn until_served(mut ask: impl FnMut() -> io::Result<i16>) -> io::Result<()> {
    let began = Instant::now();
    loop {
        let code = ask()?;
        let is_transient = matches!(
            ErrorCode(code),
            ErrorCode::CONCURRENT_TRANSACTIONS
                | ErrorCode::COORDINATOR_LOAD_IN_PROGRESS
                | ErrorCode::COORDINATOR_NOT_AVAILABLE
                | ErrorCode::NOT_COORDINATOR
                | ErrorCode::NOT_ENOUGH_REPLICAS
        );
        if !is_transient || began.elapsed() > SERVED_WITHIN {
            return check(code);
        }
        sleep(RETRY_PAUSE);
    }
}

/// The address of a key's coordinator.
pub fn find(broker: &mut Exchange, key: &str, key_type: i8) -> io::Result<String> {
    let request = FindCoordinatorRequest { key: key.into(), key_type, ..Default::default() };
    let mut found = String::new();
    until_served(|| {
        broker.ask(FIND_VERSION, &request, |response| {
            found = format!("{}:{}", response.host, response.port);
            Ok(response.error_code)
        })
    })?;
    Ok(found)
}

/// The id and the epoch of a new producer. With a transactional id, the broker must be its coordinator.
pub fn new_producer(broker: &mut Exchange, transactional_id: Option<Str>) -> io::Result<(ProducerId, i16)> {
    let request = InitProducerIdRequest {
        transactional_id,
        transaction_timeout_ms: TRANSACTION_TIMEOUT_MS,
        ..Default::default()
    };
    let mut given = (ProducerId(-1), -1);
    until_served(|| {
        broker.ask(INITIALISE_VERSION, &request, |response| {
            given = (ProducerId(response.producer_id), response.producer_epoch);
            Ok(response.error_code)
        })
    })?;
    Ok(given)
}
