//! Tests of `chronik config check`: it reports what a start with the configuration would, and changes nothing.

use crate::executable::{Run, program};
use chronik_kit::authority::{Authority, Files};
use chronik_kit::broker::Process;
use rcgen::ExtendedKeyUsagePurpose::{ClientAuth, ServerAuth};
use rcgen::{CertificateParams, KeyPair, SanType};
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{PermissionsExt, chown};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use tempfile::TempDir;

/// A directory with the data, and with certificates for `localhost`.
struct Home {
    directory: TempDir,
    authority: Authority,
    broker: Files,
}

impl Home {
    fn new() -> Self {
        let (directory, authority) = (tempfile::tempdir().expect("a directory"), Authority::new());
        let broker = authority.issue(directory.path(), "broker", &["localhost"]);
        Self { directory, authority, broker }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.directory.path().join(name)
    }

    /// A command with free ports and the certificate, and then these settings.
    fn command(&self, words: &[&str], settings: &[&str]) -> Command {
        let mut command = program();
        command.args(words).current_dir(self.directory.path()).env_remove("CHRONIK_CONFIG");
        let tls = [("cert", &self.broker.cert), ("key", &self.broker.key)];
        let tls = tls.map(|(key, file)| format!("kafka.tls.{key}={}", file.display()));
        let defaults = ["kafka.listen=127.0.0.1:0", "kafka.advertise=localhost:9", "admin.listen=127.0.0.1:0"];
        for setting in defaults.into_iter().chain(["node.data_dir=data"]).chain(tls.iter().map(String::as_str)) {
            command.args(["--set", setting]);
        }
        for setting in settings {
            command.args(["--set", setting]);
        }
        command
    }

    fn is_right(&self) {
        let (code, text) = self.check(&[]);
        assert!(text.starts_with("Checked: the defaults (no file), the values of --set.\n"), "{text}");
        assert!(
            code == Some(0) && text.ends_with("The configuration is right.\n") && !text.contains("Warning"),
            "{text}"
        );
    }

    /// The exit code, and everything that was printed.
    fn check(&self, settings: &[&str]) -> (Option<i32>, String) {
        let ran = self.command(&["config", "check"], settings).run().text();
        (ran.code, ran.all())
    }

    fn refuses(&self, settings: &[&str], parts: &[&str]) {
        let (code, text) = self.check(settings);
        assert_eq!(code, Some(2), "{settings:?}: {text}");
        for part in parts {
            assert!(text.contains(part), "{settings:?} {part:?}: {text}");
        }
    }

    /// All files below the data directory, with their content.
    fn files(&self) -> BTreeMap<PathBuf, Vec<u8>> {
        let (mut files, mut left) = (BTreeMap::new(), vec![self.path("data")]);
        while let Some(directory) = left.pop() {
            for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
                match entry.path() {
                    path if path.is_dir() => left.push(path),
                    path => drop(files.insert(path.clone(), fs::read(path).expect("it can be read"))),
                }
            }
        }
        files
    }
}

/// Starts a broker without the certificate. Returns it with its address.
fn serve(home: &Home) -> (Process, String) {
    let mut command = program();
    command.args(["serve", "--set", "node.data_dir=data", "--set", "kafka.listen=127.0.0.1:0"]);
    command.args(["--set", "admin.enabled=false"]).current_dir(home.directory.path());
    let process = Process::spawn(command.stdout(Stdio::piped()).stderr(Stdio::null())).expect("it starts");
    let address = |line: &str| Some(line.trim().strip_prefix("kafka")?.trim().to_owned());
    let greeting = process.read_until(|line| address(line).is_some()).expect("it says where it listens");
    (process, greeting.lines().find_map(address).expect("it was found"))
}

#[test]
fn a_right_configuration_is_accepted_and_nothing_is_created() {
    let home = Home::new();
    home.is_right();
    assert!(!home.path("data").exists());
}

