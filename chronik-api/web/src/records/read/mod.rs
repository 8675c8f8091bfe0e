//! The routes that read: records, topics, and the description of the API.
//!
//! A request's [`query`] names its [`start`]. A [`reader`] fetches as the caller, a [`page`] collects the records as they are
//! [`shown`], and [`answer`] sends it with the next [`cursor`]. [`topics`] describes topics and their offsets.

mod answer;
pub mod cursor;
mod page;
pub mod query;
mod reader;
mod shown;
mod start;
mod topics;

use super::{Records, route};
use crate::http::router::Route;
use crate::http::{self, JSON};
use chronik_kafka::broker::Broker;
use hyper::StatusCode;
use std::sync::Arc;
use tokio::sync::Semaphore;

const OPENAPI: &str = include_str!("../openapi.json");
/// The fetches whose records are decoded with schemas at the same time. Each has a thread, and the schemas that it has loaded.
const DECODINGS_MAX: usize = 4;
/// Other fetches are shown on half of the processors. With two at least, one large batch does not stop all readers.
const COMPUTATIONS_MIN: usize = 2;

/// What the readers of a node share.
pub(super) struct Readers {
    memory: page::Memory,
    /// Readers take none of the broker's permits for computations, so producers never wait behind them.
    computations: Arc<Semaphore>,
    /// These may wait for the registry.
    decodings: Arc<Semaphore>,
}

impl Readers {
    pub fn new(broker: &Broker) -> Self {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        Self {
            computations: Arc::new(Semaphore::new((processors / 2).max(COMPUTATIONS_MIN))),
            memory: page::Memory::new(broker.config.limits.memory_bytes.as_usize()),
            decodings: Arc::new(Semaphore::new(DECODINGS_MAX)),
        }
    }
}

pub(super) fn routes() -> Vec<Route<Records>> {
    const GET: &[&str] = &["GET", "HEAD"];
    vec![
        route(GET, "/topics/{}/records", answer::records),
        route(GET, "/topics", topics::names),
        route(GET, "/topics/{}", topics::topic),
        route(GET, "/topics/{}/partitions", topics::partitions),
        route(GET, "/topics/{}/partitions/{}", topics::partition),
        route(GET, "/topics/{}/partitions/{}/offsets", topics::partition_offsets),
        route(GET, "/openapi.json", async |_, _| Ok(http::protected(StatusCode::OK, JSON, OPENAPI.into()))),
        route(&[], "/consumers*", topics::consumers),
    ]
}
