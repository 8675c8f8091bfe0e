//! The rows of the lists of topics and groups, as far as they are the same for all visitors.
//!
//! Those of one sample are computed once. An answer only chooses among them, so it costs little more than its checks of rights.

use super::overview::Totals;
use crate::status::history::Point;
use crate::status::{Recent, Sample};
use chronik_core::metadata::Topic;
use chronik_runtime::lock;
use serde_json::Value;
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, OnceLock, Weak};

pub(super) struct Rows {
    /// By name, internal topics last.
    pub topics: Vec<TopicRow>,
    /// In the order of `ClusterSnapshot::groups`.
    pub groups: Vec<GroupRow>,
}

pub(super) struct TopicRow {
    pub topic: Arc<Topic>,
    pub totals: Totals,
    /// Without sizes, and with them.
    pub texts: [Text; 2],
}

/// It counts all topics of the group.
pub(super) struct GroupRow {
    pub lag: i64,
    pub unknown: usize,
    pub text: Text,
    /// Its small chart, with the topics that this counts. The group may have left one of them since.
    pub chart: OnceLock<(Vec<Point>, Arc<BTreeSet<String>>)>,
}

/// A row as JSON, without its chart and with it. Each is written when it is first needed.
#[derive(Default)]
pub(super) struct Text([OnceLock<String>; 2]);

impl Text {
    pub fn get(&self, has_chart: bool, row: impl FnOnce() -> Value) -> &str {
        self.0[usize::from(has_chart)].get_or_init(|| row().to_string())
    }
}

impl Rows {
    pub fn of(recent: &Recent) -> Self {
        let snapshot = &recent.now.cluster;
        let row = |topic: &Arc<Topic>| TopicRow {
            topic: topic.clone(),
            totals: recent.totals(topic),
            texts: Default::default(),
        };
        let mut topics = Vec::from_iter(snapshot.image.topics().map(row));
        topics.sort_by(|a, b| (a.topic.internal, &a.topic.name).cmp(&(b.topic.internal, &b.topic.name)));
        let groups = snapshot.lags().map(|lag| GroupRow {
            lag: lag.records,
            unknown: lag.unknown,
            text: Text::default(),
            chart: OnceLock::new(),
        });
        Self { topics, groups: groups.collect() }
    }
}

/// Keeps the rows of the newest sample.
#[derive(Default)]
pub(super) struct NewestRows(Mutex<(Weak<Sample>, Arc<OnceLock<Rows>>)>);

impl NewestRows {
    pub fn of(&self, sample: &Arc<Sample>) -> Arc<OnceLock<Rows>> {
        let mut newest = lock(&self.0);
        if newest.0.as_ptr() != Arc::as_ptr(sample) {
            *newest = (Arc::downgrade(sample), Arc::default());
        }
        newest.1.clone()
    }
}
