//! Tests of loading configurations: values, precedence, and refused configurations.

use super::*;
use std::io::Write;

/// A temporary configuration file.
struct File(tempfile::NamedTempFile);

impl File {
    fn new(text: impl AsRef<[u8]>) -> Self {
        let mut file = tempfile::Builder::new().suffix(".toml").tempfile().expect("a temporary file");
        file.write_all(text.as_ref()).expect("written");
        Self(file)
    }

    fn name(&self) -> String {
        self.0.path().display().to_string()
    }
}

fn read(file: Option<&File>, environment: &[(&str, &str)], sets: &[&str]) -> Result<Loaded, ConfigError> {
    load(&Sources {
        file: file.map(|file| file.0.path().to_owned()),
        environment: environment.iter().map(|(name, value)| (name.to_string(), value.to_string())).collect(),
        sets: sets.iter().map(|set| set.to_string()).collect(),
        ..Sources::default()
    })
}

fn refused(file: &str, sets: &[&str]) -> Vec<Problem> {
    let file = File::new(file);
    let mut problems = read(Some(&file), &[], sets).expect_err("it is wrong").problems;
    for problem in &mut problems {
        problem.origin = problem.origin.replace(&file.name(), "FILE");
    }
    problems
}

fn accepted(file: &str, sets: &[&str]) -> Config {
    read(Some(&File::new(file)), &[], sets).expect("it is right").config
}

/// The keys for which a file is refused.
fn keys(file: &str) -> Vec<String> {
    refused(file, &[]).into_iter().map(|problem| problem.key).collect()
}

/// The first problem with this key.
fn problem_of(file: &str, sets: &[&str], key: &str) -> Problem {
    let problems = refused(file, sets);
    problems.iter().find(|problem| problem.key == key).unwrap_or_else(|| panic!("{key} in {problems:#?}")).clone()
}

fn origin(loaded: &Loaded, key: &str) -> String {
    loaded.entries().into_iter().find(|entry| entry.key == key).expect(key).origin
}

#[test]
fn a_private_key_in_place_of_a_path_is_refused_and_not_shown() {
    let pem = "-----BEGIN PRIVATE KEY-----\nxyzzy\n-----END PRIVATE KEY-----";
    let paths = ["kafka.tls.key", "cluster.tls.key", "node.data_dir", "storage.disks", "kafka.sasl.oauthbearer.jwks"];
    for key in paths {
        for value in [pem, &pem.replace('\n', " "), "LS0tLS1CRUdJTiBQxyzzy"] {
            let bearer = "kafka.sasl.mechanisms=OAUTHBEARER";
            let in_file = refused(&format!("{key} = '''{value}'''"), &[bearer]);
            for problems in [in_file, refused("", &[bearer, &format!("{key}={value}")])] {
                assert!(
                    problems.iter().any(|it| it.key == key && it.what.contains("a path is needed")),
                    "{problems:?}"
                );
                assert!(!format!("{problems:?}").contains("xyzzy"), "{problems:?}");
            }
        }
    }
}

#[test]
fn an_empty_configuration_has_the_defaults() {
    let loaded = read(None, &[], &[]).expect("defaults are right");
    assert_eq!(loaded.config, Config::default());
    assert_eq!(loaded.config.listeners()[0].listen.to_string(), "127.0.0.1:9092");
    assert_eq!(loaded.config.validate(), Ok(()));
    assert!(loaded.entries().iter().all(|entry| entry.origin == "default"));
}

#[test]
fn environment_variables_override_the_file_and_set_overrides_both() {
    let file = File::new("[node]\nid = 1\nrack = 'file'\n\n[limits]\nconnections = 7\n[topics]\nretention_ms = '2h'\n");
    let environment = [("CHRONIK_NODE__ID", "2"), ("CHRONIK_LIMITS__CONNECTIONS", "8"), ("HOME", "/root")];
    let loaded =
        read(Some(&file), &environment, &["node.id=3", "storage.segment.tail_cache_bytes=1GiB"]).expect("right");
    assert_eq!(loaded.config.node.id, 3);
    assert_eq!(loaded.config.limits.connections, 8);
    assert_eq!(loaded.config.node.rack.as_deref(), Some("file"));
    assert_eq!(loaded.config.topics.retention_ms, Millis::hours(2));
    assert_eq!(loaded.config.storage.segment.tail_cache_bytes, ByteSize::gib(1));
    assert_eq!(origin(&loaded, "node.id"), "--set node.id");
    assert_eq!(origin(&loaded, "limits.connections"), "environment variable CHRONIK_LIMITS__CONNECTIONS");
    assert_eq!(origin(&loaded, "node.rack"), format!("{}:3", file.name()));
    assert_eq!(origin(&loaded, "topics.retention_ms"), format!("{}:8", file.name()));
    assert_eq!(origin(&loaded, "node.data_dir"), "default");
}

#[test]
fn all_problems_are_reported_together_with_key_origin_and_suggestion() {
    let file = "\
[node]
id = -4
data_dirr = 'x'
[kafka]
listen = 'nowhere'
[limit]
connections = 3
[topics]
retention_ms = 'a while'
default_replication_factor = 3
[log]
conections = 1
";
    let problems = refused(file, &["limits.request_bytes=1GiB", "limits.memory_bytes=64MiB", "nonsense"]);
    let found: Vec<_> = problems.iter().map(|p| (p.key.as_str(), p.origin.as_str())).collect();
    for expected in [
        ("node.id", "FILE:2"),
        ("node.data_dirr", "FILE:3"),
        ("kafka.listen", "FILE:5"),
        ("limit", "FILE:6"),
        ("topics.retention_ms", "FILE:9"),
        ("topics.default_replication_factor", "FILE:10"),
        ("log.conections", "FILE:12"),
        ("limits.request_bytes", "--set limits.request_bytes"),
        ("", "--set nonsense"),
    ] {
        assert!(found.contains(&expected), "{expected:?} in {found:#?}");
    }
    let suggestion = |key: &str| problems.iter().find(|p| p.key == key).and_then(|p| p.suggestion.clone());
    assert_eq!(suggestion("node.data_dirr").as_deref(), Some("Did you mean node.data_dir?"));
    assert_eq!(suggestion("limit").as_deref(), Some("Did you mean limits?"));
    assert_eq!(suggestion("log.conections").as_deref(), Some("Did you mean admin.connections?"));
    let error = ConfigError { problems: problems.clone() }.to_string();
    for message in ["must be at least 0, not -4", "must be a span of time like", "there is no port", "key=value"] {
        assert!(error.contains(message), "{message:?} in {error}");
    }
}

