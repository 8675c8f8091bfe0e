//! Each fault ends with a login or with a clear error, and another user logs in meanwhile.

use super::{Secured, WAIT, as_user, assert_refused, chronik, settings, succeeded, with_keytab};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use chronik_e2e::client::{self, Client, is_missing};
use chronik_e2e::kerberos::{CLOCK_SKEW, REALM};
use chronik_e2e::mounts::MountPoint;
use chronik_e2e::request::Connection;
use chronik_proto_kafka::api::sasl_authenticate::SaslAuthenticateRequest;
use chronik_proto_kafka::api::sasl_handshake::SaslHandshakeRequest;
use chronik_proto_kafka::{ErrorCode, Secret};
use rustix::process::Signal;
use std::fs;
use std::time::{Duration, Instant};

const TICKET_REFUSED: &str = "the Kerberos ticket is refused";

/// A broker's answer to the first token of a login.
#[derive(Debug, PartialEq, Eq)]
enum Answer {
    Accepted,
    Refused,
    Closed,
}

impl Secured {
    /// `admin` has a ticket for the broker already, so this needs no KDC.
    fn log_in(&self) {
        succeeded(self.with_tickets("admin", "topic list", ""));
    }

    /// Logs in again and again until `faults` has ended.
    fn log_in_during(&self, faults: impl FnOnce() + Send) {
        std::thread::scope(|scope| {
            let running = scope.spawn(faults);
            while !running.is_finished() {
                self.log_in();
                std::thread::sleep(Duration::from_millis(200));
            }
        });
        self.log_in();
    }

    /// The first token of a user's login at a service on this host.
    fn token(&self, franz_go: &Client, user: &str, service: &str) -> Vec<u8> {
        let events =
            as_user(&self.realm, user, &[("service", service)], |all| franz_go.run("ticket", &self.address(), all));
        BASE64_STANDARD.decode(events[0]["token"].as_str().expect("a text")).expect("Base64")
    }

    fn present(&self, token: &[u8]) -> Answer {
        let mut connection = Connection::to(&self.broker.bootstrap());
        assert_eq!(connection.ask(1, &SaslHandshakeRequest { mechanism: "GSSAPI".into() }).error_code, 0);
        match connection.try_ask(1, &SaslAuthenticateRequest { auth_bytes: Secret(token.to_vec().into()) }) {
            Ok(answer) if answer.error_code == 0 => Answer::Accepted,
            Ok(answer) => {
                assert_eq!(answer.error_code, ErrorCode::SASL_AUTHENTICATION_FAILED.0, "{answer:?}");
                Answer::Refused
            }
            Err(_) => Answer::Closed,
        }
    }
}

#[test]
#[ignore = "run by tests/run"]
fn replayed_foreign_and_expired_tickets_are_refused() {
    const LIFETIME: Duration = Duration::from_secs(5);
    let Some(franz_go) = client::client("franz-go") else { return };
    let secured = Secured::start();
    let realm = &secured.realm;
    secured.log_in_during(|| {
        realm.add("brief", &["-maxlife", &format!("{}sec", LIFETIME.as_secs())]);
        realm.kinit("brief");
        let brief = secured.token(&franz_go, "brief", "kafka");
        let issued = Instant::now();

        let token = secured.token(&franz_go, "app", "kafka");
        assert_eq!(secured.present(&token), Answer::Accepted);
        assert_eq!(secured.present(&token), Answer::Closed);
        secured.audited("denied", "replay");

        // The broker has the key of this service, too.
        realm.administer(&["addprinc", "-randkey", "HTTP/localhost"]);
        realm.change_keys("HTTP/localhost", &realm.keytab("kafka"));
        assert_eq!(secured.present(&secured.token(&franz_go, "app", "HTTP")), Answer::Refused);
        secured.audited("denied", "HTTP/localhost");

        // The whole name of the service counts.
        realm.administer(&["addprinc", "-randkey", "kafka2/localhost"]);
        realm.change_keys("kafka2/localhost", &realm.keytab("kafka"));
        assert_eq!(secured.present(&secured.token(&franz_go, "app", "kafka2")), Answer::Refused);

        assert_eq!(secured.present(&[0x60; 60_000]), Answer::Refused);

        realm.add("deep/er/name", &[]);
        let refused = secured.command(&format!("topic list {}", with_keytab(realm, "deep/er/name")));
        assert_refused(&refused, &["deep/er/name", "more than two components"]);

        // Kerberos counts whole seconds.
        WAIT.until("the ticket has expired", || issued.elapsed() > LIFETIME + CLOCK_SKEW + Duration::from_secs(2));
        assert_eq!(secured.present(&brief), Answer::Refused);
        secured.audited("denied", "expired");
        assert_refused(&secured.with_tickets("brief", "topic list", ""), &["expired", "kinit"]);
    });
}

