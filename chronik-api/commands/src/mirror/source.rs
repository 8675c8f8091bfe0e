//! The options that name the source, and the clients of both clusters.
//!
//! **Invariant:** the login of a variable, or of the profile in use, is for this cluster and never goes to the source.

use crate::cluster_choice::without_protocols;
use crate::security::SecurityArgs;
use crate::{ClientArgs, properties};
use chronik_admin::failure::Failure;
use chronik_client::leaders::{Led, partitions_in};
use chronik_client::security::Security;
use chronik_client::{Client, ClientError, To, check};
use chronik_core::ids::TopicId;
use chronik_core::metadata::mirror::{Mirrored, may_be_same};
use chronik_core::mirror::copying::Reason;
use chronik_core::names::CONSUMER_OFFSETS;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use chronik_proto_kafka::api::metadata::{
    MetadataRequest, MetadataRequestTopic, MetadataResponse, MetadataResponseTopic,
};
use clap::Args;
use std::borrow::Borrow;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// The client id at the source, for its quotas and logs.
const CLIENT_ID: &str = "chronik-mirror";

#[derive(Args, Clone, Debug)]
pub struct SourceArgs {
    /// Addresses of brokers of the source, separated by commas [default: those of --source-config or --from-profile, or those
    /// from which the topics are mirrored]
    #[arg(long, value_name = "HOST:PORT", help_heading = "Source")]
    pub from: Option<String>,
    /// Take TLS, the login and bootstrap.servers for the source from a file for Kafka's tools or for librdkafka
    #[arg(long, value_name = "FILE", help_heading = "Source")]
    pub source_config: Option<PathBuf>,
    /// Take the addresses and the login for the source from this profile
    #[arg(long, value_name = "NAME", help_heading = "Source", conflicts_with_all = ["from", "source_config"])]
    pub from_profile: Option<String>,
}

/// How to connect to a cluster.
#[derive(Clone)]
pub struct Endpoint {
    pub addresses: String,
    pub security: Security,
    timeout: Duration,
}

impl Endpoint {
    pub fn connect(&self) -> Result<Client, ClientError> {
        Client::connect_with(&self.addresses, self.timeout, self.security.clone())
    }
}

impl SourceArgs {
    pub fn is_given(&self) -> bool {
        self.from.is_some() || self.source_config.is_some() || self.from_profile.is_some()
    }

    /// Connects to the source alone.
    pub fn connect(&self, timeout: Duration) -> Result<Client, Failure> {
        self.endpoint(None, timeout)?.connect().map_err(|why| self.not_connected(&why))
    }

    /// Like [`at_source`], whose hints name options that conflict with `--from-profile`.
    fn not_connected(&self, error: &ClientError) -> Failure {
        let Some(name) = &self.from_profile else { return at_source(error) };
        let kind = if error.is_transient() { Failure::Unavailable } else { Failure::Failed };
        kind(format!(
            "at the source: {error}\n  Check that the source runs, and the addresses, TLS and login of profile {name}. `chronik \
             profile list` shows the profiles."
        ))
    }

    /// Reads the files, and may ask for a password. `stored` has the addresses for the case that no option names any.
    pub fn endpoint(&self, stored: Option<&str>, timeout: Duration) -> Result<Endpoint, Failure> {
        let (addresses, security) = if self.from_profile.is_some() {
            let (profile, security, chosen) = (self.from_profile.clone(), SecurityArgs::default(), Default::default());
            ClientArgs { bootstrap: None, profile, timeout, json: false, security, chosen }.choose()?
        } else {
            let file = self.source_config.as_deref().map(properties::read_with_brokers);
            let (security, of_file) = file.transpose()?.unwrap_or_default();
            let list = self.from.as_deref().or(of_file.as_deref()).or(stored);
            let list = list.ok_or_else(|| Failure::usage("name the source with --from HOST:PORT"))?;
            let addresses = without_protocols(list, &SecurityArgs::default(), &security).map_err(|why| {
                let wrong = why.0.rsplit_once(": ").map_or(&*why.0, |(wrong, _)| wrong);
                Failure::usage(format!("{wrong}: write HOST:PORT, and set security.protocol in --source-config FILE"))
            })?;
            (addresses, security)
        };
        Ok(Endpoint { addresses, security: Security { client_id: Some(CLIENT_ID), ..security }, timeout })
    }
}

