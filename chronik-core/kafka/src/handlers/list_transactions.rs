//! ListTransactions (66): the transactional ids that this broker coordinates (KIP-664), by state, producer, duration
//! (KIP-994) or name (KIP-1152).

pub use chronik_proto_kafka::api::list_transactions::ListTransactionsRequest;

use crate::handler::{Call, Handler, Reply};
use chronik_config::expressions::{self, Dialect};
use chronik_core::security::{Operation, Resource};
use chronik_core::txn::{State, Transaction};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::list_transactions::*;
use regex::{Regex, RegexBuilder};

/// The memory that a client's expression may use.
const PATTERN_BYTES_MAX: usize = 4 << 20;
/// States of Kafka that transactions of this broker never have.
const UNUSED_STATES: [&str; 2] = ["Dead", "PrepareEpochFence"];

impl Handler for ListTransactionsRequest {
    fn handle(self, call: Call) -> Reply<ListTransactionsResponse> {
        let refused = |code: ErrorCode| ListTransactionsResponse { error_code: code.0, ..Default::default() };
        let pattern = self.transactional_id_pattern.as_deref().filter(|pattern| !pattern.is_empty());
        let pattern = match pattern.map(whole).transpose() {
            Ok(pattern) => pattern,
            Err(_) => return Reply::Now(refused(ErrorCode::INVALID_REGULAR_EXPRESSION)),
        };
        let shards = call.broker.coordinators.transactions.shards();
        if !shards.iter().all(|shard| shard.is_loaded()) {
            return Reply::Now(refused(ErrorCode::COORDINATOR_LOAD_IN_PROGRESS));
        }
        let is_known = |name: &str| State::from_name(name).is_some() || UNUSED_STATES.contains(&name);
        let unknown_state_filters = self.state_filters.iter().filter(|name| !is_known(name)).cloned().collect();
        let now = call.broker.runtime.wall();
        let is_wanted = |id: &str, transaction: &Transaction| {
            let name = transaction.state.name();
            (self.producer_id_filters.is_empty() || self.producer_id_filters.contains(&transaction.producer.0))
                && (self.state_filters.is_empty() || self.state_filters.iter().any(|wanted| &**wanted == name))
                && (self.duration_filter < 0 || now.0.saturating_sub(transaction.started.0) > self.duration_filter)
                && pattern.as_ref().is_none_or(|pattern| pattern.is_match(id))
        };
        let mut transaction_states = Vec::new();
        for shard in shards {
            shard.read(|coordinator| {
                let wanted = coordinator.iter().filter(|(id, transaction)| is_wanted(id, transaction));
                transaction_states.extend(wanted.map(|(id, transaction)| ListedTransaction {
                    transactional_id: id.into(),
                    producer_id: transaction.producer.0,
                    transaction_state: transaction.state.name().into(),
                }));
            });
        }
        transaction_states.retain(|listed| {
            let resource = Resource::TransactionalId(&listed.transactional_id);
            call.shows(Operation::Describe, resource)
        });
        Reply::Now(ListTransactionsResponse { unknown_state_filters, transaction_states, ..Default::default() })
    }
}

/// An expression of RE2 that must match the whole text, as in Kafka.
fn whole(pattern: &str) -> Result<Regex, String> {
    let translated = expressions::translate(pattern, Dialect::Re2)?;
    let compiled = RegexBuilder::new(&format!("^(?:{translated})$")).size_limit(PATTERN_BYTES_MAX).build();
    compiled.map_err(|why| why.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_the_whole_id() {
        let pattern = whole("a|b.*").expect("it is valid");
        assert!(pattern.is_match("a") && pattern.is_match("bc") && !pattern.is_match("ac"));
        assert!(whole("a)|(b").is_err() && whole("(").is_err());
        assert!(!whole(r"\w+").expect("it is valid").is_match("ä"));
    }
}
