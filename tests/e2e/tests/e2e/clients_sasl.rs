//! Real clients that log in over TLS: with passwords and with the tokens of an OAuth provider. Authorization is on, so a client
//! also needs the rights of its user.

use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use chronik_e2e::broker::{Broker, binary};
use chronik_e2e::client::{self, Client, Output, is_missing};
use chronik_e2e::dev::Dev;
use chronik_kit::authority::Authority;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};
use serde_json::{Value, json};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::{Duration, SystemTime};
use tempfile::TempDir;

const PASSWORD: &str = "correct horse";
/// Clients that run at the same time. Each mostly waits for its start.
const THREADS: usize = 3;
const TOKEN_LIFETIME: Duration = Duration::from_secs(3600);

/// A broker with TLS, all mechanisms and authorization, and what its clients need.
struct Secured {
    broker: Broker,
    home: TempDir,
}

impl Secured {
    /// Starts the broker with the super user `admin` and the user `app`, which may use topics and groups whose names begin
    /// with `app-`.
    fn start() -> Self {
        let home = tempfile::tempdir().expect("a directory");
        let path = |name: &str| home.path().join(name).display().to_string();
        let authority = Authority::new();
        authority.write(&home.path().join("ca.pem"));
        let server = authority.issue(home.path(), "server", &["localhost", "127.0.0.1"]);
        std::fs::write(home.path().join("password"), PASSWORD).expect("it can be written");
        let (admin, password) = (path("admin.json"), path("password"));
        chronik(&["user", "create", "admin", "--super", "--verifier", &admin, "--new-password-file", &password]);
        sign_token(home.path(), "app");
        let settings = [
            format!("kafka.tls.cert={}", server.cert.display()),
            format!("kafka.tls.key={}", server.key.display()),
            "kafka.sasl.mechanisms=SCRAM-SHA-256,SCRAM-SHA-512,PLAIN,OAUTHBEARER".into(),
            format!("kafka.sasl.oauthbearer.jwks={}", path("jwks.json")),
            "kafka.sasl.oauthbearer.issuer=https://idp.example".into(),
            "kafka.sasl.oauthbearer.audience=kafka".into(),
            "authorization.enabled=true".into(),
            "topics.default_partitions=1".into(),
            // The records are from 1970, and a busy machine reads them only after the first check of retention.
            "topics.retention_check_interval_ms=1h".into(),
        ];
        let settings: Vec<&str> = settings.iter().map(String::as_str).collect();
        let secured = Self { broker: Broker::with_first_user(&settings, admin.as_ref()), home };
        secured.administer(&["user", "create", "app", "--new-password-file", &password]);
        let rights = ["--producer", "--consumer", "--topic", "app-", "--group", "app-", "--prefixed"];
        secured.administer(&[&["acl", "add", "--principal", "app"], &rights[..]].concat());
        secured
    }

    fn path(&self, name: &str) -> String {
        self.home.path().join(name).display().to_string()
    }

    /// Runs a command of chronik as the super user.
    fn administer(&self, words: &[&str]) -> String {
        let (at, ca, password) = (self.broker.bootstrap(), self.path("ca.pem"), self.path("password"));
        let login = ["--bootstrap", &at, "--ca", &ca, "--user", "admin", "--password-file", &password];
        chronik(&[words, &login].concat())
    }

    /// Writes the settings of a user for Kafka's tools, and returns the path.
    fn properties(&self, user: &str) -> PathBuf {
        let path = self.home.path().join(format!("{user}.properties"));
        let text = format!(
            "security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location={}\nsasl.mechanism=SCRAM-SHA-512\n\
             sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required username=\"{user}\" \
             password=\"{PASSWORD}\";\n",
            self.path("ca.pem")
        );
        std::fs::write(&path, text).expect("it can be written");
        path
    }

