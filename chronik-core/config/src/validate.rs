//! Checks combinations of keys whose values are valid on their own.

use super::address;
use super::listeners::EXTERNAL;
use super::problem::Problem;
use super::{
    ClientAuth, Config, ConfiguredPlugin, Durability, Engine, Listener, OAuthBearer, Sasl, SaslMechanism, Secret,
    ServerTls, Transport,
};
use chronik_core::metadata::topic_config::is_engine_name;
use chronik_core::names::check_topic_name;
use std::collections::{BTreeMap, BTreeSet};

/// An invalid combination of keys.
pub(super) struct Conflict {
    /// All keys of the conflict. The first is the one to change.
    pub keys: Vec<String>,
    what: String,
    suggestion: String,
}

impl Conflict {
    pub fn new(keys: &[&str], what: impl Into<String>, suggestion: impl Into<String>) -> Self {
        let keys = keys.iter().map(|key| (*key).to_owned()).collect();
        Self { keys, what: what.into(), suggestion: suggestion.into() }
    }

    fn missing(key: &str, suggestion: &str) -> Self {
        Self::new(&[key], "is missing", suggestion)
    }

    pub fn into_problem(self, origins: &BTreeMap<String, String>) -> Problem {
        let origin = self.keys.iter().find_map(|key| origins.get(key)).cloned().unwrap_or_default();
        let key = self.keys.into_iter().next().unwrap_or_default();
        Problem { key, origin, what: self.what, suggestion: Some(self.suggestion) }
    }
}

impl Config {
    /// `is_set` returns whether a key was set, and is not a default.
    pub(super) fn conflicts(&self, is_set: &dyn Fn(&str) -> bool) -> Vec<Conflict> {
        let mut found = Vec::new();
        self.listener_conflicts(is_set, &mut found);
        self.kerberos_conflicts(&mut found);
        self.cluster_conflicts(is_set, &mut found);
        self.topic_conflicts(&mut found);
        self.disk_conflicts(&mut found);
        self.limit_conflicts(&mut found);
        self.audit_conflicts(&mut found);
        self.registry_conflicts(&mut found);
        self.http_conflicts(&mut found);
        self.console_conflicts(&mut found);
        self.remote.conflicts(&mut found);
        for why in level_mistakes(&self.log.level) {
            found.push(Conflict::new(
                &["log.level"],
                why,
                "Write \"info\", or for more of one part \"info,chronik_api::groups=debug\".",
            ));
        }
        found
    }

    fn audit_conflicts(&self, found: &mut Vec<Conflict>) {
        let Some(topic) = &self.audit.topic else { return };
        if self.audit.file.is_some() {
            let what = "is set, and so is audit.file";
            found.push(Conflict::new(&["audit.topic", "audit.file"], what, "Choose one of them."));
        }
        if let Err(why) = check_topic_name(topic) {
            let suggestion = "Write a name like \"audit-log\".";
            found.push(Conflict::new(&["audit.topic"], format!("is no name for a topic: {why}"), suggestion));
        }
    }

