//! Who gets into the console, and from which pages.

use super::{ADMIN, PASSWORD, Site, Visitor, WAIT, WITH_CERTIFICATES};
use chronik_e2e::broker::{Broker, binary, free_port};
use chronik_e2e::client::run;
use chronik_kit::authority::Authority;
use chronik_kit::http::{Request, Response};
use serde_json::{Value, json};
use std::fs;

const RELEASE: &str = concat!("x-chronik-release: ", env!("CARGO_PKG_VERSION"));

fn create(topic: &str) -> Value {
    json!({ "change": "create_topic", "topic": topic, "partitions": 1 })
}

#[track_caller]
fn is_refused(answer: &Response, status: u16, said: &str) {
    assert!(answer.status == status && answer.body.contains(said), "{answer}");
    assert!(!answer.head.contains("set-cookie") && !answer.head.contains("www-authenticate"), "{answer}");
}

fn post(visitor: &Visitor, what: &str, headers: &str, body: &Value) -> Response {
    let request = Request::new(&format!("POST /page/{what}")).headers(headers).json(&body.to_string());
    visitor.send(request).expect("an answer")
}

#[test]
fn a_password_opens_a_session_until_the_logout() {
    let site = Site::start(&[]);
    let visitor = site.visitor();
    let document = visitor.send(Request::get("/")).expect("an answer");
    assert!(document.body.contains(concat!("data-release=\"", env!("CARGO_PKG_VERSION"), "\"")));
    assert_eq!(visitor.data("login")["passwords"], true);

    for (user, password) in [(ADMIN, "wrong"), ("nobody", PASSWORD)] {
        is_refused(&visitor.try_log_in(user, password), 401, "the user name or the password is wrong");
    }
    is_refused(&visitor.try_log_in(ADMIN, ""), 400, "needs a user and a password");
    let head = visitor.try_log_in(ADMIN, PASSWORD).head;
    for part in ["set-cookie: __Host-chronik-", "; Path=/; Secure; HttpOnly; SameSite=Strict"] {
        assert!(head.contains(part), "{head}");
    }
    let logins = WAIT.until("the logins are in the audit log", || {
        let events = site.audit().into_iter().filter(|event| event["listener"] == "console");
        let logins = events.map(|event| format!("{} {}", event["principal"], event["outcome"]).replace('"', ""));
        Some(Vec::from_iter(logins)).filter(|logins| logins.len() >= 3)
    });
    assert_eq!(logins[..3], ["User:admin denied", "User:nobody denied", "User:admin allowed"]);
    assert!(!json!(site.audit()).to_string().contains(PASSWORD));

    let (person, elsewhere) = (site.log_in(ADMIN), site.log_in(ADMIN));
    let among_others = Visitor { cookie: format!("a=ä; {}; b=2", person.cookie), ..person.clone() };
    assert_eq!(among_others.data("state")["person"]["name"], "User:admin");
    assert!(person.post("logout", &json!({})).head.contains("=; Max-Age=0;"));
    is_refused(&person.get("state"), 401, "Log in");
    is_refused(&person.post("change", &create("late")), 401, "nothing was done");
    assert_eq!(elsewhere.get("state").status, 200);
}

#[test]
fn tokens_keys_and_anonymous_visitors_open_no_console() {
    const TOKEN: &str = "0123456789abcdef0123456789abcdef";
    let home = tempfile::tempdir().expect("a directory");
    let file = home.path().join("token");
    fs::write(&file, TOKEN).expect("written");
    let with_token = Site::start(&[&format!("admin.token_file={}", file.display())]);
    let with_key = Site::start(&["authorization.enabled=false"]);
    let key = with_key.key(1);

    for (site, proof) in
        [(&with_token, format!("authorization: Bearer {TOKEN}")), (&with_key, format!("x-chronik-key: {key}"))]
    {
        site.admin(&["topic", "create", "orders"]);
        let records = Request::get("/page/records?name=orders").headers(&proof).send(site.admin_endpoint(1));
        assert_eq!(records.expect("an answer").status, 200, "it opens the admin endpoint");
        let visitor = site.visitor();
        let name = site.log_in(ADMIN).cookie.split_once('=').expect("a cookie").0.to_owned();
        // "admin:correct horse"
        let basic = "authorization: Basic YWRtaW46Y29ycmVjdCBob3JzZQ==";
        for proof in ["", &proof, basic, &format!("cookie: {name}={TOKEN}"), &format!("cookie: {name}=")] {
            for what in ["state", "topic?name=orders", "records?name=orders", "subjects", "clients", "unknown"] {
                let answer = visitor.send(Request::get(&format!("/page/{what}")).headers(proof));
                is_refused(&answer.expect("an answer"), 401, "Log in");
            }
            let headers = format!("origin: {}\n{RELEASE}\n{proof}", site.url(1));
            is_refused(&post(&visitor, "change", &headers, &create("new")), 401, "Log in");
        }
        is_refused(&visitor.try_log_in(ADMIN, TOKEN), 401, "wrong");
        for path in ["/metrics", "/cluster", "/bundle"] {
            assert_eq!(site.log_in(ADMIN).send(Request::get(path)).expect("an answer").status, 404);
        }
    }
}