#[test]
fn keys_with_too_many_parts_are_refused_from_every_source() {
    // Enough to overflow the stack in a recursive function.
    const PARTS: usize = 300_000;
    let (dots, underscores) = (["a"; PARTS].join("."), format!("CHRONIK_{}", ["A"; PARTS].join("__")));
    let set = format!("{dots}=1");
    for problems in [
        refused("", &[&set]),
        read(None, &[(&underscores, "1")], &[]).expect_err("of many parts").problems,
        refused(&format!("{dots} = 1"), &[]),
    ] {
        let reported: Vec<_> = problems.iter().map(|problem| problem.what.as_str()).collect();
        let [what] = reported[..] else { panic!("{} problems", reported.len()) };
        assert!(what == "has 300000 parts, and no key has more than 16" || what.contains("recursion depth"), "{what}");
    }
}

#[test]
fn an_object_store_needs_a_valid_url_and_named_credentials() {
    for (lines, wrong) in [
        ("url = 'bucket'", "url"),
        ("url = 'file://relative'", "url"),
        ("url = 's3://id:secret@bucket'", "url"),
        ("url = 's3://b/p'\nregion = 'r'", "credentials_file"),
        ("url = 's3://b'\ncredentials = 'environment'", "region"),
        ("url = 'az://c'\ncredentials_file = 'f'", "account"),
        ("url = 'gs://b'\ncredentials = 'instance'\ncredentials_file = 'f'", "credentials_file"),
        ("url = 'file:///d'\nendpoint = 'http://h'", "endpoint"),
        ("region = 'r'", "region"),
    ] {
        assert_eq!(keys(&format!("[remote]\n{lines}\n")), [format!("remote.{wrong}")], "{lines}");
    }
}

#[test]
fn planned_features_are_refused_with_an_explanation() {
    let problems = refused("[tiering]\nbucket = 'b'\n[tls]\ncert = 'c'\n", &[]);
    let messages: Vec<_> = problems.iter().map(|p| (p.key.as_str(), p.what.as_str())).collect();
    let [("tiering", tiering), ("tls", tls)] = messages[..] else { panic!("{messages:?}") };
    assert!(tiering.contains("tiered storage") && tls.contains("[kafka.tls]"), "{messages:?}");
}

#[test]
fn the_external_listener_is_protected_like_the_first_one() {
    let first =
        "[kafka]\ntls = { cert = 'c', key = 'k', client_auth = 'required', ca = 'a' }\nsasl.mechanisms = ['PLAIN']\n";
    let listeners =
        |more: &str| load_text("f", &format!("{first}{more}"), &Sources::default()).expect(more).config.listeners();
    let [own, external] = &listeners("external = { listen = '0.0.0.0:1', advertise = 'far:2' }")[..] else {
        panic!("two")
    };
    assert_eq!((&*external.name, &external.tls, &external.sasl), ("external", &own.tls, &own.sasl));
    assert_eq!(external.advertise, "far:2".parse().ok());
    let tls = listeners("external = { listen = '0.0.0.0:1', tls = { cert = 'd', key = 'l' } }").remove(1).tls;
    assert_eq!((tls.cert, tls.key, tls.client_auth), (Some("d".into()), Some("l".into()), ClientAuth::Required));

    let external = "kafka.external.listen = '0.0.0.0:1'\n";
    assert_eq!(keys("kafka.external.advertise = 'far'"), ["kafka.external.listen"]);
    assert_eq!(keys(&format!("{external}kafka.external.tls.cert = 'c'")), ["kafka.external.tls.key"]);
    assert_eq!(keys(&format!("{external}kafka.tls.cert = 'c'")), ["kafka.tls.key"]);
    assert_eq!(keys(&format!("{external}kafka.sasl.mechanisms = ['PLAIN']")), ["kafka.sasl.mechanisms"]);
}

#[test]
fn a_named_listener_exists_beside_the_list() {
    let rest = "kafka.external.listen = '0.0.0.0:1'\n[[kafka.listeners]]\nname = 'third'\nlisten = '0.0.0.0:2'\n";
    let config = load_text("f", &format!("kafka.name = 'first'\n{rest}"), &Sources::default()).expect("valid").config;
    let all = config.listeners_with_sections();
    let names: Vec<_> = all.iter().map(|(at, listener)| (&**at, &*listener.name)).collect();
    assert_eq!(names, [("kafka", "first"), ("kafka.external", "external"), ("kafka.listeners[0]", "third")]);
    assert_eq!(keys(rest), ["kafka.external"]);
    assert_eq!(keys(&format!("kafka.name = 'third'\n{rest}")), ["kafka.listeners[0].name"]);
}

#[test]
fn the_hosts_of_the_page_are_names() {
    for wrong in ["https://a.example", "a.example:443", "*.example"] {
        assert_eq!(keys(&format!("admin.hosts = ['b.example', '{wrong}']")), ["admin.hosts"]);
    }
}

