//! The programs of the image `dev` and a broker with its variables, without a container.

use crate::executable::{PROGRAM, Run, TIMEOUT};
use chronik_kit::broker::Process;
use chronik_kit::http::Request;
use chronik_kit::ports::free_port;
use std::os::unix::fs::symlink;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const IMAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/packaging/image/dev");

/// A directory with the programs, and two ports, which scripts find in `$A` and `$B`.
struct Image {
    home: tempfile::TempDir,
    addresses: [String; 2],
}

impl Image {
    fn new() -> Self {
        let home = tempfile::tempdir().expect("a directory");
        symlink(PROGRAM, home.path().join("chronik")).expect("linked");
        for tool in ["topics", "broker-api-versions", "configs", "acls", "storage"] {
            symlink(format!("{IMAGE}/tool"), home.path().join(format!("kafka-{tool}"))).expect("linked");
        }
        let run = std::fs::read_to_string(format!("{IMAGE}/run")).expect("read").replace("/usr/bin/chronik", "chronik");
        std::fs::write(home.path().join("run"), run).expect("written");
        Self { home, addresses: [(); 2].map(|()| format!("127.0.0.1:{}", free_port().expect("a free port"))) }
    }

    fn bash(&self, script: &str) -> Command {
        let mut command = Command::new("bash");
        let path = format!("{}:{}", self.home.path().display(), std::env::var("PATH").expect("it is set"));
        command.args(["-c", script]).current_dir(self.home.path()).env("PATH", path).env("TMPDIR", self.home.path());
        command.env("A", &self.addresses[0]).env("B", &self.addresses[1]);
        command
    }

    /// Starts the broker as the image does, with these variables.
    fn start(&self, variables: &str) -> Process {
        let mut command = self.bash(&format!("{variables} exec bash ./run"));
        command.env("CHRONIK_CONFIG", format!("{IMAGE}/chronik.toml")).env("CHRONIK_ADMIN__ENABLED", "false");
        command.env("CHRONIK_LOG__LEVEL", "error");
        let broker = Process::spawn(command.stdout(Stdio::piped())).expect("it starts");
        broker.read_until(|line| line.contains("Kafka Server started")).expect("it becomes ready");
        broker
    }

    /// Runs each script, and compares its exit status and a part of its output.
    fn check(&self, scripts: &[(&str, i32, &str)]) {
        for (script, status, part) in scripts {
            self.bash(script).run().ends(*status, part);
        }
    }

    fn has_faults(&self) -> bool {
        Request::get("/faults").send(&self.addresses[0]).is_ok_and(|response| response.status == 200)
    }
}

#[test]
fn kafka_topics_waits_for_the_broker_and_exits_as_kafkas() {
    let image = Image::new();
    let impatient =
        "echo default.api.timeout.ms=1000 >short; kafka-topics --bootstrap-server $A --command-config short --list";
    image.check(&[
        (impatient, 1, "cannot connect"),
        ("kafka-broker-api-versions --bootstrap-server $A --version", 0, "chronik"),
    ]);
    let mut early = image.bash("kafka-topics --bootstrap-server $A --create --topic early").spawn().expect("bash runs");
    std::thread::sleep(Duration::from_millis(500));
    let _broker = image
        .start("KAFKA_LISTENERS=PLAINTEXT://$A KAFKA_CREATE_TOPICS='a:1:1:delete --config=retention.ms=60000,b:1:1'");
    assert!(early.wait().expect("it ends").success() && image.has_faults());
    let scripts = [
        ("--describe --topic a", 0, "retention.ms = 60000"),
        ("--list", 0, "a\nb\nearly\n"),
        ("--list --topic missing", 0, ""),
        ("--create --topic a", 1, "exists"),
        ("--create --if-not-exists --topic=a --config=retention.ms=1", 0, "exists already"),
        ("--alter --if-exists --topic a --partitions 2", 0, ""),
        ("--alter --if-exists --topic a --partitions 2", 1, ""),
        ("--alter --if-exists --topic missing --partitions 2", 0, ""),
        ("--alter --topic missing --partitions 2", 1, "does not exist"),
        ("--describe --topic missing", 1, "does not exist"),
        ("--describe --if-exists --topic missing", 0, ""),
        ("--describe --under-replicated-partitions | wc -l", 0, "0"),
        ("--delete --topic 'a,ea.*'", 0, ""),
        ("--delete --topic early", 1, "does not exist"),
        ("--delete --if-exists --topic early", 0, ""),
        ("--list --unknown", 2, "does not know --unknown"),
    ];
    for (options, status, part) in scripts {
        image.check(&[(&format!("kafka-topics --bootstrap-server INSIDE_1://$A {options}"), status, part)]);
    }
    image.check(&[("kafka-topics --bootstrap-server :${A#*:} --list", 0, "b\n")]);
}

