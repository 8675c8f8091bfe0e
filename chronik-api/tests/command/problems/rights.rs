//! What the defaults keep private, and rights that end.

use super::*;
use crate::executable::Run;
use chronik_kit::http::Request;
#[cfg(target_os = "linux")]
use chronik_kit::ports::free_port;
use std::os::unix::fs::PermissionsExt;

const SUPER_USER: &str = "authorization = { enabled = true, super_users = ['User:ANONYMOUS'] }";

fn broker(keys: &str) -> Nodes {
    let mut nodes = Nodes::new(1);
    nodes.configure(&format!("{ONE_REPLICA}\n{keys}"), None);
    nodes.start_all();
    nodes
}

/// A broker with authorization. Anonymous clients may do everything until their rule is removed.
fn protected(keys: &str) -> Nodes {
    let mut nodes = broker(&format!("{SUPER_USER}\n{keys}"));
    nodes.run("acl add --principal ANONYMOUS --cluster -o all", "");
    nodes.run("produce merger", "secret\n");
    nodes.run("consume merger --group layoffs --from-beginning -e", "");
    nodes.edit(1, "User:ANONYMOUS", "User:root");
    nodes.restart(1, &[]);
    nodes
}

fn get(nodes: &Nodes, path: &str, token: &str) -> (u16, String) {
    let header = if token.is_empty() { String::new() } else { format!("authorization: Bearer {}", token.trim()) };
    let answer = Request::get(path).headers(&header).send(nodes.address(1, 1)).expect("it answers");
    (answer.status, answer.body)
}

#[test]
fn the_admin_port_shows_no_more_names_than_an_anonymous_client_gets() {
    let home = tempfile::tempdir().expect("a directory");
    let (file, token) = (home.path().join("token"), "a-token-for-prometheus");
    fs::write(&file, token).expect("written");
    let nodes = protected(&format!("admin.metrics_token_file = {file:?}"));
    let key = fs::read_to_string(nodes.path(1, "data/page.key")).expect("it has a key");
    for credential in [&*key, token] {
        nodes.wait("it has the names", || get(&nodes, "/metrics", credential).1.contains("layoffs"));
        assert!(get(&nodes, "/metrics", credential).1.contains("chronik_series_withheld 0"));
    }
    for path in ["/readyz", "/cluster/health", "/cluster/health?can-stop=1", "/metrics"] {
        let (status, body) = get(&nodes, path, "");
        assert!(status != 401 && !body.contains("merger") && !body.contains("layoffs"), "{path}: {body}");
    }
    assert!(get(&nodes, "/metrics", "").1.contains("chronik_series_withheld 1"));
    for path in ["/cluster", "/bundle", "/page/state", "/page/records?name=merger"] {
        let (status, body) = get(&nodes, path, token);
        assert!(status == 401 && body.contains("page.key"), "{path}: {body}");
        assert_eq!(get(&nodes, path, &key).0, 200, "{path}");
    }
    nodes.run("acl add --principal ANONYMOUS --topic * --group * -o describe", "");
    assert!(get(&nodes, "/metrics", "").1.contains("merger") && get(&nodes, "/cluster", "").0 == 200);
    nodes.run("acl add --principal * --topic merger -o all --deny", "");
    assert!(!get(&nodes, "/metrics", "").1.contains("merger") && get(&nodes, "/cluster", "").0 == 401);
}

#[test]
fn stored_acls_stop_a_node_until_its_file_says_whether_they_apply() {
    let mut nodes = protected("");
    nodes.stop(1);
    nodes.edit(1, "enabled = true, ", "");
    nodes.start(1);
    nodes.wait("it refuses to start", || !nodes.is_running(1));
    assert!(nodes.log(1).contains("write authorization.enabled = false"), "{}", nodes.log(1));
    nodes.edit(1, "authorization = { ", "authorization = { enabled = false, ");
    nodes.start_all();
    assert_eq!(nodes.records("merger"), "secret\n");
}