#[test]
fn pages_of_another_port_host_scheme_or_release_change_nothing() {
    let site = Site::start(&[]);
    let (person, port, own) = (site.log_in(ADMIN), site.port(1), format!("origin: {}", site.url(1)));
    let foreign = [
        String::new(),
        "origin: null".into(),
        format!("origin: https://127.0.0.1:{}", port + 1),
        "origin: https://127.0.0.1".into(),
        format!("origin: http://127.0.0.1:{port}"),
        format!("origin: https://localhost:{port}\nhost: localhost:{port}"),
        format!("origin: https://other.test:{port}\nhost: other.test:{port}\nx-forwarded-host: other.test:{port}"),
        format!("{own}\norigin: https://other.test"),
        format!("{own}\nsec-fetch-site: same-site"),
    ];
    let login = json!({ "user": ADMIN, "password": PASSWORD });
    for origin in &foreign {
        let headers = format!("{RELEASE}\n{origin}");
        for (what, body) in [("change", &create("foreign")), ("login", &login), ("logout", &json!({}))] {
            is_refused(&post(&person, what, &headers, body), 403, &site.url(1));
        }
    }
    for origin in &foreign[1..] {
        is_refused(&person.send(Request::get("/page/state").headers(origin)).expect("an answer"), 403, "console.url");
    }
    let form = Request::new("POST /page/change").headers(&format!("{own}\n{RELEASE}\ncontent-type: text/plain"));
    assert_eq!(person.send(form.body(&create("form").to_string())).expect("an answer").status, 415);
    for release in ["", "\nx-chronik-release: 0.1.0"] {
        is_refused(&post(&person, "change", &format!("{own}{release}"), &create("old")), 409, "Reload the page");
    }
    let link = person.send(Request::get("/").headers("sec-fetch-site: cross-site")).expect("an answer");
    assert!(link.status == 200 && link.head.contains("frame-ancestors 'none'"), "{}", link.head);

    person.change(&create("own"));
    let topics = site.admin(&["topic", "list"]);
    assert!(topics.contains("own") && ["foreign", "form", "old"].iter().all(|it| !topics.contains(it)), "{topics}");
}

#[test]
fn a_certificate_logs_in_only_if_its_key_is_set() {
    for is_set in [false, true] {
        let site = Site::start(&[&WITH_CERTIFICATES[..], &[&format!("console.certificate_logins={is_set}")]].concat());
        let certificate = Some(site.authority.issue(site.home(), ADMIN, &[]));
        let certified = Visitor { certificate, ..site.visitor() };
        is_refused(&site.visitor().get("state"), 401, "Log in");
        if is_set {
            let person = &certified.data("state")["person"];
            assert_eq!((&person["name"], &person["has_session"]), (&json!("User:admin"), &json!(false)));
            is_refused(&post(&certified, "change", RELEASE, &create("a")), 403, "console.url");
            certified.change(&create("a"));
        } else {
            is_refused(&certified.get("state"), 401, "Log in");
            is_refused(&certified.post("change", &create("a")), 401, "Log in");
        }
        let unknown = Some(Authority::new().issue(site.home(), ADMIN, &[]));
        assert!(Visitor { certificate: unknown, ..site.visitor() }.send(Request::get("/page/state")).is_err());
    }
}

