//! Sessions: what ends them on every node, and what they outlast.

use super::{ADMIN, PASSWORD, Site, Visitor, WAIT};
use serde_json::{Value, json};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

/// The status with which each node of three answers this visitor.
fn statuses(visitor: &Visitor) -> [u16; 3] {
    [1, 2, 3].map(|node| visitor.at(node).get("state").status)
}

fn set_password(site: &Site, user: &str, password: &str) {
    let changed = site.command(ADMIN, &["user", "create", user, "--new-password-file", "-"], password);
    assert!(changed.ok, "{}", changed.stderr);
}

/// The secret of a visitor's cookie, and its position of the metadata.
fn parts(visitor: &Visitor) -> (&str, i64) {
    let (secret, position) = visitor.cookie.rsplit_once('.').expect("two parts");
    (secret, position.parse().expect("a number"))
}

/// A cookie of no session, which a node cannot tell from one that it has not received yet.
fn from_the_future(visitor: &Visitor) -> Visitor {
    let (secret, position) = parts(visitor);
    let mut future = visitor.clone();
    future.cookie = format!("{secret}x.{}", position + 1_000_000);
    future
}

/// Nothing here waits: each change has reached all nodes when it returns.
#[test]
fn logouts_and_new_passwords_apply_on_every_node() {
    let site = Site::cluster(&[]);
    site.add_user("ann");
    let admin = site.log_in(ADMIN);
    // One of the nodes is the controller, and the others ask it.
    for node in 1..=3 {
        let [first, second] = [(); 2].map(|()| site.visitor().at(node).log_in("ann", PASSWORD));
        assert_eq!(statuses(&first), [200; 3]);
        assert_eq!(first.post("logout", &json!({})).status, 200);
        assert_eq!((statuses(&first), statuses(&second)), ([401; 3], [200; 3]));
    }

    let ann = site.log_in("ann");
    let refused = site.command("ann", &["user", "logout", ADMIN], "");
    assert!(!refused.ok && refused.stderr.contains("the right ALTER"), "{}", refused.stderr);
    assert_eq!(site.admin(&["user", "logout", "ann"]), "ended 4 sessions of user ann\n");
    assert_eq!(statuses(&ann), [401; 3]);
    assert_eq!(site.admin(&["user", "logout", "ann"]), "user ann has no session of the console\n");

    let ann = site.log_in("ann");
    set_password(&site, "ann", "another horse");
    assert_eq!(statuses(&ann), [401; 3]);
    let ann = site.visitor().log_in("ann", "another horse");
    site.admin(&["user", "delete", "ann"]);
    assert_eq!((statuses(&ann), statuses(&admin)), ([401; 3], [200; 3]));

    let is_logout = |event: &Value| event["api"] == "HttpLogout" && event["principal"] == "User:ann";
    let is_command = |event: &Value| event["action"] == "log_out_user" && event["target"] == "User:ann";
    WAIT.until("both kinds of logout are in the audit log", || {
        let events = site.audit();
        events.iter().any(is_logout) && events.iter().any(is_command)
    });
}

#[test]
#[ignore = "run by tests/run"]
fn a_login_that_races_with_a_new_password_leaves_no_session() {
    let site = Site::cluster(&[]);
    for round in 0..3 {
        let user = format!("ann{round}");
        site.add_user(&user);
        let (is_changed, logins) = (AtomicBool::new(false), AtomicUsize::new(0));
        let keep_logging_in = |mut visitor: Visitor| {
            while !is_changed.load(Ordering::Relaxed) {
                let answer = visitor.try_log_in(&user, PASSWORD);
                match answer.head.lines().find_map(|line| line.strip_prefix("set-cookie: ")?.split(';').next()) {
                    Some(cookie) => visitor.cookie = cookie.into(),
                    None => break,
                }
                logins.fetch_add(1, Ordering::Relaxed);
            }
            visitor
        };
        thread::scope(|scope| {
            let visitors = (0..12).map(|number| site.visitor().at(1 + number % 3));
            let threads = Vec::from_iter(visitors.map(|visitor| scope.spawn(|| keep_logging_in(visitor))));
            WAIT.until("they log in", || logins.load(Ordering::Relaxed) > 12);
            set_password(&site, &user, "another horse");
            is_changed.store(true, Ordering::Relaxed);
            for thread in threads {
                assert_eq!(statuses(&thread.join().expect("it has ended")), [401; 3]);
            }
        });
    }
}