#[test]
fn a_deleted_topic_is_restored_only_with_the_right_to_delete_it() {
    let nodes = protected("");
    nodes.run("acl add --principal ANONYMOUS --cluster -o alter -o describe", "");
    nodes.run("acl remove --cluster -o all", "");
    let delete = "--principal ANONYMOUS --topic merger -o delete";
    nodes.run("acl add --principal ANONYMOUS --topic merger --producer --consumer", "");
    nodes.run(&format!("acl add {delete}"), "");
    nodes.run("topic delete merger", "");
    nodes.run(&format!("acl remove {delete}"), "");
    assert!(nodes.try_run("topic restore merger", "").is_err_and(|why| why.to_lowercase().contains("right delete")));
    nodes.run(&format!("acl add {delete}"), "");
    nodes.run("topic restore merger", "");
}

#[test]
fn a_deleted_or_demoted_user_is_no_super_user_and_the_last_one_stays() {
    let nodes = broker(SUPER_USER);
    let create = |name: &str| nodes.try_run(&format!("user create {name} --new-password-file -"), "password");
    let super_users = |nodes: &Nodes| nodes.run("broker describe --json", "");
    for name in ["ann", "bob", "eve"] {
        create(&format!("{name} --super")).expect("it is created");
    }
    for name in ["bob\t", "ops;User:eve --super", "*", "ANONYMOUS", "User:eve", "sso:ann"] {
        assert!(create(name).is_err_and(|why| why.contains("cannot be")), "{name}");
    }
    for (words, refusal) in [
        ("broker configure super.users=User:ann,User:bob", "is no single user"),
        ("user demote anne", "there is no user anne"),
        ("topic list --user ann --password-file 0123456789abcdef0123456789abcdef", "is a key or a token"),
    ] {
        assert!(nodes.try_run(words, "").is_err_and(|why| why.contains(refusal) && !why.contains("cdef")), "{words}");
    }
    nodes.run("user delete ann", "");
    nodes.run("user demote User:bob", "");
    assert!(super_users(&nodes).contains("\"User:eve\""), "{}", super_users(&nodes));
    assert!(nodes.run("user list", "").contains("bob"));
    assert!(nodes.try_run("user demote ANONYMOUS", "").is_err_and(|why| why.contains("authorization.super_users")));

    let mut nodes = nodes;
    nodes.run("acl add --principal ANONYMOUS --cluster -o all", "");
    nodes.edit(1, "'User:ANONYMOUS'", "'User:without-a-password'");
    nodes.restart(1, &[]);
    for words in ["user delete eve", "user demote eve", "user delete bob eve"] {
        assert!(nodes.try_run(words, "").is_err_and(|why| why.contains("eve is the last super user")), "{words}");
    }
    assert!(nodes.run("user list", "").contains("bob"));
}

#[test]
fn the_audit_log_names_a_new_topic_with_its_configurations() {
    let nodes = broker(&format!("{SUPER_USER}\naudit.file = 'audit.log'"));
    nodes.run("topic create salaries --config retention.ms=1234567", "");
    nodes.wait("the event is written", || {
        let events = fs::read_to_string(nodes.path(1, "audit.log")).unwrap_or_default();
        events.lines().any(|it| ["\"CreateTopics\"", "salaries", "1234567"].iter().all(|part| it.contains(part)))
    });
}

#[test]
fn an_open_store_is_named_until_it_is_closed_and_new_files_are_private() {
    let mut nodes = Nodes::pair("");
    let store = nodes.path(1, "store");
    nodes.edit_all("cluster = {", &format!("remote.url = 'file://{}'\ncluster = {{", store.display()));
    fs::create_dir_all(store.join("earlier")).expect("created");
    let set_mode =
        |path: &std::path::Path, mode| fs::set_permissions(path, fs::Permissions::from_mode(mode)).expect("ours");
    store.join("earlier").ancestors().take(4).for_each(|path| set_mode(path, 0o755));
    nodes.start_first();
    nodes.join(OTHER);
    nodes.run("produce t", "secret\n");
    nodes.shows(OTHER, Kind::FilesNotPrivate, "chmod o-rwx");
    let mut find = std::process::Command::new("find");
    assert_eq!(find.arg(nodes.path(1, "data")).args(["-perm", "-o+r", "-o", "-perm", "-o+x"]).run().out, "");
    set_mode(&store, 0o750);
    nodes.ends(Kind::FilesNotPrivate);
}

