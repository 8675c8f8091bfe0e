//! Follows the chart's README with running pods.

use super::network::{MACHINE, OUTSIDE, isolate};
use super::pods::{Pods, SECRET, host, said};
use super::release::items;
use super::{CLUSTER, SECURE};
use chronik_e2e::broker::binary;
use chronik_kit::http::Request;
use std::fs;
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::process::Command;

fn produce(pods: &mut Pods, node: u32, topic: &str, value: &str) {
    fs::write(pods.path("value"), format!("{value}\n")).expect("written");
    pods.command(node, &format!("produce {topic} --file value"));
}

fn consume(pods: &mut Pods, node: u32, topic: &str) -> String {
    pods.command(node, &format!("consume {topic} --from-beginning --exit-at-end"))
}

#[test]
#[ignore = "needs helm: ./tests/run"]
fn three_new_pods_form_a_cluster() {
    let Some(isolated) = isolate(module_path!(), "three_new_pods_form_a_cluster") else { return };
    let values = [
        CLUSTER,
        SECURE,
        "ipFamilies={IPv6},rackLabel=topology.kubernetes.io/zone,perNode.2.rack=own,ingress.host=page.example",
        &format!(
            "external.type=NodePort,external.host={MACHINE},secrets.externalTls=external-tls,backup.schedule=@daily"
        ),
    ];
    let listener = format!("name = 'own', listen = '[::]:9192', advertise = '{}'", host(0).replace('0', "$(NODE_ID)"));
    let config = format!("--set-literal=config=kafka.listeners = [{{ {listener} }}]");
    let mut pods = Pods::install(isolated, &format!("{}\n{config}", values.join(",")));
    pods.start(&[1, 2, 3]);
    pods.wait_until_ready(&[1, 2, 3]);
    pods.command(1, "topic create orders --partitions 3");
    produce(&mut pods, 1, "orders", "first");
    let racks: Vec<_> = items(&pods.status(1)["nodes"]).iter().map(|node| node["rack"].clone()).collect();
    assert_eq!(racks, ["zone-1", "own", "zone-3"]);

    let outside = |bootstrap: &str, words| pods.run(pods.network.command(OUTSIDE, binary()), bootstrap, words);
    let read = outside(&format!("{MACHINE}:30090"), "consume orders --from-beginning --exit-at-end");
    assert!(read.expect("it reads from all leaders").contains("first\n"));
    assert!(
        outside(&format!("{}:9092", host(1)), "topic list --timeout 1").is_err(),
        "pods are not reachable from outside"
    );
    for (mut anonymous, at) in [
        (Command::new(binary()), format!("{}:9092", host(1))),
        (pods.network.command(OUTSIDE, binary()), format!("{MACHINE}:30091")),
    ] {
        anonymous.args(["topic", "list", "--timeout=2", "--bootstrap", &at, "--ca"]).arg(pods.path("nodes/ca.pem"));
        let why = said(&anonymous.output().expect("it runs")).expect_err("clients must log in");
        assert!(why.contains("--user"), "{why}");
    }
    // The listener of `config` has no login, and its clients have no rights.
    let mut own = Command::new(binary());
    let brokers =
        said(&own.args(["broker", "list", "--bootstrap", &format!("{}:9192", host(1))]).output().expect("it runs"));
    assert!(
        brokers.as_ref().is_ok_and(|brokers| brokers.contains(&host(3)) && brokers.contains("9192")),
        "{brokers:?}"
    );

    for (name, status) in
        [("c-admin.default:9644", 200), ("c-nodes", 200), ("page.example", 200), ("other.example", 403)]
    {
        let request = Request::get("/cluster").without_default_host();
        let request = request.headers(&format!("Host: {name}\nAuthorization: Bearer {SECRET}"));
        assert_eq!(pods.http(2, &request).expect("an answer").status, status, "{name}");
    }

    let job = pods.manifests.get("CronJob", "c-backup")["spec"]["jobTemplate"]["spec"]["template"].clone();
    pods.run_job(&job).expect("the backup is made");
    pods.command(1, "backup restore c-backup/chronik --data-dir restored");

    // A whole cluster starts, although no replica is in sync.
    (1..=3).for_each(|node| pods.stop(node));
    pods.start(&[1, 2, 3]);
    pods.wait_until_ready(&[1, 2, 3]);
}

#[test]
#[ignore = "needs helm: ./tests/run"]
fn a_pod_gets_its_plug_in_and_the_key_of_its_store() {
    let Some(isolated) = isolate(module_path!(), "a_pod_gets_its_plug_in_and_the_key_of_its_store") else { return };
    let store = TcpListener::bind("0.0.0.0:9000").expect("the network belongs to this test");
    let library = chronik_kit::built::plugin("fjall");
    let plugin = format!("plugins[0].name=cold,plugins[0].image=image,plugins[0].path={}", library.display());
    let remote = format!("remote.url=s3://bucket,remote.endpoint=http://{MACHINE}:9000,secrets.remote=store");
    let mut pods = Pods::install(isolated, &format!("nodes=1,{plugin},{remote}"));
    pods.start(&[1]);
    pods.wait_until_ready(&[1]);
    pods.command(1, "topic create orders --config chronik.storage=cold");
    produce(&mut pods, 1, "orders", "first");
    let request = BufReader::new(store.accept().expect("the broker tries the store").0).lines().map_while(Result::ok);
    assert!(request.take_while(|line| !line.is_empty()).any(|line| line.contains(&format!("Credential={SECRET}/"))));
}