    fn listener_conflicts(&self, is_set: &dyn Fn(&str) -> bool, found: &mut Vec<Conflict>) {
        let listed = !self.kafka.has_own_listener();
        let has_external = self.kafka.external != super::External::default();
        let short_is_default = self.kafka.listen == super::Kafka::default().listen && self.kafka.advertise.is_none();
        for (key, is_used) in [
            ("kafka.listen", is_set("kafka.listen") && !short_is_default),
            ("kafka.advertise", is_set("kafka.advertise") && !short_is_default),
            ("kafka.tls", self.kafka.tls != ServerTls::default()),
            ("kafka.sasl", self.kafka.sasl != Sasl::default()),
            (EXTERNAL, has_external),
        ] {
            if listed && is_used {
                let what = "cannot be used together with [[kafka.listeners]]";
                let suggestion = "Move it into a listener of the list, or set kafka.name to have both.";
                found.push(Conflict::new(&[key, "kafka.listeners"], what, suggestion));
            }
        }
        if has_external && !listed && self.kafka.external.listen.is_none() {
            found.push(Conflict::missing("kafka.external.listen", "Say where to listen, like \"0.0.0.0:9095\"."));
        }
        let has_scram = |listener: &Listener| {
            [SaslMechanism::ScramSha256, SaslMechanism::ScramSha512].into_iter().any(|known| listener.sasl.has(known))
        };
        if self.delegation_tokens.enabled && !self.listeners().iter().any(has_scram) {
            found.push(Conflict::new(
                &["delegation_tokens.enabled", "kafka.sasl.mechanisms"],
                "is true, but clients log in with tokens by SCRAM, which no listener has",
                "Write \"SCRAM-SHA-512\" into the sasl.mechanisms of a listener, too.",
            ));
        }
        let mut names = BTreeSet::new();
        let mut ports = BTreeMap::new();
        check_tls("admin.tls", &self.admin.tls, found);
        let has_credentials = self.admin.token_file.is_some() || self.admin.tls.client_auth != ClientAuth::None;
        for (key, is_set) in [
            ("admin.metrics_token_file", self.admin.metrics_token_file.is_some()),
            ("admin.open_metrics", self.admin.open_metrics),
        ] {
            if is_set && !has_credentials && !self.authorization.enabled {
                let what = "has no effect, since everything is open without admin.token_file";
                found.push(Conflict::new(&[key, "admin.token_file"], what, "Set admin.token_file, too."));
            }
        }
        for host in &self.admin.hosts.0 {
            if !host.parse::<super::AdvertisedAddress>().is_ok_and(|address| address.port.is_none()) {
                let suggestion = "Write whole names without a scheme or a port, like \"chronik.example.org\".";
                found.push(Conflict::new(&["admin.hosts"], format!("has {host:?}, which is no host name"), suggestion));
            }
        }
        if self.admin.enabled {
            ports.insert(self.admin.listen.to_string(), "admin.listen".to_owned());
        }
        let before = found.len();
        for (at, listener) in &self.listeners_with_sections() {
            // It would repeat the mistakes of the listener whose settings it has.
            if at != EXTERNAL || found.len() == before {
                self.check_listener(at, listener, found);
            }
            if listener.name.is_empty() {
                found.push(Conflict::missing(&format!("{at}.name"), "Give the listener a name, like \"internal\"."));
            } else if !names.insert(listener.name.clone()) {
                let what = format!("names a second listener {:?}", listener.name);
                let named = if at == EXTERNAL { "kafka" } else { at };
                found.push(Conflict::new(&[&format!("{named}.name")], what, "Give each listener a name of its own."));
            }
            let key = format!("{at}.listen");
            if listener.listen.port != 0
                && let Some(other) = ports.insert(listener.listen.to_string(), key.clone())
            {
                let what = format!("is the same address as {other}");
                found.push(Conflict::new(&[&key, &other], what, "Give each its own port."));
            }
        }
    }

    fn check_listener(&self, at: &str, listener: &Listener, found: &mut Vec<Conflict>) {
        if listener.listen.host.is_empty() {
            found.push(Conflict::missing(&format!("{at}.listen"), "Say where to listen, like \"127.0.0.1:9092\"."));
        }
        if let Some(advertised) = &listener.advertise
            && address::is_wildcard(&advertised.host)
        {
            found.push(Conflict::new(
                &[&format!("{at}.advertise")],
                format!("is {advertised}, which means \"every address\" and which no client can connect to"),
                "Advertise a name or an address of this machine that clients can reach.",
            ));
        }
        check_tls(&format!("{at}.tls"), &listener.tls, found);
        check_sasl(&format!("{}.sasl", if at == EXTERNAL { "kafka" } else { at }), listener, found);
    }