#[test]
fn variables_and_tools_create_users_and_rights() {
    const VARIABLES: &str = r#"KAFKA_LISTENERS=IN://$A,OUT://$B KAFKA_LISTENER_SECURITY_PROTOCOL_MAP=IN:PLAINTEXT,OUT:SASL_PLAINTEXT \
        KAFKA_LISTENER_NAME_OUT_PLAIN_SASL_JAAS_CONFIG='x.PlainLoginModule required user_admin="one";' "#;
    const AUTHORIZER: &str =
        "KAFKA_AUTHORIZER_CLASS_NAME=kafka.security.authorizer.AclAuthorizer KAFKA_SUPER_USERS=User:admin";
    let image = Image::new();
    for (file, user, password, mechanism) in [
        ("admin", "admin", "one", "PLAIN"),
        ("wrong", "admin", "two", "PLAIN"),
        ("alice", "alice", "two", "SCRAM-SHA-256"),
        ("bob", "bob", "three", "SCRAM-SHA-512"),
    ] {
        let login = format!("sasl.jaas.config=Module required username=\"{user}\" password=\"{password}\";");
        let text = format!("security.protocol=SASL_PLAINTEXT\nsasl.mechanism={mechanism}\n{login}");
        std::fs::write(image.home.path().join(file), text).expect("written");
    }
    image.check(&[("kafka-storage format -t x --add-scram 'SCRAM-SHA-256=[name=alice,password=two]'", 0, "")]);
    let broker = image.start(&format!("{VARIABLES} {AUTHORIZER}"));
    let began = Instant::now();
    image.check(&[("kafka-topics --bootstrap-server $B --command-config wrong --list", 1, "refused the login")]);
    assert!(began.elapsed() < TIMEOUT, "a wrong password ends the wait");
    for (tool, user, options, status, part) in [
        ("topics", "admin", "--create --topic a", 0, "created"),
        ("topics", "alice", "--create --topic jobs-1", 1, "AUTHORIZATION_FAILED"),
        (
            "acls",
            "admin",
            "--add --allow-principal User:alice --producer --topic jobs- --resource-pattern-type PREFIXED",
            0,
            "",
        ),
        ("acls", "admin", "--add --deny-principal User:alice --topic jobs-2", 0, ""),
        ("topics", "alice", "--create --topic jobs-1", 0, "created"),
        ("topics", "alice", "--create --topic jobs-2", 1, "AUTHORIZATION_FAILED"),
        (
            "configs",
            "admin",
            "--alter --user bob --add-config 'SCRAM-SHA-256=[password=x],SCRAM-SHA-512=[iterations=8192,password=three]'",
            0,
            "",
        ),
        ("topics", "bob", "--describe --topic a", 1, ""),
        (
            "acls",
            "admin",
            "--add --allow-principal User:bob --operation Read --operation DescribeConfigs --topic a",
            0,
            "",
        ),
        ("topics", "bob", "--describe --topic a", 0, "topic a"),
        ("acls", "admin", "--list --topic a", 0, "bob"),
        ("configs", "admin", "--alter --topic a --add-config retention.ms=1", 2, "chronik topic configure"),
    ] {
        image.check(&[(
            &format!("kafka-{tool} --bootstrap-server $B --command-config {user} {options}"),
            status,
            part,
        )]);
    }
    drop(broker);
    let _without_authorizer = image.start(VARIABLES);
    assert!(!image.has_faults(), "also on the listener without SASL");
}

#[test]
fn a_volume_that_began_with_users_can_be_used_without() {
    let image = Image::new();
    let with_volume = "CHRONIK_STORAGE__ENGINE=segment CHRONIK_NODE__DATA_DIR=data";
    let secured = image.start(&format!(
        "{with_volume} KAFKA_LISTENERS=SASL_PLAINTEXT://$A KAFKA_CLIENT_USERS=a KAFKA_CLIENT_PASSWORDS=b"
    ));
    assert!(secured.terminate(TIMEOUT).is_some_and(|status| status.success()));
    let _open = image.start(&format!("{with_volume} KAFKA_LISTENERS=PLAINTEXT://$A"));
    assert!(image.has_faults());
}

#[test]
fn one_variable_switches_the_registry_on_also_with_a_login() {
    let (image, with_login) = (Image::new(), "KAFKA_CLIENT_USERS=a KAFKA_CLIENT_PASSWORDS=b KAFKA_LISTENERS=SASL_");
    let register = "echo b >password; echo '\"int\"' | chronik schema register s - --registry $B";
    let open = image.start("CHRONIK_REGISTRY__LISTEN=$B KAFKA_LISTENERS=PLAINTEXT://$A");
    image.check(&[(register, 0, "registered, id 1")]);
    drop(open);
    let variables = format!("{with_login}PLAINTEXT://$A");
    let _secured = image.start(&format!("CHRONIK_REGISTRY__LISTEN=$B {variables}"));
    // In a container the registry listens on all addresses.
    let check =
        format!("CHRONIK_REGISTRY__LISTEN=0.0.0.0:${{B#*:}} {variables} chronik config print --kafka-variables");
    image.check(&[
        (register, 1, "--registry-user"),
        (&format!("{register} --user a --password-file password"), 0, "registered, id 1"),
        (&format!("{check} --config {IMAGE}/chronik.toml"), 0, "0.0.0.0"),
    ]);
}