#[test]
fn the_first_start_creates_the_data_directory_for_the_audit_log() {
    for file in ["data/audit.log", "./data/audit/events.log"] {
        let (home, audit) = (Home::new(), format!("audit.file={file}"));
        let (code, text) = home.check(&[&audit]);
        assert!(code == Some(0) && !home.path("data").exists(), "{text}");
        home.refuses(&["audit.file=data/../missing/audit.log"], &["audit.file cannot be used"]);
        let settings = ["storage.engine=segment", "node.data_dir=data", &audit];
        crate::executable::Broker::start(&home.path(""), &settings).stop();
        assert!(home.path(file).is_file());
    }
}

#[test]
fn the_checked_sources_are_named() {
    let home = Home::new();
    fs::write(home.path("a.toml"), "node.id = 3").expect("written");
    let mut command = home.command(&["config", "check", "--config", "a.toml"], &[]);
    let done = command.env("CHRONIK_NODE__RACK", "a").run();
    assert!(done.out.starts_with("Checked: the file a.toml, CHRONIK_NODE__RACK, the values of --set.\n"), "{done:?}");
}

#[test]
fn it_tells_which_listeners_accept_a_client_certificate_and_as_which_user() {
    let home = Home::new();
    home.authority.write(&home.path("ca.pem"));
    home.authority.issue(home.directory.path(), "alice", &[]);
    home.authority.issue_until(home.directory.path(), "expired", &[], 2020);
    Authority::new().issue(home.directory.path(), "listed", &[]);
    let settings = [
        "kafka.tls.client_auth=required",
        "kafka.tls.ca=ca.pem",
        "kafka.tls.principal_mapping_rules=RULE:^CN=(.*?),.*$/$1/U",
        "admin.enabled=true",
        "admin.tls.cert=broker.pem",
        "admin.tls.key=broker.key",
        "admin.tls.client_auth=required",
        "admin.tls.client_certificates=listed.pem",
    ];
    let check = |options: &[&str]| {
        let words = [&["config", "check", "--client-certificate"][..], options].concat();
        let ran = home.command(&words, &settings).run().text();
        (ran.is_ok(), ran.out)
    };
    let (is_accepted, text) = check(&["alice.pem"]);
    assert!(is_accepted && text.contains("Listener kafka accepts alice.pem as User:ALICE\n"), "{text}");
    assert!(text.contains("Listener admin refuses a client with alice.pem: its certificate is not in"), "{text}");
    let (is_accepted, text) = check(&["expired.pem"]);
    assert!(!is_accepted && text.contains("its certificate has expired"), "{text}");
    assert!(!check(&["alice.key"]).0);
    let as_super_user = ["--set", "authorization.enabled=true", "--set", "authorization.super_users=User:ALICE"];
    let (_, text) = check(&[&["alice.pem"][..], &as_super_user[..]].concat());
    assert!(text.contains("as User:ALICE, a super user"), "{text}");

    let (is_accepted, text) = check(&["listed.pem", "--json"]);
    let json: serde_json::Value = serde_json::from_str(&text).expect("JSON");
    let listeners = &json["client_certificate"]["listeners"];
    assert!(is_accepted && listeners[0]["result"] == "refused", "{text}");
    assert_eq!(listeners[1]["user"], "User:CN=listed,O=Test");
}

