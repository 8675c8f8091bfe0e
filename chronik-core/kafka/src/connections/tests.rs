use super::closed::KEPT_MAX;
use super::software::UNKNOWN;
use super::*;
use crate::answer::Close;
use crate::context::ListenerContext;
use chronik_config::Listener;
use chronik_core::security::Principal;
use chronik_runtime::identity::{AuthenticationMethod, Identity};
use chronik_wire::operations::connections::{ROWS_MAX, TEXT_BYTES_MAX};

fn peer(host: u8) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, host], 4000))
}

fn connect(table: &Arc<Connections>, host: u8) -> Entry {
    let config = Listener { name: "kafka".into(), ..Listener::default() };
    let listener = Arc::new(ListenerContext { config, advertised_host: String::new(), advertised_port: 0 });
    table.enter(&Arc::new(ConnectionContext::new(listener, peer(host), host.into())))
}

fn rows(table: &Connections, closed: bool, host: u8) -> Vec<Row> {
    let query = Query { closed, address: Some(peer(host).ip()), limit: ROWS_MAX, ..Query::default() };
    table.list(NodeId(1), &query).rows
}

#[test]
fn a_connection_is_listed_with_its_counters_until_it_ends() {
    let table = Arc::new(Connections::default());
    let entry = connect(&table, 1);
    let activity = entry.activity();
    let owner = Identity { principal: Principal::user("app"), method: AuthenticationMethod::DelegationToken };
    activity.set_login(&owner, Some("SCRAM-SHA-256"), false);
    activity.count_request("first");
    activity.count_request(&"ä".repeat(10_000));
    activity.count_received(70, Instant::now());
    activity.count_sent(9, Instant::now());
    let open = rows(&table, false, 1).remove(0);
    assert_eq!((open.requests, open.received_bytes, open.sent_bytes), (2, 70, 9));
    assert_eq!((open.user.as_deref(), open.mechanism.as_deref()), (Some("app"), Some("delegation-token")));
    assert_eq!(open.client_id, Some("ä".repeat(TEXT_BYTES_MAX / 2) + "…"));
    assert_eq!(table.by_software(), BTreeMap::from([(["kafka", UNKNOWN, UNKNOWN].map(String::from), 1)]));

    entry.close(&Ended::Refused(Close("a bad\nrequest".into())));
    assert!(rows(&table, false, 1).is_empty() && table.by_software().is_empty());
    let closed = rows(&table, true, 1).remove(0);
    assert_eq!((closed.requests, closed.reason.as_deref()), (2, Some("a bad\\nrequest")));

    drop(connect(&table, 2));
    assert!(rows(&table, false, 2).is_empty(), "a task that is dropped leaves no entry");
}

#[test]
fn the_counts_by_software_follow_the_connections_without_the_table() {
    let table = Arc::new(Connections::default());
    let counts = |all: &[(&str, &str, u64)]| -> BTreeMap<[String; 3], u64> {
        all.iter().map(|&(name, version, count)| (["kafka", name, version].map(String::from), count)).collect()
    };
    let [first, second, silent] = [1, 2, 3].map(|host| connect(&table, host));
    for entry in [&first, &first, &second] {
        entry.connection.set_software("app", "1");
    }
    let open = std::mem::take(&mut *lock(&table.open));
    assert_eq!(table.by_software(), counts(&[("app", "1", 2), (UNKNOWN, UNKNOWN, 1)]), "no connection is visited");
    *lock(&table.open) = open;

    second.connection.set_software("app", "2");
    drop(silent);
    assert_eq!(table.by_software(), counts(&[("app", "1", 1), ("app", "2", 1)]));

    let of_request = first.connection.clone();
    first.close(&Ended::ByClient);
    of_request.set_software("late", "1");
    assert_eq!(table.by_software(), counts(&[("app", "2", 1)]));
}

#[test]
fn a_claimed_user_appears_only_together_with_its_refusal() {
    let table = Arc::new(Connections::default());
    let entry = connect(&table, 1);
    entry.activity().set_refusal("admin", "PLAIN", "the password is wrong");
    assert_eq!(rows(&table, false, 1)[0].user, None);
    entry.close(&Ended::ByClient);
    let closed = rows(&table, true, 1).remove(0);
    assert_eq!((closed.user.as_deref(), closed.reason.as_deref()), (Some("admin"), Some("the password is wrong")));

    // A later login ends the refusal.
    let entry = connect(&table, 2);
    entry.activity().set_refusal("admin", "PLAIN", "the password is wrong");
    entry.activity().set_login(&Identity::anonymous(), None, false);
    entry.close(&Ended::ByClient);
    assert_eq!(rows(&table, true, 2)[0].reason, Some(Ended::ByClient.to_string()));
}

#[test]
fn a_long_reason_keeps_its_remedy() {
    let table = Arc::new(Connections::default());
    let reason = format!("{}: renew it", "a".repeat(TEXT_BYTES_MAX));
    table.add_refused("kafka", peer(1), None, &reason);
    let entry = connect(&table, 2);
    entry.activity().set_refusal("app", "PLAIN", &reason);
    entry.close(&Ended::ByClient);
    connect(&table, 3).close(&Ended::Refused(Close(reason.clone())));
    for host in 1..=3 {
        assert_eq!(rows(&table, true, host)[0].reason.as_ref(), Some(&reason), "{host}");
    }
}

#[test]
fn floods_do_not_push_out_other_kinds_or_other_addresses() {
    let table = Arc::new(Connections::default());
    table.add_refused("kafka", peer(1), None, "its certificate has expired");
    let ordinary = connect(&table, 2);
    ordinary.activity().count_request("app");
    ordinary.close(&Ended::ByClient);
    for _ in 0..3 {
        // Probes from many addresses, and refusals from one.
        for host in 10..=255 {
            connect(&table, host).close(&Ended::ByClient);
            table.add_refused("kafka", peer(3), None, "it does not use TLS");
        }
    }
    assert_eq!([1, 2, 3].map(|host| rows(&table, true, host).len()), [1, 1, KEPT_MAX - 1]);
    assert_eq!(lock(&table.closed).all().len(), 2 * KEPT_MAX + 1);
}