#[test]
fn incomplete_settings_for_tls_are_refused() {
    assert_eq!(keys("[kafka.tls]\ncert = 'c'\nclient_auth = 'required'\n"), ["kafka.tls.key", "kafka.tls.ca"]);
    assert_eq!(keys("[kafka.tls]\ncert = 'c'\nkey = 'k'\nca = 'a'\n"), ["kafka.tls.client_auth"]);
    assert_eq!(keys("[kafka.tls]\ncert = 'c'\nkey = 'k'\nclient_certificates = 'a'\n"), ["kafka.tls.client_auth"]);
    assert_eq!(keys("kafka.tls.min_version = '1.3'\n"), ["kafka.tls.cert", "kafka.tls.key"]);
    assert_eq!(keys("kafka.tls.principal_mapping_rules = 'RULE:'\n"), ["kafka.tls.principal_mapping_rules"]);
    let listener = "[[kafka.listeners]]\nname = 'a'\nlisten = '127.0.0.1:1'\ntls = { cert = 'c', key = 'k', certificates = [{ cert = 'd' }] }\n";
    assert_eq!(keys(listener), ["kafka.listeners[0].tls.certificates[0].key"]);
    assert_eq!(keys("admin.open_metrics = true\n"), ["admin.open_metrics"]);
}

#[test]
fn disks_are_distinct_absolute_directories() {
    for disks in ["'d1'", "'/d1', '/d1/'", "'/d1', '/d1/inner'", "'/data/inner'"] {
        assert_eq!(keys(&format!("node.data_dir = '/data'\nstorage.disks = [{disks}]\n")), ["storage.disks"]);
    }
    assert_eq!(keys("storage.engine = 'memory'\nstorage.disks = ['/d1']\n"), ["storage.disks"]);
    let mut config = Config::default();
    config.node.data_dir = "/data".into();
    assert_eq!(config.log_dirs(), [std::path::Path::new("/data")]);
    config.storage.disks = Disks(vec!["/d1".into(), "/data".into()]);
    assert_eq!(config.further_disks(), [std::path::Path::new("/d1")]);
}

#[test]
fn kafka_keys_are_refused_with_the_equivalent_key() {
    let problems = refused("num.partitions = 3\nlog.dirs = '/tmp'\n[topics]\nauto_create_topics_enable = false\n", &[]);
    let suggested: Vec<_> = problems.iter().filter_map(|p| p.suggestion.as_deref()).collect();
    assert!(suggested.contains(&"Kafka's num.partitions is topics.default_partitions here: write 3."), "{problems:#?}");
    for key in problem::all_keys() {
        assert!(later::sentence(key).is_none(), "{key} is there already");
    }
}

#[test]
fn impossible_combinations_are_refused() {
    let reported = |file: &str, key: &str| problem_of(file, &[], key);
    reported("[storage]\nengine = 'memory'\n[topics]\ndurability = 'fsync'", "topics.durability");
    reported("[storage]\nengine = 'plugin'", "storage.plugin.path");
    reported("[storage]\nengine = 'plugin'\nplugin.path = 'engine.so'", "storage.plugin.path");
    reported("[storage]\nengine = 'memory'\nplugin.path = '/engine.so'", "storage.plugin.path");
    reported("[storage]\nengine = 'plugin'\nplugin.path = '/a.so'\nplugin.required = 'no'", "storage.plugin.required");
    reported("[storage]\nengine = 'plugin'\nplugin.path = '/a.so'\nplugin.sha256 = 'abc'", "storage.plugin.sha256");
    reported("[storage]\nengine = 'plugin'\nplugin.path = '/a.so'\nplugin.options = '[1]'", "storage.plugin.options");
    reported("[kafka]\nadvertise = '0.0.0.0:9092'", "kafka.advertise");
    reported("[kafka]\nlisten = '127.0.0.1:9644'", "kafka.listen");
    reported("[kafka]\nlisten = '127.0.0.1:1'\nlisteners = [{ name = 'a', listen = '127.0.0.1:2' }]", "kafka.listen");
    reported("[[kafka.listeners]]\nlisten = '127.0.0.1:2'", "kafka.listeners[0].name");
    reported("[[kafka.listeners]]\nname = 'a'", "kafka.listeners[0].listen");
    reported("[topics]\nmin_insync_replicas = 2", "topics.min_insync_replicas");
    reported("[groups]\nmin_session_timeout_ms = '2h'", "groups.min_session_timeout_ms");
    reported("[log]\nlevel = 'very loud'", "log.level");
}

