//! The budgets and lists that all replicas of a node have together.

use super::send_budget::Budget;
use chronik_config::Config;
use std::sync::Arc;

pub struct Totals {
    pub(super) sending: Arc<Budget>,
}

impl Totals {
    pub fn new(config: &Config) -> Self {
        Self { sending: Arc::new(Budget::new(config.replication.memory_bytes.as_u64())) }
    }

    /// The bytes of `replication.memory_bytes` that are in use.
    pub(crate) fn sending_bytes(&self) -> u64 {
        self.sending.used_bytes()
    }
}

impl Default for Totals {
    fn default() -> Self {
        Self::new(&Config::default())
    }
}