    fn topic_conflicts(&self, found: &mut Vec<Conflict>) {
        let topics = &self.topics;
        if let Some(replicas @ 2..) = topics.default_replication_factor
            && !self.is_cluster()
        {
            found.push(Conflict::new(
                &["topics.default_replication_factor"],
                format!("is {replicas}, but there is one node to hold replicas"),
                "Write 1, or name the cluster's nodes in cluster.voters.",
            ));
        }
        for topic in topics.create.0.iter().filter(|topic| topic.replicas > Some(1) && !self.is_cluster()) {
            found.push(Conflict::new(
                &["topics.create"],
                format!("has \"{topic}\", but there is one node to hold replicas"),
                "Leave out the number of replicas, or name the cluster's nodes in cluster.voters.",
            ));
        }
        let replicas = topics.default_replication_factor.unwrap_or(if self.is_cluster() { 3 } else { 1 });
        if let Some(in_sync) = topics.min_insync_replicas.filter(|in_sync| *in_sync > replicas) {
            found.push(Conflict::new(
                &["topics.min_insync_replicas", "topics.default_replication_factor"],
                format!(
                    "is {in_sync}, but topics.default_replication_factor is {replicas}: new topics have fewer replicas"
                ),
                "Lower it, or remove the key.",
            ));
        }
        if self.storage.engine == Engine::Memory && topics.durability == Durability::Fsync {
            found.push(Conflict::new(
                &["topics.durability", "storage.engine"],
                "is \"fsync\", but what storage.engine = \"memory\" keeps does not survive the process",
                "Write durability = \"replicated\", or engine = \"segment\".",
            ));
        }
        self.engine_conflicts(found);
        // As in Kafka, the smallest segment of a topic works with the default, which is 12 bytes more.
        let is_usual = topics.max_message_bytes == Config::default().topics.max_message_bytes
            && topics.segment_bytes >= super::ByteSize::mib(1);
        if topics.max_message_bytes > topics.segment_bytes && !is_usual {
            found.push(Conflict::new(
                &["topics.max_message_bytes", "topics.segment_bytes"],
                format!("is {}, more than a segment holds ({})", topics.max_message_bytes, topics.segment_bytes),
                "Raise topics.segment_bytes or lower this.",
            ));
        }
    }

    fn engine_conflicts(&self, found: &mut Vec<Conflict>) {
        let journal = self.storage.segment.sync_journal_bytes;
        if (1..2 << 20).contains(&journal.as_u64()) && (self.storage.engine != Engine::Memory || self.is_cluster()) {
            let what = format!("is {journal}, which is too small for a journal");
            let suggestion = "Write at least 2MiB, or 0 to disable the journal.";
            found.push(Conflict::new(&["storage.segment.sync_journal_bytes"], what, suggestion));
        }
        let plugins = self.storage.configured_plugins();
        let mut names = BTreeSet::new();
        for ConfiguredPlugin { at, engine, options } in &plugins {
            let name_key = format!("{at}.name");
            if *engine != Engine::Plugin {
                if !is_engine_name(engine.word()) {
                    let what = if engine.word().is_empty() { "is missing" } else { "is no name for an engine" };
                    let suggestion = "Write small letters, digits and hyphens, a letter first, like \"cold-store\".";
                    found.push(Conflict::new(&[&name_key], what, suggestion));
                } else if ["segment", "memory", "plugin"].contains(&engine.word()) {
                    let what = format!("is {:?}, which names another engine already", engine.word());
                    found.push(Conflict::new(&[&name_key], what, "Give the plug-in a name of its own."));
                } else if !names.insert(engine.word().to_owned()) {
                    let what = format!("names a second plug-in {:?}", engine.word());
                    found.push(Conflict::new(&[&name_key], what, "Give each plug-in a name of its own."));
                }
            }
            let path_key = format!("{at}.path");
            match &options.path {
                None if *engine == Engine::Plugin => {
                    let what = "is missing, and storage.engine is \"plugin\"";
                    let keys = [&*path_key, "storage.engine"];
                    found.push(Conflict::new(&keys, what, "Name the shared library, from the root on."));
                }
                None => found.push(Conflict::missing(&path_key, "Name the shared library, from the root on.")),
                Some(path) if !path.is_absolute() => {
                    let what = "is not absolute: what is loaded must not depend on where the broker starts";
                    found.push(Conflict::new(&[&path_key], what, "Say where the shared library is, from the root on."));
                }
                Some(_) => {}
            }
            if let Err(what) = options.pin() {
                found.push(Conflict::new(&[&format!("{at}.sha256")], what, "`sha256sum FILE` tells it."));
            }
            let is_object =
                |text: &Secret| serde_json::from_str::<serde_json::Value>(&text.0).is_ok_and(|json| json.is_object());
            if !options.options.as_ref().is_none_or(is_object) {
                let what = "is not a JSON object";
                found.push(Conflict::new(&[&format!("{at}.options")], what, "Write it as text, like '{\"key\": 1}'."));
            }
        }
        // With its metadata in memory, a single broker would forget its topics at a restart, and with them which
        // records belong to which topic in the plug-in.
        if let Some(first) = plugins.first().filter(|_| self.storage.engine == Engine::Memory && !self.is_cluster()) {
            let what = "names a plug-in, but storage.engine is \"memory\": this node alone would forget which topics there are";
            let keys = [&*format!("{}.path", first.at), "storage.engine"];
            found.push(Conflict::new(&keys, what, "Write another storage.engine, or take the plug-in away."));
        }
        if let Engine::Named(name) = &self.storage.engine
            && !names.contains(name)
        {
            let known = ["segment", "memory", "plugin"].into_iter().chain(names.iter().map(String::as_str));
            let known = known.map(|name| format!("{name:?}")).collect::<Vec<_>>().join(", ");
            found.push(Conflict::new(
                &["storage.engine", "storage.plugins"],
                format!("is {name:?}, which none of [[storage.plugins]] is called"),
                format!("Write one of {known}, or add the plug-in to [[storage.plugins]]."),
            ));
        }
        found.extend(self.internal_engine_conflict(&plugins));
    }

