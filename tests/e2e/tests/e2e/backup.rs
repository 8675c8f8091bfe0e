//! Backups of running brokers, and the brokers that are restored from them (`chronik-api/docs/backup.md`).

use chronik_e2e::broker::{binary, free_port};
use chronik_e2e::client::{self, chronik, values};
use chronik_e2e::cluster::{Cluster, TIMEOUT};
use chronik_e2e::request::ask;
use chronik_e2e::workload::replicas::replicas_are_the_same;
use chronik_e2e::workload::writer::Writer;
use chronik_e2e::workload::{self, PARTITIONS, TOPIC, Written, check, create_topic};
use chronik_proto_kafka::api::delete_records::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic};
use chronik_proto_kafka::api::find_coordinator::FindCoordinatorRequest;
use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::message::Message;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use rdkafka::topic_partition_list::{Offset, TopicPartitionList};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering::Relaxed};
use std::time::Duration;

/// Each transaction writes its value to all partitions of this topic.
const LEDGER: &str = "ledger";
const LEDGER_PARTITIONS: i32 = 3;
const PAYERS: usize = LEDGER_PARTITIONS as usize;
/// The group to which each payer commits its count, as the offset of the partition with its number.
const PAYERS_GROUP: &str = "payers";
/// The transactions whose numbers are multiples of this are aborted.
const ABORT_EVERY: i64 = 5;
const SETTINGS: &[&str] = &[
    "authorization.enabled=true",
    "authorization.super_users=User:ANONYMOUS",
    "groups.offsets_partitions=4",
    "transactions.state_partitions=4",
];

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

/// Runs a command that must succeed, as a client of the cluster.
fn run(cluster: &Cluster, line: &str, input: &str) -> String {
    chronik(&cluster.bootstrap(), &words(&format!("{line} --timeout 60")), input)
}

/// Runs a command that must fail with these words.
fn refused(cluster: &Cluster, line: &str, expected: &str) {
    let (ok, said) = cluster.run(&words(line));
    assert!(!ok && said.contains(expected), "{line}: {said}");
}

fn json(cluster: &Cluster, line: &str) -> Value {
    let output =
        Command::new(binary()).args(words(line)).arg("--json").env("CHRONIK_BOOTSTRAP", cluster.bootstrap()).output();
    let output = output.expect("it runs");
    assert!(output.status.success(), "{line}: {}", String::from_utf8_lossy(&output.stderr));
    serde_json::from_slice(&output.stdout).expect("JSON")
}

fn create(cluster: &Cluster, backup: &Path) -> Value {
    json(cluster, &format!("backup create {} --keep 0 --timeout 60", backup.display()))
}

/// All files below a directory, with their sizes.
fn files(directory: &Path) -> BTreeMap<PathBuf, u64> {
    let mut found = BTreeMap::new();
    for entry in fs::read_dir(directory).into_iter().flatten().flatten() {
        let Ok(metadata) = entry.metadata() else { continue };
        assert_eq!(metadata.permissions().mode() & 0o077, 0, "others may use {}", entry.path().display());
        if metadata.is_dir() {
            found.extend(files(&entry.path()));
        } else {
            found.insert(entry.path(), metadata.len());
        }
    }
    found
}

/// The lengths of the files of records that a manifest names, by number.
fn record_files(manifest: &Path) -> BTreeMap<u64, u64> {
    let text = fs::read_to_string(manifest).expect("a manifest");
    let manifest: Value = serde_json::from_str(text.split_once('\n').expect("a first line").1).expect("JSON");
    let parts =
        manifest["logs"].as_array().expect("logs").iter().flat_map(|log| log["parts"].as_array().expect("parts"));
    let field = |part: &Value, name: &str| part["file"][name].as_u64().expect("a number");
    parts.map(|part| (field(part, "number"), field(part, "bytes"))).collect()
}

