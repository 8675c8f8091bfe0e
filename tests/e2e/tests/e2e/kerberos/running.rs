//! Keys, tickets and files change while a broker or a command runs.

use super::{Secured, WAIT, WITH_TICKETS, assert_refused, chronik, settings, succeeded, with_keytab};
use chronik_e2e::broker::binary;
use chronik_e2e::client::Running;
use chronik_kit::broker::Process;
use rustix::process::Signal;
use std::fs;
use std::os::unix::process::ExitStatusExt;
use std::process::Command;

impl Secured {
    /// Starts a consumer with the tickets of `user` and these options, and waits until it has read a first record.
    fn consumer(&self, user: &str, login: &str) -> Running {
        succeeded(self.with_tickets("admin", "topic create app-notes", ""));
        self.write_record();
        let line = format!("consume app-notes --from-beginning --timeout 60 {login} --bootstrap {}", self.address());
        let mut command = Command::new(binary());
        command.args(line.split_whitespace()).envs(self.realm.variables(user));
        let consumer = Running::start("consume".into(), command, |event| event);
        consumer.wait_for("the first record", |events| events.first().map(drop));
        consumer
    }

    /// The value is a JSON object, which is an event for [`Running`].
    fn write_record(&self) {
        succeeded(self.with_tickets("admin", "produce app-notes", "{\"event\":\"note\"}\n"));
    }

    /// All clients must log in again.
    fn restart_broker(&mut self) {
        self.broker.terminate();
        self.broker.restart();
    }
}

#[test]
#[ignore = "run by tests/run"]
fn a_client_with_a_keytab_gets_a_new_ticket_after_a_refusal() {
    let mut secured = Secured::start();
    let consumer = secured.consumer("", &with_keytab(&secured.realm, "app"));
    // The new keytab lacks the old key.
    let next = secured.realm.path("next.keytab");
    secured.realm.change_keys("kafka/localhost", &next);
    fs::rename(&next, secured.realm.keytab("kafka")).expect("it can be replaced");
    secured.restart_broker();
    secured.realm.kinit("admin");
    secured.write_record();
    consumer.wait_for("the second record", |events| events.get(1).map(drop));
}

/// The mask of the signals that the thread with this name blocks. Bit 0 stands for signal 1.
fn blocked_signals(process: &Process, thread: &str) -> Option<u64> {
    let threads = fs::read_dir(format!("/proc/{}/task", process.pid())).ok()?.flatten();
    let mut statuses = threads.filter_map(|it| fs::read_to_string(it.path().join("status")).ok());
    let status = statuses.find(|status| status.starts_with(&format!("Name:\t{thread}\n")))?;
    let mask = status.lines().find_map(|line| line.strip_prefix("SigBlk:"))?;
    u64::from_str_radix(mask.trim(), 16).ok()
}

/// That thread can outlive the login. The command sends SIGVTALRM to itself at the end of its input.
#[test]
#[ignore = "run by tests/run"]
fn the_thread_that_asks_the_kdc_takes_no_signal_of_produce() {
    let secured = Secured::start();
    secured.realm.kdc().signal(Signal::STOP);
    let login = with_keytab(&secured.realm, "app");
    let line = format!("produce app-notes --timeout 600 {login} --bootstrap {}", secured.address());
    let mut command = Command::new(binary());
    command.args(line.split_whitespace()).envs(secured.realm.variables(""));
    let producer = Process::spawn(&mut command).expect("it starts");
    let blocked = WAIT.until("it waits for the KDC", || blocked_signals(&producer, "kerberos"));
    for signal in [Signal::TERM, Signal::VTALARM] {
        assert_eq!(blocked >> (signal.as_raw() - 1) & 1, 1, "{signal:?} in {blocked:x}");
    }

    // No input was read, so the first signal ends the process.
    let status = producer.terminate(chronik_e2e::client::TIMEOUT).expect("it ends");
    assert_eq!(status.signal(), Some(Signal::TERM.as_raw()));
}

#[test]
#[ignore = "run by tests/run"]
fn a_running_command_keeps_its_first_principal() {
    let mut secured = Secured::start();
    secured.realm.kinit("app");
    let consumer = secured.consumer("app", WITH_TICKETS);
    fs::copy(secured.realm.tickets("admin"), secured.realm.tickets("app")).expect("it can be replaced");
    secured.restart_broker();
    WAIT.until("the consumer has ended", || consumer.has_ended());
    let said = consumer.into_messages();
    assert!(said.contains("has logged in as app@"), "{said}");
}

#[test]
#[ignore = "run by tests/run"]
fn an_unusable_keytab_is_a_problem_until_it_is_repaired() {
    let secured = Secured::start();
    let (keytab, aside) = (secured.realm.keytab("kafka"), secured.realm.path("aside"));
    let shows = |text: &str| secured.broker.http("/cluster").map(|status| status.contains(text));
    fs::rename(&keytab, &aside).and_then(|()| fs::write(&keytab, "")).expect("it can be replaced");
    WAIT.until("the status names the keytab", || shows("kafka.keytab is empty") == Some(true));
    assert_refused(&secured.with_tickets("admin", "topic list --timeout 1", ""), &["Its log has the reason"]);
    fs::rename(&aside, &keytab).expect("it returns");
    WAIT.until("the problem has ended", || shows("security_files_unusable") == Some(false));
}

#[test]
#[ignore = "run by tests/run"]
fn config_check_names_wrong_files_and_rules() {
    let secured = Secured::start();
    let realm = &secured.realm;
    let sets: String = settings(realm, secured.broker.port()).iter().map(|it| format!(" --set {it}")).collect();
    for (setting, why) in [
        (format!("replay_cache={}", realm.keytab("kafka")), "is no replay cache of chronik"),
        (format!("keytab={}", realm.keytab("app")), "has no key for kafka/HOST, only for app@"),
        (format!("keytab={}", realm.path("krb5.conf")), "does not have the format of a keytab"),
        ("principal_to_local_rules=RULE:[1:$1@$0](.*@B.TEST)".to_owned(), "always contain / or @"),
    ] {
        let checked = chronik(realm, "", &format!("config check{sets} --set kafka.sasl.gssapi.{setting}"), "");
        let said = checked.stdout + &checked.stderr;
        assert!(!checked.ok && said.contains(why), "{said}");
    }
    let missing = secured.command(&format!("topic list --keytab {}", realm.path("nope")));
    assert_refused(&missing, &["nope"]);
    assert!(!missing.stderr.contains("current key"), "{}", missing.stderr);
}
