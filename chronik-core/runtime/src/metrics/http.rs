//! The counters of the HTTP API for records.

use super::Count;
use crate::lock;
use std::collections::BTreeMap;
use std::sync::Mutex;

/// The method and the pattern of a route. Both are empty for requests that have no route.
pub type Route = (&'static str, &'static str);

#[derive(Debug, Default)]
pub struct HttpMetrics {
    /// By route and status. Clients cannot add keys. The lock is held for one addition in each request.
    responses: Mutex<BTreeMap<(Route, u16), u64>>,
    /// Of bodies.
    pub received_bytes: Count,
    pub sent_bytes: Count,
}

impl HttpMetrics {
    pub fn count(&self, route: Route, status: u16) {
        *lock(&self.responses).entry((route, status)).or_default() += 1;
    }

    pub fn responses(&self) -> BTreeMap<(Route, u16), u64> {
        lock(&self.responses).clone()
    }
}