fn password_file(cluster: &Cluster) -> String {
    let path = cluster.home().join("password");
    fs::write(&path, "secret\n").expect("written");
    path.display().to_string()
}

/// A single broker that has stopped, without its data.
fn blank(settings: &[&str]) -> Cluster {
    let mut broker = Cluster::start_alone();
    broker.kill(1);
    fs::remove_dir_all(broker.data(1)).expect("removed");
    settings.iter().for_each(|setting| broker.set(1, setting));
    broker
}

fn restore_line(backup: &Path, broker: &Cluster) -> String {
    format!("backup restore {} --data-dir {}", backup.display(), broker.data(1).display())
}

fn start(broker: &mut Cluster) {
    broker.start_node(1, &[]);
    broker.wait("the broker serves", |broker| broker.is_ready(1));
}

fn consumer(cluster: &Cluster, group: &str) -> BaseConsumer {
    let mut config = workload::client(cluster);
    config.set("group.id", group).set("enable.auto.commit", "false").set("enable.partition.eof", "true");
    config.set("isolation.level", "read_committed").set("fetch.wait.max.ms", "10").create().expect("a consumer")
}

fn offset_list(topic: &str, partition: i32, offset: Offset) -> TopicPartitionList {
    let mut list = TopicPartitionList::new();
    list.add_partition_offset(topic, partition, offset).expect("an offset");
    list
}

/// The committed values of a partition, with their offsets.
fn read(cluster: &Cluster, topic: &str, partition: i32) -> Vec<(i64, String)> {
    let (consumer, mut values) = (consumer(cluster, "reader"), Vec::new());
    consumer.assign(&offset_list(topic, partition, Offset::Beginning)).expect("assigned");
    loop {
        match consumer.poll(TIMEOUT).expect("a record or the end") {
            Ok(record) => {
                values.push((record.offset(), String::from_utf8_lossy(record.payload().unwrap_or_default()).into()))
            }
            Err(KafkaError::PartitionEOF(_)) => return values,
            Err(_) => {}
        }
    }
}

fn committed(cluster: &Cluster, group: &str, topic: &str, partition: usize) -> i64 {
    let found =
        consumer(cluster, group).committed_offsets(offset_list(topic, partition as i32, Offset::Invalid), TIMEOUT);
    found.expect("an answer").elements()[0].offset().to_raw().expect("a number")
}

fn payer(cluster: &Cluster, name: &str) -> BaseProducer {
    let mut config = workload::client(cluster);
    config.set("transactional.id", name).set("transaction.timeout.ms", TIMEOUT.as_millis().to_string());
    let producer: BaseProducer =
        config.set("linger.ms", "0").set("retry.backoff.ms", "5").create().expect("a producer");
    producer.init_transactions(TIMEOUT).expect("it gets its identity");
    producer
}

/// Begins a transaction that writes `name:number` to each partition of the ledger, and the number as the offset of a group.
fn pay(producer: &BaseProducer, group: &BaseConsumer, name: &str, number: i64) -> KafkaResult<()> {
    producer.begin_transaction()?;
    let value = format!("{name}:{number}");
    for partition in 0..LEDGER_PARTITIONS {
        producer.send(BaseRecord::<(), _>::to(LEDGER).partition(partition).payload(&value)).map_err(|(why, _)| why)?;
    }
    let partition = name.strip_prefix("payer-").map_or(0, |payer| payer.parse().expect("a number"));
    let offsets = offset_list(LEDGER, partition, Offset::Offset(number));
    producer.send_offsets_to_transaction(&offsets, &group.group_metadata().expect("a group"), TIMEOUT)?;
    while producer.in_flight_count() > 0 {
        producer.poll(Duration::from_millis(1));
    }
    Ok(())
}

