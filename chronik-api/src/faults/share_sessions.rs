//! The partitions that the members on one connection have in their share sessions.
//!
//! A ShareFetch names only the partitions that it adds or acknowledges. Rules must see all that it reads, also if the session is older
//! than the rule. And a partition that got an error has left the broker's session, of which the client knows nothing.

use chronik_kafka::shares::sessions::OPEN;
use chronik_proto_kafka::api::share_acknowledge::{AcknowledgePartition, AcknowledgeTopic};
use chronik_proto_kafka::api::share_fetch::ShareFetchRequest;
use chronik_proto_kafka::{Str, Uuid};
use std::collections::{BTreeMap, BTreeSet};

/// A client has one session on a connection.
const SESSIONS_MAX: usize = 100;

#[derive(Default)]
struct Session {
    partitions: BTreeSet<(Uuid, i32)>,
    /// A rule may have taken partitions out of the last request.
    had_rules: bool,
}

/// By group and member.
#[derive(Default)]
pub struct ShareSessions(BTreeMap<[String; 2], Session>);

impl ShareSessions {
    /// Follows a request. If necessary, adds the other partitions of its session to it, and returns true.
    pub fn complete(&mut self, request: &mut ShareFetchRequest, has_rules: bool, partitions_max: usize) -> bool {
        let key = [&request.group_id, &request.member_id].map(|id| id.as_ref().map(Str::to_string).unwrap_or_default());
        let earlier = self.0.remove(&key).filter(|_| request.share_session_epoch != OPEN);
        if request.share_session_epoch < OPEN {
            return false;
        }
        let Session { mut partitions, had_rules } = earlier.unwrap_or_default();
        let named =
            request.topics.iter().flat_map(|it| it.partitions.iter().map(|at| (it.topic_id, at.partition_index)));
        let named: BTreeSet<(Uuid, i32)> = named.collect();
        partitions.extend(named.iter().take(partitions_max.saturating_sub(partitions.len())));
        for topic in &request.forgotten_topics_data {
            for index in &topic.partitions {
                partitions.remove(&(topic.topic_id, *index));
            }
        }
        let mut is_changed = false;
        for &(topic_id, partition_index) in partitions.difference(&named).filter(|_| has_rules || had_rules) {
            let partition = AcknowledgePartition { partition_index, ..Default::default() };
            match request.topics.iter_mut().rfind(|topic| topic.topic_id == topic_id) {
                Some(topic) => topic.partitions.push(partition),
                None => request.topics.push(AcknowledgeTopic { topic_id, partitions: vec![partition] }),
            }
            is_changed = true;
        }
        if self.0.len() == SESSIONS_MAX {
            self.0.pop_first();
        }
        self.0.insert(key, Session { partitions, had_rules: has_rules });
        is_changed
    }
}