    /// Runs a tool of Kafka as the super user.
    fn tool(&self, class: &str, words: &[&str]) -> Output {
        let mut command = client::java(class);
        command.extend(["--bootstrap-server".into(), self.broker.bootstrap()]);
        command.extend(["--command-config".into(), self.properties("admin").display().to_string()]);
        command.extend(words.iter().map(ToString::to_string));
        client::run(&command, b"")
    }
}

/// Runs a command that must succeed, and returns its output.
fn chronik(words: &[&str]) -> String {
    let words: Vec<String> =
        [binary().display().to_string()].into_iter().chain(words.iter().map(ToString::to_string)).collect();
    let output = client::run(&words, b"");
    assert!(output.ok, "{words:?}\n{}\n{}", output.stdout, output.stderr);
    output.stdout
}

/// Writes the keys of an OAuth provider (`jwks.json`), and a token that it has signed for this user (`token`).
fn sign_token(home: &Path, user: &str) {
    let (random, algorithm) = (SystemRandom::new(), &ECDSA_P256_SHA256_FIXED_SIGNING);
    let document = EcdsaKeyPair::generate_pkcs8(algorithm, &random).expect("a key");
    let pair = EcdsaKeyPair::from_pkcs8(algorithm, document.as_ref(), &random).expect("the same key");
    let point = pair.public_key().as_ref();
    let [x, y] = [&point[1..33], &point[33..]].map(|number| BASE64_URL_SAFE_NO_PAD.encode(number));
    let keys = json!({"keys": [{"kty": "EC", "crv": "P-256", "x": x, "y": y, "kid": "test"}]});
    std::fs::write(home.join("jwks.json"), keys.to_string()).expect("it can be written");

    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("it is after 1970");
    let claims = json!({
        "iss": "https://idp.example", "aud": "kafka", "sub": user,
        "iat": now.as_secs(), "exp": (now + TOKEN_LIFETIME).as_secs(),
    });
    let part = |json: Value| BASE64_URL_SAFE_NO_PAD.encode(json.to_string());
    let signed = format!("{}.{}", part(json!({"alg": "ES256", "kid": "test"})), part(claims));
    let signature = BASE64_URL_SAFE_NO_PAD.encode(pair.sign(&random, signed.as_bytes()).expect("signed"));
    std::fs::write(home.join("token"), format!("{signed}.{signature}")).expect("it can be written");
}

/// Writes and reads a few records. The mechanisms are those of the producer and of the consumer.
fn use_broker(secured: &Secured, client: &Client, mechanisms: [&str; 2]) {
    let (ca, token) = (secured.path("ca.pem"), secured.path("token"));
    let topic = format!("app-{}-{}", client.name, mechanisms[0].to_ascii_lowercase());
    let run = |command: &str, mechanism: &str, options: &[(&str, &str)]| {
        let login = match mechanism {
            "OAUTHBEARER" => vec![("token", &*token)],
            _ => vec![("user", "app"), ("password", PASSWORD)],
        };
        let options = [options, &[("ca", &*ca), ("mechanism", mechanism)], &login].concat();
        let events = client.run(command, &secured.broker.bootstrap(), &options);
        let count = events.last().map(|event| event["count"].clone());
        assert_eq!(count, Some(Value::from(100)), "{} {command} with {mechanism}", client.name);
    };
    let records = [("prefix", "p"), ("count", "100"), ("first-timestamp", "1"), ("codec", "none")];
    run("produce", mechanisms[0], &[&records[..], &[("topic", &topic)]].concat());
    run("consume", mechanisms[1], &[("topics", &topic), ("count", "100"), ("group", "app-reader")]);
}