    fn internal_engine_conflict(&self, plugins: &[ConfiguredPlugin]) -> Option<Conflict> {
        const KEY: &str = "storage.internal_engine";
        let engine = self.storage.internal_engine.as_ref()?;
        let name = engine.word();
        if !self.has_data_dir() && *engine != Engine::Memory {
            let what = format!("is {name:?}, but a single broker with storage.engine = \"memory\" has no other engine");
            return Some(Conflict::new(&[KEY, "storage.engine"], what, "Remove it, or write another storage.engine."));
        }
        if self.storage.plugins.iter().any(|plugin| plugin.name == name && plugin.shadow_only) {
            let what = format!("is {name:?}, which is only for shadows");
            return Some(Conflict::new(&[KEY, "storage.plugins"], what, "Remove it, or the plug-in's shadow_only."));
        }
        let is_built_in = matches!(engine, Engine::Segment | Engine::Memory);
        if !is_built_in && plugins.iter().all(|plugin| plugin.engine != *engine) {
            let what = format!("is {name:?}, but no such plug-in is configured");
            return Some(Conflict::new(&[KEY], what, "Write \"segment\", or configure the plug-in."));
        }
        None
    }

    fn cluster_conflicts(&self, is_set: &dyn Fn(&str) -> bool, found: &mut Vec<Conflict>) {
        let tls = &self.cluster.tls;
        let given = [("cert", &tls.cert), ("key", &tls.key), ("ca", &tls.ca)];
        if given.iter().any(|(_, file)| file.is_some()) {
            for (missing, _) in given.iter().filter(|(_, file)| file.is_none()) {
                let key = format!("cluster.tls.{missing}");
                found.push(Conflict::missing(&key, "TLS between nodes takes cert, key and ca together."));
            }
        }
        if !self.is_cluster() {
            let (raft, replication) = (super::Raft::default(), super::Replication::default());
            let alone = [
                ("raft.listen", self.raft.listen == raft.listen),
                ("raft.transport", self.raft.transport == raft.transport),
                ("raft.fallback", self.raft.fallback == raft.fallback),
                ("raft.local_address", self.raft.local_address == raft.local_address),
                ("replication.listen", self.replication.listen == replication.listen),
                ("replication.transport", self.replication.transport == replication.transport),
                ("replication.fallback", self.replication.fallback == replication.fallback),
                ("replication.local_address", self.replication.local_address == replication.local_address),
            ];
            for (key, _) in alone.into_iter().filter(|(key, is_default)| !is_default && is_set(key)) {
                let what = "belongs to clusters, and cluster.voters names no node";
                found.push(Conflict::new(&[key, "cluster.voters"], what, "Name the nodes in cluster.voters."));
            }
            return;
        }
        if tls.optional && tls.files().is_none() {
            let what = "is true, and there are no certificates";
            found.push(Conflict::new(&["cluster.tls.optional"], what, "Set cluster.tls.cert, key and ca, too."));
        }
        let are_nodes_certified = tls.files().is_some() && !tls.optional;
        if self.authorization.enabled && tls.files().is_some() && tls.optional {
            found.push(Conflict::new(
                &["authorization.enabled", "cluster.tls.optional"],
                "is true, but nodes need no certificates yet: anyone could pose as a node and do everything",
                "First remove cluster.tls.optional from all nodes and restart them.",
            ));
        }
        if self.authorization.enabled && tls.files().is_none() {
            found.push(Conflict::new(
                &["authorization.enabled", "cluster.tls"],
                "is true, but nodes do not prove to each other who they are: anyone could pose as a node and do everything",
                "Set cluster.tls.cert, key and ca; `chronik cluster certs DIRECTORY` makes them for a try.",
            ));
        }
        if let Some((at, _)) = self.listeners_with_sections().into_iter().find(|(_, listener)| listener.sasl.is_on())
            && tls.files().is_none()
        {
            found.push(Conflict::new(
                &[&format!("{at}.sasl.mechanisms"), "cluster.tls"],
                "asks clients who they are, but nodes do not prove to each other who they are: anyone could pose as a node and act as \
                 any user",
                "Set cluster.tls.cert, key and ca; `chronik cluster certs DIRECTORY` makes them for a try.",
            ));
        }
        let mut nodes = BTreeSet::new();
        for voter in &self.cluster.voters.0 {
            if !nodes.insert(voter.node) {
                let what = format!("names node {} more than once", voter.node);
                found.push(Conflict::new(&["cluster.voters"], what, "Give each node an id of its own."));
            }
        }
        let planes = [
            ("raft", &self.raft.listen, self.raft.transport),
            ("replication", &self.replication.listen, self.replication.transport),
        ];
        for (plane, listen, transport) in planes {
            if transport == Transport::Quic && tls.files().is_none() {
                found.push(Conflict::new(
                    &[&format!("{plane}.transport"), "cluster.tls"],
                    "is \"quic\", which is always encrypted, and there are no certificates",
                    "Set cluster.tls.cert, key and ca; `chronik cluster certs DIRECTORY` makes them for a try.",
                ));
            }
            let (advertised, is_known) = match plane {
                // Other nodes know a voter's address from cluster.voters.
                "raft" => (&self.raft.advertise, self.cluster.voters.0.iter().any(|voter| voter.node == self.node.id)),
                _ => (&self.replication.advertise, false),
            };
            let key = format!("{plane}.advertise");
            match advertised {
                None if listen.is_wildcard() && !is_known => found.push(Conflict::new(
                    &[&key, &format!("{plane}.listen")],
                    format!(
                        "is missing, and {plane}.listen is {listen}: other nodes cannot connect to \"every address\""
                    ),
                    "Write the name or address at which other nodes reach this one, like \"node-1.example\".",
                )),
                Some(advertised) if address::is_wildcard(&advertised.host) => found.push(Conflict::new(
                    &[&key],
                    format!("is {advertised}, which means \"every address\" and which no node can connect to"),
                    "Write the name or address at which other nodes reach this one, like \"node-1.example\".",
                )),
                _ => {}
            }
            if !listen.is_loopback() && !are_nodes_certified && !self.cluster.unsafe_plaintext_beyond_loopback {
                let why = if tls.optional { "certificates are optional" } else { "there are no certificates" };
                found.push(Conflict::new(
                    &[&format!("{plane}.listen"), "cluster.tls"],
                    format!("is {listen}, where anyone could pose as a node: {why}"),
                    "Set cluster.tls.cert, key and ca (`chronik cluster certs DIRECTORY` makes them for a try), or listen on loopback.",
                ));
            }
        }
        self.local_address_conflicts(found);
        if self.cluster.heartbeat_ms.0 * 3 > self.cluster.session_timeout_ms.0 {
            found.push(Conflict::new(
                &["cluster.heartbeat_ms", "cluster.session_timeout_ms"],
                "is more than a third of cluster.session_timeout_ms: a lost one or two would fence a healthy broker",
                "Lower it, or raise the time-out.",
            ));
        }
        if self.raft.heartbeat_ms.0 * 5 > self.raft.election_timeout_ms.0 {
            found.push(Conflict::new(
                &["raft.heartbeat_ms", "raft.election_timeout_ms"],
                "is more than a fifth of raft.election_timeout_ms: a short delay would elect another leader",
                "Lower it, or raise the time-out.",
            ));
        }
    }