/// Pays without a pause. `paid` is the number of the last committed transaction.
fn keep_paying(producer: &BaseProducer, group: &BaseConsumer, name: &str, paid: &AtomicI64, stop: &AtomicBool) {
    let mut number = 1;
    while !stop.load(Relaxed) {
        let commits = number % ABORT_EVERY != 0;
        let mut done = pay(producer, group, name, number);
        if done.is_ok() && commits {
            done = producer.commit_transaction(TIMEOUT).inspect(|()| paid.store(number, Relaxed));
        }
        if done.is_err() || !commits {
            producer.abort_transaction(TIMEOUT).expect("aborted");
        }
        number += i64::from(done.is_ok());
    }
}

/// Checks that each transaction is there completely or not at all, and that those up to `paid` are there.
fn check_ledger(broker: &Cluster, paid: &[i64]) {
    let partitions: Vec<_> = (0..LEDGER_PARTITIONS).map(|partition| read(broker, LEDGER, partition)).collect();
    for (payer, paid) in paid.iter().enumerate() {
        let name = format!("payer-{payer}");
        let last = committed(broker, PAYERS_GROUP, LEDGER, payer);
        assert!(last >= *paid, "{name} had committed {paid}, and its group is at {last}");
        let expected: Vec<_> = (1..=last).filter(|it| it % ABORT_EVERY != 0).map(|it| format!("{name}:{it}")).collect();
        for (partition, records) in partitions.iter().enumerate() {
            let found: Vec<_> = records.iter().map(|(_, it)| it.clone()).filter(|it| it.starts_with(&name)).collect();
            assert!(found == expected, "partition {partition} ends with {:?}, and the group at {last}", found.last());
        }
    }
    assert!(partitions.iter().flatten().all(|(_, value)| !value.starts_with("open")));
    let (_, end) = consumer(broker, "reader").fetch_watermarks(TOPIC, 0, TIMEOUT).expect("an answer");
    let followed = committed(broker, "follower", TOPIC, 0);
    assert!((1..=end).contains(&followed), "a group is at {followed}, and its partition ends at {end}");
}

/// Sets the flag also if the test fails, so that its threads end.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

/// A `chronik backup create` in the background.
struct Running(Child);

impl Running {
    /// Returns when it has written a file.
    fn start(cluster: &Cluster, backup: &Path) -> Self {
        let (before, mut command) = (files(backup), Command::new(binary()));
        command.args(["backup", "create", "--timeout", "60", "--bootstrap", &cluster.bootstrap()]).arg(backup);
        let running = Self(command.stdout(Stdio::null()).spawn().expect("it starts"));
        cluster.wait("the backup has begun", |_| files(backup).keys().any(|file| !before.contains_key(file)));
        running
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = (self.0.kill(), self.0.wait());
    }
}

fn leader_of_bulk(cluster: &Cluster) -> i64 {
    json(cluster, "topic describe bulk --timeout 60")["partitions"][0]["leader"].as_i64().expect("a leader")
}

fn coordinator_of_payers(cluster: &Cluster) -> i64 {
    let request = FindCoordinatorRequest { key: PAYERS_GROUP.into(), ..Default::default() };
    let find = || ask(&cluster.bootstrap_of(1), 3, &request);
    cluster.wait("the group has a coordinator", |_| find().error_code == 0);
    find().node_id.into()
}

/// Creates the topic whose leader is killed. That must not be the coordinator of the payers' group, for which librdkafka could
/// wait for ever (its issue 5511).
fn create_bulk(cluster: &Cluster) {
    cluster.wait("the topic has another leader than the group", |cluster| {
        run(cluster, "topic create bulk --partitions 1 --replication-factor 3 --config max.message.bytes=777777", "");
        let differs = leader_of_bulk(cluster) != coordinator_of_payers(cluster);
        if !differs {
            run(cluster, "topic delete bulk --now", "");
        }
        differs
    });
}

