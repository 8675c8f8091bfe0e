//! Accepts client connections, up to a limit, and completes their TLS handshakes.

use super::admission::{Admission, ConnectionSlot, ListenerAdmission, TooMany};
use crate::tls::refused::Refused;
use crate::tls::{self, Acceptor};
use chronik_cluster::sasl::user_connections::TooManyOfUser;
use chronik_core::security::Principal;
use chronik_kafka::answer::{Close, Dispatch};
use chronik_kafka::connection::{self, Ended, Limits};
use chronik_kafka::connections::Connections;
use chronik_kafka::stream::ClientStream;
use chronik_runtime::audit::{AuditEvent, AuditLog, Kind, Outcome};
use chronik_runtime::identity::{AuthenticationMethod, Identity};
use chronik_runtime::memory_budget::MemoryBudget;
use chronik_runtime::metrics::Metrics;
use chronik_runtime::tasks::Tasks;
use futures_util::stream::{FuturesUnordered, StreamExt};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Semaphore, watch};

/// The pause after a failed accept, which is mostly caused by a lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// The maximum number of refused connections of a listener that are kept open for a moment. Each uses a file descriptor.
const HELD_MAX: usize = 1_000;
/// Why a node that turns clients away has closed or reset a connection.
const CUT_OFF: &str = "the node was cut off from its cluster, and sent its clients to other nodes";

/// The number of the next connection, on any listener. A connection gets it when it is accepted, since handshakes end in any order.
/// The broker recognises late requests of transactions by these numbers.
static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);

/// The state that all connections of a listener share.
#[derive(Clone)]
pub struct Shared {
    pub limits: Limits,
    pub memory: MemoryBudget,
    pub admission: Arc<Admission>,
    pub connections: Arc<Connections>,
    pub metrics: Arc<Metrics>,
    pub audit: Arc<dyn AuditLog>,
    /// Turns true when the broker shuts down.
    pub shutdown: watch::Receiver<bool>,
}

/// A bound socket, with what its clients must do to be accepted.
pub struct Listener {
    pub name: String,
    pub socket: TcpListener,
    /// `None` for plain text.
    pub tls: Option<Acceptor>,
    pub admission: Arc<ListenerAdmission>,
    /// Only on a broker for tests.
    pub http: Option<Http>,
}

/// Serves a connection that speaks HTTP, until it ends or the receiver turns true.
pub type Http = Arc<dyn Fn(TcpStream, watch::Receiver<bool>) -> Pin<Box<dyn Future<Output = ()> + Send>> + Send + Sync>;

/// Accepts connections until shutdown. `dispatcher` creates the dispatcher of a connection, unless its user has too many.
pub async fn run<D: Dispatch>(
    listener: Listener,
    shared: Shared,
    dispatcher: impl Fn(SocketAddr, Arc<Identity>) -> Result<D, TooManyOfUser> + Clone + Send + 'static,
) {
    accept(&listener, shared, move |peer, identity, _| dispatcher(peer, identity)).await;
}

/// Like [`run`], and begins again after a panic. `dispatcher` also gets the connection's number.
pub async fn keep_running<D: Dispatch>(
    tasks: Tasks,
    listener: Listener,
    shared: Shared,
    dispatcher: impl Fn(SocketAddr, Arc<Identity>, u64) -> Result<D, TooManyOfUser> + Clone + Send + 'static,
) {
    let task = tasks.named("client listener").pausing_at_most(ACCEPT_PAUSE);
    let listener = &listener;
    task.keep_running(move || accept(listener, shared.clone(), dispatcher.clone())).await;
}

