//! The connections of clients: what to list, and the rows of a list. Fields are only added.
//!
//! Each node filters, groups, sorts and limits its own rows. The caller does the same with the rows of all nodes.

use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, SocketAddr};

/// The most rows of a list. A usual row has 400 bytes of JSON, and the largest has about 5 KB.
pub const ROWS_MAX: usize = 10_000;
/// A node sends at least this many groups, so that the sums are complete for a group that is small on one node.
const NODE_GROUPS_MIN: usize = 1_000;
/// The most addresses that a group names.
const ADDRESSES_MAX: usize = 8;
/// Longer texts are cut. This is enough for the name in a certificate.
pub const TEXT_BYTES_MAX: usize = 300;
/// The same for the reason of a close, which can end with a remedy of several sentences.
const REASON_BYTES_MAX: usize = 600;

/// What to list.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Query {
    /// The latest closed connections, instead of the open ones.
    pub closed: bool,
    /// One row for all connections that differ only in their nodes, addresses and numbers.
    pub grouped: bool,
    pub listener: Option<String>,
    pub user: Option<String>,
    pub mechanism: Option<String>,
    pub only_old_passwords: bool,
    pub address: Option<IpAddr>,
    /// A part of the client id.
    pub client_id: Option<String>,
    /// A part of the software's name and version, with a space between them.
    pub software: Option<String>,
    pub sort: Sort,
    pub limit: usize,
}

/// The rows with the greatest value come first.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Sort {
    #[default]
    Connections,
    Requests,
    Received,
    Sent,
    Throttled,
    Age,
    Idle,
    /// The time of the last traffic, or of the close.
    Latest,
}

crate::reports! {
    pub struct Listing {
        pub rows: Vec<Row>,
        /// The rows above the limit. A group counts once for each node that has left it out.
        pub omitted_rows: u64,
        /// The connections in them.
        pub omitted_connections: u64,
        /// All nodes of the cluster. Kafka's APIs name only those that have the caller's listener.
        pub cluster: BTreeSet<i32>,
        /// The names of the listeners of all nodes.
        pub listeners: BTreeSet<String>,
    }

    /// One connection, or a group. All texts that clients choose have passed [`shown`].
    pub struct Row {
        pub nodes: BTreeSet<i32>,
        pub listener: String,
        /// With the port for one connection, and without it for a group.
        pub addresses: BTreeSet<String>,
        pub has_more_addresses: bool,
        /// `None` before a login. For a refused connection, the user that the client has claimed to be.
        pub user: Option<String>,
        /// The SASL mechanism, `delegation-token`, `certificate` or `none`.
        pub mechanism: Option<String>,
        /// The password has been replaced, and was still valid at the login.
        pub has_old_password: bool,
        /// Of the last request.
        pub client_id: Option<String>,
        pub software: Option<String>,
        pub version: Option<String>,
        pub connections: u64,
        /// How long the connection is or was open. The longest time in a group.
        pub age_ms: u64,
        /// The time since its last traffic, or since it was closed. The shortest time in a group.
        pub idle_ms: u64,
        pub requests: u64,
        /// From the client, without the overhead of TLS.
        pub received_bytes: u64,
        pub sent_bytes: u64,
        /// The pauses that quotas have imposed.
        pub throttled_ms: u64,
        /// Why it was closed.
        pub reason: Option<String>,
    }
}

/// A text of a client as lists show it: cut, and without characters that control a terminal, reorder text or are invisible.
pub fn shown(text: &str) -> String {
    shown_up_to(text, TEXT_BYTES_MAX)
}

/// Like [`shown`], for the reason of a close. It can quote the client.
pub fn shown_reason(reason: &str) -> String {
    shown_up_to(reason, REASON_BYTES_MAX)
}

fn shown_up_to(text: &str, bytes_max: usize) -> String {
    let mut shown = String::new();
    for c in text.chars() {
        let before = shown.len();
        if c.is_control() || is_formatting(c) {
            shown.extend(c.escape_default());
        } else {
            shown.push(c);
        }
        if shown.len() > bytes_max {
            shown.truncate(before);
            shown.push('…');
            break;
        }
    }
    shown
}

/// Unicode's marks of direction, separators of lines, and spaces without width.
fn is_formatting(c: char) -> bool {
    matches!(c, '\u{61c}' | '\u{200b}'..='\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{2069}' | '\u{feff}')
}

/// What the connections of a group have in common.
type GroupKey = (String, [Option<String>; 6], bool);

