//! The client's side of the SASL mechanism GSSAPI (RFC 4752), without a security layer.
//!
//! The library waits for DNS and the KDC, and cannot be interrupted. So a thread of its own gets the ticket, and the client
//! waits for that thread only until its timeout.

use crate::ClientError;
use crate::security::Kerberos;
use bytes::Bytes;
use chronik_gssapi::{Error, ErrorKind, HostName, Initiator, Tickets};
use chronik_wire::printable;
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

/// The most threads of the process that wait for a KDC. Each stays for about half a minute for each silent KDC, while the
/// logins that have given up are repeated. It is far above the connections that a mirror opens at the same time.
const WAITING_MAX: usize = 256;

static WAITING: AtomicUsize = AtomicUsize::new(0);

/// The bit for "no security layer" in the first byte of the offer and of the choice.
const NO_LAYER: u8 = 1;

/// Exchanges the messages of one login. `ask` sends a message to the broker at `address`, and returns its answer.
pub(super) fn exchange(
    address: &str,
    login: &Kerberos,
    host_name: HostName,
    timeout: Duration,
    mut ask: impl FnMut(Vec<u8>) -> Result<Bytes, ClientError>,
) -> Result<(), ClientError> {
    let host = host(address);
    let begin = {
        let (login, host) = (login.clone(), host.to_owned());
        move || Initiator::begin(&login.identity, &login.service, &host, host_name)
    };
    let (mut initiator, ticket) =
        within(timeout, &WAITING, begin).map_err(|why| without_ticket(address, login, &why))?;
    let failed = |why: String| ClientError::Kerberos { address: address.to_owned(), why, is_transient: false };
    let invalid = |why: Error| failed(format!("the broker's answer is invalid: {}", printable(&why.to_string())));
    // The broker proves that it has the key of the service.
    let step = initiator.step(&ask(ticket)?).map_err(invalid)?;
    let offer = initiator.unwrap(&ask(step.token)?).map_err(invalid)?;
    let choice = choice(&offer).map_err(|why| failed(why.to_owned()))?;
    ask(initiator.wrap(&choice).map_err(invalid)?).map(drop)
}

/// Logs in with up to three tickets. `attempt` opens a new connection, since a broker closes it after a refusal.
pub(super) fn log_in<T>(
    address: &str,
    login: &Kerberos,
    timeout: Duration,
    attempt: impl FnMut(HostName) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    let began = Instant::now();
    let host = host(address).to_owned();
    let has_other_name = || within(timeout, &WAITING, move || chronik_gssapi::has_other_canonical_name(&host));
    in_turn(attempt, || login.identity.discard_refused_tickets(began), || has_other_name() == Ok(true))
}

/// Begins with the host as it was named. If the broker refuses, it tries a newer ticket if `renews_tickets` has made way for
/// one, and then the host's canonical name if that is another one.
fn in_turn<T>(
    mut attempt: impl FnMut(HostName) -> Result<T, ClientError>,
    renews_tickets: impl FnOnce() -> bool,
    has_other_name: impl FnOnce() -> bool,
) -> Result<T, ClientError> {
    let is_refused = |result: &Result<T, ClientError>| matches!(result, Err(ClientError::Login { .. }));
    let mut result = attempt(HostName::Given);
    if is_refused(&result) && renews_tickets() {
        result = attempt(HostName::Given);
    }
    if !is_refused(&result) || !has_other_name() {
        return result;
    }
    match attempt(HostName::Canonical) {
        // The broker's refusal says more than the lack of a ticket for a name that the user has not chosen.
        Err(ClientError::Kerberos { is_transient: false, .. }) => result,
        other => other,
    }
}

/// The answer to the broker's offer of security layers. It names no identity, so the user is that of the ticket.
fn choice(offer: &[u8]) -> Result<[u8; 4], &'static str> {
    match offer {
        [layers, _, _, _] if layers & NO_LAYER != 0 => Ok([NO_LAYER, 0, 0, 0]),
        [_, _, _, _] => Err("the broker requires a security layer of GSSAPI, which is not supported. Use TLS instead"),
        _ => Err("the broker's offer of security layers is invalid"),
    }
}

/// The host of `HOST:PORT`.
fn host(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']'])
}

