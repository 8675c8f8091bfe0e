//! Real clients of the schema registry register schemas with references, and read each other's records. The topics validate them.
//!
//! `clients/schemas/client.py` describes the commands of the programs.

use chronik_e2e::broker::{Broker, binary, free_port};
use chronik_e2e::client::{self, Running, TIMEOUT, cache, chronik, sources};
use chronik_e2e::cluster::Cluster;
use chronik_kit::authority::Authority;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::fs;
use std::process::Command;
use std::time::{Duration, Instant};
use tempfile::TempDir;

const PASSWORD: &str = "correct horse";
const FORMATS: [&str; 3] = ["AVRO", "PROTOBUF", "JSON"];

/// A name, the formats that the client has, and whether it has ids in headers.
const CLIENTS: [(&str, &[&str], bool); 5] = [
    ("python", &FORMATS, true),
    ("confluent", &FORMATS, true),
    ("kafkajs", &FORMATS, false),
    ("franz-go", &FORMATS, true),
    ("java", &["AVRO"], false),
];

/// The topics of a round, with their schemas. The texts of Avro and JSON are new in each round.
fn topics(round: usize) -> Vec<Value> {
    let of_format = |format: &str, in_header: bool| {
        let name = format!("shop-{}-{round}{}", format.to_lowercase(), if in_header { "-header" } else { "" });
        let proto = |file: &str| fs::read_to_string(sources().join("schemas/shop").join(file)).expect("it is there");
        let (schema, reference, referenced) = match format {
            "AVRO" => {
                let fields = json!([
                    {"name": "number", "type": "int"},
                    {"name": "customer", "type": "shop.Customer"},
                    {"name": "items", "type": {"type": "map", "values": "int"}},
                    {"name": "coupon", "type": ["null", "string"], "default": null},
                ]);
                let order =
                    json!({"type": "record", "name": "Order", "namespace": "shop", "doc": name, "fields": fields});
                let fields = json!([{"name": "name", "type": "string"}]);
                let customer = json!({"type": "record", "name": "Customer", "namespace": "shop", "fields": fields});
                (order.to_string(), "shop.Customer", customer.to_string())
            }
            "JSON" => {
                let properties = json!({"number": {"type": "integer"}, "customer": {"$ref": "shop-customer.json"}});
                let order = json!({"title": "Order", "description": name, "type": "object", "properties": properties});
                let customer = json!({"$id": "shop-customer.json", "type": "object", "required": ["name"]});
                (order.to_string(), "shop-customer.json", customer.to_string())
            }
            _ => (proto("order.proto"), "shop/customer.proto", proto("customer.proto")),
        };
        json!({
            "name": name, "format": format, "in_header": in_header, "schema": schema,
            // The path of the second message is longer than one byte.
            "message": if in_header { "Refund" } else { "Order" },
            "reference": {"name": reference, "subject": reference, "schema": referenced},
        })
    };
    FORMATS.into_iter().flat_map(|format| [of_format(format, false), of_format(format, true)]).collect()
}

/// The positions of the clients that can use a topic.
fn users(topic: &Value) -> Vec<usize> {
    let can_use = |(_, formats, has_headers): (_, &[&str], bool)| {
        formats.iter().any(|format| topic["format"] == *format) && (has_headers || topic["in_header"] == false)
    };
    (0..CLIENTS.len()).filter(|position| can_use(CLIENTS[*position])).collect()
}

/// What a client writes.
fn value(position: usize) -> Value {
    json!({"number": position + 1, "customer": {"name": "Zoë"}, "items": {"tea": 2}, "coupon": CLIENTS[position].0})
}

struct Site {
    programs: Vec<Running>,
    cluster: Cluster,
    urls: Vec<String>,
    _home: TempDir,
}