#[test]
fn storage_plugins_are_a_list_and_problems_name_the_entry() {
    let file = "[storage]\nengine = 'cold-store'\nplugin.path = '/plain.so'\n\
                [[storage.plugins]]\nname = 'cold-store'\npath = '/cold.so'\noptions = '{\"cache\": 1}'\nrequired = false\n";
    let storage = accepted(file, &[]).storage;
    assert_eq!(storage.engine, Engine::Named("cold-store".into()));
    let plugins = storage.configured_plugins();
    let named: Vec<_> = plugins.iter().map(|plugin| (plugin.engine.word(), plugin.options.required)).collect();
    assert_eq!(named, [("plugin", true), ("cold-store", false)]);
    assert_eq!(plugins[1].options.path.as_deref(), Some(std::path::Path::new("/cold.so")));
    let set = read(None, &[], &["storage.plugins=[{name=\"a\", path=\"/a.so\"}]", "storage.engine=a"]).expect("right");
    assert_eq!(set.config.storage.configured_plugins().len(), 1);

    let two = |first: &str, second: &str| format!("[[storage.plugins]]\n{first}\n[[storage.plugins]]\n{second}\n");
    let good = "name = 'a'\npath = '/a.so'";
    for (file, key, what) in [
        (two(good, "name = 'a'\npath = '/b.so'"), "storage.plugins[1].name", "names a second plug-in \"a\""),
        (two(good, "path = '/b.so'"), "storage.plugins[1].name", "is missing"),
        (two(good, "name = 'B'\npath = '/b.so'"), "storage.plugins[1].name", "is no name for an engine"),
        (two(good, "name = 'memory'\npath = '/b.so'"), "storage.plugins[1].name", "names another engine already"),
        (two(good, "name = 'b'"), "storage.plugins[1].path", "is missing"),
        (two(good, "name = 'b'\npath = 'b.so'"), "storage.plugins[1].path", "is not absolute"),
        (two(good, "name = 'b'\npath = '/b.so'\nsha256 = '0'"), "storage.plugins[1].sha256", "is no SHA-256"),
        (two(good, "name = 'b'\npath = '/b.so'\noptions = '7'"), "storage.plugins[1].options", "is not a JSON object"),
        (
            two(good, "name = 'b'\npath = '/b.so'\ncall_timeout_ms = 1"),
            "storage.plugins[1].call_timeout_ms",
            "must be at least",
        ),
        (
            format!("storage.engine = 'b'\n[[storage.plugins]]\n{good}\n"),
            "storage.engine",
            "which none of [[storage.plugins]] is called",
        ),
        ("storage.engine = 'B b'\n".to_owned(), "storage.engine", "or the name of one of [[storage.plugins]]"),
    ] {
        let problems = refused(&file, &[]);
        assert!(problems.iter().any(|p| p.key == key && p.what.contains(what)), "{key} {what} in {problems:#?}");
    }
}

#[test]
fn internal_topics_are_in_a_plugin_only_on_request() {
    let plugin = "storage.engine = 'a'\nstorage.plugins = [{ name = 'a', path = '/a.so' }]\n";
    let of_internal_topics = |file: &str| accepted(file, &[]).storage.engine_of_internal_topics().to_string();
    assert_eq!(of_internal_topics(plugin), "segment");
    assert_eq!(of_internal_topics(&format!("{plugin}storage.internal_engine = 'a'")), "a");
    assert_eq!(of_internal_topics("storage.engine = 'memory'"), "memory");
    for (file, what) in [
        ("storage.internal_engine = 'a'", "no such plug-in is configured"),
        ("storage.internal_engine = 'plugin'", "no such plug-in is configured"),
        ("storage = { engine = 'memory', internal_engine = 'segment' }", "has no other engine"),
        (
            "storage = { internal_engine = 'a', plugins = [{ name = 'a', path = '/a.so', shadow_only = true }] }",
            "only for shadows",
        ),
    ] {
        let problems = refused(file, &[]);
        assert!(
            problems.iter().any(|it| it.key == "storage.internal_engine" && it.what.contains(what)),
            "{problems:#?}"
        );
    }
}

#[test]
fn the_memory_engine_changes_the_default_durability() {
    let loaded = read(None, &[], &["storage.engine=memory"]).expect("right");
    assert_eq!(loaded.config.topics.durability, Durability::Replicated);
    assert_eq!(origin(&loaded, "topics.durability"), "follows from storage.engine");
}

#[test]
fn case_does_not_matter_in_words() {
    let file = "[topics]\ndurability = 'Replicated'\nmessage_timestamp_type = 'logappendtime'\nauto_create = 'FALSE'\n\
                [storage]\nengine = 'MEMORY'\n[kafka.sasl]\nmechanisms = ['scram-sha-512']\n";
    let environment = [("CHRONIK_ADMIN__RECORDS", "OFF")];
    let Config { topics, storage, kafka, admin, log, .. } =
        read(Some(&File::new(file)), &environment, &["log.format=JSON"]).expect("right").config;
    assert_eq!((topics.durability, topics.auto_create), (Durability::Replicated, false));
    assert_eq!(topics.message_timestamp_type, TimestampType::LogAppendTime);
    assert_eq!((storage.engine, admin.records, log.format), (Engine::Memory, AdminRecords::Off, LogFormat::Json));
    assert_eq!(kafka.sasl.mechanisms.0, [SaslMechanism::ScramSha512]);
}

#[test]
fn listeners_can_be_a_list() {
    let file = "[[kafka.listeners]]\nname = 'in'\nlisten = '127.0.0.1:0'\n\
                [[kafka.listeners]]\nname = 'out'\nlisten = '0.0.0.0:0'\nadvertise = 'broker.example.org'\n";
    let config = accepted(file, &[]);
    let listeners = config.listeners();
    assert_eq!(listeners.len(), 2);
    assert_eq!(listeners[1].name, "out");
    assert_eq!(listeners[1].advertise.as_ref().map(|a| a.host.as_str()), Some("broker.example.org"));

    let set = read(None, &[], &["kafka.listeners=[{name=\"a\", listen=\"127.0.0.1:5\"}]"]).expect("right").config;
    assert_eq!(set.listeners()[0].listen.port, 5);
}

#[test]
fn text_that_looks_like_a_number_stays_text() {
    let loaded = read(None, &[("CHRONIK_NODE__RACK", "007")], &[]).expect("right");
    assert_eq!(loaded.config.node.rack.as_deref(), Some("007"));
}

#[test]
fn variables_of_container_platforms_are_ignored_but_a_missing_underscore_is_reported() {
    let service = [("CHRONIK_SERVICE_HOST", "10.0.0.1"), ("CHRONIK_PORT", "tcp://10.0.0.1:9092")];
    assert!(read(None, &service, &[]).is_ok());
    let problems = read(None, &[("CHRONIK_NODE_ID", "3")], &[]).expect_err("no key").problems;
    assert!(problems[0].to_string().contains("Write CHRONIK_NODE__ID"), "{problems:?}");
}