async fn accept<D: Dispatch>(
    listener: &Listener,
    shared: Shared,
    dispatcher: impl Fn(SocketAddr, Arc<Identity>, u64) -> Result<D, TooManyOfUser> + Clone + Send + 'static,
) {
    let Listener { name, socket, tls, admission, http } = listener;
    let name: Arc<str> = name.as_str().into();
    let mut shutdown = shared.shutdown.clone();
    let held = Arc::new(Semaphore::new(HELD_MAX));
    let count_closed_or_delayed = || _ = shared.admission.closed_or_delayed.fetch_add(1, Ordering::Relaxed);
    loop {
        let accepted = tokio::select! {
            biased;
            () = stopped(&mut shutdown) => return,
            accepted = socket.accept() => accepted,
        };
        // A socket on `[::]` reports a client of IPv4 as `::ffff:a.b.c.d`.
        match accepted.map(|(stream, peer)| (stream, SocketAddr::new(peer.ip().to_canonical(), peer.port()))) {
            Ok((stream, peer)) if *shared.admission.turns_away.borrow() => {
                count_closed_or_delayed();
                shared.connections.add_refused(&name, peer, None, CUT_OFF);
                // The drop then resets the connection. After a normal close, franz-go would assume that it lacks TLS, and fail
                // its records. An error means that the connection has ended already.
                let _ = stream.set_zero_linger();
            }
            Ok((stream, peer)) => match admission.admit(peer.ip()) {
                Ok((slot, wait)) => {
                    shared.metrics.connections_accepted.one();
                    if !wait.is_zero() {
                        count_closed_or_delayed();
                        shared.metrics.throttled.connection.add(wait);
                        tokio::select! {
                            biased;
                            () = stopped(&mut shutdown) => return,
                            () = tokio::time::sleep(wait) => {}
                        }
                    }
                    let number = NEXT_NUMBER.fetch_add(1, Ordering::Relaxed);
                    let client = Client { number, peer, listener: name.clone(), slot, http: http.clone() };
                    tokio::spawn(serve(stream, client, tls.clone(), dispatcher.clone(), shared.clone()));
                }
                Err(reason) => {
                    count_closed_or_delayed();
                    match reason {
                        TooMany::InAll(_) => shared.metrics.connections_refused_total_limit.one(),
                        TooMany::FromAddress(_) => shared.metrics.connections_refused_address_limit.one(),
                        TooMany::OnListener(_) => shared.metrics.connections_refused_listener_limit.one(),
                        TooMany::TooFast { wait, .. } => {
                            shared.metrics.throttled.connection.add(wait);
                            if let Ok(permit) = held.clone().try_acquire_owned() {
                                tokio::spawn(async move {
                                    tokio::time::sleep(wait).await;
                                    drop((stream, permit));
                                });
                            }
                        }
                    }
                    shared.connections.add_refused(&name, peer, None, &format!("too many connections: {reason}"));
                    tracing::debug!(%peer, %reason, "refused a connection");
                    // Without the address, so that all of them cause the same line, of which a few are written.
                    tracing::warn!("connections to listener {name} are refused: {reason}");
                }
            },
            Err(failure) => {
                tracing::warn!(error = &failure as &dyn std::error::Error, "cannot accept a connection");
                tokio::time::sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

pub async fn stopped(shutdown: &mut watch::Receiver<bool>) {
    // An error means that the broker has been dropped.
    let _ = shutdown.wait_for(|stopping| *stopping).await;
}

/// An admitted client.
struct Client {
    number: u64,
    peer: SocketAddr,
    listener: Arc<str>,
    slot: ConnectionSlot,
    http: Option<Http>,
}

fn serve<D: Dispatch>(
    mut socket: TcpStream,
    client: Client,
    tls: Option<Acceptor>,
    dispatcher: impl FnOnce(SocketAddr, Arc<Identity>, u64) -> Result<D, TooManyOfUser> + Send,
    shared: Shared,
) -> impl Future<Output = ()> + Send {
    let Client { number, peer, listener, slot, http } = client;
    async move {
        if let Err(failure) = socket.set_nodelay(true) {
            tracing::debug!(%peer, error = &failure as &dyn std::error::Error, "the connection broke at once");
            return;
        }
        if Box::pin(shared.admission.probes.answer(&mut socket)).await {
            return;
        }
        if let Some(http) = http {
            match Box::pin(speaks_http(&socket, &shared)).await {
                Some(true) => return http(socket, shared.shutdown).await,
                Some(false) => {}
                None => return,
            }
        }
        shared.metrics.connections.add(1);
        let secured = match tls {
            None => Some((ClientStream::from(socket), Identity::anonymous())),
            // On the heap, so that connections need no memory for it afterwards.
            Some(acceptor) => Box::pin(shake_hands(socket, &acceptor, peer, &listener, &shared)).await,
        };
        let Some((stream, identity)) = secured else {
            shared.metrics.connections.add(-1);
            return;
        };
        let identity = Arc::new(identity);
        let dispatch = match dispatcher(peer, identity.clone(), number) {
            Ok(dispatch) => dispatch,
            Err(why) => {
                shared.metrics.connections.add(-1);
                shared.metrics.connections_refused_user_limit.one();
                let reason = format!("too many connections: {why}");
                shared.connections.add_refused(&listener, peer, Some(&*identity.principal.name), &reason);
                tracing::warn!(client = %peer.ip(), "a client of listener {listener} was refused: {why}");
                return;
            }
        };
        let entry = dispatch.connection().map(|connection| shared.connections.enter(connection));
        let Shared { limits, memory, metrics, mut shutdown, admission, .. } = shared;
        let mut turns_away = admission.turns_away.subscribe();
        // It is polled only when it was woken, since a poll takes a lock that the connections share.
        let mut turned_away = FuturesUnordered::from_iter([stopped(&mut turns_away)]);
        let serving = connection::serve(stream, dispatch, limits, memory, &metrics, stopped(&mut shutdown));
        let ended = tokio::select! {
            biased;
            ended = chronik_link::in_place::scope(serving) => ended,
            _ = turned_away.next() => Ended::ShuttingDown,
        };
        if let Some(entry) = entry {
            if matches!(ended, Ended::FrameLength(length, _) if tls::is_handshake(length)) {
                entry.activity().set_refusal("", "", "the client uses TLS, and the listener does not");
            }
            if matches!(ended, Ended::ShuttingDown) && *admission.turns_away.borrow() {
                entry.close(&Ended::Refused(Close(CUT_OFF.into())));
            } else {
                entry.close(&ended);
            }
        }
        metrics.connections.add(-1);
        drop(slot);
        match &ended {
            Ended::ByClient | Ended::ShuttingDown | Ended::Revoked => {}
            Ended::Idle(_) => metrics.connections_idle.one(),
            _ => metrics.connections_broken.one(),
        }
        match ended {
            Ended::ByClient | Ended::Idle(_) | Ended::ShuttingDown => {
                tracing::debug!(%peer, reason = %ended, "connection ended")
            }
            Ended::Io(cause) => tracing::debug!(%peer, %cause, "connection broke"),
            Ended::Revoked => tracing::info!(client = %peer.ip(), "a connection was closed: {ended}"),
            // Without the port, so that the same client causes the same line.
            Ended::FrameLength(length, _) if tls::is_handshake(length) => tracing::warn!(
                client = %peer.ip(),
                "a client was refused: it uses TLS, and listener {listener} does not: set security.protocol in the client to \
                 PLAINTEXT, or give the listener a certificate"
            ),
            refused => tracing::info!(%peer, reason = %refused, "closed a connection"),
        }
    }
}

/// Waits for the first byte. A request of HTTP begins with a capital letter; a Kafka request would have more than a gigabyte then.
/// `None` if the connection has ended or stays idle.
async fn speaks_http(socket: &TcpStream, shared: &Shared) -> Option<bool> {
    let (mut first, mut shutdown) = ([0], shared.shutdown.clone());
    let peeked = tokio::select! {
        peeked = tokio::time::timeout(shared.limits.idle, socket.peek(&mut first)) => peeked,
        () = stopped(&mut shutdown) => return None,
    };
    matches!(peeked, Ok(Ok(1))).then_some(first[0].is_ascii_uppercase())
}

/// Completes the handshake of a client. Returns `None` if it failed, after reporting the reason.
async fn shake_hands(
    socket: TcpStream,
    acceptor: &Acceptor,
    peer: SocketAddr,
    listener: &str,
    shared: &Shared,
) -> Option<(ClientStream, Identity)> {
    let mut shutdown = shared.shutdown.clone();
    let accepted = tokio::select! {
        biased;
        () = stopped(&mut shutdown) => return None,
        accepted = acceptor.accept(socket) => accepted,
    };
    let handshakes = &shared.metrics.tls_handshakes;
    match &accepted {
        Ok(_) => handshakes.completed.one(),
        Err(Refused::GivenUp | Refused::TimedOut(_)) => handshakes.unfinished.one(),
        // Health checks connect and say nothing.
        Err(Refused::Gone) => {}
        Err(_) => handshakes.failed.one(),
    }
    let event = |principal, outcome, reason| AuditEvent {
        principal,
        method: AuthenticationMethod::Certificate,
        peer,
        listener: listener.to_owned(),
        client_id: None,
        api: "TLS".into(),
        operation: None,
        resource: None,
        outcome,
        reason,
        change: None,
    };
    match accepted {
        Ok((stream, identity)) => {
            if identity.method == AuthenticationMethod::Certificate && shared.audit.wants(Kind::Other, Outcome::Allowed)
            {
                shared.audit.record(event(identity.principal.clone(), Outcome::Allowed, None));
            }
            Some((stream.into(), identity))
        }
        Err(why) => {
            if why.is_denial() && shared.audit.wants(Kind::Other, Outcome::Denied) {
                let principal = match &why {
                    Refused::NoUser(name) => Principal::user(name),
                    _ => Principal::anonymous(),
                };
                shared.audit.record(event(principal, Outcome::Denied, Some(why.to_string().into())));
            }
            if why.needs_correction() {
                shared.connections.add_refused(listener, peer, None, &format!("the client was refused: {why}"));
            } else {
                shared.connections.add_unfinished(listener, peer, &format!("no TLS handshake: {why}"));
            }
            match why.needs_correction() {
                true => tracing::warn!(client = %peer.ip(), "a client of listener {listener} was refused: {why}"),
                false => tracing::debug!(%peer, reason = %why, "a TLS handshake did not finish"),
            }
            None
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::admission::{self, BrokerLimits};
    use bytes::Bytes;
    use chronik_cluster::sasl::user_connections::UserConnections;
    use chronik_core::ids::NodeId;
    use chronik_kafka::answer::Answer;
    use chronik_kafka::context::{ConnectionContext, ListenerContext};
    use chronik_runtime::audit::NoAudit;
    use chronik_wire::operations::connections::{Query, Row};
    use std::io;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    const MINUTE: Duration = Duration::from_secs(60);

    /// For a client that sends no request.
    struct Silent(Arc<ConnectionContext>);

    impl Dispatch for Silent {
        fn dispatch(&mut self, _: Bytes) -> Result<Answer, Close> {
            Err(Close("no request is expected".into()))
        }

        fn connection(&self) -> Option<&Arc<ConnectionContext>> {
            Some(&self.0)
        }
    }

    struct Running {
        address: SocketAddr,
        shared: Shared,
        /// Those of the connections that have got their dispatchers.
        numbers: tokio::sync::mpsc::UnboundedReceiver<u64>,
        _stop: watch::Sender<bool>,
    }

    impl Running {
        /// With these limits on connections.
        async fn start(limits: [usize; 4]) -> io::Result<Self> {
            Self::start_with(limits, None).await
        }

        async fn start_with(limits: [usize; 4], http: Option<Http>) -> io::Result<Self> {
            let [in_all, on_listener, per_address_max, per_user] = limits;
            let at_most = |connections_max| admission::Limits { connections_max, per_second: usize::MAX };
            let admission = Admission::new(BrokerLimits { all: at_most(in_all), per_address_max });
            let socket = TcpListener::bind("127.0.0.1:0").await?;
            let address = socket.local_addr()?;
            let of_listener = ListenerAdmission::new(admission.clone(), at_most(on_listener));
            let listener = Listener { name: "test".into(), socket, tls: None, admission: of_listener, http };
            let (stop, shutdown) = watch::channel(false);
            let limits = Limits {
                request_bytes_max: 1_000,
                pending_requests_max: 1,
                pending_bytes_max: 1_000,
                idle: MINUTE,
                frame_within: MINUTE,
                receive_bytes_per_second: 1,
                send_stall: MINUTE,
            };
            let shared = Shared {
                limits,
                memory: MemoryBudget::new(1 << 20),
                admission,
                connections: Arc::default(),
                metrics: Arc::default(),
                audit: Arc::new(NoAudit),
                shutdown,
            };
            let users = UserConnections::new(per_user);
            let config = chronik_config::Listener::default();
            let context = Arc::new(ListenerContext { config, advertised_host: String::new(), advertised_port: 0 });
            let (numbered, numbers) = tokio::sync::mpsc::unbounded_channel();
            let dispatcher =
                move |peer: SocketAddr, identity: Arc<Identity>, number| -> Result<Silent, TooManyOfUser> {
                    let _ = numbered.send(number);
                    let connection = ConnectionContext::new(context.clone(), peer, number);
                    connection.count_user(&users, &identity.principal)?;
                    Ok(Silent(Arc::new(connection)))
                };
            let of_task = shared.clone();
            tokio::spawn(async move { accept(&listener, of_task, dispatcher).await });
            Ok(Self { address, shared, numbers, _stop: stop })
        }

        /// Waits until the list of the closed or the open connections has this client.
        async fn row(&self, client: SocketAddr, closed: bool) -> Row {
            let query = Query { closed, limit: 10, ..Query::default() };
            let listed = async {
                loop {
                    let rows = self.shared.connections.list(NodeId(1), &query).rows;
                    if let Some(row) = rows.into_iter().find(|row| row.addresses.contains(&client.to_string())) {
                        return row;
                    }
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            };
            tokio::time::timeout(MINUTE, listed).await.expect("the connection is listed")
        }

        /// Connects before the listener's task runs again, so the client knows its address before any reset.
        fn connect(&self) -> io::Result<(TcpStream, SocketAddr)> {
            let client = std::net::TcpStream::connect(self.address)?;
            let address = client.local_addr()?;
            client.set_nonblocking(true)?;
            Ok((TcpStream::from_std(client)?, address))
        }
    }

    #[tokio::test]
    async fn connections_are_numbered_in_the_order_of_their_acceptance() -> io::Result<()> {
        // Such a listener waits for the first byte, as another one waits for a handshake.
        let mut node = Running::start_with([9; 4], Some(Arc::new(|_, _| Box::pin(async {})))).await?;
        let (mut older, _) = node.connect()?;
        let (mut newer, _) = node.connect()?;
        newer.write_u8(0).await?;
        let of_newer = node.numbers.recv().await.expect("the listener runs");
        older.write_u8(0).await?;
        let of_older = node.numbers.recv().await.expect("the listener runs");
        assert!(of_older < of_newer, "{of_older} and {of_newer}");
        Ok(())
    }

    #[tokio::test]
    async fn a_client_that_is_turned_away_gets_a_reset_and_is_listed() -> io::Result<()> {
        let node = Running::start([9; 4]).await?;
        let (_earlier, earlier_address) = node.connect()?;
        node.row(earlier_address, false).await;
        node.shared.admission.turns_away.send_replace(true);
        let (mut later, later_address) = node.connect()?;
        assert_eq!(later.read_u8().await.map_err(|why| why.kind()), Err(io::ErrorKind::ConnectionReset));
        for client in [earlier_address, later_address] {
            assert_eq!(node.row(client, true).await.reason.as_deref(), Some(CUT_OFF));
        }
        Ok(())
    }

    #[tokio::test]
    async fn a_client_beyond_a_limit_is_listed_with_that_limit() -> io::Result<()> {
        for (limits, key) in [
            ([1, 9, 9, 9], "limits.connections,"),
            ([9, 1, 9, 9], "its key `connections`"),
            ([9, 9, 1, 9], "limits.connections_per_ip"),
            ([9, 9, 9, 1], "limits.connections_per_user"),
        ] {
            let node = Running::start(limits).await?;
            let (_admitted, admitted_address) = node.connect()?;
            node.row(admitted_address, false).await;
            let (_refused, refused_address) = node.connect()?;
            let reason = node.row(refused_address, true).await.reason.unwrap_or_default();
            assert!(reason.starts_with("too many connections: 1 ") && reason.contains(key), "{reason}");
        }
        Ok(())
    }
}
