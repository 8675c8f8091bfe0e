//! Operations on a cluster with Kafka's own tools: describe the quorum, move replicas, remove a broker. Also a consumer
//! that reads from the replica in its own rack, and the undoing of a deletion.

use chronik_e2e::client::{self, Output, is_missing};
use chronik_e2e::cluster::Cluster;
use chronik_e2e::workload::writer::Writer;
use chronik_e2e::workload::{self, TOPIC};
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::{ClientConfig, Offset, TopicPartitionList};
use std::time::{Duration, Instant};

const TOPICS: &str = "org.apache.kafka.tools.TopicCommand";
const QUORUM: &str = "org.apache.kafka.tools.MetadataQuorumCommand";
const REASSIGN: &str = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand";
const FEATURES: &str = "org.apache.kafka.tools.FeatureCommand";
const CONFIGS: &str = "org.apache.kafka.tools.ConfigCommand";
const CLUSTER: &str = "org.apache.kafka.tools.ClusterTool";
/// Much longer than any of these operations takes.
const TIMEOUT: Duration = Duration::from_secs(120);

fn tool(cluster: &Cluster, class: &str, words: &[&str]) -> Output {
    let mut command = client::java(class);
    let (words, at) = (words.iter().map(ToString::to_string), ["--bootstrap-server".to_owned(), cluster.bootstrap()]);
    // `ClusterTool` expects the address after its subcommand, the other tools before it.
    match class {
        CLUSTER => command.extend(words.chain(at)),
        _ => command.extend(at.into_iter().chain(words)),
    }
    client::run(&command, b"")
}

/// Runs the tool, checks that it succeeds, and returns its output.
fn output_of(cluster: &Cluster, class: &str, words: &[&str]) -> String {
    let output = tool(cluster, class, words);
    assert!(output.ok, "{class} {words:?}\n{}\n{}", output.stdout, output.stderr);
    output.stdout
}

/// Repeats the command until its output satisfies the condition, and returns the output.
fn wait_for_output(cluster: &Cluster, class: &str, words: &[&str], condition: impl Fn(&str) -> bool) -> String {
    let end = Instant::now() + TIMEOUT;
    loop {
        let output = output_of(cluster, class, words);
        if condition(&output) {
            return output;
        }
        assert!(Instant::now() < end, "{class} {words:?}: timed out, last output:\n{output}");
    }
}

fn client(cluster: &Cluster) -> ClientConfig {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", cluster.bootstrap());
    config
}

fn write(cluster: &Cluster, topic: &str, count: usize) {
    write_all(cluster, topic, (0..count).map(|number| number.to_string()));
}

fn write_all(cluster: &Cluster, topic: &str, values: impl Iterator<Item = String>) {
    let producer: BaseProducer = client(cluster).set("acks", "all").create().expect("a producer");
    for value in values {
        producer.send(BaseRecord::<(), _>::to(topic).payload(&value).partition(0)).expect("there is room");
    }
    producer.flush(TIMEOUT).expect("all is acknowledged");
}

/// The values that a consumer with this rack reads.
fn read(cluster: &Cluster, topic: &str, rack: &str, count: usize) -> Vec<String> {
    let mut config = client(cluster);
    config.set("group.id", rack).set("client.rack", rack).set("auto.offset.reset", "earliest");
    let consumer: BaseConsumer = config.create().expect("a consumer");
    consumer.subscribe(&[topic]).expect("subscribed");
    let (mut values, end) = (Vec::new(), Instant::now() + TIMEOUT);
    while values.len() < count {
        assert!(Instant::now() < end, "only {} of {count} were read", values.len());
        if let Some(Ok(message)) = consumer.poll(Duration::from_millis(200)) {
            let payload = rdkafka::Message::payload(&message).unwrap_or_default();
            values.push(String::from_utf8_lossy(payload).into_owned());
        }
    }
    values
}

/// Bytes of the topic that a node has sent to consumers.
fn bytes_served(cluster: &Cluster, id: usize, topic: &str) -> u64 {
    let metrics = cluster.http(id, "/metrics").expect("metrics");
    let of_topic =
        |line: &&str| line.starts_with("chronik_topic_fetched_bytes") && line.contains(&format!("{topic:?}"));
    let line = metrics.lines().find(of_topic);
    line.and_then(|line| line.rsplit(' ').next()?.parse().ok()).unwrap_or(0)
}