#[test]
#[ignore = "run by tests/run"]
fn sessions_outlast_killed_nodes_and_a_missing_controller() {
    let mut site = Site::cluster(&[]);
    let (admin, ended) = (site.log_in(ADMIN), site.log_in(ADMIN));
    site.nodes().kill(1);
    WAIT.until("the logout succeeds", || ended.at(2).post("logout", &json!({})).status == 200);
    let later = site.visitor().at(3).log_in(ADMIN, PASSWORD);
    assert_eq!(admin.at(2).get("state").status, 200);
    site.nodes().restart(1);
    site.nodes().wait("it has returned", |nodes| nodes.is_ready(1));
    assert_eq!([&admin, &later, &ended].map(statuses), [[200; 3], [200; 3], [401; 3]]);
    let invented = from_the_future(&admin);
    WAIT.until("the controller does not know an invented cookie", || statuses(&invented) == [401; 3]);

    site.nodes().kill(2);
    site.nodes().kill(3);
    let behind = from_the_future(&admin).get("state");
    assert!(behind.status == 503 && behind.body.contains("not yet received"), "{behind}");
    let refused = site.visitor().try_log_in(ADMIN, PASSWORD);
    assert!(refused.status == 503 && refused.body.contains("controller"), "{refused}");
    assert_eq!([&admin, &ended].map(|visitor| visitor.get("state").status), [200, 401]);
}

#[test]
#[ignore = "run by tests/run"]
fn sessions_outlast_a_restart_from_a_snapshot() {
    const RULES: i64 = 12_000;
    let mut site = Site::start(&["storage.engine=segment"]);
    let (admin, ended) = (site.log_in(ADMIN), site.log_in(ADMIN));
    assert_eq!(ended.post("logout", &json!({})).status, 200);
    for half in ["a", "b"] {
        let users = (0..RULES / 200).map(|number| format!("--principal={half}{number}"));
        let words = Vec::from_iter(users.chain((0..100).map(|number| format!("--topic=t{number}"))));
        site.admin(&[vec!["acl", "add", "-o", "read"], words.iter().map(String::as_str).collect()].concat());
    }
    let later = site.log_in(ADMIN);
    assert!(parts(&later).1 - parts(&admin).1 > 2 * RULES, "a snapshot has repeated the rules");
    site.broker().kill();
    site.broker().restart();
    assert_eq!([&admin, &later, &ended].map(|visitor| visitor.get("state").status), [200, 200, 401]);
}

#[test]
fn a_session_of_an_old_password_ends_with_it() {
    let site = Site::start(&[]);
    site.add_user("ann");
    let before = site.log_in("ann");
    let rotate = ["user", "rotate", "ann", "--for", "1h", "--new-password-file", "-"];
    let rotated = site.command(ADMIN, &rotate, "another horse");
    assert!(rotated.ok, "{}", rotated.stderr);
    assert_eq!(before.get("state").status, 401);
    let seconds = |password| -> u64 {
        let head = site.visitor().try_log_in("ann", password).head;
        let max_age = head.split("; ").find_map(|part| part.strip_prefix("Max-Age=")?.parse().ok());
        max_age.unwrap_or_else(|| panic!("{head}"))
    };
    assert!((1..=3_600).contains(&seconds(PASSWORD)));
    assert_eq!(seconds("another horse"), 8 * 3_600);

    let rotate = ["user", "rotate", ADMIN, "--for", "5s", "--new-password-file", "-"];
    assert!(site.command(ADMIN, &rotate, "another horse").ok);
    let cookie = site.visitor().try_log_in(ADMIN, PASSWORD).head;
    // On a slow machine, the old password may have ended already.
    if let Some(cookie) = cookie.lines().find_map(|line| line.strip_prefix("set-cookie: ")?.split(';').next()) {
        let mut admin = site.visitor();
        admin.cookie = cookie.into();
        WAIT.until("the session has expired", || admin.get("state").status == 401);
    }
}
