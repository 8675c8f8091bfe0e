//! What one request may see of the samples, which are taken with the node's rights.
//!
//! | Shown | Right, as for the command |
//! |---|---|
//! | a topic, its partitions, offsets and records per second; a deleted topic | Describe on the topic |
//! | its configuration and validation | DescribeConfigs on the topic |
//! | a group and its members; its lag | Describe on the group; and on each topic counted |
//! | bytes, new replicas, the names and states of all groups | Describe on the cluster |
//! | problems, nodes, disks, links, moves, mirrors, latency | Alter on the cluster |
//!
//! Answers are built from the parts that pass here, before lists are cut and sums are made.

use super::Person;
use crate::status::cluster_snapshot::Group;
use crate::status::operations::HIDDEN;
use chronik_core::ids::NodeId;
use chronik_core::security::{Operation, Resource, ResourceKind};
use chronik_kafka::broker::Broker;
use chronik_kafka::context::RequestContext;
use chronik_runtime::identity::AuthenticationMethod;
use serde_json::{Value, json};
use std::borrow::Cow;
use std::collections::BTreeSet;
use std::sync::Arc;

pub(super) struct ViewFilter {
    pub broker: Arc<Broker>,
    /// `None` on the admin endpoint.
    pub person: Option<Person>,
    /// `None` if everything is shown.
    limited: Option<RequestContext>,
    /// Describe on the cluster.
    pub describes_cluster: bool,
}

/// A group with its offsets in the topics that are shown. It is borrowed if these are all.
pub(super) struct SeenGroup<'a> {
    pub coordinator: NodeId,
    pub group: Cow<'a, Group>,
}

impl SeenGroup<'_> {
    /// Whether the history of its lag may be shown, which counts all its topics.
    pub fn is_whole(&self) -> bool {
        matches!(self.group, Cow::Borrowed(_))
    }
}

impl ViewFilter {
    pub fn of_admin(broker: &Arc<Broker>) -> Self {
        Self { broker: broker.clone(), person: None, limited: None, describes_cluster: true }
    }

    pub(crate) fn of_person(broker: &Arc<Broker>, person: &Person) -> Self {
        let context = person.context("GET /page");
        let describes_cluster = broker.security.authorizer.allows(&context, Operation::Describe, Resource::Cluster);
        let limited = (!broker.security.authorizer.allows_everything(&context)).then_some(context);
        Self { broker: broker.clone(), person: Some(person.clone()), limited, describes_cluster }
    }

    pub fn allows(&self, operation: Operation, resource: Resource<'_>) -> bool {
        self.limited.as_ref().is_none_or(|context| self.broker.security.authorizer.allows(context, operation, resource))
    }

    pub(crate) fn shows_topic(&self, name: &str) -> bool {
        self.allows(Operation::Describe, Resource::Topic(name))
    }

    pub(crate) fn shows_group(&self, name: &str) -> bool {
        self.allows(Operation::Describe, Resource::Group(name))
    }

    /// Whether the state of the cluster is shown, as by `chronik cluster status`.
    pub(crate) fn shows_status(&self) -> bool {
        self.allows(Operation::Alter, Resource::Cluster)
    }

    pub(crate) fn shows_topics(&self, names: &BTreeSet<String>) -> bool {
        names.iter().all(|name| self.shows_topic(name))
    }

    /// The `error` of one of this node's own requests may name anything, so a person gets the `general` text.
    pub fn failure<'a>(&self, error: &'a str, general: &'a str) -> &'a str {
        if self.person.is_some() { general } else { error }
    }

    /// For entries of the status, which stay although their topic is not shown.
    pub fn name_of<'a>(&self, topic: &'a str) -> &'a str {
        if self.shows_topic(topic) { topic } else { HIDDEN }
    }

    /// A size, or a rate of bytes.
    pub fn bytes<T>(&self, bytes: Option<T>) -> Option<T> {
        bytes.filter(|_| self.describes_cluster)
    }

    /// `None` if the group is not shown.
    pub fn group<'a>(&self, coordinator: NodeId, group: &'a Group) -> Option<SeenGroup<'a>> {
        if !self.shows_group(&group.name) {
            return None;
        }
        if group.progress.keys().all(|(topic, _)| self.shows_topic(topic)) {
            return Some(SeenGroup { coordinator, group: Cow::Borrowed(group) });
        }
        let shown = group.progress.iter().filter(|((topic, _), _)| self.shows_topic(topic));
        let progress = shown.map(|(partition, progress)| (partition.clone(), *progress)).collect();
        let (name, kind, state) = (group.name.clone(), group.kind.clone(), group.state.clone());
        let part = Group { name, kind, state, progress, has_no_commit: group.has_no_commit };
        Some(SeenGroup { coordinator, group: Cow::Owned(part) })
    }

    /// Tells a person their rights on the topic or group that `shown` describes.
    pub(crate) fn add_rights(&self, shown: &mut Value, resource: Resource<'_>) {
        if let Some(person) = &self.person {
            shown["rights"] = person.rights(&self.broker.security, resource);
        }
    }

    /// Tells a person their name and their rights on the cluster.
    pub(crate) fn add_person(&self, state: &mut Value) {
        let Some(person) = &self.person else { return };
        let creates_some =
            |context| self.broker.security.authorizer.allows_somewhere(context, Operation::Create, ResourceKind::Topic);
        state["person"] = json!({
            "name": person.identity.principal.to_string(),
            "login": super::changes::login::for_commands(&self.broker, person),
            "has_session": person.identity.method != AuthenticationMethod::Certificate,
            "creates_topics": self.allows(Operation::Create, Resource::Cluster) || self.limited.as_ref().is_some_and(creates_some),
        });
        self.add_rights(&mut state["person"], Resource::Cluster);
    }
}