    fn limit_conflicts(&self, found: &mut Vec<Conflict>) {
        let (limits, groups) = (&self.limits, &self.groups);
        let request = ("limits.request_bytes", limits.request_bytes.0);
        let memory = ("limits.memory_bytes", limits.memory_bytes.0);
        let batch = ("topics.max_message_bytes", self.topics.max_message_bytes.0);
        let fetch = ("limits.fetch_bytes", limits.fetch_bytes.0);
        let shortest = ("groups.min_session_timeout_ms", groups.min_session_timeout_ms.0);
        let longest = ("groups.max_session_timeout_ms", groups.max_session_timeout_ms.0);
        for ((key, value), (bound_key, bound), why) in [
            (request, memory, "the largest request could never be read"),
            (batch, request, "the largest batch could never be sent"),
            (fetch, memory, "the largest answer could never be sent"),
            (shortest, longest, "no session time-out would be right"),
        ] {
            if value > bound {
                let what = format!("is more than {bound_key}: {why}");
                let suggestion = format!("Lower it to that, or raise {bound_key}.");
                found.push(Conflict::new(&[key, bound_key], what, suggestion));
            }
        }
        groups.consumer.times().conflicts("consumer", found);
        groups.share.conflicts(found);
        groups.streams.conflicts(found);
    }
}