#[test]
fn what_a_start_refuses_is_reported_with_its_key() {
    let home = Home::new();
    let set = |key: &str, path: &Path| format!("{key}={}", path.display());
    let issued = |name: &str, hosts: &[&str], year: i32| {
        let Files { cert, key } = home.authority.issue_until(home.directory.path(), name, hosts, year);
        [set("kafka.tls.cert", &cert), set("kafka.tls.key", &key)]
    };
    let refuses = |settings: &[String], parts: &[&str]| {
        home.refuses(&settings.iter().map(String::as_str).collect::<Vec<_>>(), parts);
    };
    refuses(&issued("old", &["localhost"], 2020), &["kafka.tls.cert ", "expired on 2020-01-01"]);
    let Files { cert, key } = home.authority.issue_for(home.directory.path(), "early", &["localhost"], 2080..2090);
    refuses(
        &[set("kafka.tls.cert", &cert), set("kafka.tls.key", &key)],
        &["kafka.tls.cert ", "is not valid before", "2080"],
    );
    refuses(
        &issued("other", &["other.example"], 2090),
        &["does not fit kafka.advertise", "other.example", "localhost"],
    );
    refuses(&[issued("mixed", &["localhost"], 2090)[0].clone()], &["is not the key of the certificate"]);
    let old = Authority::until(2020).write(&home.path("old-ca.pem"));
    let with_ca = |ca: &Path| [set("kafka.tls.ca", ca), "kafka.tls.client_auth=required".into()];
    refuses(&with_ca(&old), &["kafka.tls.ca ", "expired on 2020-01-01"]);
    let both = [&old, &home.authority.write(&home.path("ca.pem"))].map(|path| fs::read_to_string(path).expect("PEM"));
    fs::write(&old, both.concat()).expect("written");
    let (code, text) = home.check(&with_ca(&old).each_ref().map(String::as_str));
    assert!(code == Some(0) && text.contains("Warning: kafka.tls.ca "), "{text}");
    let version_1 = home.authority.issue_version_1(home.directory.path(), "version-1");
    refuses(&[set("kafka.tls.cert", &version_1.cert), set("kafka.tls.key", &version_1.key)], &["version 1", "openssl"]);

    fs::write(home.path("empty"), "").expect("written");
    let bearer = "kafka.sasl.mechanisms=OAUTHBEARER";
    let bearer = [bearer, "kafka.sasl.oauthbearer.issuer=i", "kafka.sasl.oauthbearer.audience=a"];
    let with_keys = |keys| [&bearer[..], &[keys]].concat();
    home.refuses(&with_keys("kafka.sasl.oauthbearer.jwks=missing"), &["kafka.sasl.oauthbearer.jwks cannot be read"]);
    home.refuses(&with_keys("kafka.sasl.oauthbearer.jwks=empty"), &["kafka.sasl.oauthbearer.jwks cannot be read"]);
    home.refuses(&["kafka.tls.cert=missing"], &["kafka.tls cannot be used", "missing"]);
    home.refuses(&["admin.token_file=empty"], &["admin.token_file cannot be used", "holds no token"]);
    home.refuses(&["audit.file=missing/audit.log"], &["audit.file cannot be used"]);
    home.refuses(&["node.data_dir=empty"], &["node.data_dir cannot be used"]);
    // An address for documentation, which no machine has.
    home.refuses(
        &["kafka.listen=192.0.2.1:9092"],
        &["kafka.listen is 192.0.2.1:9092, where this broker cannot listen"],
    );
    home.refuses(&["storage.plugin.path=/missing.so"], &["storage.plugin cannot be used", "/missing.so"]);
    home.refuses(&["audit.file=missing/a", "node.data_dir=empty"], &["2 problems", "audit.file", "node.data_dir"]);
}

#[test]
fn the_certificate_of_a_node_needs_both_usages() {
    let home = Home::new();
    let key = KeyPair::generate().expect("a key");
    fs::write(home.path("node.key"), key.serialize_pem()).expect("written");
    let cases = [
        (vec![ServerAuth], Some("clientAuth")),
        (vec![ClientAuth], Some("serverAuth")),
        (vec![ServerAuth, ClientAuth], None),
        (Vec::new(), None),
    ];
    for (usages, missing) in cases {
        let mut params = CertificateParams::default();
        params.subject_alt_names = vec![SanType::URI("urn:chronik:node:1".try_into().expect("ASCII"))];
        params.extended_key_usages = usages;
        fs::write(home.path("node.pem"), params.self_signed(&key).expect("signed").pem()).expect("written");
        let files = ["cluster.tls.cert=node.pem", "cluster.tls.key=node.key", "cluster.tls.ca=node.pem"];
        let (code, text) = home.check(&files);
        let named = text.split_once("lacks the usage ").and_then(|(_, rest)| rest.split(',').next());
        assert_eq!((code, named), (Some(0), missing), "{text}");
    }
}

