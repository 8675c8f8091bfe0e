//! Logins with Kerberos, with MIT's KDC on loopback. `mirror::kerberos` has a mirror from Kafka.

mod faults;
mod logins;
mod names;
mod nodes;
mod running;

use chronik_e2e::broker::{Broker, binary};
use chronik_e2e::client::{Output, TIMEOUT};
use chronik_e2e::kerberos::{REALM, Realm};
use chronik_kit::broker::read_log;
use chronik_kit::wait::Wait;
use serde_json::Value;
use std::path::Path;

const WAIT: Wait = Wait::at_most(TIMEOUT).pause_ms(100);
/// The options of a command for a login with the user's tickets.
const WITH_TICKETS: &str = "--mechanism GSSAPI";
/// The command that lets `app` use the topics and groups whose names begin with `app-`.
const ALLOW_APP: &str = "acl add --principal app --producer --consumer --topic app- --group app- --prefixed";

/// The settings of a node that offers only GSSAPI on this port, and has the super user `admin`.
fn settings(realm: &Realm, port: u16) -> Vec<String> {
    vec![
        format!("kafka.advertise=localhost:{port}"),
        "kafka.sasl.mechanisms=[\"GSSAPI\"]".into(),
        format!("kafka.sasl.gssapi.keytab={}", realm.keytab("kafka")),
        "authorization.enabled=true".into(),
        "authorization.super_users=User:admin".into(),
        "topics.default_partitions=1".into(),
    ]
}

/// Runs a command of chronik, which has this user's tickets.
fn chronik(realm: &Realm, user: &str, line: &str, input: &str) -> Output {
    let program = binary().display().to_string();
    let words: Vec<&str> = [program.as_str()].into_iter().chain(line.split_whitespace()).collect();
    realm.run(user, &words, input)
}

/// The options of a command for a login with a user's keytab.
fn with_keytab(realm: &Realm, user: &str) -> String {
    format!("--keytab {} --kerberos-principal {user}@{REALM}", realm.keytab(user))
}

/// Runs `action` with the options of a client program for a login with a user's keytab, and these further ones.
fn as_user<T>(realm: &Realm, user: &str, more: &[(&str, &str)], action: impl FnOnce(&[(&str, &str)]) -> T) -> T {
    let (principal, keytab, conf) = (format!("{user}@{REALM}"), realm.keytab(user), realm.path("krb5.conf"));
    let login = [("mechanism", "GSSAPI"), ("user", &*principal), ("keytab", &*keytab), ("krb5-conf", &*conf)];
    action(&[&login[..], more].concat())
}

/// Returns the standard output of a program that must have succeeded.
#[track_caller]
fn succeeded(output: Output) -> String {
    assert!(output.ok, "{}{}", output.stdout, output.stderr);
    output.stdout
}

/// The program must have failed with all of these texts, in any case of letters.
#[track_caller]
fn assert_refused(output: &Output, texts: &[&str]) {
    let said = output.stderr.to_lowercase();
    let has_all = texts.iter().all(|text| said.contains(&text.to_lowercase()));
    assert!(!output.ok && has_all, "no failure with {texts:?}:\n{}{}", output.stdout, output.stderr);
}

/// A broker with [`settings`] and an audit log, and its realm. `admin` has tickets, and [`ALLOW_APP`] has run.
struct Secured {
    broker: Broker,
    realm: Realm,
}

impl Secured {
    fn start() -> Self {
        Self::in_directory(None, &[])
    }

    fn in_directory(data: Option<&Path>, more: &[&str]) -> Self {
        let realm = Realm::start();
        let broker = Broker::with_variables(realm.variables(""), data, |port| {
            let mut all = settings(&realm, port);
            all.push(format!("audit.file={}", realm.path("audit.log")));
            all.extend(more.iter().map(ToString::to_string));
            all
        });
        let secured = Self { broker, realm };
        secured.realm.kinit("admin");
        succeeded(secured.with_tickets("admin", ALLOW_APP, ""));
        secured
    }

    /// The name of the host is part of the broker's principal.
    fn address(&self) -> String {
        format!("localhost:{}", self.broker.port())
    }

    /// Runs a command that has no tickets. The line has the options for its login.
    fn command(&self, line: &str) -> Output {
        chronik(&self.realm, "", &format!("{line} --bootstrap {}", self.address()), "")
    }

    fn with_tickets(&self, user: &str, line: &str, input: &str) -> Output {
        chronik(&self.realm, user, &format!("{line} {WITH_TICKETS} --bootstrap {}", self.address()), input)
    }

    /// Runs kcat with a user's tickets.
    fn kcat(&self, user: &str, line: &str, input: &str) -> Output {
        // The last setting keeps kcat from running `kinit`.
        let login =
            "-X security.protocol=sasl_plaintext -X sasl.mechanism=GSSAPI -X sasl.kerberos.min.time.before.relogin=0";
        let line = format!("kcat -b {} -m 60 {login} {line}", self.address());
        self.realm.run(user, &line.split_whitespace().collect::<Vec<_>>(), input)
    }

    /// Waits until the audit log has a login with this outcome whose reason contains the text, and returns the event.
    #[track_caller]
    fn audited(&self, outcome: &str, reason: &str) -> Value {
        let has_reason = |event: &Value| event["reason"].as_str().is_some_and(|it| it.contains(reason));
        WAIT.until(&format!("the audit log has a login that is {outcome}, with {reason:?}"), || {
            let log = read_log(self.realm.path("audit.log").as_ref(), usize::MAX);
            let mut events = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            let found =
                events.find(|it| it["authentication"] == "gssapi" && it["outcome"] == outcome && has_reason(it));
            found.ok_or_else(|| log.lines().filter(|line| line.contains("\"denied\"")).collect::<Vec<_>>().join("\n"))
        })
    }
}