#[test]
fn invalid_and_missing_files_are_reported() {
    let problems = refused("[node\nid = 1\nid = = 2\n", &[]);
    assert!(problems.iter().any(|p| p.origin == "FILE:1"), "{problems:#?}");
    let missing = Sources { file: Some("/no/such/file.toml".into()), ..Sources::default() };
    let problems = load(&missing).expect_err("not there").problems;
    assert!(problems[0].to_string().contains("/no/such/file.toml cannot be read"), "{problems:?}");
}

/// The error for a file with this content. Its name is replaced by FILE.
fn error_of(bytes: &[u8]) -> String {
    let file = File::new(bytes);
    read(Some(&file), &[], &[]).map_or_else(|error| error.to_string(), |_| "right".into()).replace(&file.name(), "FILE")
}

#[test]
fn files_in_other_encodings_are_read_or_refused_with_cause_and_remedy() {
    let text = "[node]\nid = 2\n";
    let utf_16 = |order: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(order).collect::<Vec<u8>>();
    let marked = |mark: &[u8], text: &[u8]| [mark, text].concat();
    for (mark, bytes) in [(b"\xff\xfe", utf_16(u16::to_le_bytes)), (b"\xfe\xff", utf_16(u16::to_be_bytes))] {
        assert_eq!(error_of(&marked(mark, &bytes)), "right");
        let reported = error_of(&bytes);
        assert!(reported.contains("FILE cannot be read: line 1 is no text in UTF-8; save the file"), "{reported}");
    }
    assert_eq!(error_of(&marked(b"\xef\xbb\xbf", text.as_bytes())), "right", "a mark before UTF-8");
    assert_eq!(error_of(text.replace('\n', "\r\n").as_bytes()), "right", "lines as Windows ends them");
    let reported = error_of(b"# gr\xfc\xdfe\nnode.id=2\nlog.dirs=/data\n");
    assert!(
        reported.contains("FILE is a properties file of Kafka's") && reported.contains("node.data_dir"),
        "{reported}"
    );
    assert_eq!(error_of(b"[node]\n# gr\xfc\xdfe\nid = 2 # \xfc\n"), "right");
    for bytes in [&b"[node]\nrack = '# gr\xfc\xdfe'"[..], b"[node]\nrack = '''\n# \xfc'''"] {
        let reported = error_of(bytes);
        assert!(reported.contains("FILE cannot be read: line 2 is no text in UTF-8; save the file"), "{reported}");
    }
    assert!(error_of("[node]\nrack = München".as_bytes()).contains("FILE:2 is not TOML"));
    for (line, cause) in [
        ("id\u{a0}= 2", r"'\u{a0}' (U+00A0)"),
        ("\u{2003}id = 2", r"'\u{2003}' (U+2003)"),
        ("id\u{200b} = 2", r"'\u{200b}' (U+200B)"),
        ("\u{feff}id = 2", r"'\u{feff}' (U+FEFF)"),
        ("rack = “a b”", "'“' (U+201C)"),
        ("rack = ‘a’", "'‘' (U+2018)"),
        ("id = –2", "'–' (U+2013)"),
        ("id = 2\rrack = 'a'", r"'\r' (U+000D)"),
    ] {
        let reported = error_of(format!("# “\u{a0}”\n[node]\n{line}\n").as_bytes());
        assert!(reported.contains(&format!("FILE:3 has {cause}")), "{line}: {reported}");
        assert!(reported.contains("type the plain space, quotation mark, dash or line end"), "{reported}");
        assert!(reported.contains("has a problem:"), "one cause is reported once: {reported}");
    }
    assert_eq!(
        error_of("[node]\nrack = 'a\u{a0}b' # –\n".as_bytes()),
        "right",
        "these characters are allowed in strings and comments"
    );
}

#[test]
fn other_problems_are_reported_together_with_invalid_toml() {
    let file = "[kafka]\nlistn = 'x'\nadvertise = broker:1\n[node\nid = 'a'\n[topics]\ndefault_partitions = 0\n";
    let problems = refused(file, &["limits.connections=none"]);
    let reported: Vec<_> = problems.iter().map(|problem| (problem.origin.as_str(), problem.key.as_str())).collect();
    for expected in [
        ("FILE:3", ""),
        ("FILE:4", ""),
        ("FILE:2", "kafka.listn"),
        ("FILE:7", "topics.default_partitions"),
        ("--set limits.connections", "limits.connections"),
    ] {
        assert!(reported.contains(&expected), "{expected:?} in {problems:#?}");
    }
    assert!(problems.iter().all(|problem| problem.key != "id"), "the table of this key is unknown: {problems:#?}");
    // The voters are missing because their line is invalid. That must not be reported as a conflict.
    let problems = refused("[cluster]\nvoters = [1@a:1]\n[raft]\nlisten = '127.0.0.1:7'\n", &[]);
    assert!(problems.iter().all(|problem| problem.key.is_empty()), "{problems:#?}");
}