impl Row {
    /// The name and the version of the software.
    pub fn software_with_version(&self) -> Option<String> {
        Some(format!("{} {}", self.software.as_ref()?, self.version.as_ref()?))
    }

    fn group_key(&self) -> GroupKey {
        let texts = [&self.user, &self.client_id, &self.software, &self.version, &self.mechanism, &self.reason];
        (self.listener.clone(), texts.map(Option::clone), self.has_old_password)
    }

    fn add(&mut self, other: Row) {
        self.nodes.extend(other.nodes);
        self.addresses.extend(other.addresses);
        self.has_more_addresses |= other.has_more_addresses || self.addresses.len() > ADDRESSES_MAX;
        while self.addresses.len() > ADDRESSES_MAX {
            self.addresses.pop_last();
        }
        self.age_ms = self.age_ms.max(other.age_ms);
        self.idle_ms = self.idle_ms.min(other.idle_ms);
        self.connections = self.connections.saturating_add(other.connections);
        self.requests = self.requests.saturating_add(other.requests);
        self.received_bytes = self.received_bytes.saturating_add(other.received_bytes);
        self.sent_bytes = self.sent_bytes.saturating_add(other.sent_bytes);
        self.throttled_ms = self.throttled_ms.saturating_add(other.throttled_ms);
    }

    fn rank(&self, sort: Sort) -> u64 {
        match sort {
            Sort::Connections => self.connections,
            Sort::Requests => self.requests,
            Sort::Received => self.received_bytes,
            Sort::Sent => self.sent_bytes,
            Sort::Throttled => self.throttled_ms,
            Sort::Age => self.age_ms,
            Sort::Idle => self.idle_ms,
            Sort::Latest => u64::MAX - self.idle_ms,
        }
    }
}

impl Query {
    /// The query to send to each node, whose answers go to [`Self::merge`].
    pub fn for_nodes(&self) -> Self {
        let limit = if self.grouped { self.limit.max(NODE_GROUPS_MIN) } else { self.limit };
        Self { limit, ..self.clone() }
    }

    /// Lists the connections of one node. Each comes with the address of its client, which its row lacks.
    pub fn list(&self, connections: impl Iterator<Item = (SocketAddr, Row)>) -> Listing {
        let wanted = connections.filter(|(peer, row)| self.matches(peer.ip(), row));
        self.arrange(wanted.map(|(peer, row)| {
            let address = if self.grouped { peer.ip().to_string() } else { peer.to_string() };
            Row { addresses: [address].into(), ..row }
        }))
    }

    /// Makes one list of those of several nodes.
    pub fn merge(&self, mut listings: Vec<Listing>) -> Listing {
        let mut merged = self.arrange(listings.iter_mut().flat_map(|listing| std::mem::take(&mut listing.rows)));
        for listing in listings {
            merged.omitted_rows = merged.omitted_rows.saturating_add(listing.omitted_rows);
            merged.omitted_connections = merged.omitted_connections.saturating_add(listing.omitted_connections);
            merged.cluster.extend(listing.cluster);
            merged.listeners.extend(listing.listeners);
        }
        merged
    }

    fn matches(&self, address: IpAddr, row: &Row) -> bool {
        let mechanism = row.mechanism.as_deref().unwrap_or_default();
        let client_id = row.client_id.as_deref().unwrap_or_default();
        let software = || row.software_with_version().unwrap_or_default();
        self.listener.as_ref().is_none_or(|wanted| *wanted == row.listener)
            && (self.user.is_none() || self.user == row.user)
            && self.mechanism.as_ref().is_none_or(|wanted| wanted.eq_ignore_ascii_case(mechanism))
            && (row.has_old_password || !self.only_old_passwords)
            && self.address.is_none_or(|wanted| wanted.to_canonical() == address)
            && self.client_id.as_deref().is_none_or(|part| client_id.contains(part))
            && self.software.as_deref().is_none_or(|part| software().contains(part))
    }

    /// Groups, sorts and limits rows.
    fn arrange(&self, rows: impl Iterator<Item = Row>) -> Listing {
        let mut rows = if self.grouped { group(rows) } else { rows.collect() };
        // Equal rows keep their order: that of their texts for groups, and that of nodes and arrival for connections.
        rows.sort_by_key(|row| Reverse(row.rank(self.sort)));
        let omitted = rows.split_off(rows.len().min(self.limit).min(ROWS_MAX));
        let omitted_connections = omitted.iter().map(|row| row.connections).fold(0, u64::saturating_add);
        Listing { rows, omitted_rows: omitted.len() as u64, omitted_connections, ..Listing::default() }
    }
}