fn check_tls(at: &str, tls: &ServerTls, found: &mut Vec<Conflict>) {
    if *tls == ServerTls::default() {
        return;
    }
    let mut missing = |key: String, suggestion: &str| found.push(Conflict::missing(&key, suggestion));
    for (key, _) in [("cert", &tls.cert), ("key", &tls.key)].iter().filter(|(_, file)| file.is_none()) {
        missing(format!("{at}.{key}"), "TLS for clients takes cert and key together.");
    }
    for (index, further) in tls.certificates.iter().enumerate() {
        for (key, file) in [("cert", &further.cert), ("key", &further.key)] {
            if file.is_none() {
                missing(format!("{at}.certificates[{index}].{key}"), "Each certificate takes cert and key together.");
            }
        }
    }
    if tls.client_auth != ClientAuth::None {
        if tls.ca.is_none() && tls.client_certificates.is_none() {
            let suggestion = "Name the authorities of clients' certificates, or list them in client_certificates.";
            missing(format!("{at}.ca"), suggestion);
        }
        return;
    }
    for (key, file) in [("ca", &tls.ca), ("client_certificates", &tls.client_certificates)] {
        if file.is_some() {
            let unused = format!("{at}.{key}");
            found.push(Conflict::new(
                &[&format!("{at}.client_auth"), &unused],
                format!("is \"none\", so nothing uses {unused}"),
                format!("Write client_auth = \"required\" or \"requested\", or leave out {key}."),
            ));
        }
    }
}