#[test]
fn a_kafka_properties_file_is_translated_key_by_key() {
    let file = "# Kafka\nprocess.roles=broker,controller\nnode.id=3\nlisteners=PLAINTEXT://:9092,CONTROLLER://:9093\n\
                log.dirs = /tmp/kafka-logs\n\nlog.retention.hours=168\n! also a comment\nzookeeper.connect: localhost:2181\n";
    let problems = refused(file, &[]);
    let reported = ConfigError { problems: problems.clone() }.to_string();
    assert!(problems[0].to_string().starts_with("FILE is a properties file of Kafka's"), "{reported}");
    let advice = |key: &str| {
        let problem =
            problems.iter().find(|problem| problem.key == key).unwrap_or_else(|| panic!("{key} in {reported}"));
        (problem.origin.as_str(), problem.suggestion.as_deref().unwrap_or_default())
    };
    assert_eq!(advice("listeners"), ("FILE:4", "Kafka's listeners is kafka.listen here: write \"0.0.0.0:9092\"."));
    assert_eq!(
        advice("log.dirs"),
        ("FILE:5", "Kafka's log.dirs is node.data_dir here; name several directories in storage.disks.")
    );
    assert!(advice("log.retention.hours").1.ends_with("topics.retention_ms here: write \"168h\"."));
    assert!(advice("zookeeper.connect").1.contains("cluster.voters"));
    assert_eq!(problems.len(), 6, "chronik has node.id too: {reported}");
    assert!(!refused("a = b\n", &[])[0].what.contains("Kafka"), "not every file that is no TOML is one of Kafka's");
}

#[test]
fn all_conflicts_are_reported_together() {
    let alone = "[raft]\nlisten = '127.0.0.1:7'\ntransport = 'grpc'\n[replication]\nlisten = '127.0.0.1:8'\ntransport = 'grpc'\n";
    assert_eq!(keys(alone), ["raft.listen", "raft.transport", "replication.listen", "replication.transport"]);
    let tls = "cluster.voters = ['1@a:1']\ncluster.tls.cert = 'c.pem'\n";
    assert_eq!(keys(tls), ["cluster.tls.key", "cluster.tls.ca"]);
    let optional = "cluster.voters = ['1@a:1']\ncluster.tls = { cert = 'c', key = 'k', ca = 'a', optional = true }\n";
    assert_eq!(keys(&format!("{optional}authorization.enabled = true\n")), ["authorization.enabled"]);
    assert_eq!(keys(&format!("{optional}raft.listen = '10.0.0.1:9093'\n")), ["raft.listen"]);
    assert_eq!(keys("audit = { file = 'audit.log', topic = 'audit log' }\n"), ["audit.topic", "audit.topic"]);
    assert_eq!(keys("storage.segment.sync_journal_bytes = '1MiB'\n"), ["storage.segment.sync_journal_bytes"]);
    assert_eq!(keys("log.level = 'loud,inf'\n"), ["log.level", "log.level"]);
    let voters = refused("cluster.voters = ['a:1', '2@b']\n", &[]).remove(0).what;
    assert!(
        voters.contains("in \"a:1\" there is no node id") && voters.contains("in \"2@b\" there is no port"),
        "{voters}"
    );
}

#[test]
fn the_output_of_print_is_an_equivalent_configuration_file() {
    let sets = ["limits.memory_bytes=1GiB", "node.rack=a\"b", "kafka.advertise=x:9", "topics.retention_ms=-1"];
    let loaded = read(None, &[], &sets).expect("right");
    let lines: Vec<_> = loaded.entries().into_iter().filter_map(|e| Some(format!("{} = {}", e.key, e.toml?))).collect();
    assert_eq!(accepted(&lines.join("\n"), &[]), loaded.config);
}

#[test]
fn values_that_may_contain_passwords_are_marked() {
    let plugin = "storage.plugins=[{name=\"a\", path=\"/a.so\", options='{\"password\": \"hidden\"}'}]";
    let jwks = "kafka.sasl.oauthbearer.jwks=https://idp.example/keys?token=hidden";
    let others = ["kafka.sasl.mechanisms=OAUTHBEARER", "kafka.sasl.oauthbearer.issuer=https://idp.example"];
    let sets = [&[plugin, jwks, "kafka.sasl.oauthbearer.audience=a"][..], &others].concat();
    let loaded = read(None, &[], &sets).expect("right");
    let entries = loaded.entries();
    let secrets: Vec<_> = entries.iter().filter(|entry| entry.is_secret).map(|entry| entry.key.as_str()).collect();
    assert_eq!(secrets, ["kafka.sasl.oauthbearer.jwks", "storage.plugins[0].options"]);
    assert!(!format!("{:?}", loaded.config.storage).contains("hidden"));
}

#[test]
fn every_key_is_documented_and_every_default_is_within_its_limits() {
    let loaded = read(None, &[], &[]).expect("right");
    for entry in loaded.entries() {
        assert!(!entry.documentation.is_empty(), "{}", entry.key);
        if let Some(toml) = &entry.toml {
            let text = toml.trim_matches('"');
            let set = format!("{}={text}", entry.key);
            let problems = read(None, &[], &[&set]).err().map(|error| error.problems).unwrap_or_default();
            assert!(problems.is_empty(), "{set}: {problems:#?}");
        }
    }
}

#[test]
fn the_defaults_of_the_segment_engine_equal_its_own() {
    let (ours, engine) = (SegmentOptions::default(), chronik_storage_segment::SegmentOptions::default());
    assert_eq!(ours.tail_cache_bytes.as_u64(), engine.tail_cache_bytes);
    assert_eq!(ours.unwritten_bytes.as_u64(), engine.unwritten_bytes_max);
    assert_eq!(ours.open_files as usize, engine.open_files_max);
    assert_eq!(ours.free_bytes_min.as_u64(), engine.free_bytes_min);
    assert_eq!(ours.checkpoint_bytes.as_u64(), engine.checkpoint_bytes);
    assert_eq!(ours.read_threads as usize, engine.read_threads);
    assert_eq!(ours.send_from_files, engine.send_from_files);
    assert_eq!(ours.direct_from_bytes.as_u64(), engine.direct_from_bytes);
    assert_eq!(ours.sync_threads as usize, engine.sync.threads);
    assert_eq!(ours.sync_filesystem_from_logs as usize, engine.sync.filesystem_from_logs);
    assert_eq!(ours.sync_journal_bytes.as_u64(), engine.sync.journal_bytes);
    assert_eq!(u128::from(ours.sync_gather_us), engine.sync.coalesce_wait.as_micros());
}