#[test]
fn a_mirror_of_a_protected_topic_is_refused_or_named_until_the_user_chooses() {
    let (source, mut nodes) = (broker(SUPER_USER), Nodes::first_of_pair(""));
    source.run("produce t", "a\n");
    source.run("produce new", "a\n");
    let copy = |nodes: &Nodes, words: &str| {
        nodes.try_run(&format!("mirror run {words} --once --from {}", source.address(1, 0)), "")
    };
    copy(&nodes, "t").expect("no rule applies");
    nodes.join(OTHER);
    source.run("acl add --principal ann --topic * -o read", "");
    assert!(copy(&nodes, "new").is_err_and(|why| why.contains("the source protects it")));
    copy(&nodes, "t").expect("it continues");
    nodes.shows(OTHER, Kind::MirrorAclsDiffer, "--skip acls");
    copy(&nodes, "t new --skip acls").expect("the user has chosen");
    nodes.ends(Kind::MirrorAclsDiffer);
}

/// Logs `ann` in to the console of node 1, and returns what asks for the status of a request with her session.
#[cfg(target_os = "linux")]
fn session(nodes: &Nodes, port: u16) -> impl Fn() -> (u16, String) + use<> {
    nodes.run("user create ann --new-password-file -", "password");
    let headers = format!("origin: https://localhost:{port}\nx-chronik-release: {}", env!("CARGO_PKG_VERSION"));
    let login = Request::new("POST /page/login").headers(&headers).json(r#"{"user":"ann","password":"password"}"#);
    let answer = login.send(("127.0.0.1", port)).expect("it answers");
    let cookie = answer.head.lines().find_map(|line| line.strip_prefix("set-cookie: ")?.split(';').next());
    let cookie = format!("cookie: {}", cookie.unwrap_or_else(|| panic!("no session: {answer}")));
    move || {
        let answer = Request::get("/page/state").headers(&cookie).send(("127.0.0.1", port));
        answer.map(|answer| (answer.status, answer.body)).unwrap_or_default()
    }
}

#[cfg(target_os = "linux")]
fn console_keys(port: u16) -> String {
    format!(
        "kafka.name = 'open'\n\
         kafka.listeners = [{{ name = 'people', listen = '127.0.0.1:0', sasl = {{ mechanisms = ['SCRAM-SHA-512'] }} }}]\n\
         console = {{ listen = '127.0.0.1:{port}', url = 'https://localhost:{port}', listener = 'people' }}\n"
    )
}

#[test]
#[cfg(target_os = "linux")]
fn a_session_of_the_console_ends_after_eight_hours() {
    use std::time::Duration;
    let (mut nodes, port) = (Nodes::new(1).with_time(), free_port().expect("a free port"));
    nodes.configure(&console_keys(port), None);
    nodes.start_all();
    let ask = session(&nodes, port);
    nodes.skip(Duration::from_mins(470));
    nodes.wait("the session still holds", || ask().0 == 200);
    nodes.skip(Duration::from_mins(11));
    nodes.wait("the session has ended", || ask().0 == 401);
}

#[test]
#[cfg(target_os = "linux")]
fn a_console_without_a_controller_refuses_its_sessions_after_five_minutes() {
    let (mut nodes, port) = (Nodes::new(2).with_time(), free_port().expect("a free port"));
    nodes.configure(ONE_REPLICA, None);
    super::security::add_tls(&nodes);
    nodes.edit(1, "cluster = {", &format!("{}cluster = {{", console_keys(port)));
    nodes.start_all();
    let ask = session(&nodes, port);
    nodes.process(OTHER).kill();
    nodes.shows(1, Kind::NoController, "");
    nodes.wait("the session holds at first", || ask().0 == 200);
    // A node takes a longer step of its clock for a pause of its own, which does not count.
    let is_refused_after_a_second = |_: &u32| {
        nodes.skip(std::time::Duration::from_secs(1));
        std::thread::sleep(std::time::Duration::from_millis(30));
        ask().1.contains("no controller for five minutes")
    };
    let seconds = (0..3_000).find(is_refused_after_a_second);
    assert!(seconds > Some(60), "it is refused after {seconds:?} steps");
    nodes.join(OTHER);
    nodes.wait("it holds again", || ask().0 == 200);
}
