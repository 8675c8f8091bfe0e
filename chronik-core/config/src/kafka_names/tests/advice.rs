//! Tests of the advice: for each of Kafka's settings with each form of prefix, and for whole files.

use super::{NAMES, OLDER_NAMES};
use crate::kafka_names::{Neighbours, find};
use crate::{Problem, Sources, load_text};

const KERBEROS: &str = r#"com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true storeKey=true keyTab="/etc/keys/kafka.keytab" principal="kafka/b1.example.test@EXAMPLE.TEST";"#;
const PLAIN: &str = r#"org.apache.kafka.common.security.plain.PlainLoginModule required username="admin" password="xyzzy" user_admin="xyzzy" user_alice="xyzzy";"#;

fn problems(text: &str) -> Vec<Problem> {
    load_text("file", text, &Sources::default()).expect_err("it is no configuration").problems
}

/// The advice for the last line of a file.
#[track_caller]
fn advice(text: &str) -> String {
    let origin = format!("file:{}", text.lines().count());
    let problems = problems(text);
    let found = problems.iter().find(|problem| problem.origin == origin);
    found
        .and_then(|problem| problem.suggestion.clone())
        .unwrap_or_else(|| panic!("no advice for {text}: {problems:#?}"))
}

fn settings() -> impl Iterator<Item = &'static str> {
    NAMES.split_whitespace().chain(OLDER_NAMES.split_whitespace()).filter(|name| !name.starts_with("listener.name."))
}

#[test]
fn each_setting_has_the_same_equivalent_with_each_prefix() {
    let prefixes = [
        ("outside", ""),
        ("outside", "plain."),
        ("ssl", ""),
        ("controller", ""),
        ("sasl_ssl", ""),
        ("sasl_ssl", "gssapi."),
        ("sasl_ssl", "oauthbearer."),
        ("sasl_plaintext", "scram-sha-256."),
        ("client_sasl_ssl", "scram-sha-512."),
        ("eu.west-1", ""),
    ];
    for setting in settings() {
        let alone = find(setting).expect(setting);
        for (listener, mechanism) in prefixes {
            let key = format!("listener.name.{listener}.{mechanism}{setting}");
            let found = find(&key).expect(&key);
            assert_eq!((found.name.as_str(), found.equivalent), (setting, alone.equivalent), "{key}");
            assert_eq!(found.prefix.listener.as_deref(), Some(listener), "{key}");
            assert_eq!(found.prefix.mechanism.as_deref(), mechanism.strip_suffix('.'), "{key}");
        }
        let variable =
            format!("LISTENER_NAME_SASL_SSL_SCRAM_SHA_512_{}", setting.to_ascii_uppercase().replace('.', "_"));
        for key in [variable, format!("listener.name.SASL_SSL.{setting}"), format!("plain.{setting}")] {
            let found = find(&key).expect(&key);
            assert_eq!((found.name.as_str(), found.equivalent), (setting, alone.equivalent), "{key}");
        }
    }
}

#[test]
fn the_advice_begins_alike_with_each_prefix() {
    for setting in settings() {
        let said =
            |prefix: &str| find(&format!("{prefix}{setting}")).expect(setting).advice("", &Neighbours::default());
        let alone = said("");
        let first_sentence = alone.split(". ").next().expect("a text").trim_end_matches('.');
        for prefix in ["listener.name.sasl_ssl.", "listener.name.outside.oauthbearer."] {
            let with_prefix = said(prefix);
            assert!(with_prefix.starts_with(first_sentence), "{prefix}: {with_prefix} / {alone}");
            assert_eq!(with_prefix.contains("not supported"), alone.contains("not supported"), "{with_prefix}");
        }
    }
}