/// Converts an error of the source's client. The usual hints would name the options and commands for this cluster.
pub fn at_source(error: impl Borrow<ClientError>) -> Failure {
    use ClientError::*;
    let error = error.borrow();
    let hint = match error {
        Unreachable { .. } => "\n  Check --from, and that the source runs.",
        // These errors need settings, so some were given.
        Login { .. } | Closed { api: "SaslAuthenticate", .. } => "\n  The log of that broker has the reason.",
        NeedsToken | Tls { .. } | Mechanism { .. } => {
            "\n  Compare the source's settings for TLS and the login with those that its clients use."
        }
        NeedsTls { .. } | NeedsLogin { .. } => {
            "\n  Give the settings for TLS and the login that its clients use, with --source-config FILE."
        }
        Closed { api: "ApiVersions", .. } => "\n  If its listener uses TLS, say so in --source-config FILE.",
        _ => "",
    };
    let kind = if error.is_transient() { Failure::Unavailable } else { Failure::Failed };
    kind(format!("at the source: {error}{hint}"))
}

pub fn api_versions(client: &mut Client, to: To) -> Result<ApiVersionsResponse, ClientError> {
    let (client_software_name, client_software_version) = ("chronik".into(), env!("CARGO_PKG_VERSION").into());
    client.ask(to, &ApiVersionsRequest { client_software_name, client_software_version, ..Default::default() })
}

pub fn by_name(metadata: &MetadataResponse) -> BTreeMap<&str, &MetadataResponseTopic> {
    metadata.topics.iter().filter_map(|topic| Some((topic.name.as_deref()?, topic))).collect()
}

/// The partitions that a topic follows, among these topics of the source. `None` if its name is unknown, or has another id.
pub fn followed_partitions(
    Mirrored { name, mirror, .. }: &Mirrored,
    found: &BTreeMap<&str, &MetadataResponseTopic>,
) -> Result<Option<Vec<Led>>, Failure> {
    let found = found.get(&**name).filter(|it| ErrorCode(it.error_code) != ErrorCode::UNKNOWN_TOPIC_OR_PARTITION);
    let Some(found) = found else { return Ok(None) };
    check(found.error_code, None, || format!("topic {name}")).map_err(at_source)?;
    Ok(may_be_same(TopicId(found.topic_id.0), mirror.source.topic_id).then(|| partitions_in(name, found)))
}

/// The clients of both clusters.
pub struct Sides {
    pub source: Client,
    pub target: Client,
    pub link: Link,
}

/// What a thread needs to connect to both clusters.
#[derive(Clone)]
pub struct Link {
    pub source: Endpoint,
    target: Endpoint,
    /// The source's cluster id.
    pub source_id: String,
}

impl Link {
    /// The source's bootstrap addresses.
    pub fn addresses(&self) -> &str {
        &self.source.addresses
    }

    /// Opens new connections. Fails if another cluster answers for the source.
    pub fn connect(&self) -> Result<Sides, Failure> {
        let source = self.source.connect().map_err(at_source)?;
        let mut sides = Sides { source, target: self.target.connect()?, link: self.clone() };
        sides.source_metadata(&[]).map(|_| sides)
    }
}

pub fn cluster_id(client: &mut Client) -> Result<String, ClientError> {
    let answer = client.retry_anywhere(|client| client.metadata(Some(&[]), false))?;
    Ok(answer.cluster_id.map(|id| id.to_string()).unwrap_or_default())
}

