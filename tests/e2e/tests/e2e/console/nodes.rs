//! Logins in a cluster: behind a proxy, without a controller, and in `chronik dev`.

use super::{ADMIN, PASSWORD, Site, Visitor, WAIT, WITH_CERTIFICATES};
use chronik_e2e::broker::free_port;
use chronik_e2e::client::{cache, is_missing};
use chronik_e2e::dev::Dev;
use chronik_kit::broker::Process;
use chronik_kit::http::Request;
use serde_json::json;
use std::fs;
use std::path::Path;
use std::process::Command;

/// The proxy ends TLS, and sends each request to the next node. Its own certificate there names the super user.
fn start_proxy(site: &Site, port: u16) -> Process {
    let home = site.home();
    site.authority.issue(home, ADMIN, &[]);
    for name in ["console", ADMIN] {
        let parts = ["pem", "key"].map(|kind| fs::read(home.join(format!("{name}.{kind}"))).expect("it was issued"));
        fs::write(home.join(format!("{name}.both")), parts.concat()).expect("written");
    }
    let folder = home.display();
    let mut text = format!(
        "listen console\n bind 127.0.0.1:{port} ssl crt {folder}/console.both\n mode http\n balance roundrobin\n \
         option redispatch 1\n option httpchk HEAD /\n timeout connect 5s\n timeout client 90s\n timeout server 90s\n \
         default-server ssl ca-file {folder}/ca.pem crt {folder}/{ADMIN}.both check inter 500ms rise 1\n"
    );
    for id in 1..=3 {
        text += &format!(" server node-{id} 127.0.0.1:{}\n", site.port(id));
    }
    fs::write(home.join("haproxy.cfg"), text).expect("written");
    let mut command = Command::new(cache().join("haproxy/usr/sbin/haproxy"));
    command.arg("-db").arg("-f").arg(home.join("haproxy.cfg"));
    Process::spawn_with_log(&mut command, &home.join("haproxy.log")).expect("haproxy starts")
}

/// Waits until each of these nodes has shown the person's state. None may ask for a login.
fn is_served_by(person: &Visitor, nodes: &[u64]) {
    let mut missing = nodes.to_vec();
    WAIT.until("each node answers", || {
        if let Ok(answer) = person.send(Request::get("/page/state")) {
            assert!([200, 502, 503].contains(&answer.status), "{answer}");
            let state: serde_json::Value = serde_json::from_str(&answer.body).unwrap_or_default();
            missing.retain(|node| state["node"] != *node || state["person"]["name"] != "User:admin");
        }
        missing.is_empty()
    });
}

#[test]
#[ignore = "run by tests/run"]
fn a_person_behind_a_proxy_stays_logged_in_while_nodes_are_killed() {
    if is_missing("haproxy") {
        return;
    }
    let port = free_port();
    let url = format!("console.url=https://127.0.0.1:{port}");
    // Only connections with a certificate reach the nodes.
    let mut site = Site::cluster(&[&WITH_CERTIFICATES[..], &["kafka.tls.client_auth=required", &url]].concat());
    let _proxy = start_proxy(&site, port);
    let visitor = Visitor { ports: vec![port], ..site.visitor() };
    WAIT.until("the proxy answers", || visitor.send(Request::get("/")).is_ok_and(|it| it.status == 200));
    for _ in 1..=3 {
        assert_eq!(visitor.get("state").status, 401, "the proxy's certificate has logged somebody in");
    }
    let person = visitor.log_in(ADMIN, PASSWORD);
    is_served_by(&person, &[1, 2, 3]);

    site.nodes().kill(1);
    is_served_by(&person, &[2, 3]);
    WAIT.until("the other two take logins", || visitor.try_log_in(ADMIN, PASSWORD).status == 200);
    person.change(&json!({ "change": "create_topic", "topic": "orders", "partitions": 1, "replicas": 2 }));

    site.nodes().kill(2);
    is_served_by(&person, &[3]);
    WAIT.until("a login names the controller", || {
        let answer = visitor.try_log_in(ADMIN, PASSWORD);
        assert_eq!(answer.status, 503, "{answer}");
        answer.body.contains("need the cluster's controller")
    });
    let logout = person.post("logout", &json!({}));
    assert!(logout.status == 503 && !logout.head.contains("set-cookie"), "{logout}");
    let key = format!("x-chronik-key: {}", site.key(3));
    let page = Request::get("/page/state").headers(&key).send(site.admin_endpoint(3)).expect("an answer");
    assert_eq!(page.status, 200);
}

