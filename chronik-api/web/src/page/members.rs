//! The members of a group, as its coordinator tells this node.

use chronik_client::{Client, ClientError, To, check, groups};
use chronik_proto_kafka::Str;
use chronik_proto_kafka::api::consumer_group_describe::ConsumerGroupDescribeRequest;
use chronik_proto_kafka::api::share_group_describe::ShareGroupDescribeRequest;
use chronik_proto_kafka::api::streams_group_describe::StreamsGroupDescribeRequest;
use std::collections::BTreeSet;

pub(super) struct Members {
    pub all: Vec<groups::GroupMember>,
    /// The coordinator tells the members only to clients that may describe these topics: those that they subscribe to, or
    /// those of their topology. A classic group has none.
    pub needed_topics: BTreeSet<String>,
}

impl Members {
    /// `client` is connected to the coordinator.
    pub fn ask(client: &mut Client, name: &str) -> Result<Self, ClientError> {
        let group = groups::describe(client, To::Any, name)?;
        let group_ids = vec![Str::from(name)];
        let mut topics: Vec<Str> = Vec::new();
        let mut code = 0;
        match group.kind {
            "consumer" => {
                let request = ConsumerGroupDescribeRequest { group_ids, ..Default::default() };
                for group in client.ask(To::Any, &request)?.groups {
                    code = group.error_code;
                    topics.extend(group.members.into_iter().flat_map(|member| member.subscribed_topic_names));
                }
            }
            "share" => {
                let request = ShareGroupDescribeRequest { group_ids, ..Default::default() };
                for group in client.ask(To::Any, &request)?.groups {
                    code = group.error_code;
                    topics.extend(group.members.into_iter().flat_map(|member| member.subscribed_topic_names));
                }
            }
            "streams" => {
                let request = StreamsGroupDescribeRequest { group_ids, ..Default::default() };
                for group in client.ask(To::Any, &request)?.groups {
                    code = group.error_code;
                    for part in group.topology.and_then(|topology| topology.subtopologies).unwrap_or_default() {
                        let internal = part.state_changelog_topics.into_iter().chain(part.repartition_source_topics);
                        topics.extend(internal.map(|topic| topic.name));
                        topics.extend(part.source_topics.into_iter().chain(part.repartition_sink_topics));
                    }
                }
            }
            _ => {}
        }
        check(code, None, || format!("group {name}"))?;
        Ok(Self { all: group.members, needed_topics: topics.iter().map(Str::to_string).collect() })
    }
}
