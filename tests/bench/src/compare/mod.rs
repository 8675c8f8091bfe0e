//! `compare`: compares chronik with other Kafka-compatible brokers, with the same client.
//!
//! - [`brokers`] and [`peer`]: the brokers and their descriptions.
//! - [`cases`]: the work for each broker.
//! - [`command`]: the arguments and the run.
//! - [`half`]: the rate under load.
//! - [`placement`]: different processors for broker and clients.
//! - [`warm`]: the warm-up before the rounds.
//!
//! Ratios refer to the first `--against`.

pub mod brokers;
#[cfg(feature = "librdkafka")]
mod cases;
#[cfg(feature = "librdkafka")]
pub mod command;
#[cfg(feature = "librdkafka")]
mod half;
pub mod peer;
mod placement;
pub mod warm;

/// Why the comparison cannot be made.
#[derive(Debug, thiserror::Error)]
pub enum CompareError {
    #[error("--about {0}=… names no broker of --against")]
    NobodysAbout(String),
    #[error("a started broker has no cluster: for --replicas {0}, compare running clusters with --only-against")]
    Alone(i32),
    #[error(transparent)]
    Placement(#[from] placement::PlacementError),
    #[error("{name} ({bootstrap}) does not answer: {why}")]
    Silent { name: String, bootstrap: String, why: std::io::Error },
}