#[test]
#[ignore = "run by tests/run"]
fn a_node_that_is_alone_turns_visitors_away_for_a_while_and_then_takes_their_sessions() {
    let mut site = Site::cluster(&[]);
    // Each node leads a partition that the others could take over.
    site.admin(&["topic", "create", "orders", "--partitions", "3", "--replication-factor", "3"]);
    let admin = site.log_in(ADMIN).at(3);
    admin.data("state");
    site.nodes().kill(1);
    site.nodes().kill(2);
    let refused = WAIT.until("it turns visitors away", || Some(admin.get("state")).filter(|it| it.status != 200));
    assert!(refused.status == 503 && refused.body.contains("`chronik cluster status --admin"), "{refused}");
    WAIT.until("it takes the session again", || admin.get("state").status == 200);
}

#[test]
#[ignore = "run by tests/run"]
fn a_secure_trial_cluster_makes_changes_only_in_its_console() {
    let change = json!({ "change": "create_topic", "topic": "orders", "partitions": 1 });
    for has_console in [false, true] {
        let dev = Dev::start(&["--nodes", "1", "--secure", "--console"][..3 + usize::from(has_console)]);
        let after = |text: &str| dev.printed.iter().find_map(|line| Some(line.split_once(text)?.1.trim()));
        let read = |text: &str| fs::read_to_string(after(text).expect(text)).expect("it exists");
        let address = after("browser     http://").expect("a link").trim_end_matches('/');
        let headers = format!("host: {address}\nauthorization: Bearer {}", read("and the password in ").trim());
        let send = |request: Request| request.headers(&headers).send(address).expect("an answer");
        assert!(send(Request::get("/page/state")).body.contains("\"changes\":false"));
        assert_eq!(send(Request::new("POST /page/change").json(&change.to_string())).status, 405);

        let kafka: u16 = dev.nodes()[0].rsplit_once(':').and_then(|(_, port)| port.parse().ok()).expect("a port");
        let url = format!("https://127.0.0.1:{}", kafka + 6);
        assert_eq!(after("console  "), has_console.then_some(&*format!("{url}/")));
        let home = Path::new(after("their files are in ").expect("a directory"));
        assert_eq!(fs::read_to_string(home.join("node-1.toml")).expect("it exists").contains("[console]"), has_console);
        if has_console {
            let visitor = Visitor::new(after("is signed by ").expect("a file").into(), vec![kafka + 6], vec![url]);
            visitor.log_in(ADMIN, read("admin, with the password in ").trim()).change(&change);
        }
    }
}

#[test]
#[ignore = "run by tests/run"]
fn a_reset_without_a_leader_names_the_cause_and_the_remedy() {
    let mut site = Site::cluster(&[]);
    // Each node has one partition.
    site.admin(&["topic", "create", "orders", "--partitions", "3", "--replication-factor", "1"]);
    site.admin(&["group", "reset-offsets", "billing", "--topic", "orders", "--to-start"]);
    let admin = site.log_in(ADMIN).at(1);
    site.nodes().kill(3);
    let reset = json!({ "change": "reset_group", "group": "billing", "to": "end", "preview": true });
    let refused = WAIT.until("the partition has lost its leader", || {
        let answer = admin.post("change", &reset);
        if answer.body.contains("it has no leader") { Ok(answer) } else { Err(answer.to_string()) }
    });
    assert!(refused.status == 503 && refused.body.contains("`chronik cluster status`"), "{refused}");
}