#[test]
fn values_are_converted_to_toml_that_their_keys_accept() {
    for (line, key, toml) in [
        ("broker.rack=1", "node.rack", r#""1""#),
        ("auto.create.topics.enable = FALSE ", "topics.auto_create", "false"),
        ("log.segment.bytes=1073741824", "topics.segment_bytes", "1073741824"),
        ("log.retention.minutes=-5", "topics.retention_ms", "-1"),
        ("log.cleanup.policy=delete, compact", "topics.cleanup_policy", r#""compact,delete""#),
        ("log.flush.interval.messages=1", "topics.durability", r#""fsync""#),
        ("auto.leader.rebalance.enable=false", "cluster.rebalance", r#""off""#),
        ("controller.quorum.voters=1@a:9093,2@b:9093", "cluster.voters", r#"["1@a:9093", "2@b:9093"]"#),
        ("authorizer.class.name=kafka.security.authorizer.AclAuthorizer", "authorization.enabled", "true"),
        ("super.users=User:CN=a,O=b;User:c", "authorization.super_users", r#"["User:CN=a,O=b", "User:c"]"#),
        ("sasl.enabled.mechanisms=GSSAPI, PLAIN", "kafka.sasl.mechanisms", r#"["GSSAPI", "PLAIN"]"#),
        ("sasl.oauthbearer.clock.skew.seconds=45", "kafka.sasl.oauthbearer.clock_skew_ms", r#""45s""#),
        ("sasl.oauthbearer.expected.audience=a,b", "kafka.sasl.oauthbearer.audience", r#"["a", "b"]"#),
        ("sasl.oauthbearer.jwks.endpoint.url=file:/etc/jwks", "kafka.sasl.oauthbearer.jwks", r#""/etc/jwks""#),
        ("ssl.enabled.protocols=TLSv1.3", "kafka.tls.min_version", r#""1.3""#),
        ("ssl.enabled.protocols=TLSv1.3,TLSv1.2", "kafka.tls.min_version", r#""1.2""#),
        ("ssl.truststore.type=PEM\nssl.truststore.location=/ca.pem", "kafka.tls.ca", r#""/ca.pem""#),
        (
            r"ssl.principal.mapping.rules=RULE:^CN=(\\w+),.*$/$1/L",
            "kafka.tls.principal_mapping_rules",
            r"'RULE:^CN=(\w+),.*$/$1/L'",
        ),
        (
            r"sasl.kerberos.principal.to.local.rules=RULE:[1:$1@$0](.*@CORP\\.COM)s/@.*//,DEFAULT",
            "kafka.sasl.gssapi.principal_to_local_rules",
            r#"['RULE:[1:$1@$0](.*@CORP\.COM)s/@.*//', "DEFAULT"]"#,
        ),
    ] {
        let said = advice(&format!("zookeeper.connect=z:2181\n{line}"));
        assert!(said.ends_with(&format!(" is {key} here: write {toml}.")), "{line}: {said}");
        // Other keys may be missing.
        let refused = load_text("file", &format!("{key} = {toml}"), &Sources::default()).err();
        let mut problems = refused.into_iter().flat_map(|error| error.problems);
        assert!(!problems.any(|it| it.key.is_empty() || it.what.starts_with("must be")), "{key} = {toml}");
    }
}

#[test]
fn no_value_is_suggested_that_would_be_wrong() {
    for (line, end) in [
        ("num.io.threads=8", "is node.worker_threads here."),
        ("broker.id=-1", "is node.id here."),
        ("advertised.listeners=PLAINTEXT://:9092", "is kafka.advertise here."),
        ("ssl.truststore.location=/ca.jks", "writes the content of a store as PEM."),
        ("ssl.protocol=TLSv1.3", "names the oldest version."),
        ("max.connections=2147483647", "which must be at most 1000000, not 2147483647."),
        ("sasl.enabled.mechanisms=AWS_MSK_IAM", "is none of them."),
        ("broker.rack=${env:RACK}", "write the value that Kafka's config provider looks up."),
    ] {
        let said = advice(line);
        assert!(said.ends_with(end), "{line}: {said}");
    }
}

#[test]
fn no_password_or_key_is_printed() {
    let secret = settings().filter(|name| {
        ["password", "passphrase", "secret", "secret.key", "keystore.key", "chain", "certificates", "jaas.config"]
            .iter()
            .any(|end| name.ends_with(end))
    });
    let mut file = String::new();
    for setting in secret {
        file.push_str(&format!("{setting}=xyzzy\nlistener.name.sasl_ssl.{setting}=xyzzy\n"));
    }
    file.push_str(&format!("listener.name.a.plain.sasl.jaas.config={PLAIN}\n"));
    file.push_str("listener.name.a.gssapi.sasl.jaas.config=a.Krb5LoginModule required keyTab=\"/k password='xyzzy';\n");
    file.push_str("listener.name.a.ssl.keystore.key=-----BEGIN PRIVATE KEY-----\nxyzzy\nxyzzy+/xyzzy==\n");
    file.push_str("sasl.oauthbearer.jwks.endpoint.url=https://user:xyzzy@provider.test/keys\n");
    file.push_str("broker.rack=a\\\nssl.key.password=xyzzy\n");
    let said = format!("{:#?}", problems(&file));
    assert!(said.contains("is kafka.tls.key here") && said.contains("is no setting"), "{said}");
    assert!(!said.contains("xyzzy"), "{said}");
}

#[test]
fn no_line_of_a_key_is_printed_whichever_backslashes_are_missing() {
    for body in [["xyzzyA", "xyzzyB"], ["xyzzy+A/", "/xyzzy=="], ["xyzzyA", "xyzzy="]] {
        let with_end = ["ssl.keystore.key=-----BEGIN PRIVATE KEY-----", body[0], body[1], "-----END PRIVATE KEY-----"];
        for (lines, end) in [&with_end[..], &with_end[..3]]
            .into_iter()
            .flat_map(|lines| ["\\\n", " \\\n", "\\n\\\n", "\\\r\n", "\\ \n"].map(|end| (lines, end)))
        {
            for missing in 0..1_usize << lines.len() {
                let mut file = "log.dirs=/a\n".to_owned();
                for (index, line) in lines.iter().enumerate() {
                    file.push_str(line);
                    file.push_str(if (missing >> index) & 1 == 1 { "\n" } else { end });
                }
                file.push_str("num.partitions=3\n");
                let said = format!("{:#?}", problems(&file));
                assert!(said.contains("is kafka.tls.key here") && !said.contains("xyzzy"), "{file}{said}");
                // With this line it is no properties file, and is reported as broken TOML.
                let said = format!("{:#?}", problems(&format!("{file}[kafka]\n")));
                assert!(said.contains("is not TOML") && !said.contains("xyzzy"), "{file}{said}");
            }
        }
    }
}

#[test]
fn a_line_that_only_the_listener_of_controllers_uses_is_not_said_to_be_ignored() {
    let map = "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,OUT:SSL,CONTROLLER:SSL\ncontroller.listener.names=CONTROLLER";
    let applied = "Kafka applies this line only to controller, a listener of controllers, so do not copy it.";
    let ignored = "Kafka ignores this line";
    let both = "listeners=PLAINTEXT://:1,CONTROLLER://:2";
    let store = "ssl.keystore.location=/a.jks";
    let client_auth = "ssl.client.auth=required";
    for (others, line, wanted) in [
        (both, store, applied),
        (both, client_auth, applied),
        (both, "sasl.enabled.mechanisms=PLAIN", ignored),
        (&format!("{both}\nlistener.name.controller.{store}"), store, ignored),
        (&format!("listeners=OUT://:1,CONTROLLER://:2\nlistener.name.out.{store}"), store, applied),
        ("listeners=CONTROLLER://:2", store, applied),
        ("listeners=PLAINTEXT://:1", store, applied),
        ("listeners=PLAINTEXT://:1", client_auth, ignored),
    ] {
        let said = advice(&format!("{map}\n{others}\n{line}"));
        assert!(said.contains(wanted) && !said.contains("Set it only"), "{others} {line}: {said}");
    }
}

#[test]
fn client_auth_without_a_prefix_is_not_copied_to_listeners_with_sasl() {
    let only_sasl = advice("listeners=SASL_SSL://:9092\nssl.client.auth=required");
    assert!(only_sasl.contains("kafka.tls.client_auth here. Leave it out"), "{only_sasl}");
    assert!(only_sasl.ends_with("no listener for clients has TLS without SASL."), "{only_sasl}");
    let both = "listeners=A://:1,B://:2,C://:3\nlistener.security.protocol.map=A:SASL_SSL,B:SSL,C:SSL\n\
                controller.listener.names=C\nssl.client.auth=required";
    assert!(advice(both).ends_with("in the table [[kafka.listeners]] of b."), "{}", advice(both));
    assert!(advice("ssl.client.auth=requested").contains("only for listeners without SASL"));
    assert_eq!(
        advice("listeners=SASL_SSL://:9092\nlistener.name.sasl_ssl.ssl.client.auth=required"),
        "Kafka's ssl.client.auth is kafka.tls.client_auth here: write \"required\"."
    );
}

#[test]
fn a_line_that_kafka_ignores_gets_its_key_and_the_reason() {
    let file = "listeners=IN://:1,OUT://:2\nlistener.security.protocol.map=IN:PLAINTEXT,OUT:SASL_SSL\nlog.retention.ms=5\n\
                listener.name.out.sasl.enabled.mechanisms=GSSAPI\n";
    for (line, key, why) in [
        ("listener.name.out.num.partitions=3", "topics.default_partitions", "it is no setting of a single listener"),
        ("listener.name.OUT.sasl.kerberos.service.name=a", "gssapi.service", "its prefix has capital letters"),
        (
            "listener.name.out.gssapi.sasl.kerberos.service.name=a",
            "gssapi.service",
            "it is no setting of the mechanism",
        ),
        ("listener.name.old.sasl.kerberos.service.name=a", "gssapi.service", "listeners has no old"),
        ("listener.name.in.sasl.enabled.mechanisms=PLAIN", "sasl.mechanisms", "the listener in has no SASL"),
        ("listener.name.out.plain.connections.max.reauth.ms=9", "session_lifetime_ms", "plain is not among"),
        ("sasl.enabled.mechanisms=PLAIN", "sasl.mechanisms", "each listener for clients that could use it has its own"),
        ("log.retention.hours=1", "topics.retention_ms", "log.retention.ms overrides it"),
        (&format!("sasl.jaas.config={KERBEROS}"), "gssapi.keytab", "it needs the prefix of a listener and a mechanism"),
    ] {
        let said = advice(&format!("{file}{line}"));
        assert!(said.contains(&format!("{key} here")), "{said}");
        assert!(said.contains(&format!("Kafka ignores this line: {why}")), "{said}");
    }
    for (line, end) in [
        (
            "sasl.kerberos.service.name=a",
            "write \"a\". Write it without `kafka.` in the table [[kafka.listeners]] of out.",
        ),
        ("listener.name.in.max.connections=9", "it is `connections` in its table [[kafka.listeners]]: write 9."),
        ("listener.name.controller.sasl.enabled.mechanisms=PLAIN", "with the certificates in [cluster.tls]."),
        ("listener.name.out.own.option=1", "no Java classes are loaded that read it."),
    ] {
        let said = advice(&format!("{file}{line}"));
        assert!(said.ends_with(end), "{said}");
    }
}

#[test]
fn listeners_are_read_with_their_protocols() {
    let file = "listener.security.protocol.map=IN:PLAINTEXT,OUT:SASL_SSL,RAFT:SSL\ncontroller.listener.names=RAFT\n";
    let said = advice(&format!("{file}listeners=IN://:1,OUT://[::1]:2,RAFT://:3"));
    assert!(said.ends_with("for each: in at \"0.0.0.0:1\", out at \"[::1]:2\" with tls and sasl."), "{said}");
    assert!(advice(&format!("{file}listeners=OUT://:2,RAFT://:3")).ends_with("logins need kafka.sasl."));
}

#[test]
fn the_advice_for_a_login_module_depends_on_its_class() {
    let keytab = "is kafka.sasl.gssapi.keytab here: write \"/etc/keys/kafka.keytab\".";
    for (module, wanted) in [
        (KERBEROS, keytab),
        (&KERBEROS.replace("=\"/etc", "=\"file:///etc"), keytab),
        (&KERBEROS.replace("\"kafka/", "\"broker/"), "Its service is kafka.sasl.gssapi.service: write \"broker\"."),
        (PLAIN, "Create these with `chronik user create`: \"admin\", \"alice\"."),
        ("org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required;", "kafka.sasl.oauthbearer"),
        ("org.example.LdapLoginModule required;", "is not supported"),
        ("${file:/secrets:jaas}", "For Kerberos, set kafka.sasl.gssapi.keytab"),
    ] {
        let said = advice(&format!("listener.name.sasl_ssl.gssapi.sasl.jaas.config={module}"));
        assert!(said.contains(wanted), "{said}");
    }
}

#[test]
fn a_jaas_file_is_recognized() {
    let file = format!(
        "// Brokers\nKafkaServer\n{{\n  {PLAIN}\n}};\noutside.KafkaServer {{ {KERBEROS} }};\nClient {{ {PLAIN} }};\n"
    );
    let said: Vec<String> = problems(&file).iter().map(ToString::to_string).collect();
    let [whole, plain, kerberos] = &said[..] else { panic!("{said:#?}") };
    assert!(whole.starts_with("file is a JAAS file"), "{whole}");
    assert!(plain.starts_with("KafkaServer ") && plain.contains("\"alice\"") && !plain.contains("xyzzy"), "{plain}");
    assert!(kerberos.ends_with("\"/etc/keys/kafka.keytab\". It applies only to the listener outside."), "{kerberos}");

    let of_client = problems(&format!("# Clients\nKafkaClient {{ {KERBEROS} }};"));
    assert!(of_client.len() == 1 && of_client[0].to_string().contains("no section KafkaServer"), "{of_client:#?}");
    assert!(problems("node { id = 1 }")[0].what.starts_with("is not TOML"));
}

#[test]
fn a_key_is_advised_only_for_listeners_that_accept_it() {
    let several = "listeners=A://:1,B://:2,C://:3\nlistener.security.protocol.map=A:SASL_SSL,B:SSL,C:SASL_SSL\n\
                   listener.name.c.sasl.enabled.mechanisms=OAUTHBEARER";
    let asking = format!("{several}\nssl.client.auth=required");
    let store = "ssl.truststore.location=/t.jks";
    let no_ca =
        "is kafka.tls.ca here. Leave it out, since it applies to no listener that asks clients for certificates.";
    let issuer = "sasl.oauthbearer.expected.issuer=me";
    let no_tokens = "here. Leave it out, since it applies to no listener with OAUTHBEARER.";
    let sasl = "listeners=SASL_SSL://:1";
    for (others, line, end) in [
        (several, store, no_ca),
        (&asking, store, "[[kafka.listeners]] of b."),
        (&asking, "listener.name.a.ssl.truststore.certificates=x", no_ca),
        (&format!("{asking}\nlistener.name.b.ssl.client.auth=none"), store, no_ca),
        (&format!("{asking}\nlistener.name.a.ssl.client.auth=requested"), store, "]] of a and of b."),
        (&format!("{sasl}\nssl.client.auth=required"), store, no_ca),
        ("listeners=SSL://:1\nssl.client.auth=required", store, "as PEM."),
        (several, issuer, "[[kafka.listeners]] of c."),
        (several, "sasl.kerberos.service.name=a", "[[kafka.listeners]] of a."),
        (sasl, issuer, no_tokens),
        (sasl, "sasl.oauthbearer.clock.skew.seconds=5", no_tokens),
        (&format!("{sasl}\nsasl.enabled.mechanisms=${{env:ALL}}"), issuer, "write \"me\"."),
    ] {
        let said = advice(&format!("{others}\n{line}"));
        assert!(said.ends_with(end), "{others} {line}: {said}");
    }
}

#[test]
fn the_advice_names_each_step() {
    let in_home = KERBEROS.replace("/etc/keys", "${kafka.home}");
    for (line, wanted) in [
        ("ssl.keystore.location=/k.jks", "`keytool -importkeystore -srckeystore STORE"),
        ("ssl.truststore.location=/t.jks", "`keytool -importkeystore -srckeystore STORE"),
        ("ssl.keystore.type=JKS", "`keytool -importkeystore`"),
        ("quota.producer.default=1000", "`chronik quota set client-id --produce BYTES`"),
        ("quota.consumer.default=1000", "`chronik quota set client-id --fetch BYTES`"),
        ("log.message.timestamp.difference.max.ms=5", "write 5. Give topics.message_timestamp_after_max_ms the same"),
        (&format!("sasl.jaas.config={in_home}"), "keytab here: write it with the value of Java's system property"),
    ] {
        let said = advice(&format!("zookeeper.connect=z:2181\n{line}"));
        assert!(said.contains(wanted), "{line}: {said}");
    }
}

#[test]
fn an_unknown_property_has_its_whole_name_unless_that_may_be_a_secret() {
    let file = "log.dirs=/a\npassword.encoder.secret=xyzzy\nnum.partition=3\nfirst.xyzzy\nsecond.xyzzyA==\n";
    let said: Vec<String> = problems(file).iter().map(ToString::to_string).collect();
    for (name, line) in [("password.encoder.secret", 2), ("num.partition", 3)] {
        let wanted = format!("{name} is no key of chronik's, and no known key of Kafka's (from file:{line})");
        assert!(said.contains(&wanted), "{said:#?}");
    }
    assert!(!said.concat().contains("xyzzy"), "{said:#?}");
    assert_eq!(problems("[nodes]\nid = \"1\"")[0].what, "is no section");
}