#[test]
#[ignore = "run by tests/run"]
fn kafka_tools_administer_a_cluster() {
    if is_missing("java") {
        return;
    }
    let mut cluster = Cluster::start(3, &[]);
    let status = output_of(&cluster, QUORUM, &["describe", "--status"]);
    assert!(status.contains("LeaderId:"), "{status}");
    let replicas = wait_for_output(&cluster, QUORUM, &["describe", "--replication"], |output| {
        output.lines().map(str::trim).filter(|line| line.ends_with("Leader") || line.ends_with("Follower")).count() == 3
    });
    assert_eq!(replicas.lines().filter(|line| line.trim().ends_with("Leader")).count(), 1, "{replicas}");
    // All nodes support the newest feature level, so a new cluster activates it by itself.
    wait_for_output(&cluster, FEATURES, &["describe"], |output| output.contains("FinalizedVersionLevel: 4.5-IV0"));

    let create = ["--create", "--topic", "moved", "--replica-assignment", "1:2,2:3"];
    output_of(&cluster, TOPICS, &create);
    write(&cluster, "moved", 1_000);
    let plan = cluster.home().join("plan.json");
    let moves = r#"{"version":1,"partitions":[{"topic":"moved","partition":0,"replicas":[2,3]}]}"#;
    std::fs::write(&plan, moves).expect("the plan is written");
    let plan = plan.display().to_string();
    output_of(&cluster, REASSIGN, &["--reassignment-json-file", &plan, "--execute"]);
    wait_for_output(&cluster, REASSIGN, &["--reassignment-json-file", &plan, "--verify"], |output| {
        output.contains("Reassignment of partition moved-0 is completed")
    });
    let described = wait_for_output(&cluster, TOPICS, &["--describe", "--topic", "moved"], |output| {
        output.lines().any(|line| line.contains("Partition: 0") && line.contains("Replicas: 2,3"))
    });
    assert!(!described.contains("Adding Replicas"), "{described}");
    assert_eq!(read(&cluster, "moved", "anywhere", 1_000).len(), 1_000, "all records are in the moved partition");

    // The broker will not return, so it is unregistered.
    cluster.terminate(1);
    output_of(&cluster, CLUSTER, &["unregister", "--id", "1"]);
    cluster.wait("the other nodes have the change", |cluster| {
        [2, 3].iter().all(|id| {
            let status = cluster.status(*id).unwrap_or_default();
            status["nodes"].as_array().is_some_and(|nodes| nodes.iter().all(|node| node["node"] != 1))
        })
    });
    let again = tool(&cluster, CLUSTER, &["unregister", "--id", "1"]);
    assert!(!again.ok || (again.stdout + &again.stderr).contains("not"), "the broker is no longer registered");
}

#[test]
#[ignore = "run by tests/run"]
fn a_consumer_reads_from_the_replica_in_its_rack_or_else_from_the_leader() {
    let mut cluster = Cluster::start_with(3, |id| vec![format!("node.rack=rack-{id}")]);
    let admin: rdkafka::admin::AdminClient<_> = client(&cluster).create().expect("a client");
    let topic = rdkafka::admin::NewTopic::new("near", 1, rdkafka::admin::TopicReplication::Fixed(3));
    let created = futures::executor::block_on(admin.create_topics([&topic], &Default::default())).expect("an answer");
    assert!(created.iter().all(Result::is_ok), "{created:?}");
    write(&cluster, "near", 5_000);
    let metadata = admin.inner().fetch_metadata(Some("near"), TIMEOUT).expect("metadata");
    let leader = metadata.topics()[0].partitions()[0].leader() as usize;
    let near = cluster.ids().find(|id| *id != leader).expect("there are three");
    let before = bytes_served(&cluster, near, "near");
    let values = read(&cluster, "near", &format!("rack-{near}"), 5_000);
    assert_eq!(values, (0..5_000).map(|number| number.to_string()).collect::<Vec<_>>());
    assert!(bytes_served(&cluster, near, "near") > before, "the replica in the consumer's rack has served the records");
    assert_eq!(
        read(&cluster, "near", "nowhere", 5_000).len(),
        5_000,
        "a consumer in another rack reads from the leader"
    );
    cluster.kill(near);
    // This uses another group, because the first group has read everything.
    cluster.restart(near);
    cluster.wait("the node is back", Cluster::is_whole);
}