#[test]
fn unsafe_and_invalid_cluster_configurations_are_refused() {
    let three = "cluster.voters = ['1@a:9093', '2@b:9093', '3@[::1]:9093']\n";
    let config = accepted(&format!("{three}topics.default_replication_factor = 3\n"), &[]);
    assert_eq!(config.cluster.voters.0.len(), 3);
    assert_eq!(config.cluster.voters.0[2].to_string(), "3@[::1]:9093");
    let same = accepted("", &["cluster.voters=1@a:9093, 2@b:9093,3@[::1]:9093"]);
    assert_eq!(same.cluster.voters, config.cluster.voters);
    let message = |file: &str, key: &str| problem_of(file, &[], key).what;
    assert!(message("cluster.voters = ['a:9093']\n", "cluster.voters").contains("there is no node id"));
    assert!(message("cluster.voters = ['1@a:9093', '1@b:9093']\n", "cluster.voters").contains("node 1 more than once"));
    assert!(message("[raft]\nlisten = '127.0.0.1:7'\n", "raft.listen").contains("names no node"));
    let with = |more: &str| format!("{three}{more}\n");
    assert!(message(&with("raft.transport = 'quic'"), "raft.transport").contains("always encrypted"));
    assert!(message(&with("replication.transport = 'carrier pigeon'"), "replication.transport").contains("grpc"));
    assert!(message(&with("replication.listen = '0.0.0.0:9094'"), "replication.listen").contains("pose as a node"));
    // A wildcard address cannot be advertised to other nodes.
    let everywhere = "cluster.unsafe_plaintext_beyond_loopback = true\nreplication.listen = '0.0.0.0:9094'";
    assert!(message(&with(everywhere), "replication.advertise").contains("other nodes cannot connect"));
    accepted(&with(&format!("{everywhere}\nreplication.advertise = 'a'")), &[]);
    let wildcard = format!("{everywhere}\nreplication.advertise = '[::]'");
    assert!(message(&with(&wildcard), "replication.advertise").contains("no node can connect to"));
    // A voter's address is in cluster.voters. Other nodes must advertise one.
    let raft = "cluster.unsafe_plaintext_beyond_loopback = true\nraft.listen = '0.0.0.0:9093'";
    accepted(&with(raft), &[]);
    assert!(message(&with(&format!("{raft}\nnode.id = 4")), "raft.advertise").contains("is missing"));
    assert!(message(&with("cluster.tls.cert = 'c.pem'"), "cluster.tls.key").contains("missing"));
    assert!(message(&with("cluster.heartbeat_ms = '1s'"), "cluster.heartbeat_ms").contains("third"));
    assert!(message(&with("raft.heartbeat_ms = '300ms'"), "raft.heartbeat_ms").contains("fifth"));
}

#[test]
fn a_local_address_is_one_ip_address_that_can_reach_the_voters() {
    let with = |more: &str| format!("cluster.voters = ['1@[::1]:9093', '2@10.0.0.2:9093', '3@c:9093']\n{more}\n");
    let config = accepted(&with("raft.local_address = '10.0.0.1'"), &["replication.local_address=fd00::1"]);
    assert_eq!(config.raft.local_address, "10.0.0.1".parse().ok());
    assert_eq!(config.replication.local_address, "fd00::1".parse().ok());
    for (value, said) in [
        ("10.0.0.1:9093", "without a port"),
        ("node-1", "an IP address"),
        ("0.0.0.0", "not the address of one machine"),
        ("fd00::1", "the voter 2@10.0.0.2:9093 cannot be reached"),
    ] {
        let what = problem_of(&with(&format!("raft.local_address = '{value}'")), &[], "raft.local_address").what;
        assert!(what.contains(said), "{what}");
    }
    let alone = "raft.fallback = false\nreplication.local_address = '10.0.0.1'\n";
    assert_eq!(keys(alone), ["raft.fallback", "replication.local_address"]);
}

#[test]
fn sasl_is_configured_for_each_listener() {
    let file = "[[kafka.listeners]]\nname = 'a'\nlisten = '127.0.0.1:1'\nsasl = { mechanisms = ['SCRAM-SHA-512', 'PLAIN'] }\n\
                [[kafka.listeners]]\nname = 'b'\nlisten = '127.0.0.1:2'\n";
    let listeners = accepted(file, &[]).listeners();
    assert_eq!(listeners[0].sasl.mechanisms.0, [SaslMechanism::ScramSha512, SaslMechanism::Plain]);
    assert!(listeners[0].sasl.is_on() && !listeners[1].sasl.is_on());
    let short = read(
        None,
        &[("CHRONIK_KAFKA__SASL__MECHANISMS", "OAUTHBEARER")],
        &["kafka.sasl.oauthbearer={ jwks = '/keys', issuer = 'i', scope = 'a,b' }"],
    );
    assert_eq!(short.expect("right").config.listeners()[0].sasl.oauthbearer.scope.0, ["a", "b"]);
}

