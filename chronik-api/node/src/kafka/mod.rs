//! The Kafka listeners: [`listener`] accepts connections within the limits of [`admission`], and [`chronik_kafka`]
//! serves them. `probe` answers the tests of other nodes.

pub mod admission;
pub mod listener;
pub mod probe;
