//! [Applications](super::applications) move to chronik, back, and to chronik again, while processes are killed.
//!
//! `CHRONIK_CHAOS_SEED` chooses the nodes and the moments. `CHRONIK_KILLS` is the number of kills of each kind in a turn.

use super::applications::{Access, Applications, GROUPS, TOPICS, committed};
use super::kafka::{KAFKA_2, KAFKA_3, Kafka};
use super::{Mirror, assert_equal, chronik, wait, write};
use chronik_core::partition::mirrored::State;
use chronik_e2e::broker::SHORT_GROUP_TIMES;
use chronik_e2e::cluster::Cluster;
use chronik_e2e::workload::{Rng, TOPIC, number, seeded, sleep_up_to};
use chronik_kit::broker::read_log;
use std::time::Instant;

/// A switch or a return is killed at most this long after it has changed the state.
const COMMAND_KILLED_WITHIN_MS: u64 = 500;
/// By default, a streams group needs a minute to start and to become empty.
const STREAMS_TIMES: [&str; 5] = [
    "min_session_timeout_ms=10000",
    "session_timeout_ms=10000",
    "min_heartbeat_interval_ms=500",
    "heartbeat_interval_ms=500",
    "initial_rebalance_delay_ms=0",
];

/// A cluster of either kind.
trait Nodes {
    /// Kills a node, and waits until it is back in sync.
    fn kill_one(&mut self, rng: &mut Rng);
}

impl Nodes for Kafka {
    fn kill_one(&mut self, rng: &mut Rng) {
        let id = 1 + rng.index(self.nodes());
        self.kill(id);
        self.restart(id);
    }
}

impl Nodes for Cluster {
    fn kill_one(&mut self, rng: &mut Rng) {
        let id = 1 + rng.index(self.ids().count());
        self.kill(id);
        self.restart(id);
        self.wait("all replicas are in sync again", Cluster::is_whole);
    }
}

fn cluster(nodes: usize, more: &[&str]) -> Cluster {
    let replicas = format!("topics.default_replication_factor={nodes}");
    let settings = [&*replicas, "groups.offsets_partitions=3", "transactions.state_partitions=3"];
    let streams = STREAMS_TIMES.map(|time| format!("groups.streams.{time}"));
    let streams = streams.each_ref().map(String::as_str);
    // A busy machine must not end the session of a consumer.
    Cluster::start(nodes, &[&settings[..], &streams[..], &SHORT_GROUP_TIMES[..3], more].concat())
}

fn rules(bootstrap: &str) -> String {
    chronik(bootstrap, "acl list", "")
}

/// The writers run during each move, until the cluster refuses them. `protocol` is that of Java's group.
fn round_trip(
    source: &mut dyn Nodes,
    there: &Access,
    target: &mut Cluster,
    mirror: &mut Mirror,
    protocol: &'static str,
) {
    let (mut rng, here, began) = (seeded(72), Access::plain(target.bootstrap()), Instant::now());
    let mut applications = Applications::new(&there.plain, protocol);
    let unlocked = rules(&there.plain);
    mirror.ok("check");
    mirror.copy("*");
    for (at, command, before, after) in [
        (there, "switch *", State::Following, State::Switched),
        (&here, "return *", State::Switched, State::Following),
        (there, "switch *", State::Following, State::Switched),
    ] {
        let mut turn = applications.start(at);
        for topic in TOPICS {
            mirror.wait_for_state(topic, before);
        }
        for _ in 0..number("CHRONIK_KILLS", 1) {
            target.kill_one(&mut rng);
            sleep_up_to(&mut rng, 500);
            mirror.copy("*");
            source.kill_one(&mut rng);
            applications.go_on(&turn);
        }
        assert!(mirror.refused(command).contains("franz-go"), "a group with members prevents the move");
        applications.stop_groups(&mut turn);
        eprintln!("{:.0?}: {command}", began.elapsed());

        let killed = mirror.spawn(command);
        wait("the command's first step", || {
            let has_ended = killed.has_ended();
            let changed = mirror.described(TOPIC).filter(|it| it.mirror.state != before);
            assert!(changed.is_some() || !has_ended, "mirror {command} has ended without a change");
            changed
        });
        sleep_up_to(&mut rng, COMMAND_KILLED_WITHIN_MS);
        killed.kill();
        // The cluster that was being written to.
        if after == State::Switched {
            target.kill_one(&mut rng)
        } else {
            source.kill_one(&mut rng)
        }
        mirror.ok(command);
        applications.kill_writers(turn);

        for topic in TOPICS {
            mirror.wait_for_state(topic, after);
            assert_equal(&there.plain, &here.plain, topic);
        }
        for group in GROUPS {
            assert_eq!(committed(&there.plain, group), committed(&here.plain, group), "the offsets of {group}");
        }
        mirror.ok("verify");
        assert_eq!(rules(&there.plain) == unlocked, after == State::Following, "only switched topics are locked");
    }
    let turn = applications.start(&here);
    applications.finish(turn);
}