impl Sides {
    /// Connects to the source of these topics. `target` is a client of `args`. Fails if the source is not the cluster from which
    /// they are mirrored, or if it is the target itself.
    pub fn connect(
        source: &SourceArgs,
        args: &ClientArgs,
        mut target: Client,
        topics: &[Mirrored],
    ) -> Result<Self, Failure> {
        let stored = topics.first().map(|topic| &*topic.mirror.source.addresses);
        let endpoint = source.endpoint(stored, args.timeout)?;
        let failed = |why: ClientError| source.not_connected(&why);
        let mut source = endpoint.connect().map_err(failed)?;
        let (source_id, address) = (cluster_id(&mut source).map_err(failed)?, source.bootstrapped_at());
        if source_id == cluster_id(&mut target)? {
            return Err(Failure::failed(format!(
                "the source at {address} and the target at {} have the same cluster id, {source_id}: name the source with \
                 --from, and the cluster that gets the copy with --bootstrap",
                target.bootstrapped_at()
            )));
        }
        if let Some(Mirrored { name, mirror, .. }) = topics.iter().find(|it| it.mirror.source.cluster_id != source_id) {
            return Err(Failure::failed(format!(
                "topic {name} is mirrored from cluster {} at {}, but {address} belongs to cluster {source_id}: correct --from, \
                 or choose only the topics of that cluster",
                mirror.source.cluster_id, mirror.source.addresses
            )));
        }
        let (addresses, security) = args.chosen()?.clone();
        let own = Endpoint { addresses, security, timeout: args.timeout };
        Ok(Self { source, target, link: Link { source: endpoint, target: own, source_id } })
    }

    /// The source's metadata of these topics, in one attempt. Fails if another cluster answers, as after a change in the DNS.
    pub fn source_metadata(&mut self, topics: &[&str]) -> Result<MetadataResponse, Failure> {
        let answer = self.source.metadata(Some(topics), false).map_err(at_source)?;
        let (id, expected) = (answer.cluster_id.as_deref().unwrap_or_default(), &self.link.source_id);
        if id != expected {
            let address = self.source.bootstrapped_at();
            return Err(Failure::failed(format!(
                "{address} belongs to cluster {id} now, but the source is cluster {expected}: correct --from"
            )));
        }
        Ok(answer)
    }

    /// Why the source no longer has the topic that was mirrored, if all its brokers that answer say so.
    pub fn why_gone(&mut self, topic: &Mirrored) -> Option<Reason> {
        let named = |name: &str| MetadataRequestTopic { name: Some(name.into()), ..Default::default() };
        // A broker that knows the second topic has its metadata, so it need not list all topics.
        let topics = Some(vec![named(&topic.name), named(CONSUMER_OFFSETS)]);
        let request = MetadataRequest { topics, allow_auto_topic_creation: false, ..Default::default() };
        let nodes = self.source.all_nodes();
        let id_at = |node: To| {
            let answer = self.source.ask(node, &request).ok()?;
            let is_source = answer.cluster_id.as_deref().unwrap_or_default() == self.link.source_id;
            let topic =
                answer.topics.iter().find(|it| it.name.as_deref() == Some(&*topic.name)).filter(|_| is_source)?;
            match ErrorCode(topic.error_code) {
                ErrorCode::NONE => Some(Some(TopicId(topic.topic_id.0))),
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION if answer.topics.iter().any(|it| it.error_code == 0) => {
                    Some(None)
                }
                // After its start, a broker with ZooKeeper knows no topic until the controller has sent them.
                ErrorCode::UNKNOWN_TOPIC_OR_PARTITION => {
                    let all = self.source.ask(node, &MetadataRequest { topics: None, ..request.clone() }).ok()?.topics;
                    (!all.is_empty() && all.iter().all(|it| it.name != topic.name)).then_some(None)
                }
                _ => None,
            }
        };
        Reason::of_topic(topic.mirror.source.topic_id, &Vec::from_iter(nodes.into_iter().filter_map(id_at)))
    }
}
