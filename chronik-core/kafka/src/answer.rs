//! The results of requests, and the trait that produces them.

use crate::context::ConnectionContext;
use bytes::Bytes;
use chronik_cluster::sasl::unauthenticated::UnauthenticatedConnection;
use chronik_proto_kafka::Parts;
use chronik_replicas::partitions::ack_latency::AckSampleSlot;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// An encoded response, including its length prefix.
pub type Encoded = Parts;
/// A response that is not complete yet. `None` is no response, as for acks=0. An error closes the connection.
pub type Working = Pin<Box<dyn Future<Output = Result<Option<Encoded>, Close>> + Send>>;

/// The result of dispatching a request.
pub enum Answer {
    Ready(Encoded),
    /// The request has no response.
    Nothing,
    /// The request has taken effect. Its response follows later.
    Later(Working),
    /// The request changes nothing. It is started when all earlier responses have been sent.
    InOrder(Working),
    /// The request takes effect while its future runs. No later request is dispatched until it is complete, or has reported
    /// that it has taken effect.
    Exclusive(Working),
}

/// The connection must be closed, for this reason. Kafka closes connections if it cannot send a response that the
/// client understands.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct Close(pub String);

/// Lets an exclusive request report that it has taken effect, so that later requests need not wait for its response.
///
/// It wakes no task: the report comes from the request's future, and the connection looks for it after each poll.
#[derive(Clone, Debug, Default)]
pub struct Effect(Arc<AtomicBool>);

impl Effect {
    /// Called at most once by a request, and only by an exclusive one.
    pub(super) fn report(&self) {
        self.0.store(true, Ordering::Relaxed);
    }

    pub(super) fn is_reported(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }

    pub(super) fn reset(&self) {
        self.0.store(false, Ordering::Relaxed);
    }
}

/// Dispatches the requests of a connection.
pub trait Dispatch: Send + Sync + 'static {
    /// Handles one frame, without its length prefix.
    fn dispatch(&mut self, frame: Bytes) -> Result<Answer, Close>;

    /// How long no more requests may be dispatched, because the client has exceeded a quota.
    fn pause(&self) -> Duration {
        Duration::ZERO
    }

    /// Where requests are measured, if they are.
    fn ack_sample(&self) -> Option<&AckSampleSlot> {
        None
    }

    /// Where the traffic is counted, if it is.
    fn connection(&self) -> Option<&Arc<ConnectionContext>> {
        None
    }

    /// Where exclusive requests report their effect. Without it, they block later requests until they are complete.
    fn effect(&self) -> Option<&Effect> {
        None
    }

    /// The limits of a client that has not authenticated; `None` for others. An error closes the connection.
    fn unauthenticated(&mut self) -> Result<Option<&mut UnauthenticatedConnection>, Close> {
        Ok(None)
    }
}
