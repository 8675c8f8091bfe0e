//! Finds out whether the lock and the way back will work for topics of the source. It changes nothing there.

use super::settings;
use chronik_admin::configs::Described;
use chronik_admin::mirror_locks;
use chronik_admin::rights::{Rights, on_topics};
use chronik_client::{Client, ClientError, To};
use chronik_core::metadata::mirror::{Mirrored, SourceChange};
use chronik_core::mirror::lock::{NoLock, Rules};
use chronik_core::security::Operation::{self, *};
use chronik_core::security::{ResourceKind, SUPER_USERS};
use chronik_proto_kafka::Request;
use chronik_proto_kafka::api::api_versions::ApiVersionsRequest;
use chronik_proto_kafka::api::describe_cluster::DescribeClusterRequest;
use chronik_proto_kafka::api::list_transactions::ListTransactionsRequest;
use chronik_proto_kafka::api::write_txn_markers::WriteTxnMarkersRequest;
use std::collections::BTreeMap;

pub const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";

/// Whether a return will work for a topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum WayBack {
    Works,
    /// The source does not say which rights the user has.
    Unknown,
    /// With the reasons.
    Blocked(String),
}

/// What the source offers, and what the user may do there.
#[derive(Debug)]
pub(super) struct Survey {
    rules: Result<Rules, NoLock>,
    cluster: Rights,
    topics: BTreeMap<String, Rights>,
    /// The rights on the cluster, of which a marker needs one. None if the source takes no markers from clients.
    for_markers: &'static [Operation],
    /// The topics that the source itself mirrors.
    mirrors: Vec<Mirrored>,
}

/// Whether this authorizer also grants rights through roles, which its ACLs do not show.
pub fn has_roles(class: &str) -> bool {
    class.rsplit('.').next() == Some("ConfluentServerAuthorizer")
}

/// What a broker's configuration reveals of [`ALLOW_EVERYONE`], for a topic without rules that the user may describe.
///
/// Kafka lists the names of the authorizer's settings that are set, but not their values. With its own authorizers, a user who
/// is no super user can only describe such a topic if everyone can. `is_limited` says that the user lacks some right.
fn allows_everyone(shown: &[Described], is_limited: bool) -> Option<bool> {
    let find = |name: &str| shown.iter().find(|config| config.name == name);
    let class = find("authorizer.class.name")?.value.as_deref()?;
    let is_kafka =
        chronik_config::applies_acls(class) && !shown.iter().any(|config| config.name.starts_with("chronik."));
    match find(ALLOW_EVERYONE).map(|config| config.value.as_deref()) {
        Some(Some(value)) => Some(value.trim().eq_ignore_ascii_case("true")),
        Some(None) if is_kafka && !has_roles(class) && (is_limited || find(SUPER_USERS).is_none()) => Some(true),
        None if is_kafka => Some(false),
        _ => None,
    }
}

impl Survey {
    /// `assumed` is the value of [`ALLOW_EVERYONE`] if the source does not reveal it.
    pub fn take(source: &mut Client, topics: &[&str], assumed: Option<bool>) -> Result<Self, ClientError> {
        source.retry_anywhere(|source| {
            let mut survey = Self {
                rules: mirror_locks::rules(source)?,
                cluster: on_cluster(source)?,
                topics: on_topics(source, topics)?,
                for_markers: for_markers(source)?,
                // Kafka and earlier releases have none.
                mirrors: source
                    .describe_mirrors()
                    .or_else(|why| if why.is_transient() { Err(why) } else { Ok(Vec::new()) })?,
            };
            let is_limited = survey.cluster.lacks_any(ResourceKind::Cluster)
                || survey.topics.values().any(|rights| rights.lacks_any(ResourceKind::Topic));
            if let Ok(rules) = &mut survey.rules {
                rules.allows_everyone = allows_everyone(&settings::of_a_broker(source)?, is_limited).or(assumed);
            }
            Ok(survey)
        })
    }

    /// The rules that the source has now, in one attempt, with what the survey has found.
    pub fn rules_now(&self, source: &mut Client) -> Result<Result<Rules, NoLock>, ClientError> {
        Ok(match self.usable_rules() {
            Ok(earlier) => {
                mirror_locks::rules(source)?.map(|now| Rules { allows_everyone: earlier.allows_everyone, ..now })
            }
            Err(why) => Err(why),
        })
    }

    fn usable_rules(&self) -> Result<&Rules, NoLock> {
        let rules = self.rules.as_ref().map_err(|why| *why)?;
        if self.cluster.lacks(Alter) { Err(NoLock::Forbidden) } else { Ok(rules) }
    }

    /// Whether the user has a right on a topic, or on the cluster. `None` if the source does not say.
    pub fn may(&self, operation: Operation, topic: Option<&str>) -> Option<bool> {
        topic.map_or(Some(&self.cluster), |topic| self.topics.get(topic))?.has(operation)
    }

    /// The changes that would lock a topic.
    pub fn lock(&self, topic: &str) -> Result<Vec<SourceChange>, NoLock> {
        self.usable_rules()?.lock(topic, &[])
    }

    /// The source's topic, if it is itself a mirror that refuses writes. No lock stops its copier.
    pub fn copy_at_source(&self, topic: &str) -> Option<&Mirrored> {
        self.mirrors.iter().find(|it| it.name == topic && !it.mirror.state.accepts_writes())
    }

