//! Checks the brokers of the source, their logins, and the groups, ACLs and quotas.

use super::report::{Broker, Level, Report};
use crate::acl;
use crate::mirror::groups::read;
use crate::mirror::source::api_versions;
use crate::mirror::topics::ByName;
use crate::mirror::{quotas, settings};
use chronik_admin::configs::{Described, Owner};
use chronik_admin::user;
use chronik_client::{Client, ClientError, To};
use chronik_core::metadata::client_quotas::QuotaKey;
use chronik_core::metadata::features::OPERATIONS;
use chronik_core::metadata::group_config;
use chronik_core::metadata::records::METADATA_VERSION;
use chronik_core::metadata::topic_config::split_list;
use chronik_proto_kafka::Request;
use chronik_proto_kafka::api::api_versions::ApiVersionsResponse;
use chronik_proto_kafka::api::metadata::{MetadataRequest, MetadataResponseBroker};
use std::collections::BTreeSet;

/// The highest `metadata.version` that each release of Kafka supports. Brokers do not name their release.
const RELEASES: [(i16, &str); 12] = [
    (7, "3.3"),
    (8, "3.4"),
    (11, "3.5"),
    (14, "3.6"),
    (19, "3.7"),
    (20, "3.8"),
    (21, "3.9"),
    (25, "4.0"),
    (27, "4.1"),
    (29, "4.2"),
    (30, "4.3"),
    (33, "4.4"),
];

/// The versions of Metadata with leader epochs (Kafka 2.1), and with topic ids (Kafka 2.8).
const EPOCHS_SINCE: i16 = 7;
const TOPIC_IDS_SINCE: i16 = 10;

/// The configurations that name Java classes, each with the classes that chronik has itself. The authorizer has rules of
/// its own.
const CLASSES: [(&str, &[&str]); 4] = [
    ("principal.builder.class", &["DefaultKafkaPrincipalBuilder"]),
    ("client.quota.callback.class", &[]),
    ("create.topic.policy.class.name", &[]),
    ("alter.config.policy.class.name", &[]),
];

fn release(versions: &ApiVersionsResponse) -> String {
    let supported =
        |name: &str| versions.supported_features.iter().find(|it| *it.name == *name).map(|it| it.max_version);
    match supported(METADATA_VERSION).map(|level| RELEASES.iter().find(|(highest, _)| level <= *highest)) {
        _ if supported(OPERATIONS).is_some() => "chronik".into(),
        Some(Some((_, release))) => format!("Kafka {release}"),
        Some(None) => "Kafka after 4.4".into(),
        None => "Kafka with ZooKeeper, or a compatible product".into(),
    }
}

/// Connects to each broker at the address that it advertises.
pub fn reach(client: &mut Client, brokers: &[MetadataResponseBroker], report: &mut Report) {
    let metadata = MetadataRequest { topics: Some(Vec::new()), allow_auto_topic_creation: false, ..Default::default() };
    for MetadataResponseBroker { node_id: node, host, port, .. } in brokers {
        let (to, address, name) = (To::Node(*node), format!("{host}:{port}"), format!("broker {node}"));
        let answers = client.ask(to, &metadata).and_then(|it| Ok((it.cluster_id, api_versions(client, to)?)));
        let found = match answers {
            Ok((id, versions)) if id.as_deref().unwrap_or_default() == report.cluster_id => Ok(versions),
            Ok(_) => Err(format!("it advertises {address}, where another cluster answers")),
            Err(ClientError::UnreachableNode { why, .. }) => {
                Err(format!("it advertises {address}, which does not answer: {why}"))
            }
            Err(why) => Err(why.to_string()),
        };
        match found.as_ref().map(|it| it.api_keys.iter().find(|api| api.api_key == MetadataRequest::KEY)) {
            Ok(Some(api)) if api.max_version >= TOPIC_IDS_SINCE => {}
            Ok(Some(api)) if api.max_version >= EPOCHS_SINCE => {
                report.add(
                    Level::Note,
                    "Kafka before 2.8 has no topic ids: do not delete a topic that is being copied",
                    &name,
                );
            }
            Ok(_) => report.add(Level::Problem, "a mirror needs the leader epochs of Kafka 2.1 or later", &name),
            Err(why) => report.add(Level::Problem, &format!("{why}. The copier must reach every broker"), &name),
        }
        report.brokers.push(Broker { node: *node, address, release: found.ok().as_ref().map(release) });
    }
}

/// Looks for logins and Java classes that do not move with the topics.
pub fn settings(client: &mut Client, report: &mut Report) {
    for node in Vec::from_iter(report.brokers.iter().map(|broker| broker.node)) {
        let configs = client.retry_anywhere(|client| Owner::Broker(node).describe(client, To::Node(node), &[]));
        let what = "the configurations of the brokers, and so their logins and plug-ins";
        let Some(configs) = report.seen(what, "", configs.as_ref()) else { continue };
        notes_on(configs).iter().for_each(|note| report.add(Level::Note, note, ""));
    }
}