fn check_sasl(at: &str, listener: &Listener, found: &mut Vec<Conflict>) {
    let sasl = &listener.sasl;
    if !sasl.is_on() {
        if *sasl != Sasl::default() {
            let what = "is missing, so nothing uses the other keys";
            let suggestion = "Write for example mechanisms = [\"SCRAM-SHA-512\"].";
            found.push(Conflict::new(&[&format!("{at}.mechanisms"), at], what, suggestion));
        }
        return;
    }
    let is_protected = listener.tls.is_on() || listener.listen.is_loopback() || sasl.unsafe_plain_without_tls;
    if sasl.has(SaslMechanism::Plain) && !is_protected {
        found.push(Conflict::new(
            &[&format!("{at}.mechanisms")],
            format!("has \"PLAIN\", and clients at {} would send their passwords without encryption", listener.listen),
            "Give the listener a certificate (tls), or write \"SCRAM-SHA-512\", which does not send the same passwords.",
        ));
    }
    let bearer = &sasl.oauthbearer;
    if !sasl.has(SaslMechanism::OAuthBearer) {
        if *bearer != OAuthBearer::default() {
            let what = "is for \"OAUTHBEARER\", which is not among the mechanisms";
            let keys = [&*format!("{at}.oauthbearer"), &*format!("{at}.mechanisms")];
            found.push(Conflict::new(&keys, what, "Add it, or leave out this section."));
        }
        return;
    }
    let missing = [
        ("jwks", bearer.jwks.is_none(), "Name the file or URL of the provider's public keys."),
        ("issuer", bearer.issuer.is_none(), "Name the provider as its tokens do, in the claim iss."),
        (
            "audience",
            bearer.audience.0.is_empty() && bearer.scope.0.is_empty(),
            "Say what tokens for this cluster have in common, or set scope. Else those for other services would be valid here.",
        ),
    ];
    for (key, _, suggestion) in missing.into_iter().filter(|(_, is_missing, _)| *is_missing) {
        found.push(Conflict::missing(&format!("{at}.oauthbearer.{key}"), suggestion));
    }
    if bearer.jwks.as_deref().is_some_and(|jwks| chronik_core::text::check_not_pem(jwks).is_err()) {
        found.push(Conflict::new(
            &[&format!("{at}.oauthbearer.jwks")],
            "is the content of a PEM file, but a URL or a path is needed",
            "Name the provider's JSON Web Key Set.",
        ));
    }
    let proxy = format!("{at}.oauthbearer.jwks_proxy");
    found.extend(super::remote::proxy_conflict(&proxy, bearer.jwks_proxy.as_deref()));
    if bearer.jwks_proxy.is_some() && bearer.jwks.as_ref().is_some_and(|jwks| !jwks.starts_with("https://")) {
        found.push(Conflict::new(&[&proxy], "has no effect, since jwks is no https:// URL", "Remove it."));
    }
    if bearer.jwks.as_ref().is_some_and(|jwks| jwks.starts_with("http://")) {
        found.push(Conflict::new(
            &[&format!("{at}.oauthbearer.jwks")],
            "is not encrypted, so anyone on the way could replace the keys and sign tokens",
            "Write an https:// URL, or the path of a file.",
        ));
    }
}

/// Checks the directives of `log.level`. A single word must be a level: the parser would take a misspelt level for a
/// module name and disable all other log lines.
fn level_mistakes(directives: &str) -> Vec<String> {
    let lone = |directive: &&str| !directive.contains(['=', '[']);
    let levels = ["off", "error", "warn", "info", "debug", "trace"];
    let words = directives.split(',').map(str::trim).filter(lone);
    let unknown = words.filter(|word| !levels.iter().any(|level| level.eq_ignore_ascii_case(word)));
    let unknown = unknown.map(|word| format!("names {word:?}, which is none of {}", levels.join(", ")));
    let mut mistakes: Vec<String> = unknown.collect();
    if mistakes.is_empty() {
        let parsed = tracing_subscriber::EnvFilter::builder().parse(directives);
        mistakes.extend(parsed.err().map(|why| format!("is no list of directives: {why}")));
    }
    mistakes
}