impl Site {
    /// With a login, clients have TLS and only the rights of producers and consumers. The test uses another, open listener.
    fn start(nodes: usize, has_login: bool) -> Self {
        let (home, authority) = (tempfile::tempdir().expect("a directory"), Authority::new());
        let ca = authority.write(&home.path().join("ca.pem"));
        let server = authority.issue(home.path(), "server", &["localhost", "127.0.0.1"]);
        let addresses = || Vec::from_iter((0..nodes).map(|_| format!("127.0.0.1:{}", free_port())));
        let (registries, secure) = (addresses(), addresses());
        let settings = |id: usize| {
            let mut settings = vec![
                format!("registry.listen={}", registries[id - 1]),
                format!("topics.default_replication_factor={nodes}"),
                "groups.initial_rebalance_delay_ms=0".into(),
                "groups.offsets_partitions=1".into(),
            ];
            if has_login {
                let tls = format!("tls = {{ cert = {:?}, key = {:?} }}", server.cert, server.key);
                let listener = format!("name = \"secure\", listen = {:?}, {tls}", secure[id - 1]);
                settings.push(format!("kafka.listeners=[{{ {listener}, sasl = {{ mechanisms = [\"PLAIN\"] }} }}]"));
                let others =
                    ["kafka.name=open", "authorization.enabled=true", "authorization.super_users=User:ANONYMOUS"];
                settings.extend(others.map(String::from));
            }
            settings
        };
        let cluster = match nodes {
            1 => Cluster::start_alone_with(None, &Vec::from_iter(settings(1).iter().map(String::as_str))),
            _ => Cluster::start_with(nodes, settings),
        };
        let mut argument =
            json!({"bootstrap": cluster.bootstrap(), "descriptors": cache().join("schemas/descriptors")});
        if has_login {
            let file = home.path().join("password").display().to_string();
            fs::write(&file, PASSWORD).expect("written");
            chronik(&cluster.bootstrap(), &["user", "create", "app", "--new-password-file", &file], "");
            let rights = "acl add --principal app --producer --consumer --topic shop --group shop --prefixed";
            chronik(&cluster.bootstrap(), &Vec::from_iter(rights.split(' ')), "");
            (argument["bootstrap"], argument["ca"]) = (json!(secure.join(",")), json!(ca));
            (argument["user"], argument["password"]) = (json!("app"), json!(PASSWORD));
        }
        let start = |(name, ..): (&str, _, _)| {
            let (prepared, source) = (|path| cache().join(path), |file| sources().join("schemas").join(file));
            let words = match name {
                "python" => vec![prepared("schemas-python/bin/python"), source("client.py")],
                "franz-go" => vec![prepared("schemas/franzgo")],
                "java" => client::java_with("schemas", "chronik.e2e.schemas.Client").iter().map(Into::into).collect(),
                _ => vec!["node".into(), source("client.js"), name.into()],
            };
            let mut program = Command::new(&words[0]);
            program.args(&words[1..]).arg(argument.to_string()).env_remove("LD_LIBRARY_PATH");
            program.env("PYTHONPATH", prepared("schemas")).env("PYTHONDONTWRITEBYTECODE", "1");
            program.env("NODE_PATH", prepared("schemas-node/node_modules"));
            program.env("NODE_EXTRA_CA_CERTS", &ca).env("SSL_CERT_FILE", &ca);
            Running::start(name.to_owned(), program, |event| event)
        };
        let scheme = if has_login { "https" } else { "http" };
        let urls = registries.iter().map(|address| format!("{scheme}://{address}")).collect();
        Self { programs: CLIENTS.map(start).into(), cluster, urls, _home: home }
    }

    fn chronik(&self, words: &[&str]) -> String {
        chronik(&self.cluster.bootstrap(), words, "")
    }

    /// Runs a command in all clients at once, and returns what each has read. With `kills`, the leader of the registry dies
    /// meanwhile. Then a client may fail and try again, but the registry must not refuse it.
    fn run(&mut self, command: &str, topics: &[Value], kills: bool) -> Vec<Value> {
        let victim = kills.then(|| {
            let topic = self.chronik(&["topic", "describe", "__chronik_schemas", "--json"]);
            let leader = serde_json::from_str::<Value>(&topic).expect("JSON")["partitions"][0]["leader"].as_u64();
            leader.unwrap_or_else(|| panic!("no leader: {topic}")) as usize
        });
        // Each client asks another node first.
        let send = |position: usize, attempt: usize| {
            let own = topics.iter().filter(|topic| users(topic).contains(&position)).map(|topic| {
                let mut topic = topic.clone();
                (topic["count"], topic["value"]) = (json!(users(&topic).len()), value(position));
                topic
            });
            let mut urls = self.urls.clone();
            urls.rotate_left((position + attempt) % self.urls.len());
            let known = self.programs[position].events().len();
            self.programs[position]
                .send(&json!({"do": command, "urls": urls, "topics": Vec::from_iter(own)}).to_string());
            known
        };
        let known: Vec<usize> = (0..CLIENTS.len()).map(|position| send(position, 0)).collect();
        if let Some(victim) = victim {
            // The clients are in the middle of their requests then, unless the machine is very busy.
            std::thread::sleep(Duration::from_millis(30));
            self.cluster.kill(victim);
        }
        let end = Instant::now() + TIMEOUT;
        let finish = |(position, mut known): (usize, usize)| {
            let (program, mut attempt) = (&self.programs[position], 0);
            loop {
                let event = program.wait_for(command, |events| events.get(known).cloned());
                if event["event"] == "done" {
                    return event["values"].clone();
                }
                let may_retry = kills && (event["status"] == 0 || event["status"] == 503) && Instant::now() < end;
                assert!(may_retry, "{} cannot {command}: {event}", program.name);
                eprintln!("{} tries again after {:.200}", program.name, event["error"].to_string());
                attempt += 1;
                known = send(position, attempt);
            }
        };
        let values = known.into_iter().enumerate().map(finish).collect();
        if let Some(victim) = victim {
            self.cluster.restart(victim);
            self.cluster.wait("all nodes are back", Cluster::is_whole);
        }
        values
    }