#[test]
#[ignore = "run by tests/run"]
fn leaders_follow_their_preferred_rack_and_the_bytes_between_racks_are_counted() {
    const COUNT: usize = 1_000;
    const BYTES: u64 = COUNT as u64 * 1_000;
    let mut cluster = Cluster::start_with(3, |id| vec![format!("node.rack=rack-{id}")]);
    let bootstrap = cluster.bootstrap();
    let run = |cluster: &Cluster, line: &str| {
        let line = format!("{line} --bootstrap {bootstrap}");
        cluster.run(&line.split(' ').collect::<Vec<_>>()).0
    };
    let asking: BaseConsumer = client(&cluster).create().expect("a client");
    let all_led_by = |node: i32| {
        let Ok(metadata) = asking.fetch_metadata(Some("near"), Duration::from_secs(5)) else { return false };
        let partitions = metadata.topics().iter().flat_map(|topic| topic.partitions());
        partitions.filter(|it| it.leader() == node).count() == 3
    };
    cluster.wait("the topic is created", |it| run(it, "topic create near --partitions 3 --replicas 3"));
    cluster.wait("the rack is accepted", |it| run(it, "topic configure near chronik.leader.racks=rack-2"));
    cluster.wait("node 2 leads", |_| all_led_by(2));

    write_all(&cluster, "near", (0..COUNT).map(|number| format!("{number:01000}")));
    cluster.wait("all replicas have the records", Cluster::is_whole);
    let counted = |cluster: &Cluster, id: usize, labels: &str| {
        metric(cluster, id, &format!("chronik_rack_bytes_total{{{labels}")).unwrap_or(0)
    };
    let copied = counted(&cluster, 1, r#"traffic="replication",from="rack-2",to="rack-1",racks="different""#);
    assert!((BYTES..2 * BYTES).contains(&copied), "{copied}");
    read(&cluster, "near", "rack-2", COUNT);
    read(&cluster, "near", "nowhere", COUNT);
    for to in [r#"to="rack-2",racks="same""#, r#"to="(other)",racks="different""#] {
        let fetched = counted(&cluster, 2, &format!(r#"traffic="consumers",from="rack-2",{to}"#));
        assert!(fetched >= BYTES, "{to}: {fetched}");
    }
    cluster.wait("the page of another node shows them", |it| {
        it.http(3, "/page/state").is_some_and(|state| state.contains(r#""to":"(other)""#))
    });

    cluster.kill(2);
    cluster.wait("other racks lead", |it| {
        [1, 3].into_iter().filter_map(|id| metric(it, id, "chronik_leaders_outside_racks ")).sum::<u64>() == 3
    });
    write(&cluster, "near", 10);
    cluster.restart(2);
    cluster.wait("node 2 leads again", |_| all_led_by(2));
}

/// The value of a node's metric whose line contains these words.
fn metric(cluster: &Cluster, id: usize, words: &str) -> Option<u64> {
    let metrics = cluster.http(id, "/metrics").expect("metrics");
    let line = metrics.lines().find(|line| line.starts_with(words))?;
    line.rsplit(' ').next()?.parse().ok()
}

#[test]
#[ignore = "run by tests/run"]
fn a_throttled_move_is_slow_until_the_throttle_is_raised_and_leaves_no_throttle_behind() {
    if is_missing("java") {
        return;
    }
    const COUNT: usize = 2_000;
    let cluster = Cluster::start(3, &[]);
    output_of(&cluster, TOPICS, &["--create", "--topic", "slow", "--replica-assignment", "1:2"]);
    // The move takes minutes at the first rate and less than a second at the second.
    write_all(&cluster, "slow", (0..COUNT).map(|number| format!("{number:04096}")));
    let plan = cluster.home().join("plan.json");
    let moves = r#"{"version":1,"partitions":[{"topic":"slow","partition":0,"replicas":[2,3]}]}"#;
    std::fs::write(&plan, moves).expect("the plan is written");
    let plan = plan.display().to_string();
    let execute = ["--reassignment-json-file", &plan, "--execute", "--throttle", "10000"];
    assert!(output_of(&cluster, REASSIGN, &execute).contains("throttle limit was set to 10000"));
    let broker = |id| output_of(&cluster, CONFIGS, &["--describe", "--entity-type", "brokers", "--entity-name", id]);
    for id in ["1", "2", "3"] {
        let described = broker(id);
        for side in ["leader", "follower"] {
            assert!(described.contains(&format!("{side}.replication.throttled.rate=10000")), "{described}");
        }
    }
    let topic = || output_of(&cluster, TOPICS, &["--describe", "--topic", "slow"]);
    let described = topic();
    assert!(described.contains("follower.replication.throttled.replicas=0:3"), "{described}");
    cluster.wait("the new replica is throttled", |cluster| {
        let waits = metric(cluster, 3, "chronik_replication_throttle_waits_total{side=\"follower\"}");
        waits.is_some_and(|waits| waits > 0)
    });
    assert_eq!(metric(&cluster, 3, "chronik_replication_throttle_rate_bytes{side=\"follower\"}"), Some(10_000));
    let verify = ["--reassignment-json-file", &plan, "--verify"];
    let output = output_of(&cluster, REASSIGN, &[&verify[..], &["--preserve-throttles"]].concat());
    assert!(output.contains("still in progress"), "{output}");
    // Writes do not wait for the throttled replica.
    write(&cluster, "slow", 100);

    let faster = ["--reassignment-json-file", &plan, "--execute", "--additional", "--throttle", "100000000"];
    assert!(output_of(&cluster, REASSIGN, &faster).contains("throttle limit was set to 100000000"));
    let output = wait_for_output(&cluster, REASSIGN, &verify, |output| {
        output.contains("Reassignment of partition slow-0 is completed")
    });
    assert!(
        output.contains("Clearing broker-level throttles") && output.contains("Clearing topic-level throttles"),
        "{output}"
    );
    for id in ["1", "2", "3"] {
        let described = broker(id);
        assert!(!described.contains("throttled"), "{described}");
    }
    let described = topic();
    assert!(described.contains("Replicas: 2,3") && !described.contains("throttled"), "{described}");
    assert_eq!(metric(&cluster, 3, "chronik_replication_throttle_rate_bytes{side=\"follower\"}"), None, "no limit");
    let bytes = metric(&cluster, 3, "chronik_replication_throttled_bytes_total{side=\"follower\"}");
    assert!(bytes.is_some_and(|bytes| bytes >= (COUNT * 4_096 / 2) as u64), "{bytes:?} came under the throttle");
    assert_eq!(
        read(&cluster, "slow", "anywhere", COUNT + 100).len(),
        COUNT + 100,
        "all records are in the moved partition"
    );
}

/// A node of the quorum, as the tool prints it.
struct Voter {
    id: u64,
    directory: String,
    endpoint: String,
}

/// The quorum's leader, its voters and its observers.
fn quorum(cluster: &Cluster) -> (u64, Vec<Voter>, Vec<u64>) {
    let output = output_of(cluster, QUORUM, &["describe", "--status"]);
    let after = |key: &str| {
        let line = output.lines().find_map(|line| line.strip_prefix(key));
        line.unwrap_or_else(|| panic!("no {key} in\n{output}")).trim().to_owned()
    };
    let nodes = |key: &str| -> Vec<Voter> {
        let nodes: Vec<serde_json::Value> = serde_json::from_str(&after(key)).expect("JSON");
        let text = |value: &serde_json::Value| value.as_str().unwrap_or_default().to_owned();
        let one = |node: &serde_json::Value| Voter {
            id: node["id"].as_u64().expect("a node's number"),
            directory: text(&node["directoryId"]),
            endpoint: text(&node["endpoints"][0]),
        };
        nodes.iter().map(one).collect()
    };
    let observers = nodes("CurrentObservers:").into_iter().map(|node| node.id).collect();
    (after("LeaderId:").parse().expect("a node's number"), nodes("CurrentVoters:"), observers)
}

/// Writes the configuration and `meta.properties` of a controller, which the tool reads to add it.
fn controller_file(cluster: &Cluster, voter: &Voter) -> String {
    let Voter { id, directory, endpoint } = voter;
    let home = cluster.home().join(format!("controller-{id}"));
    std::fs::create_dir_all(&home).expect("a directory");
    let identity = format!("version=1\ncluster.id=any\nnode.id={id}\ndirectory.id={directory}\n");
    std::fs::write(home.join("meta.properties"), identity).expect("it is written");
    let (name, _) = endpoint.split_once("://").expect("a name and an address");
    let config = format!(
        "process.roles=controller\nnode.id={id}\nlog.dirs={}\nlisteners={endpoint}\ncontroller.listener.names={name}\n",
        home.display()
    );
    let path = home.join("controller.properties");
    std::fs::write(&path, config).expect("it is written");
    path.display().to_string()
}

#[test]
#[ignore = "run by tests/run"]
fn the_quorum_leader_is_removed_and_added_as_a_voter_during_writes() {
    if is_missing("java") {
        return;
    }
    let cluster = Cluster::start(3, &[]);
    output_of(&cluster, TOPICS, &["--create", "--topic", "kept", "--replica-assignment", "1:2:3"]);
    let (leader, voters, observers) = quorum(&cluster);
    assert!((voters.len(), observers.len()) == (3, 0), "all three nodes vote");
    let voter = voters.into_iter().find(|voter| voter.id == leader).expect("the leader votes");
    let removes = ["remove-controller", "-i", &leader.to_string(), &format!("-d={}", voter.directory)];
    assert!(output_of(&cluster, QUORUM, &removes).contains("Removed"));
    let (next, voters, observers) = quorum(&cluster);
    assert_ne!(next, leader, "another node is the leader");
    assert_eq!((voters.len(), observers), (2, vec![leader]), "the former leader is an observer");
    let again = tool(&cluster, QUORUM, &removes);
    assert!(!again.ok && again.stderr.contains("VoterNotFound"), "{}", again.stderr);
    write(&cluster, "kept", 1_000);

    let rest = voters.iter().find(|voter| voter.id != next).expect("there are two");
    let file = controller_file(&cluster, &voter);
    let adds = ["--command-config", &file, "add-controller"];
    assert!(output_of(&cluster, QUORUM, &adds).contains("Added"));
    let (_, voters, observers) = quorum(&cluster);
    assert_eq!((voters.len(), observers.len()), (3, 0), "the node is a voter again");
    let again = tool(&cluster, QUORUM, &adds);
    assert!(!again.ok && again.stderr.contains("DuplicateVoter"), "{}", again.stderr);
    let elsewhere = Voter { endpoint: rest.endpoint.clone(), ..voter };
    let elsewhere =
        tool(&cluster, QUORUM, &["--command-config", &controller_file(&cluster, &elsewhere), "add-controller"]);
    assert!(!elsewhere.ok && elsewhere.stderr.contains("is reached at"), "{}", elsewhere.stderr);
    assert_eq!(read(&cluster, "kept", "anywhere", 1_000).len(), 1_000);
}

/// Runs `chronik topic …`, which must succeed.
fn topic_command(cluster: &Cluster, words: &str) -> String {
    let bootstrap = cluster.bootstrap();
    let words: Vec<&str> = ["topic"].into_iter().chain(words.split(' ')).chain(["--bootstrap", &bootstrap]).collect();
    let (ok, said) = cluster.run(&words);
    assert!(ok, "{words:?}: {said}");
    said
}

/// The soft-deleted bytes of the running nodes.
fn soft_deleted_bytes(cluster: &Cluster) -> Vec<u64> {
    let of = |metrics: String| {
        metrics.lines().find_map(|line| line.strip_prefix("chronik_storage_kept_bytes ")?.parse().ok())
    };
    cluster.ids().filter_map(|id| of(cluster.http(id, "/metrics")?)).collect()
}

#[test]
#[ignore = "run by tests/run"]
fn a_deletion_and_a_lower_retention_are_undone_although_nodes_fail() {
    let mut cluster = Cluster::start(3, &[]);
    cluster.wait("the features are finalized", |cluster| {
        let is_final = |status: serde_json::Value| status["upgrade"]["unfinalized"] == serde_json::json!([]);
        cluster.ids().all(|id| cluster.status(id).is_some_and(is_final))
    });
    workload::create_topic(&cluster);
    let writer = Writer::start(&cluster);
    writer.goes_on("before the deletion");
    let written = writer.finish();
    let reader = |cluster: &Cluster| -> BaseConsumer {
        workload::client(cluster).set("group.id", "billing").create().expect("a consumer")
    };
    let mut offset_list = TopicPartitionList::new();
    offset_list.add_partition_offset(TOPIC, 0, Offset::Offset(1)).expect("an offset");
    cluster.wait("the offset is committed", |cluster| reader(cluster).commit(&offset_list, CommitMode::Sync).is_ok());
    let is_committed = |cluster: &Cluster, offset| {
        let mut asked = TopicPartitionList::new();
        asked.add_partition(TOPIC, 0);
        let answer = reader(cluster).committed_offsets(asked, Duration::from_secs(5));
        answer.is_ok_and(|answer| answer.elements()[0].offset() == offset)
    };
    let starts_at_zero = |cluster: &Cluster, partition| {
        let offsets = reader(cluster).fetch_watermarks(TOPIC, partition, Duration::from_secs(2));
        offsets.ok().filter(|(_, end)| *end > 0).map(|(start, _)| start == 0)
    };
    let all_start_at_zero = |cluster: &Cluster, is_so| {
        (0..workload::PARTITIONS).all(|partition| starts_at_zero(cluster, partition) == Some(is_so))
    };

    // Node 1 loses its disk while the topic is deleted, and node 2 is down at the restore.
    cluster.wait("all replicas are in sync", Cluster::is_whole);
    topic_command(&cluster, "delete t");
    cluster.wait("the offset is gone", |cluster| is_committed(cluster, Offset::Invalid));
    cluster.wait("all nodes keep the logs", |cluster| soft_deleted_bytes(cluster).iter().all(|bytes| *bytes > 0));
    cluster.kill(1);
    std::fs::remove_dir_all(cluster.data(1)).expect("the disk is lost");
    cluster.restart(1);
    cluster.wait("node 1 is back", Cluster::is_whole);
    cluster.kill(2);
    assert!(topic_command(&cluster, "list --deleted").contains("topic"));
    assert!(topic_command(&cluster, "restore t").contains("partitions: 12, replicas: 3"));
    cluster.wait("the offset is back", |cluster| is_committed(cluster, Offset::Offset(1)));
    cluster.wait("all partitions are served", |cluster| all_start_at_zero(cluster, true));
    workload::check(&cluster, std::slice::from_ref(&written));
    assert!(topic_command(&cluster, "describe t").contains("min.insync.replicas = 2"));

    // Node 2 misses the lower retention, and leads afterwards.
    topic_command(&cluster, "configure t retention.ms=1");
    cluster.wait("the records are gone", |cluster| all_start_at_zero(cluster, false));
    topic_command(&cluster, "configure t --reset retention.ms");
    cluster.restart(2);
    cluster.wait("node 2 is back", Cluster::is_whole);
    cluster.terminate(3);
    cluster.wait("the records are still gone", |cluster| all_start_at_zero(cluster, false));
    assert!(topic_command(&cluster, "restore t").contains("lower retention"));
    cluster.wait("the records are back", |cluster| all_start_at_zero(cluster, true));
    workload::check(&cluster, &[written]);

    cluster.restart(3);
    cluster.wait("node 3 is back", Cluster::is_whole);
    let described: serde_json::Value =
        serde_json::from_str(&topic_command(&cluster, "describe t --json")).expect("JSON");
    assert_eq!(described["configs"]["retention.ms"], serde_json::Value::Null);
    let logs = |cluster: &Cluster| -> usize {
        cluster.ids().map(|id| std::fs::read_dir(cluster.data(id).join("logs")).expect("its logs").count()).sum()
    };
    let before = logs(&cluster);
    topic_command(&cluster, "delete t --now");
    assert_eq!(topic_command(&cluster, "list --deleted --json").trim(), "[]");
    cluster.wait("all logs are deleted", |cluster| logs(cluster) == before - 36);
}