fn group(rows: impl Iterator<Item = Row>) -> Vec<Row> {
    let mut groups: BTreeMap<GroupKey, Row> = BTreeMap::new();
    for row in rows {
        let key = row.group_key();
        if let Some(group) = groups.get_mut(&key) {
            group.add(row);
        } else {
            groups.insert(key, row);
        }
    }
    groups.into_values().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A connection of the user `app` from 10.0.0.`host`.
    fn connection(node: i32, host: u8, client_id: &str) -> (SocketAddr, Row) {
        let row = Row {
            nodes: [node].into(),
            listener: "secure".into(),
            user: Some("app".into()),
            mechanism: Some("PLAIN".into()),
            client_id: Some(client_id.into()),
            software: Some("sarama".into()),
            version: Some("1.43".into()),
            connections: 1,
            age_ms: host.into(),
            idle_ms: host.into(),
            sent_bytes: 10,
            ..Row::default()
        };
        (SocketAddr::from(([10, 0, 0, host], 4000)), row)
    }

    #[test]
    fn texts_are_escaped_and_cut() {
        assert_eq!(shown("größer\x1b[2J\n\u{9b}\u{202e}"), "größer\\u{1b}[2J\\n\\u{9b}\\u{202e}");
        assert_eq!(shown(&"a".repeat(TEXT_BYTES_MAX)), "a".repeat(TEXT_BYTES_MAX));
        assert_eq!(shown(&"ä".repeat(TEXT_BYTES_MAX)), "ä".repeat(TEXT_BYTES_MAX / 2) + "…");
        assert_eq!(shown(&"\x1b".repeat(TEXT_BYTES_MAX)), "\\u{1b}".repeat(TEXT_BYTES_MAX / 6) + "…");
        assert_eq!(shown_reason(&"\x1b".repeat(REASON_BYTES_MAX)), "\\u{1b}".repeat(REASON_BYTES_MAX / 6) + "…");
    }

    #[test]
    fn a_group_has_the_sums_of_all_nodes_also_where_it_is_small() {
        let query = Query { grouped: true, limit: 1, ..Query::default() };
        let first = (1..=9).map(|host| connection(1, host, "many"));
        let second = [connection(2, 20, "many"), connection(2, 21, "few"), connection(2, 22, "few")];
        let listing = query.merge(vec![query.for_nodes().list(first), query.for_nodes().list(second.into_iter())]);
        assert_eq!((listing.rows.len(), listing.omitted_rows, listing.omitted_connections), (1, 1, 2));
        let group = &listing.rows[0];
        assert_eq!((group.connections, group.sent_bytes, group.age_ms, group.idle_ms), (10, 100, 20, 1));
        assert_eq!((group.nodes.len(), group.addresses.len(), group.has_more_addresses), (2, ADDRESSES_MAX, true));
        assert!(group.addresses.contains("10.0.0.1"));
    }

    #[test]
    fn single_connections_are_sorted_and_limited_on_each_node() {
        let query = Query { sort: Sort::Latest, limit: 2, ..Query::default() };
        let of_node = |node, hosts: [u8; 3]| query.list(hosts.into_iter().map(|host| connection(node, host, "a")));
        let listing = query.merge(vec![of_node(1, [5, 1, 3]), of_node(2, [6, 4, 2])]);
        let addresses = Vec::from_iter(listing.rows.iter().flat_map(|row| &row.addresses));
        assert_eq!(addresses, ["10.0.0.1:4000", "10.0.0.2:4000"]);
        assert_eq!((listing.omitted_rows, listing.omitted_connections), (4, 4));
    }

    #[test]
    fn each_filter_selects() {
        let count = |json: &str| {
            let query = Query { limit: 1, ..serde_json::from_str(json).expect("a query") };
            query.list([connection(1, 7, "billing-1")].into_iter()).rows.len()
        };
        for (field, matching, other) in [
            ("listener", r#""secure""#, r#""sec""#),
            ("user", r#""app""#, r#""ap""#),
            ("mechanism", r#""plain""#, r#""none""#),
            ("only_old_passwords", "false", "true"),
            ("address", r#""::ffff:10.0.0.7""#, r#""10.0.0.70""#),
            ("client_id", r#""ling""#, r#""-2""#),
            ("software", r#""sarama 1.4""#, r#""sarama 2""#),
        ] {
            assert_eq!([matching, other].map(|value| count(&format!(r#"{{"{field}":{value}}}"#))), [1, 0], "{field}");
        }
    }
}