#[test]
fn unsafe_and_incomplete_sasl_is_refused() {
    let message = |sets: &[&str], key: &str| problem_of("", sets, key).to_string();
    let mechanisms = "kafka.sasl.mechanisms";
    assert!(message(&["kafka.sasl.mechanisms=NTLM"], mechanisms).contains("is none of them"));
    assert!(message(&["kafka.sasl.session_lifetime_ms=1h"], mechanisms).contains("is missing"));
    let plain = ["kafka.sasl.mechanisms=PLAIN", "kafka.listen=0.0.0.0:9092", "kafka.advertise=h"];
    assert!(message(&plain, mechanisms).contains("without encryption"));
    let allowed = [&plain[..], &["kafka.sasl.unsafe_plain_without_tls=true"]].concat();
    assert!(read(None, &[], &allowed).is_ok());
    let cluster = ["cluster.voters=1@127.0.0.1:9093,2@127.0.0.1:9094", "kafka.sasl.mechanisms=SCRAM-SHA-512"];
    assert!(message(&cluster, mechanisms).contains("pose as a node"));
    let certificates = ["cluster.tls.cert=a", "cluster.tls.key=b", "cluster.tls.ca=c"];
    assert!(read(None, &[], &[&cluster[..], &certificates].concat()).is_ok());
    assert!(message(&["delegation_tokens.enabled=true"], "delegation_tokens.enabled").contains("SCRAM"));
    let bearer = ["kafka.sasl.mechanisms=OAUTHBEARER", "kafka.sasl.oauthbearer.jwks=http://idp.example/keys"];
    assert!(message(&bearer, "kafka.sasl.oauthbearer.jwks").contains("not encrypted"));
    for key in ["issuer", "audience"] {
        assert!(message(&bearer, &format!("kafka.sasl.oauthbearer.{key}")).contains("is missing"));
    }
}

#[test]
fn settings_of_consumer_groups_fit_together() {
    let sets = ["groups.consumer.assignors=range,Uniform,range", "groups.consumer.migration_policy=UPGRADE"];
    let groups = read(None, &[], &sets).expect("right").config.groups.consumer;
    assert_eq!(
        (groups.assignors.to_string().as_str(), groups.migration_policy),
        ("range,uniform", MigrationPolicy::Upgrade)
    );
    let message = |set: &str, key: &str| {
        problem_of("", &[&format!("groups.consumer.{set}")], &format!("groups.consumer.{key}")).to_string()
    };
    assert!(
        message("session_timeout_ms=30s", "session_timeout_ms").contains("is less than groups.consumer.min_session")
    );
    assert!(
        message("heartbeat_interval_ms=20s", "heartbeat_interval_ms")
            .contains("is more than groups.consumer.max_heart")
    );
    assert!(
        message("min_assignment_interval_ms=20s", "min_assignment_interval_ms").contains("no value would be right")
    );
    assert!(message("assignors=", "assignors").contains("\"uniform\" or \"range\""));
    let long = ["groups.consumer.max_heartbeat_interval_ms=1m", "groups.consumer.heartbeat_interval_ms=45s"];
    assert!(refused("", &long).iter().any(|problem| problem.to_string().contains("every member would be removed")));
}

#[test]
fn the_smallest_segment_of_a_topic_works_with_the_default_size_of_batches() {
    let is_valid =
        |keys: &str| crate::load_text("c.toml", &format!("[topics]\n{keys}"), &crate::Sources::default()).is_ok();
    let all =
        ["segment_bytes = '1MiB'", "segment_bytes = '1KiB'", "segment_bytes = '1MiB'\nmax_message_bytes = '2MiB'"];
    assert_eq!(all.map(is_valid), [true, false, false]);
}

#[test]
fn a_capital_m_is_refused_in_times() {
    let load = |text: &str| crate::load_text("c.toml", text, &crate::Sources::default());
    let loaded = load("[topics]\nretention_ms = '6m'\nsegment_bytes = '6M'").expect("valid");
    assert_eq!(loaded.config.topics.retention_ms, crate::Millis::minutes(6));
    for (key, value) in [("topics.retention_ms", "6M"), ("groups.offsets_retention_minutes", "1d6M")] {
        let refusal = load(&format!("{key} = '{value}'")).map(drop).expect_err("ambiguous").to_string();
        assert!(refusal.contains(key) && refusal.contains("may mean minutes or months"), "{refusal}");
    }
}

#[test]
fn a_rack_that_no_list_can_name_gets_a_warning() {
    for (rack, count) in [("a,b", 1), (" a", 1), ("a ", 1), ("a b", 0)] {
        let text = format!("[node]\nrack = '{rack}'");
        let warnings = crate::load_text("c.toml", &text, &crate::Sources::default()).expect("valid").warnings;
        assert_eq!(warnings.len(), count, "{rack:?}: {warnings:?}");
        assert!(warnings.iter().all(|it| it.key == "node.rack" && it.origin == "c.toml:2"), "{warnings:?}");
    }
}

#[test]
fn options_of_buckets_are_refused_where_they_have_no_effect() {
    let wrong = |keys: &str| {
        let loaded = crate::load_text("c.toml", &format!("remote = {{ {keys} }}"), &crate::Sources::default());
        loaded.err().into_iter().flat_map(|why| why.problems).map(|it| it.key).collect::<Vec<_>>().join(" ")
    };
    let (s3, azure) = ("url = 's3://b', region = 'r', credentials_file = 'f'", "url = 'az://b', account = 'a'");
    let of_s3 =
        "virtual_hosted = true, checksum = 'SHA256', encryption = 'aws:kms', kms_key = 'k', kms_bucket_key = true";
    assert_eq!(wrong(&format!("{s3}, {of_s3}")), "");
    assert_eq!(wrong(&format!("{azure}, credentials = 'instance', identity = 'i'")), "");
    assert_eq!(wrong(&format!("{s3}, encryption = 'AES256', kms_key = 'k'")), "remote.kms_key");
    assert_eq!(wrong(&format!("{s3}, proxy = 'environment'")), "");
    assert_eq!(wrong(&format!("{s3}, proxy = 'u:p@a:1'")), "remote.proxy");
    assert_eq!(wrong("url = 'file:///d', proxy = 'http://a:1'"), "remote.proxy");
    let all = "remote.virtual_hosted remote.checksum remote.encryption remote.identity";
    assert_eq!(wrong(&format!("{azure}, credentials_file = 'f', identity = 'i', {of_s3}")), all);
}