#[test]
#[ignore = "run by tests/run"]
fn every_client_logs_in_with_each_mechanism_over_tls() {
    let secured = Secured::start();
    // The program for librdkafka is built without OpenSSL; confluent-kafka uses the same library.
    let clients = client::all().into_iter().filter(|client| client.name != "librdkafka");
    let waiting = Mutex::new(clients.collect::<Vec<_>>());
    std::thread::scope(|scope| {
        for _ in 0..THREADS {
            scope.spawn(|| {
                while let Some(client) = { waiting.lock().expect("no thread panics here").pop() } {
                    use_broker(&secured, &client, ["SCRAM-SHA-256", "SCRAM-SHA-512"]);
                    use_broker(&secured, &client, ["PLAIN", "PLAIN"]);
                    use_broker(&secured, &client, ["OAUTHBEARER", "OAUTHBEARER"]);
                }
            });
        }
    });
    if is_missing("kcat") {
        return;
    }
    let settings = [
        format!("bootstrap.servers={}", secured.broker.bootstrap()),
        "security.protocol=sasl_ssl".into(),
        format!("ssl.ca.location={}", secured.path("ca.pem")),
        "sasl.mechanism=SCRAM-SHA-512".into(),
        "sasl.username=app".into(),
        format!("sasl.password={PASSWORD}"),
    ];
    let kcat = |words: &[&str], input: &str| {
        let mut command = vec!["kcat".to_owned()];
        command.extend(settings.iter().flat_map(|setting| ["-X".to_owned(), setting.clone()]));
        command.extend(words.iter().map(ToString::to_string));
        client::run(&command, input.as_bytes())
    };
    assert!(kcat(&["-P", "-t", "app-kcat"], "hello\n").ok);
    assert_eq!(kcat(&["-C", "-t", "app-kcat", "-e", "-q"], "").stdout, "hello\n");
    let refused = kcat(&["-P", "-t", "other"], "hello\n");
    assert!(!refused.ok && refused.stderr.contains("Topic authorization failed"), "{}", refused.stderr);
}

#[test]
#[ignore = "run by tests/run"]
fn the_commands_that_dev_prints_connect_kcat_java_and_python() {
    if ["kcat", "java", "confluent-kafka"].into_iter().any(is_missing) {
        return;
    }
    let dev = Dev::start(&["--secure"]);
    let printed = &dev.printed;

    // A label and a command, or only another command.
    let (mut shell, mut python, mut label) = (String::new(), String::new(), "");
    for line in printed.iter().skip_while(|line| !line.contains("in another terminal")).skip(2) {
        let Some((name, command)) = line.split_at_checked(12) else { break };
        label = if name.trim().is_empty() { label } else { name.trim() };
        let script = if label == "Python" { &mut python } else { &mut shell };
        *script += &format!("{command}\n");
    }
    let kafka_topics = client::java("org.apache.kafka.tools.TopicCommand").join(" ");
    let tools = format!("chronik() {{ {} \"$@\"; }}\nalias kafka-topics.sh='{kafka_topics}'\n", binary().display());
    let run = |words: &[&str], script: &str| {
        client::run(&words.iter().map(ToString::to_string).collect::<Vec<_>>(), script.as_bytes())
    };
    let output = run(&["sh", "-e"], &(tools.clone() + &shell));
    assert!(output.ok, "{printed:#?}\n{}\n{}", output.stdout, output.stderr);
    assert!(output.stdout.contains("hello, world\n") && output.stdout.contains("\napp-hello\n"), "{}", output.stdout);
    python += "producer.produce('app-hello', b'x')\nassert producer.flush(60) == 0\n";
    let output = run(&[&client::cache().join("python/bin/python").display().to_string()], &python);
    assert!(output.ok, "{python}\n{}", output.stderr);

    let exports = shell.lines().next().unwrap_or_default();
    let refused = run(&["sh", "-e"], &format!("{tools}{exports}\nchronik topic create other\n"));
    assert!(!refused.ok && refused.stderr.contains("AUTHORIZATION_FAILED"), "{}", refused.stderr);
}