#[test]
fn changes_need_their_key() {
    let site = Site::start(&["console.changes=", "audit.file="]);
    let person = site.log_in(ADMIN);
    assert_eq!(person.data("state")["changes"], false);
    is_refused(&person.post("change", &create("a")), 403, "console.changes");
}

#[test]
fn the_console_needs_no_admin_endpoint_and_copies_lack_it() {
    let home = tempfile::tempdir().expect("a directory");
    let authority = Authority::new();
    let (ca, own) = (authority.write(&home.path().join("ca.pem")), authority.issue(home.path(), "a", &["127.0.0.1"]));
    let (kafka, port) = (format!("127.0.0.1:{}", free_port()), free_port());
    let url = format!("https://127.0.0.1:{port}");
    let file = home.path().join("chronik.toml");
    let config = format!(
        "storage.engine = 'memory'\nadmin.enabled = false\n[console]\nlisten = '127.0.0.1:{port}'\nurl = '{url}'\n\
         certificate_logins = true\n[[kafka.listeners]]\nname = 'open'\nlisten = '{kafka}'\n[[kafka.listeners]]\n\
         name = 'tls'\nlisten = '127.0.0.1:0'\ntls = {{ cert = {:?}, key = {:?}, ca = {ca:?}, client_auth = 'required' }}",
        own.cert, own.key
    );
    fs::write(&file, config).expect("written");
    let log = home.path().join("log");
    let mut serve = std::process::Command::new(binary());
    let _broker =
        chronik_kit::broker::Process::spawn_with_log(serve.args(["serve", "--faults", "--config"]).arg(file), &log)
            .expect("it starts");
    WAIT.until("it is ready", || fs::read_to_string(&log).is_ok_and(|log| log.contains(&format!("{url}/"))));
    let person = Visitor { certificate: Some(own), ..Visitor::new(ca, vec![port], vec![url]) };
    assert_eq!(person.data("state")["person"]["has_session"], false);
    is_refused(&person.try_log_in(ADMIN, PASSWORD), 403, "takes no passwords");
    // A copy with a console would not start, since it has neither a login nor the port.
    chronik_e2e::http::request(&kafka, "POST /copies", &json!({}));
}

/// Without `console.listen`, which no earlier release has.
#[test]
fn the_admin_endpoint_gains_no_login_and_no_change() {
    let broker = Broker::with(&["storage.engine=memory", "admin.records=all"]);
    assert!(!broker.log().contains("console"), "{}", broker.log());
    let headers = format!("host: {0}\norigin: http://{0}\n{RELEASE}", broker.admin());
    let request = Request::new("POST /page/login").headers(&headers).json("{}");
    assert_eq!(request.send(broker.admin()).expect("an answer").status, 405);
}

#[test]
fn a_check_warns_if_the_certificates_of_clients_open_the_admin_endpoint() {
    let home = tempfile::tempdir().expect("a directory");
    let (authority, path) = (Authority::new(), |name: &str| home.path().join(name));
    let own = authority.issue(home.path(), "own", &["127.0.0.1"]);
    let of_clients = fs::read_to_string(authority.write(&path("clients.pem"))).expect("written");
    let of_operators = fs::read_to_string(Authority::new().write(&path("operators.pem"))).expect("written");
    fs::write(path("both.pem"), of_operators + &of_clients).expect("written");
    for (ca, warns) in [("both.pem", true), ("operators.pem", false)] {
        let section = |name: &str, ca: &str| {
            let (cert, key, ca, port) = (&own.cert, &own.key, path(ca), free_port());
            format!(
                "[{name}]\nlisten = '127.0.0.1:{port}'\n\
                 tls = {{ cert = {cert:?}, key = {key:?}, ca = {ca:?}, client_auth = 'required' }}\n"
            )
        };
        let config = format!("storage.engine = 'memory'\n{}{}", section("kafka", "clients.pem"), section("admin", ca));
        fs::write(path("chronik.toml"), config).expect("written");
        let [program, file] = [binary(), path("chronik.toml")].map(|path| path.display().to_string());
        let checked = run(&[&program, "config", "check", "--config", &file].map(str::to_owned), b"");
        let said = checked.stdout + &checked.stderr;
        assert!(checked.ok && said.contains("has an authority of kafka.tls.ca") == warns, "{said}");
    }
}