fn notes_on(configs: &[Described]) -> Vec<String> {
    let value = |name: &str| configs.iter().find(|it| it.name == name).and_then(|it| it.value.as_deref());
    let list = |name: &str| value(name).map(split_list);
    let mut notes = settings::wider_limits(configs, &[]);
    let foreign = |name: &str, class: &str| {
        format!("{name} is {class}. chronik loads no Java classes, so what this one decides does not move")
    };
    match value("authorizer.class.name").unwrap_or_default() {
        class if crate::mirror::survey::has_roles(class) => {
            notes.push(format!(
                "authorizer.class.name is {class}. Its ACLs are copied, but not the rights of its roles"
            ));
        }
        class if class.is_empty() || chronik_config::applies_acls(class) => {}
        class => notes.push(foreign("authorizer.class.name", class)),
    }
    for (name, known) in CLASSES {
        let is_foreign =
            |class: &&str| !class.is_empty() && !known.contains(&class.rsplit('.').next().unwrap_or_default());
        notes.extend(value(name).filter(is_foreign).map(|class| foreign(name, class)));
    }
    // The default of the mechanisms is GSSAPI, also without a listener that uses SASL.
    let (protocols, mut mechanisms) = (list("listener.security.protocol.map").unwrap_or_default(), BTreeSet::new());
    for listener in list("listeners").iter().flatten().filter_map(|address| Some(address.split_once("://")?.0)) {
        let mapped =
            protocols.iter().filter_map(|pair| pair.split_once(':')).find(|it| it.0.eq_ignore_ascii_case(listener));
        if mapped.map_or(listener, |it| it.1).to_ascii_uppercase().starts_with("SASL") {
            let prefix = format!("listener.name.{}", listener.to_ascii_lowercase());
            let of_listener = |name: &str| value(&format!("{prefix}.{name}")).or_else(|| value(name));
            let offered = of_listener("sasl.enabled.mechanisms").map(split_list).unwrap_or_default();
            if offered.iter().any(|mechanism| mechanism == "GSSAPI") {
                let rules = of_listener("sasl.kerberos.principal.to.local.rules").unwrap_or("DEFAULT");
                notes.push(format!(
                    "the listener {listener} offers Kerberos. For its clients, set kafka.sasl.gssapi.keytab, and set \
                     kafka.sasl.gssapi.principal_to_local_rules to {rules}, or users get other names"
                ));
                let service = of_listener("sasl.kerberos.service.name").filter(|name| *name != "kafka");
                notes.extend(service.map(|name| {
                    format!("set kafka.sasl.gssapi.service to {name}, which clients of {listener} ask for")
                }));
            }
            mechanisms.extend(offered);
        }
    }
    let note = |mechanism: String| match &*mechanism {
        "GSSAPI" => None,
        "PLAIN" => Some(
            "a listener offers PLAIN, whose users Kafka does not list. Create them with `chronik user create`".into(),
        ),
        "OAUTHBEARER" => Some("a listener offers OAUTHBEARER. Configure the same issuer in kafka.sasl".into()),
        scram if scram.starts_with("SCRAM-") => None,
        other => Some(format!("a listener offers {other}, which chronik lacks")),
    };
    notes.extend(mechanisms.into_iter().filter_map(note));
    let rules = value("ssl.principal.mapping.rules").filter(|rules| *rules != "DEFAULT");
    notes.extend(rules.map(|rules| {
        format!("set kafka.tls.principal_mapping_rules to {rules}, or users with certificates get other names")
    }));
    notes
}

/// Counts the groups of the topics, and checks their configurations.
pub fn groups(client: &mut Client, topics: &ByName, report: &mut Report) {
    let all = read::with_offsets(client, &|_| true, &[]);
    let Some(all) = report.seen("the groups", "", all.as_ref()) else { return };
    let mut names = Vec::new();
    for group in all {
        report.seen("the offsets of these groups", &group.name, group.offsets.as_ref());
        if group.topics().into_iter().any(|topic| topics.contains_key(topic)) {
            names.push(&*group.name);
            if group.may_have_members {
                report.add(Level::Note, "these groups have members, which must stop before the switch", &group.name);
            }
            if group.kind == "share" {
                let text = "share groups get again the records that they have finished above their start offsets";
                report.add(Level::Note, text, &group.name);
            }
        }
    }
    report.groups = Some(names.len());
    let (what, configs) = ("the configurations of groups", settings::describe_groups(client, &names));
    for (name, configs) in names.iter().zip(report.seen(what, "", configs.as_ref()).into_iter().flatten()) {
        let own = report.seen(what, name, configs.as_ref()).map(|configs| settings::own_values(configs));
        for config in own.unwrap_or_default().into_keys().filter(|config| group_config::definition(config).is_none()) {
            let text = format!("chronik has no group configuration {config}{}", group_config::advice(config));
            report.add(Level::Note, &text, name);
        }
    }
}