#[test]
#[ignore = "run by tests/run"]
fn a_busy_cluster_is_backed_up_and_restored_and_grows_again() {
    let mut cluster = Cluster::start(3, SETTINGS);
    let backup = cluster.home().join("backup");
    let password = password_file(&cluster);
    create_topic(&cluster);
    run(&cluster, &format!("topic create {LEDGER} --partitions {LEDGER_PARTITIONS} --replication-factor 3"), "");
    create_bulk(&cluster);
    run(&cluster, &format!("user create admin --super --new-password-file {password}"), "");
    run(&cluster, &format!("user create alice --new-password-file {password}"), "");
    run(&cluster, &format!("acl add --principal alice --consumer --topic {LEDGER} --group billing"), "");
    run(&cluster, "acl add --principal alice --cluster --operation all", "");
    let lines: String = (0..100).map(|number| format!("{number:01000}\n")).collect();
    run(&cluster, "produce bulk", &lines);

    let writer = Writer::start_with_pause(&cluster, Duration::from_millis(20));
    // This transaction never ends.
    let open = payer(&cluster, "open");
    pay(&open, &consumer(&cluster, "open"), "open", 1).expect("written");
    let (stop, paid) = (AtomicBool::new(false), [0; PAYERS].map(AtomicI64::new));
    // Each backup, with what was committed and acknowledged before it began.
    let mut generations = Vec::new();
    std::thread::scope(|scope| {
        let _stop = Stop(&stop);
        for (number, paid) in paid.iter().enumerate() {
            let name = format!("payer-{number}");
            let (producer, group, stop) = (payer(&cluster, &name), consumer(&cluster, PAYERS_GROUP), &stop);
            scope.spawn(move || keep_paying(&producer, &group, &name, paid, stop));
        }
        writer.goes_on("before the backup");
        let mut follower = workload::client(&cluster);
        let follower: BaseConsumer = follower.set("group.id", "follower").create().expect("a consumer");
        let follow = move || {
            let (_, end) = follower.fetch_watermarks(TOPIC, 0, Duration::from_secs(1))?;
            follower.commit(&offset_list(TOPIC, 0, Offset::Offset(end)), CommitMode::Sync)
        };
        cluster.wait("a group has an offset", |_| follow().is_ok());
        let stop = &stop;
        scope.spawn(move || {
            while !stop.load(Relaxed) {
                let _fails_while_a_node_dies = follow();
            }
        });
        let before_next = |cluster: &Cluster| {
            let now = || paid.each_ref().map(|paid| paid.load(Relaxed));
            let earlier = now();
            cluster.wait("all payers go on", |_| now().iter().zip(earlier).all(|(now, was)| *now > was + ABORT_EVERY));
            (now(), writer.acknowledged())
        };
        let mut keep = |before| {
            let copy = backup.with_extension(generations.len().to_string());
            assert!(Command::new("cp").arg("-al").arg(&backup).arg(&copy).status().expect("it runs").success());
            generations.push((copy, before));
        };

        let before = before_next(&cluster);
        let first = create(&cluster, &backup);
        assert_eq!((&first["topics"], &first["partitions"]), (&3.into(), &(PARTITIONS + 4).into()), "{first}");
        keep(before);
        let (before, stored) = (before_next(&cluster), files(&backup.join("records")));
        let second = create(&cluster, &backup);
        let number = |of: &Value, key: &str| of[key].as_u64().expect("a number");
        assert_eq!(number(&second, "copied_bytes"), number(&second, "bytes") - number(&first, "bytes"));
        let now = files(&backup.join("records"));
        assert!(stored.iter().all(|(file, bytes)| now.get(file) == Some(bytes)), "the first files stay");
        keep(before);

        // A quota keeps the next runs from ending.
        let throttled = |cluster: &Cluster| {
            (0..5).for_each(|_| drop(run(cluster, "produce bulk", &lines)));
            run(cluster, "quota set client-id=chronik-cli --fetch 20KiB", "");
            Running::start(cluster, &backup)
        };
        let unthrottle = |cluster: &Cluster| {
            cluster.wait("the quota is removed", |cluster| {
                cluster.run(&["quota", "remove", "client-id=chronik-cli", "--bootstrap", &cluster.bootstrap()]).0
            });
        };
        cluster
            .wait("the preferred replicas lead", |cluster| leader_of_bulk(cluster) != coordinator_of_payers(cluster));
        let (before, mut third) = (before_next(&cluster), throttled(&cluster));
        cluster.kill(leader_of_bulk(&cluster) as usize);
        assert!(third.0.try_wait().expect("its status").is_none(), "the leader dies during the backup");
        unthrottle(&cluster);
        assert!(third.0.wait().expect("it ends").success());
        keep(before);

        let verify = format!("backup verify {}", backup.display());
        let (complete, interrupted) = (json(&cluster, &verify), throttled(&cluster));
        refused(&cluster, &verify, "another `chronik backup` uses");
        drop(interrupted);
        assert_eq!(json(&cluster, &verify), complete);
        unthrottle(&cluster);
        let before = before_next(&cluster);
        create(&cluster, &backup);
        keep(before);
    });
    let all = writer.finish();
    eprintln!("transactions: {paid:?}");
    let stored: u64 = files(&backup.join("records")).values().sum();
    let number = |path: &PathBuf| path.file_stem()?.to_str()?.parse::<u64>().ok();
    let previous = files(&backup.join("states")).into_keys().max_by_key(number);
    let latest = record_files(&backup.join("manifest"));
    let mut only_previous = previous.map(|state| record_files(&state)).unwrap_or_default();
    only_previous.retain(|number, _| !latest.contains_key(number));
    let bytes = stored - only_previous.values().sum::<u64>();
    assert_eq!(json(&cluster, &format!("backup verify {}", backup.display()))["bytes"], bytes, "no file is left over");

    let mut broker = blank(SETTINGS);
    let mut acknowledged = Default::default();
    for (copy, (paid, before)) in generations {
        if broker.is_running(1) {
            broker.kill(1);
            fs::remove_dir_all(broker.data(1)).expect("removed");
        }
        let restored = json(&broker, &restore_line(&copy, &broker));
        assert!(restored["abort_markers"].as_i64() > Some(LEDGER_PARTITIONS.into()), "{restored}");
        assert_ne!(restored["new_cluster_id"], restored["cluster_id"]);
        start(&mut broker);
        check_ledger(&broker, &paid);
        check(&broker, &[Written { acknowledged: before.clone(), ..all }]);
        acknowledged = before;
    }
    assert!(values(&broker.bootstrap(), "bulk") == lines.repeat(11));
    assert!(run(&broker, "topic describe bulk", "").contains("777777"));
    assert!(committed(&broker, "open", LEDGER, 0) < 0, "the offset of an aborted transaction counts");
    let other = format!("backup create {} --bootstrap {}", backup.display(), broker.bootstrap());
    refused(&broker, &other, "has the backup of cluster");
    drop(open);
    drop(cluster);

    users_and_rights_work(&mut broker);
    let paid: Vec<i64> = (0..PAYERS).map(|payer| committed(&broker, PAYERS_GROUP, LEDGER, payer)).collect();
    grow(&mut broker);
    // A transactional id of the old cluster goes on, and no open transaction keeps consumers from its records.
    let next = (paid[0] + 1..).find(|number| number % ABORT_EVERY != 0).expect("a number");
    let producer = payer(&broker, "payer-0");
    pay(&producer, &consumer(&broker, PAYERS_GROUP), "payer-0", next).expect("written");
    producer.commit_transaction(TIMEOUT).expect("committed");
    let has_it =
        |broker: &Cluster, at| read(broker, LEDGER, at).pop().is_some_and(|it| it.1 == format!("payer-0:{next}"));
    broker.wait("the transaction has ended", |broker| (0..LEDGER_PARTITIONS).all(|at| has_it(broker, at)));
    broker.terminate(1);
    check_ledger(&broker, &[&[next], &paid[1..]].concat());
    check(&broker, &[Written { acknowledged, ..all }]);
    broker.start_node(1, &[]);
    replicas_are_the_same(&mut broker);
}