#[test]
#[ignore = "run by tests/run"]
fn keys_rotate_without_a_restart_and_wrong_ones_are_named() {
    let secured = Secured::start();
    let realm = &secured.realm;
    let (keytab, next) = (realm.keytab("kafka"), realm.path("next.keytab"));
    let log_in = || secured.command(&format!("topic list {}", with_keytab(realm, "app")));
    // `admin` keeps its ticket for the old key.
    secured.log_in_during(|| {
        fs::copy(&keytab, &next).expect("it can be copied");
        realm.change_keys("kafka/localhost", &next);
        assert_refused(&log_in(), &[TICKET_REFUSED]);
        secured.audited("denied", "kvno 3");
        fs::rename(&next, &keytab).expect("it can be replaced");
        succeeded(log_in());

        // The user's keytab does not get the new keys.
        realm.change_keys("app", &next);
        assert_refused(&log_in(), &[&realm.keytab("app"), "must have the current key"]);
    });

    realm.administer(&["ktremove", "-k", &keytab, "kafka/localhost", "old"]);
    assert_refused(&secured.with_tickets("admin", "topic list", ""), &[TICKET_REFUSED]);
    secured.audited("denied", "kvno 2");
    realm.kinit("admin");
    secured.log_in();
}

#[test]
#[ignore = "run by tests/run"]
fn without_the_kdc_only_users_with_tickets_log_in() {
    let secured = Secured::start();
    let realm = &secured.realm;
    let log_in = || secured.command(&format!("topic list --timeout 3 {}", with_keytab(realm, "app")));
    secured.log_in_during(|| {
        assert_refused(&secured.with_tickets("app", "topic list", ""), &["No Kerberos credentials", "kinit"]);
        realm.kdc().signal(Signal::STOP);
        assert_refused(&log_in(), &["no KDC has answered"]);
        realm.kdc().kill();
        assert_refused(&log_in(), &["Cannot contact any KDC", REALM]);
    });
}

#[test]
#[ignore = "run by tests/run"]
fn a_ticket_of_60_kb_is_accepted() {
    let secured = Secured::start();
    let realm = &secured.realm;
    let cached_bytes = || fs::metadata(realm.tickets("app")).expect("the user has tickets").len();
    secured.log_in_during(|| {
        realm.administer(&["modprinc", "+requires_preauth", "app"]);
        realm.kinit("app");
        let before = cached_bytes();
        succeeded(secured.with_tickets("app", "topic create app-large", ""));
        assert!(cached_bytes() - before > 60_000, "the ticket for the broker has {} bytes", cached_bytes() - before);
        if !is_missing("kcat") {
            succeeded(secured.kcat("app", "-P -t app-large", "one\n"));
        }
    });
}

#[test]
#[ignore = "run by tests/run"]
fn logins_work_on_a_full_disk_and_replays_do_not() {
    /// Their entries are spread over the first blocks of the replay cache.
    const LOGINS: usize = 50;
    let Some(franz_go) = client::client("franz-go") else { return };
    let Some(disk) = MountPoint::with_blank_disk() else { return };
    let secured = Secured::in_directory(Some(&disk.path().join("data")), &[]);
    let _filler = disk.fill();
    for _ in 0..LOGINS {
        assert_eq!(secured.present(&secured.token(&franz_go, "app", "kafka")), Answer::Accepted);
    }
    secured.log_in();

    let token = secured.token(&franz_go, "app", "kafka");
    assert_eq!(secured.present(&token), Answer::Accepted);
    assert_eq!(secured.present(&token), Answer::Closed);
}

#[test]
#[ignore = "run by tests/run"]
fn a_broker_accepts_no_ticket_without_its_replay_cache() {
    let Some(franz_go) = client::client("franz-go") else { return };
    let mut secured = Secured::start();
    let token = secured.token(&franz_go, "app", "kafka");
    assert_eq!(secured.present(&token), Answer::Accepted);
    secured.broker.kill();
    secured.broker.restart();
    assert_ne!(secured.present(&token), Answer::Accepted, "the cache survives a restart");

    let (cache, aside) = (secured.broker.data().join("kerberos-replay-cache"), secured.broker.data().join("aside"));
    fs::remove_file(&cache).expect("it exists");
    assert_ne!(secured.present(&token), Answer::Accepted, "a deleted cache is restored");
    secured.log_in();

    fs::rename(&cache, &aside).and_then(|()| fs::create_dir(&cache)).expect("a directory replaces the file");
    assert_eq!(secured.present(&secured.token(&franz_go, "app", "kafka")), Answer::Closed);
    secured.audited("denied", "kerberos-replay-cache");

    let sets: String =
        settings(&secured.realm, secured.broker.port()).iter().map(|it| format!(" --set {it}")).collect();
    let line = format!("config check{sets} --set kafka.sasl.gssapi.replay_cache={}", cache.display());
    let checked = chronik(&secured.realm, "", &line, "");
    let said = checked.stdout + &checked.stderr;
    assert!(!checked.ok && said.contains("kafka.sasl.gssapi.replay_cache"), "{said}");

    fs::remove_dir(&cache).and_then(|()| fs::rename(&aside, &cache)).expect("the file returns");
    secured.log_in();
}