/// Counts ACLs and quotas, and names the users.
pub fn security(client: &mut Client, report: &mut Report) {
    let rules = client.retry_anywhere(|client| acl::all_rules(client, To::Any));
    if let Some(rules) = report.seen("the ACLs, which are then not copied", "", rules.as_ref()) {
        let rules = rules.as_deref().unwrap_or_default();
        rules.iter().filter_map(|rule| rule.as_ref().err()).for_each(|why| report.add(Level::Note, why, ""));
        report.acls = Some(rules.iter().flatten().count());
        if !rules.is_empty() {
            report.add(
                Level::Note,
                "the source has ACLs. The cluster that gets the copy needs authorization.enabled, or the copier needs --skip acls",
                "",
            );
        }
    }
    let quotas = quotas::all(client);
    if let Some(quotas) = report.seen("the quotas, which are then not copied", "", quotas.as_ref()) {
        let unknown = quotas.keys().map(|(_, key)| key).filter(|key| QuotaKey::by_name(key).is_none());
        unknown.for_each(|key| report.add(Level::Note, "chronik has no such quota", key));
        report.quotas = Some(std::collections::BTreeSet::from_iter(quotas.keys().map(|(entity, _)| entity)).len());
    }
    let users = client.retry_anywhere(|client| user::described(client, None));
    for found in report.seen("the users with passwords", "", users.as_ref()).into_iter().flatten() {
        let text = "create these users with `chronik user create`: the source does not give out their passwords";
        report.add(Level::Note, text, &found.user);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn notes(configs: &[(&str, &str)]) -> Vec<String> {
        let described = |(name, value): &(&str, &str)| Described {
            name: (*name).into(),
            value: Some((*value).into()),
            ..Default::default()
        };
        notes_on(&Vec::from_iter(configs.iter().map(described)))
    }

    #[test]
    fn kerberos_is_named_only_if_a_listener_offers_it() {
        let default = ("sasl.enabled.mechanisms", "GSSAPI");
        let map = ("listener.security.protocol.map", "INNER:PLAINTEXT,OUTER:SASL_SSL");
        let (inner, both) = (("listeners", "INNER://:1"), ("listeners", "INNER://:1, OUTER://:2"));
        assert_eq!(notes(&[default, map, inner]), [""; 0]);
        assert_eq!(
            notes(&[default, map, both, ("listener.name.outer.sasl.enabled.mechanisms", "SCRAM-SHA-512")]),
            [""; 0]
        );
        for configs in [&[default, map, both][..], &[default, ("listeners", "SASL_PLAINTEXT://:1")]] {
            assert!(matches!(&notes(configs)[..], [note] if note.contains("Kerberos")), "{configs:?}");
        }
    }

    #[test]
    fn the_rules_and_the_service_of_a_listener_with_kerberos_are_printed() {
        let mut configs = vec![
            ("sasl.enabled.mechanisms", "GSSAPI"),
            ("listeners", "SASL_SSL://:1"),
            ("sasl.kerberos.principal.to.local.rules", "RULE:[1:$1]/L,DEFAULT"),
        ];
        let found = notes(&configs);
        assert!(matches!(&found[..], [note] if note.contains("rules to RULE:[1:$1]/L,DEFAULT, or")), "{found:?}");
        configs.push(("listener.name.sasl_ssl.sasl.kerberos.principal.to.local.rules", "RULE:[2:$1]"));
        configs.push(("sasl.kerberos.service.name", "broker"));
        let found = notes(&configs);
        assert!(found.iter().all(|note| note.contains("SASL_SSL")), "{found:?}");
        assert!(found[0].contains("rules to RULE:[2:$1], or") && found[1].contains("service to broker"), "{found:?}");
    }

    #[test]
    fn only_foreign_classes_are_named() {
        let standard = ("authorizer.class.name", "org.apache.kafka.metadata.authorizer.StandardAuthorizer");
        assert_eq!(notes(&[standard, ("create.topic.policy.class.name", "")]), [""; 0]);
        assert_eq!(notes(&[("authorizer.class.name", "kafka.security.auth.SimpleAclAuthorizer")]), [""; 0]);
        let found = notes(&[("authorizer.class.name", "io.confluent.ConfluentServerAuthorizer")]);
        assert!(matches!(&found[..], [note] if note.contains("Its ACLs are copied")), "{found:?}");
        let found = notes(&[("authorizer.class.name", "com.example.OpaAuthorizer")]);
        assert!(matches!(&found[..], [note] if note.contains("com.example.OpaAuthorizer")), "{found:?}");
    }
}