/// Gives the restored broker a listener with TLS and logins for a while.
fn users_and_rights_work(broker: &mut Cluster) {
    let password = password_file(broker);
    let [cert, key, ca] =
        ["node-1.pem", "node-1.key", "ca.pem"].map(|name| broker.certs().join(name).display().to_string());
    let (secure, audit) = (format!("127.0.0.1:{}", free_port()), broker.home().join("audit.log"));
    let listeners = format!(
        "kafka.listeners=[{{ name = \"kafka\", listen = {:?} }}, {{ name = \"secure\", listen = {secure:?}, \
         tls = {{ cert = {cert:?}, key = {key:?} }}, sasl = {{ mechanisms = [\"SCRAM-SHA-512\"] }} }}]",
        broker.bootstrap()
    );
    broker.terminate(1);
    for setting in ["kafka.listen=", &listeners, &format!("audit.file={}", audit.display())] {
        broker.set(1, setting);
    }
    start(broker);
    let by = |user, line| format!("{line} --bootstrap {secure} --ca {ca} --user {user} --password-file {password}");
    refused(broker, &by("alice", "consume bulk --from-beginning --exit-at-end"), "AUTHORIZATION_FAILED");
    let expected = read(broker, LEDGER, 0).len() * LEDGER_PARTITIONS as usize;
    if let Some(java) = client::client("java") {
        let login = [("ca", &*ca), ("mechanism", "SCRAM-SHA-512"), ("user", "alice"), ("password", "secret")];
        let options = [("topics", LEDGER), ("count", &expected.to_string()), ("committed", "true")];
        let read = java.run("consume", &secure, &[&options[..], &login].concat());
        assert_eq!(read.iter().filter(|event| event["event"] == "record").count(), expected);
    }
    // All rights on the cluster are not enough.
    let backup = broker.home().join("backup");
    let create = format!("backup create {}", backup.display());
    refused(broker, &by("alice", &create), "only super users");
    assert!(!backup.exists());
    let (ok, said) = broker.run(&words(&by("admin", &create)));
    assert!(ok && said.contains("hashes of passwords"), "{said}");
    broker.wait("both requests are in the audit log", |_| {
        let log = fs::read_to_string(&audit).unwrap_or_default();
        let has = |words: [&str; 3]| log.lines().any(|line| words.iter().all(|word| line.contains(word)));
        has(["ChronikBackup", "User:alice", "denied"]) && has(["ChronikBackup", "User:admin", "allowed"])
    });
}