#[test]
#[ignore = "run by tests/run"]
fn from_three_nodes_of_kafka() {
    let streams = STREAMS_TIMES.map(|time| format!("--set group.streams.{}", time.replace('_', "."))).join(" ");
    let (mut kafka, mut target) = (Kafka::start(3, &format!("--light --authorizer {streams}")), cluster(3, &[]));
    let there = Access::plain(kafka.bootstrap());
    let mut mirror = Mirror::new(&there.bootstrap, &target.bootstrap());
    round_trip(&mut kafka, &there, &mut target, &mut mirror, "consumer");
}

#[test]
#[ignore = "run by tests/run"]
fn from_chronik() {
    let authorizer = [
        "authorization.enabled=true",
        "authorization.allow_everyone_if_no_acl_found=true",
        "authorization.super_users=User:admin",
    ];
    let (mut source, mut target) = (cluster(3, &authorizer), cluster(1, &[]));
    let there = Access::plain(source.bootstrap());
    let mut mirror = Mirror::new(&there.bootstrap, &target.bootstrap());
    round_trip(&mut source, &there, &mut target, &mut mirror, "consumer");
}

#[test]
#[ignore = "run by tests/run"]
fn from_kafka_2_with_zookeeper() {
    let (mut kafka, mut target) = (Kafka::start(1, &format!("--light --authorizer {KAFKA_2}")), cluster(1, &[]));
    let there = Access::plain(kafka.bootstrap());
    let mut mirror = Mirror::new(&there.bootstrap, &target.bootstrap());
    round_trip(&mut kafka, &there, &mut target, &mut mirror, "classic");
}

#[test]
#[ignore = "run by tests/run"]
fn from_kafka_3_with_tls_logins_and_acls() {
    let security = "--authorizer --tls tls --user mirror=first --user app=second \
                    --set allow.everyone.if.no.acl.found=false --set super.users=User:node;User:ANONYMOUS";
    let mut kafka = Kafka::start(1, &format!("--light {KAFKA_3} {security}"));
    let plain = kafka.bootstrap();
    // The mirror has the rights that the manual lists.
    for rule in [
        "app --topic * --group * --transactional-id * -o all",
        "mirror --topic * -o read -o describe-configs -o write -o alter-configs",
        "mirror --group * -o read -o describe-configs",
        "mirror --transactional-id * -o describe",
        "mirror --cluster -o describe -o describe-configs -o alter",
    ] {
        chronik(&plain, &format!("acl add --principal {rule}"), "");
    }
    let ca = kafka.file("tls/ca.pem").display().to_string();
    let properties = format!(
        "security.protocol=SASL_SSL\nssl.truststore.type=PEM\nssl.truststore.location={ca}\nsasl.mechanism=SCRAM-SHA-512\n\
         sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required \\\n  \
         username=\"mirror\" password=\"first\";\n"
    );
    std::fs::write(kafka.file("kafka.properties"), properties).expect("written");
    let login = [("ca", &*ca), ("mechanism", "SCRAM-SHA-512"), ("user", "app"), ("password", "second")];
    let login = login.map(|(name, value)| (name, value.to_owned())).to_vec();
    let there = Access { plain: plain.clone(), bootstrap: kafka.encrypted(), login };
    let mut target = cluster(1, &["authorization.enabled=true", "authorization.super_users=User:ANONYMOUS"]);
    let from = format!("{} --source-config {}", there.bootstrap, kafka.file("kafka.properties").display());
    let mut mirror = Mirror::new(&from, &target.bootstrap());
    let unlocked = wait("the last rule", || Some(rules(&plain)).filter(|it| it.to_lowercase().contains("cluster")));
    round_trip(&mut kafka, &there, &mut target, &mut mirror, "classic");
    assert_eq!(rules(&target.bootstrap()), unlocked, "the rules are copied without the lock");
    let log = read_log(&kafka.file("node-1.log"), usize::MAX);
    assert!(!log.contains("InvalidRequestException"), "a request that this release does not know fills its log");

    // The lock does not stop a super user. That record has taken an offset that a return needs.
    write(&plain, "events", 0..1);
    wait("the copier's report", || {
        let topic = mirror.described("events")?;
        topic.seen.filter(|seen| topic.mirror.written_at_source(seen) == 1)
    });
    assert!(mirror.refused("return events").contains("events"));
    mirror.wait_for_state("events", State::Switched);
}