/// Counts a thread until it ends.
struct Counted(&'static AtomicUsize);

impl Drop for Counted {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// Runs `work` on a new thread, which `waiting` counts. After the timeout, the thread continues and its result is dropped.
fn within<T: Send + 'static>(
    timeout: Duration,
    waiting: &'static AtomicUsize,
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    let unreachable = |why: String| Error::new(ErrorKind::KdcUnreachable, why);
    let others = waiting.fetch_add(1, Ordering::Relaxed);
    let counted = Counted(waiting);
    if others >= WAITING_MAX {
        return Err(unreachable(format!("{WAITING_MAX} earlier logins still wait for a KDC")));
    }
    let (sender, receiver) = mpsc::sync_channel(1);
    let thread = std::thread::Builder::new().name("kerberos".into()).spawn(move || {
        let result = work();
        drop(counted);
        let _ = sender.send(result);
    });
    thread.map_err(|why| unreachable(format!("no thread can be started to ask the KDC: {why}")))?;
    match receiver.recv_timeout(timeout) {
        Ok(result) => result,
        Err(RecvTimeoutError::Timeout) => Err(unreachable(format!("no KDC has answered within {timeout:?}"))),
        Err(RecvTimeoutError::Disconnected) => {
            Err(Error::new(ErrorKind::Other, "the request for a ticket has panicked"))
        }
    }
}

/// The error if the client has no ticket for the broker, with a remedy.
fn without_ticket(address: &str, login: &Kerberos, why: &Error) -> ClientError {
    let host = host(address);
    let service = format!("{}/{host}", login.service);
    let remedy = match (why.kind(), &login.identity.tickets) {
        (ErrorKind::NoLibrary, _) => String::new(),
        (ErrorKind::KdcUnreachable, _) => "\n  Check that the KDCs of krb5.conf run and can be reached.".into(),
        (ErrorKind::Keytab, _) => "\n  Name a keytab that this user can read, and that has the principal's key.".into(),
        (ErrorKind::Expired, Tickets::OfUser | Tickets::Cache(_)) => "\n  Get a new ticket with `kinit`.".into(),
        (_, Tickets::OfUser | Tickets::Cache(_)) => {
            format!("\n  Get a ticket with `kinit`. The KDC must know the service {service}.")
        }
        (_, Tickets::Keytab(keytab)) => {
            format!(
                "\n  The keytab {} must have the current key. The KDC must know the service {service}.",
                keytab.display()
            )
        }
    };
    let needs_name = why.kind() == ErrorKind::Other && host.parse::<IpAddr>().is_ok();
    let of_address =
        if needs_name { " Services have host names: use the broker's name, not its IP address." } else { "" };
    ClientError::Kerberos {
        address: address.to_owned(),
        why: format!("{}{remedy}{of_address}", printable(&why.to_string())),
        is_transient: why.kind() == ErrorKind::KdcUnreachable,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_offer_without_a_security_layer_is_taken() {
        assert_eq!(choice(&[1, 1, 0, 0]), Ok([1, 0, 0, 0]), "Kafka's offer");
        assert_eq!(choice(&[7, 0, 0, 9]), Ok([1, 0, 0, 0]));
        assert!(choice(&[6, 0, 0, 9]).is_err_and(|why| why.contains("requires a security layer")));
        for offer in [&[][..], &[1], &[1, 0, 0, 0, 0]] {
            assert!(choice(offer).is_err_and(|why| why.contains("invalid")), "{offer:?}");
        }
    }

    #[test]
    fn only_a_refusal_of_the_broker_is_followed_by_a_new_ticket_and_then_by_the_canonical_name() {
        use HostName::{Canonical, Given};
        let refusal = |why: &str| ClientError::Login { address: "a:1".into(), user: "app".into(), why: why.into() };
        let no_ticket = || ClientError::Kerberos { address: "a:1".into(), why: "unknown".into(), is_transient: false };
        let run = |renews: bool, has_other_name: bool, results: Vec<Result<(), ClientError>>| {
            let mut results = results.into_iter();
            let mut asked = Vec::new();
            let attempt = |host_name| {
                asked.push(host_name);
                results.next().expect("no further attempt")
            };
            let result = in_turn(attempt, || renews, || has_other_name);
            (asked, result.map_err(|why| why.to_string()))
        };
        let failed = |why: ClientError| Err(why.to_string());
        assert_eq!(run(true, true, vec![Ok(())]), (vec![Given], Ok(())));
        assert_eq!(run(true, true, vec![Err(no_ticket())]), (vec![Given], failed(no_ticket())));
        assert_eq!(run(true, true, vec![Err(refusal("a")), Ok(())]), (vec![Given, Given], Ok(())));
        assert_eq!(run(false, false, vec![Err(refusal("a"))]), (vec![Given], failed(refusal("a"))));
        let twice_refused = vec![Err(refusal("a")), Err(refusal("b")), Ok(())];
        assert_eq!(run(true, true, twice_refused), (vec![Given, Given, Canonical], Ok(())));
        let unknown_name = vec![Err(refusal("a")), Err(no_ticket())];
        assert_eq!(run(false, true, unknown_name), (vec![Given, Canonical], failed(refusal("a"))));
    }

    #[test]
    fn a_silent_kdc_is_given_up_and_its_threads_are_bounded() {
        static COUNT: AtomicUsize = AtomicUsize::new(WAITING_MAX - 1);
        let (release, silence) = mpsc::channel::<()>();
        let why = within(Duration::from_millis(1), &COUNT, move || Ok(silence.recv())).expect_err("no answer");
        assert_eq!((why.kind(), &*why.to_string()), (ErrorKind::KdcUnreachable, "no KDC has answered within 1ms"));
        let why = within(Duration::MAX, &COUNT, || Ok(())).expect_err("too many");
        assert!(why.to_string().contains("earlier logins still wait"), "{why}");
        assert_eq!(COUNT.load(Ordering::Relaxed), WAITING_MAX);
        drop(release);
        while COUNT.load(Ordering::Relaxed) == WAITING_MAX {
            std::thread::yield_now();
        }
        assert_eq!(within(Duration::MAX, &COUNT, || Ok(7)), Ok(7));
    }

    #[test]
    fn errors_name_their_remedy_and_only_an_absent_kdc_is_retried() {
        for (address, kind, remedy, is_transient) in [
            ("a.example:1", ErrorKind::KdcUnreachable, "krb5.conf", true),
            ("a.example:1", ErrorKind::Expired, "kinit", false),
            ("a.example:1", ErrorKind::Other, "service kafka/a.example.", false),
            ("a.example:1", ErrorKind::Keytab, "Name a keytab", false),
            ("[::1]:1", ErrorKind::Other, "not its IP address", false),
        ] {
            let why = without_ticket(address, &Kerberos::default(), &Error::new(kind, "a\x1b"));
            assert!(why.to_string().contains(remedy) && !why.to_string().contains('\x1b'), "{why}");
            assert_eq!(why.is_transient(), is_transient, "{why}");
        }
    }
}