    fn exchange(&mut self, round: usize, kills: bool) {
        let topics = topics(round);
        let name = |topic: &Value| topic["name"].as_str().expect("a name").to_owned();
        for topic in &topics {
            self.chronik(&["topic", "create", &name(topic), "--config", "chronik.value.schema.validation=full"]);
        }
        self.run("write", &topics, kills);
        let read = self.run("read", &topics, kills);
        for topic in &topics {
            let (name, users) = (name(topic), users(topic));
            let written: BTreeSet<String> = users.iter().map(|position| value(*position).to_string()).collect();
            for position in users {
                let values = read[position][&name].as_array().into_iter().flatten();
                assert_eq!(
                    BTreeSet::from_iter(values.map(Value::to_string)),
                    written,
                    "{} in {name}",
                    CLIENTS[position].0
                );
            }
            let decoded = self.chronik(&["consume", &name, "--from-beginning", "--exit-at-end", "--decode"]);
            let decoded = decoded.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON").to_string());
            assert_eq!(BTreeSet::from_iter(decoded), written, "chronik consume {name}");
            // Texts and descriptors of all clients are the same schema.
            for subject in [&format!("{name}-value"), topic["reference"]["subject"].as_str().expect("a name")] {
                let latest: Value =
                    serde_json::from_str(&self.chronik(&["schema", "get", subject, "--json"])).expect("JSON");
                assert_eq!(latest["version"], 1, "{latest}");
            }
        }
    }
}

fn exchange_on_three_nodes(has_login: bool) {
    let mut site = Site::start(3, has_login);
    site.exchange(1, false);
    site.exchange(2, true);
}

#[test]
#[ignore = "run by tests/run"]
fn on_one_node() {
    Site::start(1, false).exchange(1, false);
}

#[test]
#[ignore = "run by tests/run"]
fn on_one_node_with_a_login() {
    Site::start(1, true).exchange(1, false);
}

#[test]
#[ignore = "run by tests/run"]
fn on_three_nodes_while_leaders_are_killed() {
    exchange_on_three_nodes(false);
}

#[test]
#[ignore = "run by tests/run"]
fn on_three_nodes_with_a_login_while_leaders_are_killed() {
    exchange_on_three_nodes(true);
}

#[test]
#[ignore = "run by tests/run"]
fn the_first_example_of_the_manual_works() {
    let page =
        fs::read_to_string(chronik_kit::manual::root().join("chronik-api/docs/schemas.md")).expect("it is there");
    let page = page.replace("127.0.0.1:8081", &format!("127.0.0.1:{}", free_port()));
    let mut blocks = page.split("```sh\n").skip(1).filter_map(|rest| rest.split("```").next());
    let (start, script) = (blocks.next().expect("the start"), blocks.next().expect("the example"));
    let broker = Broker::with(&[start.trim().strip_prefix("chronik --set ").expect("it starts a broker")]);
    let home = tempfile::tempdir().expect("a directory");
    let script = format!("chronik() {{ \"$0\" \"$@\"; }}\n{script}");
    let mut shell = Command::new("sh");
    shell.args(["-ec", &script]).arg(binary()).current_dir(home.path());
    let done = shell.env("CHRONIK_BOOTSTRAP", broker.bootstrap()).output().expect("it runs");
    let printed = String::from_utf8_lossy(&done.stdout);
    assert!(done.status.success(), "{printed}{}", String::from_utf8_lossy(&done.stderr));
    let promised: Vec<&str> = script.lines().filter_map(|line| Some(line.split_once("# prints ")?.1)).collect();
    assert!(promised.len() == 2 && promised.iter().all(|text| printed.lines().any(|line| line == *text)), "{printed}");
}