#[test]
#[ignore = "needs helm: ./tests/run"]
fn the_number_of_nodes_changes_as_the_readme_says() {
    let Some(isolated) = isolate(module_path!(), "the_number_of_nodes_changes_as_the_readme_says") else { return };
    let mut pods = Pods::install(isolated, &format!("nodes=1,{SECURE}"));
    pods.start(&[1]);
    pods.command(1, "topic create orders");
    let values = |nodes| format!("nodes={nodes},grow=true,{CLUSTER},{SECURE}");
    pods.upgrade(&values(1)).expect("it may grow");
    pods.start(&[1]);
    pods.wait_until_ready(&[1]);
    let pod = pods.manifests.pod().clone();
    pods.upgrade(&values(3)).expect("it grows");
    pods.start(&[2, 3]);
    pods.wait("three nodes vote", |pods| items(&pods.status(1)["quorum"]["voters"]).len() == 3);
    pods.command(1, "topic replicas --all 3");
    pods.upgrade(&values(4)).expect("it grows");
    assert_eq!(*pods.manifests.pod(), pod, "no pod restarts");
    pods.start(&[4]);
    pods.wait_until_ready(&[4]);
    pods.command(4, "topic create later --partitions 4");
    let why = pods.upgrade(&values(3)).expect_err("node 4 has replicas");
    assert!(why.contains("cluster drain 4"), "{why}");
    pods.command(1, "cluster drain 4");
    pods.upgrade(&values(3)).expect("node 4 is empty");
    pods.stop(4);
    pods.stop(1);
    // This needs two voters and a replica besides the first node.
    pods.command(2, "topic create last --replication-factor 2");
    consume(&mut pods, 2, "orders");
}

#[test]
#[ignore = "needs helm: ./tests/run"]
fn a_volume_is_removed_only_when_it_is_drained() {
    let Some(isolated) = isolate(module_path!(), "a_volume_is_removed_only_when_it_is_drained") else { return };
    let mut pods = Pods::install(isolated, "nodes=1,storage.volumes=2");
    pods.start(&[1]);
    pods.wait_until_ready(&[1]);
    pods.command(1, "topic create orders --partitions 4");
    produce(&mut pods, 1, "orders", "first");
    let disk = pods.path("data-1-1/data").display().to_string();
    let check = format!("disk drain 1 {disk} --check");
    let why = pods.run(Command::new(binary()), &format!("{}:9092", host(1)), &check).expect_err("it is in use");
    assert!(why.contains("it has 2 replicas"), "{why}");
    // The file system of the tests may be nearly full.
    pods.command(1, "broker configure chronik.move.disk.percent=100");
    pods.command(1, &format!("disk drain 1 {disk}"));
    pods.command(1, &check);
    pods.kubernetes.run("kubectl delete statefulset c --cascade=orphan");
    // The job would name the path in the container, which a process here does not have.
    pods.upgrade("nodes=1,storage.drained={data-1}\n--no-hooks").expect("it is confirmed");
    pods.start(&[1]);
    pods.wait_until_ready(&[1]);
    assert!(consume(&mut pods, 1, "orders").contains("first\n"));
}

#[test]
#[ignore = "needs helm: ./tests/run"]
fn lost_volumes_are_replaced_and_recovered_as_the_readme_says() {
    let test = "lost_volumes_are_replaced_and_recovered_as_the_readme_says";
    let Some(isolated) = isolate(module_path!(), test) else { return };
    let mut pods = Pods::install(isolated, CLUSTER);
    let upgrade = |pods: &mut Pods, values: &str| pods.upgrade(&format!("{CLUSTER},{values}")).expect(values);
    pods.start(&[1, 2, 3]);
    pods.wait_until_ready(&[1, 2, 3]);
    pods.command(1, "topic create orders");
    pods.command(1, "topic create single --partitions 3 --replication-factor 1");
    produce(&mut pods, 1, "orders", "first");

    pods.lose(2);
    pods.start(&[2]);
    pods.wait("node 2 is refused", |pods| pods.log(2).contains("the only in-sync copy"));
    upgrade(&mut pods, "replace=2");
    pods.start(&[2]);
    pods.wait_until_ready(&[2]);
    upgrade(&mut pods, "replace=0");

    for node in [2, 3] {
        pods.lose(node);
    }
    pods.start(&[2, 3]);
    upgrade(&mut pods, "recover.inspect=true");
    pods.start(&[1, 2, 3]);
    pods.wait("all pods have exited", |pods| (1..=3).all(|node| pods.has_ended(node)));
    let shown = pods.log(1);
    let id = shown.split_once("--confirm ").and_then(|(_, rest)| rest.lines().next()).expect("the directory's id");
    let recover = format!("recover.node=1,recover.directoryId={id}");
    upgrade(&mut pods, &format!("{recover},recover.inspect=true"));
    pods.start(&[1]);
    pods.wait_until_ready(&[1]);
    assert!(consume(&mut pods, 1, "orders").contains("first\n"));
    for node in [2, 3] {
        pods.lose(node);
    }
    // The operator forgets to remove the other values.
    upgrade(&mut pods, &recover);
    pods.start(&[2, 3]);
    let is_whole = |pods: &mut Pods| items(&pods.status(1)["quorum"]["voters_reachable"]).len() == 3;
    pods.wait("three nodes vote", is_whole);
    pods.command(1, "topic replicas --all 3");
    produce(&mut pods, 1, "orders", "second");
    pods.start(&[1]);
    pods.wait_until_ready(&[1, 2, 3]);
    pods.wait("node 1 is still one of three", is_whole);
    assert_eq!(pods.log(1).matches("is now a cluster of one").count(), 1);
    assert!(pods.log(1).contains("the node was recovered already"));
    assert!(consume(&mut pods, 3, "orders").contains("first\nsecond\n"));
}
