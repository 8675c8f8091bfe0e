//! The reports of `chronik cluster health`. Fields are only added.

use chronik_core::metadata::health;

crate::reports! {
    /// Whether the cluster is healthy, or whether a node can stop.
    pub struct Health {
        pub ok: bool,
        /// The node that has answered.
        pub answered_by: Option<i32>,
        /// Empty if the answer is yes.
        pub reasons: Vec<Reason>,
    }

    pub struct Reason {
        /// A name for scripts.
        pub reason: String,
        pub what: String,
    }

    /// What a node says about itself.
    pub struct NodeHealth {
        /// The position of its metadata.
        pub applied: i64,
        pub not_ready: Option<String>,
        pub failed_logs: usize,
        /// The nodes with which it has no replication session.
        pub unreachable: Vec<i32>,
        /// See [`health::NodeAnswer::keeps_up`].
        pub keeps_up: bool,
    }
}

impl Health {
    pub fn new(answered_by: Option<i32>, reasons: Vec<health::Reason>) -> Self {
        let reason = |health::Reason { name, text }| Reason { reason: name.into(), what: text };
        Self { ok: reasons.is_empty(), answered_by, reasons: reasons.into_iter().map(reason).collect() }
    }
}
