//! Sessions of the console are records that release 0.4.0 does not know.

use super::release;
use chronik_e2e::broker::{binary, free_port};
use chronik_e2e::client::TIMEOUT;
use chronik_e2e::cluster::Cluster;
use chronik_kit::http::Request;
use chronik_kit::wait::Wait;

#[test]
#[ignore = "run by tests/run"]
fn a_login_names_the_remedy_until_the_upgrade_is_finalized() {
    let mut cluster = Cluster::start_release(3, &release("9887af2"));
    let (bootstrap, password) = (cluster.bootstrap(), cluster.home().join("password").display().to_string());
    std::fs::write(&password, "correct horse").expect("written");
    let (is_done, said) =
        cluster.run(&["user", "create", "ann", "--new-password-file", &password, "--bootstrap", &bootstrap]);
    assert!(is_done, "{said}");
    let login = Request::new("POST /page/login").headers("origin: https://console.test");
    let login = login.json(r#"{"user": "ann", "password": "correct horse"}"#);
    let addresses = [(); 3].map(|()| format!("127.0.0.1:{}", free_port()));
    for (id, address) in cluster.ids().zip(&addresses) {
        cluster.terminate(id);
        cluster.install(id, &binary());
        cluster.set(id, "kafka.sasl.mechanisms=SCRAM-SHA-512");
        cluster.set(id, "console.url=https://console.test");
        cluster.set(id, &format!("console.listen={address}"));
        cluster.restart(id);
        cluster.wait("the node is back and in sync", Cluster::is_whole);
        let answer = login.send(address).expect("a response");
        assert!(answer.status == 503 && answer.body.contains("`chronik cluster upgrade --finalize`"), "{answer}");
        let page = Request::get("/page/state").send(cluster.admin(id)).expect("a response");
        assert_eq!(page.status, 200, "{page}");
    }
    let as_ann = ["--bootstrap", &bootstrap, "--user", "ann", "--password-file", &password];
    let (is_done, said) = cluster.run(&[&["cluster", "upgrade", "--finalize"], &as_ann[..]].concat());
    assert!(is_done, "{said}");
    for address in &addresses {
        Wait::at_most(TIMEOUT).until("the node takes logins", || login.send(address).is_ok_and(|it| it.status == 200));
    }
}
