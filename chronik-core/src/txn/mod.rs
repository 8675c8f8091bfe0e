//! The coordinator of transactions (KIP-98, KIP-890).
//!
//! - [`coordinator`]: the state machine of one `__transaction_state` partition, and its commands.
//! - [`early_commits`]: commits that arrive before their records.
//! - [`held`]: the requests that wait for a change of their transactional id.
//! - `late`: requests from connections that their producer has given up. `recent`: its bounded map.
//! - [`resolution`]: transactions that a loss has left open.
//! - [`transitions`]: the decisions about a single transactional id, as pure functions.
//! - [`state`]: the state of a transactional id.
//! - [`records`]: Kafka's record format in `__transaction_state`, byte for byte.
//!
//! **A transaction.** Partitions are added before records are written to them. To end the transaction, the coordinator
//! first stores the decision (`PrepareCommit` or `PrepareAbort`), which is final: the client is answered then. Markers are
//! written to all partitions, repeatedly if necessary, also by the next coordinator. Finally the coordinator stores that
//! the transaction is complete, and the next one can begin.
//!
//! **Two protocols.** Clients with transactions V1 add partitions themselves, and their producer epoch changes only when
//! another producer takes over. With V2 the partitions' leaders add them, and each transaction ends with a new epoch, so
//! that late requests of earlier transactions are recognised.

pub mod coordinator;
pub mod early_commits;
pub mod held;
pub mod late;
pub mod recent;
pub mod records;
pub mod resolution;
pub mod state;
pub mod transitions;

#[cfg(test)]
mod tests;

pub use coordinator::{Coordinator, EndRequest, Markers, Settings};
pub use state::{Decision, Partitions, State, Transaction};
pub use transitions::{Identity, TransactionError};
