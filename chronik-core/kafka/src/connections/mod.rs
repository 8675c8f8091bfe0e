//! The table of this node's connections, for `chronik client list`, the page and the metrics.
//!
//! - `activity`: the counters and the texts of one connection. A request touches only these.
//! - `closed`: the latest closed connections.
//! - `software`: the numbers of open connections, for the metrics.
//!
//! The table is locked when a connection opens or closes, and while a list copies its pointers. `limits.connections` bounds it.

mod activity;
mod closed;
mod software;
#[cfg(test)]
mod tests;

pub use activity::Activity;

use crate::broker::Broker;
use crate::connection::Ended;
use crate::context::ConnectionContext;
use crate::late_requests::LateRequests;
use crate::recode::in_pool;
use activity::millis;
use chronik_core::ids::NodeId;
use chronik_runtime::lock;
use chronik_wire::operations::connections::{Listing, Query, Row, shown, shown_reason};
use closed::{Closed, Kind, Latest};
use software::SoftwareCounts;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Instant;

/// The open connections of a node, and the latest closed ones.
#[derive(Debug, Default)]
pub struct Connections {
    /// By their numbers.
    open: Mutex<BTreeMap<u64, Arc<ConnectionContext>>>,
    closed: Mutex<Latest>,
    software: Arc<SoftwareCounts>,
    pub(super) late_requests: LateRequests,
}

/// Keeps a connection in the table until it is dropped.
pub struct Entry {
    table: Arc<Connections>,
    connection: Arc<ConnectionContext>,
}

impl Connections {
    pub fn enter(self: &Arc<Self>, connection: &Arc<ConnectionContext>) -> Entry {
        lock(&self.open).insert(connection.number, connection.clone());
        connection.activity.count_in(&self.software, &connection.listener.config.name);
        Entry { table: self.clone(), connection: connection.clone() }
    }

    /// Stores a connection that was refused before its first request. `user` is the name in its certificate, if that is known.
    pub fn add_refused(&self, listener: &str, peer: SocketAddr, user: Option<&str>, reason: &str) {
        let row = Row { user: user.map(shown), ..unserved_row(listener, reason) };
        self.add_closed(Kind::Refused, peer, row);
    }

    /// Stores a connection whose client has not finished its TLS handshake.
    pub fn add_unfinished(&self, listener: &str, peer: SocketAddr, reason: &str) {
        self.add_closed(Kind::Silent, peer, unserved_row(listener, reason));
    }

    fn add_closed(&self, kind: Kind, peer: SocketAddr, row: Row) {
        let closed = Arc::new(Closed { peer, at: Instant::now(), row });
        lock(&self.closed).add(kind, closed);
    }

    pub(super) fn all_open(&self) -> Vec<Arc<ConnectionContext>> {
        lock(&self.open).values().cloned().collect()
    }

    pub fn list(&self, node: NodeId, query: &Query) -> Listing {
        let now = Instant::now();
        let on_node = |row: Row| Row { nodes: [node.0].into(), ..row };
        if query.closed {
            let all = lock(&self.closed).all();
            return query.list(all.into_iter().map(|closed| (closed.peer, on_node(closed.row(now)))));
        }
        query.list(self.all_open().into_iter().map(|open| (open.peer, on_node(open_row(&open, now)))))
    }

    /// The number of open connections for each listener, software and version.
    pub(super) fn by_software(&self) -> BTreeMap<[String; 3], u64> {
        self.software.read()
    }
}

impl Broker {
    /// Lists the connections of this node. That takes long for many of them, so it runs in the blocking pool.
    pub async fn list_connections(&self, query: Query) -> Listing {
        let (table, node) = (self.connections.clone(), self.node);
        let listing = in_pool(self, move || table.list(node, &query)).await;
        let image = self.metadata.image();
        let cluster = image.brokers().keys().map(|node| node.0).collect();
        let listeners = image.brokers().values().flat_map(|node| &node.listeners).map(|it| it.name.clone()).collect();
        Listing { cluster, listeners, ..listing }
    }
}

fn open_row(connection: &ConnectionContext, now: Instant) -> Row {
    let listener = connection.listener.config.name.clone();
    Row { listener, throttled_ms: millis(connection.quotas.paused()), ..connection.activity.row(now) }
}

fn unserved_row(listener: &str, reason: &str) -> Row {
    Row { listener: listener.to_owned(), connections: 1, reason: Some(shown_reason(reason)), ..Row::default() }
}

impl Entry {
    pub fn activity(&self) -> &Activity {
        &self.connection.activity
    }

    /// Moves the connection to the closed ones.
    pub fn close(self, ended: &Ended) {
        let mut row = open_row(&self.connection, Instant::now());
        let kind = if let Some(refusal) = self.activity().take_refusal() {
            // A client that has logged in before stays that user.
            row.user = row.user.or(refusal.user);
            row.mechanism = row.mechanism.or(refusal.mechanism);
            row.reason = Some(refusal.reason);
            Kind::Refused
        } else {
            row.reason = Some(shown_reason(&ended.to_string()));
            match ended {
                _ if row.requests == 0 => Kind::Silent,
                Ended::ByClient | Ended::Idle(_) | Ended::ShuttingDown => Kind::Ordinary,
                Ended::Revoked => Kind::Refused,
                _ => Kind::Broken,
            }
        };
        self.table.add_closed(kind, self.connection.peer, row);
    }
}

impl Drop for Entry {
    fn drop(&mut self) {
        lock(&self.table.open).remove(&self.connection.number);
        // A request in progress may keep the connection for longer.
        self.activity().stop_counting();
    }
}