#[test]
#[ignore = "run by tests/run"]
fn kafka_tools_create_describe_and_delete_users() {
    const CONFIGS: &str = "org.apache.kafka.tools.ConfigCommand";
    const ACLS: &str = "org.apache.kafka.tools.AclCommand";
    if is_missing("java") {
        return;
    }
    let secured = Secured::start();
    let succeeds = |class: &str, words: &[&str]| {
        let output = secured.tool(class, words);
        assert!(output.ok, "{words:?}\n{}\n{}", output.stdout, output.stderr);
        output.stdout
    };
    let carol = ["--entity-type", "users", "--entity-name", "carol"];
    let credential = format!("SCRAM-SHA-512=[iterations=8192,password={PASSWORD}]");
    let created = succeeds(CONFIGS, &[&["--alter", "--add-config", &credential], &carol[..]].concat());
    assert!(created.contains("Completed updating config for user carol."), "{created}");
    let quota = ["--alter", "--add-config", "producer_byte_rate=1048576"];
    succeeds(CONFIGS, &[&quota, &carol[..]].concat());
    let described = succeeds(CONFIGS, &[&["--describe"], &carol[..]].concat());
    for wanted in ["producer_byte_rate=1048576.0", "'carol' are SCRAM-SHA-512=iterations=8192"] {
        assert!(described.contains(wanted), "{wanted} is not in:\n{described}");
    }
    succeeds(ACLS, &["--add", "--allow-principal", "User:carol", "--operation", "Describe", "--topic", "*"]);
    let (at, properties) = (secured.broker.bootstrap(), secured.properties("carol").display().to_string());
    let list = ["topic", "list", "--bootstrap", &at, "--command-config", &properties];
    chronik(&list);

    succeeds(CONFIGS, &[&["--alter", "--delete-config", "SCRAM-SHA-512"], &carol[..]].concat());
    let command: Vec<String> =
        [&*binary().display().to_string()].iter().chain(&list).map(ToString::to_string).collect();
    let refused = client::run(&command, b"");
    assert!(!refused.ok && refused.stderr.contains("carol"), "{}", refused.stderr);
}

/// librdkafka is not idempotent by default, so it would double each record whose answer it does not get.
#[test]
#[ignore = "run by tests/run"]
fn no_record_is_lost_or_doubled_when_a_password_is_set_again() {
    const COUNT: usize = 60_000;
    let secured = Secured::start();
    let (at, ca, password) = (secured.broker.bootstrap(), secured.path("ca.pem"), secured.path("password"));
    for client in ["confluent-kafka", "franz-go", "java"].into_iter().filter_map(client::client) {
        let (topic, count) = (format!("app-{}", client.name), COUNT.to_string());
        secured.administer(&["topic", "create", &topic]);
        // The quota lets the run last for some seconds.
        secured.administer(&["quota", "set", "user=app", "--produce", "500KiB"]);
        let login = [("ca", &*ca), ("mechanism", "SCRAM-SHA-512"), ("user", "app"), ("password", PASSWORD)];
        let records =
            [("topic", &*topic), ("prefix", "p"), ("count", &count), ("first-timestamp", "1"), ("codec", "none")];
        let mut producer = client.start("produce", &at, &[login.as_slice(), &records].concat());
        let mut changes = 0;
        while !producer.has_ended() && changes < 5 {
            if !secured.administer(&["consume", &topic, "--from-beginning", "-e", "-n", "1"]).is_empty() {
                secured.administer(&["user", "create", "app", "--new-password-file", &password]);
                changes += 1;
                std::thread::sleep(Duration::from_secs(1));
            }
        }
        assert!(producer.succeeds() && changes > 0, "{} after {changes} changes", client.name);
        let stored = secured.administer(&["consume", &topic, "--from-beginning", "-e", "--json"]);
        assert_eq!(stored.lines().count(), COUNT, "{}", client.name);
    }
    assert!(secured.administer(&["client", "list", "--closed"]).contains("was deleted or replaced"));
}