    /// Only valid while the topic is not locked, since the lock takes the right to write.
    pub fn way_back(&self, topic: &str) -> WayBack {
        if self.copy_at_source(topic).is_some() {
            return WayBack::Blocked("the source's topic is itself a mirror, and refuses writes".into());
        }
        let rights = self.topics.get(topic).copied().unwrap_or(Rights::UNKNOWN);
        let mut missing: Vec<String> = Vec::new();
        for operation in [Write, AlterConfigs].into_iter().filter(|operation| rights.lacks(*operation)) {
            missing.push(format!("{operation} on the topic"));
        }
        match self.for_markers {
            [] => return WayBack::Blocked("the source does not serve WriteTxnMarkers".into()),
            all @ [first, ..] if all.iter().all(|it| self.cluster.lacks(*it)) => {
                missing.push(format!("{first} on the cluster"))
            }
            _ => {}
        }
        match missing.is_empty() {
            false => WayBack::Blocked(format!("the user lacks these rights at the source: {}", missing.join(", "))),
            true if rights.has(Write).and(self.cluster.has(Alter)).is_none() => WayBack::Unknown,
            true => WayBack::Works,
        }
    }
}

fn on_cluster(source: &mut Client) -> Result<Rights, ClientError> {
    let request = DescribeClusterRequest { include_cluster_authorized_operations: true, ..Default::default() };
    match source.ask(To::Any, &request) {
        Err(ClientError::NotServed { .. }) => Ok(Rights::UNKNOWN),
        answer => Ok(Rights(answer?.cluster_authorized_operations)),
    }
}

/// The topics to which the user may not write now.
pub(super) fn unwritable(source: &mut Client, topics: &[&str]) -> Result<Vec<String>, ClientError> {
    let rights = source.retry_anywhere(|source| on_topics(source, topics))?;
    Ok(rights.into_iter().filter(|(_, rights)| rights.lacks(Write)).map(|(name, _)| name).collect())
}

fn for_markers(source: &mut Client) -> Result<&'static [Operation], ClientError> {
    let (client_software_name, client_software_version) = ("chronik".into(), chronik_core::RELEASE.into());
    let request = ApiVersionsRequest { client_software_name, client_software_version, ..Default::default() };
    let apis = source.ask(To::Any, &request)?.api_keys;
    let newest = |key: i16| apis.iter().find(|api| api.api_key == key).map(|api| api.max_version);
    Ok(match newest(WriteTxnMarkersRequest::KEY) {
        None => &[],
        // Kafka 3.8 has brought both this version and the use of Alter for markers (KIP-994, KIP-1037).
        Some(_) if newest(ListTransactionsRequest::KEY) >= Some(1) => &[Alter, ClusterAction],
        Some(_) => &[ClusterAction],
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shown(configs: &[(&str, Option<&str>)]) -> Vec<Described> {
        let described = |(name, value): &(&str, Option<&str>)| Described {
            name: (*name).into(),
            value: value.map(Into::into),
            ..Default::default()
        };
        configs.iter().map(described).collect()
    }

    #[test]
    fn the_default_for_topics_without_rules_is_never_guessed() {
        let class = |name| ("authorizer.class.name", Some(name));
        let (hidden, users, kafka) = ((ALLOW_EVERYONE, None), (SUPER_USERS, None), class("a.StandardAuthorizer"));
        let of = |configs: &[_], is_limited| allows_everyone(&shown(configs), is_limited);
        assert_eq!(of(&[kafka, users], false), Some(false), "Kafka's default");
        assert_eq!(of(&[kafka, hidden], false), Some(true), "the source has no super users");
        assert_eq!(of(&[kafka, hidden, users], true), Some(true));
        assert_eq!(of(&[kafka, hidden, users], false), None);
        assert_eq!(of(&[class("a.RangerAuthorizer"), hidden], true), None, "it may have other sources of rights");
        assert_eq!(of(&[class("a.SimpleAclAuthorizer"), hidden], true), Some(true));
        assert_eq!(of(&[class("a.ConfluentServerAuthorizer")], true), Some(false));
        assert_eq!(of(&[class("a.ConfluentServerAuthorizer"), hidden], true), None, "a role may give the right");
        assert_eq!(of(&[], true), None);
        assert_eq!(of(&[kafka, ("chronik.storage.engine", Some("segment"))], false), None, "an earlier release");
        assert_eq!(of(&[kafka, (ALLOW_EVERYONE, Some("false"))], true), Some(false));
    }

    #[test]
    fn the_way_back_names_the_missing_rights() {
        let rights = |operations: &[Operation]| Rights(operations.iter().map(|it| 1 << it.number()).sum());
        let way_back = |topic, cluster, for_markers| {
            let topics = BTreeMap::from([("t".to_owned(), topic)]);
            Survey { rules: Err(NoLock::NoAuthorizer), cluster, topics, for_markers, mirrors: Vec::new() }.way_back("t")
        };
        let lacks = |what: &str| WayBack::Blocked(format!("the user lacks these rights at the source: {what}"));
        let (all, alter) = (rights(&[Write, AlterConfigs]), rights(&[Alter]));
        assert_eq!(way_back(all, alter, &[Alter, ClusterAction]), WayBack::Works);
        assert_eq!(way_back(all, alter, &[ClusterAction]), lacks("CLUSTER_ACTION on the cluster"));
        assert_eq!(
            way_back(rights(&[AlterConfigs]), rights(&[]), &[Alter]),
            lacks("WRITE on the topic, ALTER on the cluster")
        );
        assert_eq!(way_back(all, Rights::UNKNOWN, &[Alter]), WayBack::Unknown);
        assert!(matches!(way_back(all, alter, &[]), WayBack::Blocked(why) if why.contains("WriteTxnMarkers")));
    }
}
