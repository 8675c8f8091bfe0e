//! Records over HTTP need frames that release 0.4.0 does not know.

use super::release;
use chronik_e2e::broker::{binary, free_port};
use chronik_e2e::client::TIMEOUT;
use chronik_e2e::cluster::Cluster;
use chronik_e2e::workload::{PARTITIONS, TOPIC, create_topic};
use chronik_kit::http::Request;
use chronik_kit::wait::Wait;

const REMEDY: &str = "cluster upgrade --finalize";

#[test]
#[ignore = "run by tests/run"]
fn http_names_the_remedy_until_the_upgrade_is_finalized() {
    let mut cluster = Cluster::start_release(3, &release("9887af2"));
    create_topic(&cluster);
    let write = |partition| Request::new(&format!("POST /topics/{TOPIC}/records?partition={partition}")).body("a");
    let read = || Request::get(&format!("/topics/{TOPIC}/records?from=earliest"));
    let addresses = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
    for (id, address) in cluster.ids().zip(&addresses) {
        cluster.terminate(id);
        cluster.install(id, &binary());
        cluster.set(id, &format!("http.listen={address}"));
        cluster.restart(id);
        cluster.wait("the node is back and in sync", Cluster::is_whole);
        for request in (0..PARTITIONS).map(write).chain([read(), Request::get("/topics")]) {
            let answer = request.send(address).expect("a response");
            assert!(answer.status == 503 && answer.body.contains(&format!("`chronik {REMEDY}`")), "{answer}");
        }
    }
    let bootstrap = cluster.bootstrap();
    let (is_done, said) = cluster.run(&Vec::from_iter(REMEDY.split(' ').chain(["--bootstrap", &bootstrap])));
    assert!(is_done, "{said}");
    for (offset, address) in addresses.iter().enumerate() {
        Wait::at_most(TIMEOUT)
            .until("the node knows the level", || read().send(address).is_ok_and(|it| it.status == 200));
        for partition in 0..PARTITIONS {
            let answer = write(partition).send(address).expect("a response");
            // So the refused requests have stored nothing.
            assert!(answer.status == 200 && answer.body.contains(&format!("\"offset\":{offset},")), "{answer}");
        }
    }
}