#[test]
fn print_shows_secrets_only_on_request() {
    let home = Home::new();
    let settings = ["storage.plugin.path=/a.so", "storage.plugin.options={\"password\": \"xyzzy\"}"];
    for (words, is_shown) in [
        (&["config", "print"][..], false),
        (&["config", "print", "--json"], false),
        (&["config", "print", "--secrets"], true),
        (&["config", "print", "--json", "--secrets"], true),
    ] {
        let text = home.command(words, &settings).run().text().out;
        assert!(text.contains("storage.plugin.options") && text.contains("xyzzy") == is_shown, "{words:?}: {text}");
    }
}

#[test]
fn the_data_directory_is_read_and_not_changed() {
    let home = Home::new();
    let (broker, address) = serve(&home);
    program().args(["topic", "create", "t", "--bootstrap", &address]).run().ok();
    home.is_right();
    drop(broker);

    let before = home.files();
    assert!(!before.is_empty());
    home.is_right();
    home.refuses(&["node.id=7"], &["node.data_dir cannot be used", "belongs to node"]);
    home.refuses(&["authorization.enabled=true"], &["authorization.super_users is empty"]);
    let cluster = |voters| [voters, "raft.listen=127.0.0.1:0", "replication.listen=127.0.0.1:0"];
    let among_others = cluster("cluster.voters=1@127.0.0.1:9093,2@127.0.0.1:9095");
    home.refuses(&among_others, &["node.data_dir cannot be used", "ran without [cluster]"]);
    let (code, text) = home.check(&cluster("cluster.voters=1@127.0.0.1:9093"));
    assert!(code == Some(0) && text.contains("the next start grows this broker into a cluster"), "{text}");
    assert!(before == home.files());
}

#[test]
fn root_checks_with_the_rights_of_the_owner_of_the_data_directory() {
    if !rustix::process::geteuid().is_root() {
        return eprintln!("NOT RUN: the check with the rights of another user needs root");
    }
    let home = Home::new();
    fs::create_dir(home.path("data")).expect("created");
    // The user `nobody`.
    chown(home.path("data"), Some(65_534), Some(65_534)).expect("root may give it away");
    fs::set_permissions(home.directory.path(), fs::Permissions::from_mode(0o755)).expect("changed");
    let (code, text) = home.check(&[]);
    assert!(code == Some(0) && text.contains("Checked with the rights of"), "{text}");
    fs::set_permissions(&home.broker.key, fs::Permissions::from_mode(0o600)).expect("changed");
    home.refuses(&[], &["kafka.tls cannot be used", "ermission denied"]);
}

#[test]
fn it_tells_which_user_a_kerberos_principal_becomes_also_without_the_keytab() {
    let home = Home::new();
    let settings = [
        "kafka.sasl.mechanisms=GSSAPI",
        "kafka.sasl.gssapi.keytab=missing",
        "kafka.sasl.gssapi.principal_to_local_rules=RULE:[1:$1@$0](.*@CORP.COM)s/@.*//L",
    ];
    let printed = |options: &[&str]| {
        let words = [&["config", "check", "--principal"][..], options].concat();
        home.command(&words, &settings).run().text().out
    };
    assert!(printed(&["Alice@CORP.COM"]).contains("Listener kafka accepts Alice@CORP.COM as User:alice\n"));
    let json: serde_json::Value = serde_json::from_str(&printed(&["bob@OTHER.COM", "--json"])).expect("JSON");
    assert_eq!(json["principal"]["listeners"][0]["reason"], "it matches none of principal_to_local_rules");

    home.command(&["config", "check", "--principal", "alice@CORP.COM"], &[]).run().exits(1).fails_with("GSSAPI");
}