fn grow(broker: &mut Cluster) {
    broker.name_voters(1);
    broker.terminate(1);
    start(broker);
    let others = [broker.add(SETTINGS), broker.add(SETTINGS)];
    broker.name_voters(3);
    others.into_iter().for_each(|id| broker.start_node(id, &[]));
    broker.wait("three nodes vote", Cluster::is_whole);
    run(broker, "topic replicas --all 3", "");
    broker.wait("all replicas are in sync", Cluster::is_whole);
}

#[test]
#[ignore = "run by tests/run"]
fn a_second_backup_follows_what_was_deleted_compacted_and_lost() {
    let mut source = blank(&["topics.retention_ms=-1"]);
    start(&mut source);
    let backup = source.home().join("backup");
    let producer: BaseProducer = workload::client(&source).create().expect("a producer");
    let put = |key: &str, value: Option<&str>| {
        let record = BaseRecord { payload: value, ..BaseRecord::<_, str>::to("table").key(key) };
        producer.send(record).map_err(|(why, _)| why).and_then(|()| producer.flush(TIMEOUT)).expect("written");
    };
    for topic in [
        "trimmed",
        "emptied",
        "again",
        "gone",
        "volatile --config chronik.storage=memory --config chronik.durability=replicated",
        "table --config cleanup.policy=compact --config delete.retention.ms=0",
    ] {
        run(&source, &format!("topic create {topic} --partitions 1"), "");
        if !topic.starts_with("table") {
            run(&source, &format!("produce {}", words(topic)[0]), "a\nb\nc\n");
        }
    }
    put("deleted", Some("old"));
    put("kept", Some("old"));
    create(&source, &backup);
    assert_eq!(create(&source, &backup)["copied_bytes"], 0);

    // The topic in memory loses its records, and gets others at the same offsets.
    source.terminate(1);
    start(&mut source);
    run(&source, "produce volatile", "w\nx\ny\n");
    run(&source, "produce volatile", "z\n");
    run(&source, "topic delete gone", "");
    run(&source, "topic delete again", "");
    run(&source, "topic create again --partitions 1", "");
    run(&source, "produce again", "new\n");
    run(&source, "produce emptied", "d\n");
    let trim = |(name, offset): (&str, i64)| DeleteRecordsTopic {
        name: name.into(),
        partitions: vec![DeleteRecordsPartition { partition_index: 0, offset }],
    };
    let topics = [("trimmed", 2), ("emptied", 4)].map(trim).into();
    ask(&source.bootstrap(), 2, &DeleteRecordsRequest { topics, timeout_ms: 60_000 });
    // The tombstone is gone before the next backup can see it.
    put("deleted", None);
    put("kept", Some("new"));
    let requests = AtomicI64::new(1);
    source.wait("the tombstone is removed", |source| {
        run(source, &format!("topic configure table chronik.compact.request={}", requests.fetch_add(1, Relaxed)), "");
        read(source, "table", 0).len() == 1
    });
    create(&source, &backup);

    // A damaged backup is refused, and what was restored of it does not start.
    let mut broker = blank(&[]);
    let (verify, restore) = (format!("backup verify {}", backup.display()), restore_line(&backup, &broker));
    let (file, _) = files(&backup.join("records")).pop_last().expect("a file");
    let mut bytes = fs::read(&file).expect("read");
    *bytes.last_mut().expect("a byte") ^= 1;
    fs::write(&file, bytes).expect("written");
    refused(&broker, &verify, &format!("{} is damaged", file.display()));
    refused(&broker, &restore, "has a wrong checksum");
    let serve = format!("serve --config {}", broker.config_path(1).display());
    refused(&broker, &serve, "its restore has not finished");
    broker.name_voters(1);
    refused(&broker, &serve, "its restore has not finished");
    fs::remove_file(&file).expect("removed");
    create(&source, &backup);
    json(&broker, &verify);
    let restored = json(&broker, &restore);
    assert_eq!(restored["configs_left_out"], serde_json::json!(["chronik.storage of topic volatile"]));
    refused(&broker, &restore, "it has the data of a broker");
    refused(
        &source,
        &format!("backup create {} --bootstrap {}", source.data(1).display(), source.bootstrap()),
        "is not a backup",
    );

    // It grows at its first start.
    start(&mut broker);
    let has = |topic, expected: &[(i64, &str)]| {
        let found = read(&broker, topic, 0);
        assert_eq!(found.iter().map(|(offset, value)| (*offset, &**value)).collect::<Vec<_>>(), expected, "{topic}");
    };
    run(&broker, "produce emptied", "e\n");
    has("trimmed", &[(2, "c")]);
    has("emptied", &[(4, "e")]);
    has("again", &[(0, "new")]);
    has("volatile", &[(0, "w"), (1, "x"), (2, "y"), (3, "z")]);
    has("table", &[(3, "new")]);
    assert!(!run(&broker, "topic list", "").contains("gone"));
    let defaults = run(&broker, "broker describe", "");
    assert!(defaults.contains("log.retention.ms") && !defaults.contains("log.retention.bytes"), "{defaults}");
}
