//! Accepts connections, with or without TLS. Their number and lifetime are limited, and so are the size and the duration of a
//! request's head.

use super::router::{Router, Service, Visitor};
use chronik_http::client::Stream;
use chronik_kafka::authentication::http::LastLogin;
use chronik_node::kafka::listener::stopped;
use chronik_node::tls::credentials::ServerCredentials;
use chronik_node::tls::expect_tls;
use chronik_node::tls::refused::Refused;
use chronik_runtime::identity::Identity;
use futures_util::FutureExt;
use hyper_util::rt::{TokioIo, TokioTimer};
use std::collections::HashMap;
use std::net::IpAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio_rustls::TlsAcceptor;

/// The logger that operators know.
const LOGGER: &str = "chronik_api::admin";
/// The timeout for a TLS handshake.
const HANDSHAKE_WITHIN: Duration = Duration::from_secs(10);
/// The timeout for a request's head, also for the next request on a persistent connection: longer than the usual scrape
/// interval.
const HEAD_WITHIN: Duration = Duration::from_secs(75);
/// The maximum size of a request's head: several times what browsers send.
pub const HEAD_BYTES_MAX: usize = 16 * 1024;
/// The bytes of an answer that may wait unsent in the kernel. Without a limit, a client that does not read holds several MB.
#[cfg(target_os = "linux")]
const UNSENT_BYTES_MAX: u32 = 128 << 10;
/// The maximum number of header lines.
pub(crate) const HEADERS_MAX: usize = 64;

/// The timeouts that depend on the routes of a port.
pub struct Timeouts {
    /// For the body of a request.
    pub body: Duration,
    /// The lifetime of a connection, so that slow readers cannot occupy connections forever.
    pub life: Duration,
    /// For the response in progress at the end of that lifetime.
    pub finish: Duration,
    /// For responses in progress when the broker stops.
    pub stop: Duration,
}

impl Timeouts {
    pub(crate) const USUAL: Self = Self {
        body: Duration::from_secs(10),
        life: Duration::from_secs(600),
        finish: Duration::from_secs(1),
        stop: Duration::from_secs(1),
    };
}

/// The answer to a client that uses `http://` although the endpoint has a certificate.
const USE_HTTPS: &[u8] =
    b"HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\ncontent-length: 43\r\nconnection: close\r\n\r\n\
                           This endpoint uses TLS: write https://...\r\n";

/// Serves until `shutdown`, then waits for responses in progress. `name` is for the log.
pub async fn accept<S: Service>(
    name: &'static str,
    listener: &TcpListener,
    connections_max: usize,
    credentials: Option<ServerCredentials>,
    router: Arc<Router<S>>,
    shutdown: impl Future<Output = ()>,
) {
    let (stop, stopping) = watch::channel(false);
    let (mut shutdown, mut tasks) = (pin!(shutdown), tokio::task::JoinSet::new());
    // Each task holds a clone of the entry of its client's address.
    let mut by_address: HashMap<IpAddr, Arc<()>> = HashMap::new();
    loop {
        let accepted = tokio::select! {
            biased;
            () = &mut shutdown => break,
            Some(_) = tasks.join_next() => continue,
            accepted = listener.accept() => accepted,
        };
        match accepted {
            Ok((socket, peer)) => {
                if by_address.len() > 2 * tasks.len() {
                    by_address.retain(|_, slot| Arc::strong_count(slot) > 1);
                }
                let slot = by_address.entry(peer.ip()).or_default();
                let of_address = Arc::strong_count(slot) - 1;
                // Connections above a limit are closed without a response. Clients retry, and a queue would need another limit.
                if tasks.len() >= connections_max || of_address >= router.service.connections_of_address_max() {
                    let (client, open) = (peer.ip(), tasks.len());
                    tracing::warn!(target: LOGGER, %client, open, of_address, "{name} has too many connections, and closes a new one");
                    continue;
                }
                let slot = slot.clone();
                let connection = serve(name, socket, credentials.clone(), router.clone(), stopping.clone());
                tasks.spawn(connection.map(move |()| drop(slot)));
            }
            Err(why) => {
                // The most likely cause is a lack of file descriptors. An immediate retry would spin.
                tracing::warn!(target: LOGGER, %why, "{name} cannot accept a connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
    drop(stop);
    if tokio::time::timeout(S::TIMEOUTS.stop, async { while tasks.join_next().await.is_some() {} }).await.is_err() {
        tracing::debug!(target: LOGGER, "connections to {name} were cut off");
    }
}

/// Serves a connection until it ends or `stopping` turns true.
pub async fn serve<S: Service>(
    name: &str,
    mut socket: TcpStream,
    credentials: Option<ServerCredentials>,
    router: Arc<Router<S>>,
    mut stopping: watch::Receiver<bool>,
) {
    let Ok(peer) = socket.peer_addr() else { return };
    let own = socket.local_addr().ok().map(|own| own.ip());
    // Without it, the end of a response may wait for the client's acknowledgement.
    let _ = socket.set_nodelay(true);
    #[cfg(target_os = "linux")]
    let _ = socket2::SockRef::from(&socket).set_tcp_notsent_lowat(UNSENT_BYTES_MAX);
    let handshake = async {
        let Some(credentials) = credentials else {
            return Ok((Box::new(socket) as Box<dyn Stream>, Identity::anonymous()));
        };
        let greeting = expect_tls(&socket).await;
        if matches!(greeting, Err(Refused::PlainText)) {
            // The request is read first, since closing a socket with unread bytes discards the answer. If any of this fails, the
            // client sees the end of the connection.
            let _ = socket.read(&mut [0; 4096]).await;
            let _ = socket.write_all(USE_HTTPS).await;
        }
        greeting?;
        let stream = TlsAcceptor::from(credentials.config()).accept(socket).await?;
        let certified = credentials.identify(stream.get_ref().1.peer_certificates())?;
        Ok((Box::new(stream), certified))
    };
    let accepted = tokio::select! {
        accepted = tokio::time::timeout(HANDSHAKE_WITHIN, handshake) => accepted,
        () = stopped(&mut stopping) => return,
    };
    let (mut stream, identity) = match accepted.unwrap_or(Err(Refused::TimedOut(HANDSHAKE_WITHIN))) {
        Ok(accepted) => accepted,
        Err(why) if why.needs_correction() && !matches!(why, Refused::PlainText) => {
            return tracing::warn!(target: LOGGER, client = %peer.ip(), "a client of {name} was refused: {why}");
        }
        Err(why) => return tracing::debug!(target: LOGGER, %peer, reason = %why, "a client of {name} began no TLS"),
    };
    let visitor = Visitor { peer, own, identity };
    let last_login = Arc::new(LastLogin::default());
    // The future is large, and each combinator would copy it.
    let respond = |request| router.respond(request, visitor.clone(), last_login.clone()).boxed().never_error();
    let mut http = hyper::server::conn::http1::Builder::new();
    http.timer(TokioTimer::new())
        .header_read_timeout(HEAD_WITHIN)
        .max_buf_size(S::HEAD_BYTES_MAX)
        .max_headers(HEADERS_MAX);
    // The stream is borrowed, so it is closed after an abandoned request is dropped. A client that then sends the request again
    // finds the memory and the producer of the first one free.
    let mut connection = pin!(http.serve_connection(TokioIo::new(&mut stream), hyper::service::service_fn(respond)));
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        _ = tokio::time::timeout(S::TIMEOUTS.life, stopped(&mut stopping)) => {
            connection.as_mut().graceful_shutdown();
            tokio::select! {
                ended = connection => ended,
                () = tokio::time::sleep(S::TIMEOUTS.finish) => Ok(()),
                () = stopped(&mut stopping).then(|()| tokio::time::sleep(S::TIMEOUTS.stop)) => Ok(()),
            }
        }
    };
    if let Err(why) = ended {
        tracing::debug!(%why, "an HTTP connection broke");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::http::router::{Request, Route};
    use crate::http::{Error, Response, text};
    use hyper::StatusCode;
    use std::sync::atomic::{AtomicBool, Ordering};
    use tokio::sync::Notify;

    /// Its connections end after this time, and responses have a minute more.
    struct Lasting<const SECONDS: u64>;
    type ShortLived = Lasting<1>;

    impl<const SECONDS: u64> Service for Lasting<SECONDS> {
        type Callers = ();

        const TIMEOUTS: Timeouts =
            Timeouts { life: Duration::from_secs(SECONDS), finish: Duration::from_secs(60), ..Timeouts::USUAL };

        async fn admit(&self, (): (), _: &Request) -> Result<Identity, Error> {
            Ok(Identity::anonymous())
        }

        fn error(_: &str, error: Error) -> Response {
            error.into_text()
        }
    }

    #[tokio::test]
    async fn a_response_finishes_after_the_end_of_its_connections_life() {
        let slow = Route::new(&[], "*", (), async |_, _| {
            tokio::time::sleep(ShortLived::TIMEOUTS.life + Timeouts::USUAL.finish + Duration::from_millis(200)).await;
            Ok(text(StatusCode::OK, "late"))
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let mut client = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("it listens");
        client.write_all(b"GET / HTTP/1.1\r\n\r\n").await.expect("sent");
        let router = Arc::new(Router { service: Arc::new(ShortLived {}), routes: vec![slow] });
        tokio::spawn(async move { accept("a test", &listener, 1, None, router, std::future::pending()).await });
        let mut response = String::new();
        client.read_to_string(&mut response).await.expect("the connection ends");
        assert!(response.contains("connection: close") && response.ends_with("late"), "{response}");
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn an_abandoned_request_is_dropped_before_its_connection_is_closed() {
        static HAS_BEGUN: Notify = Notify::const_new();
        static IS_DROPPED: AtomicBool = AtomicBool::new(false);
        struct SlowToDrop;
        impl Drop for SlowToDrop {
            fn drop(&mut self) {
                // In this time, the client would see a connection that is already closed.
                tokio::task::block_in_place(|| std::thread::sleep(Duration::from_millis(200)));
                IS_DROPPED.store(true, Ordering::SeqCst);
            }
        }
        let endless = Route::new(&[], "*", (), async |_, _| {
            let _held = SlowToDrop;
            HAS_BEGUN.notify_one();
            std::future::pending::<()>().await;
            Ok(text(StatusCode::OK, "never"))
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let mut client = TcpStream::connect(listener.local_addr().expect("bound")).await.expect("it listens");
        client.write_all(b"GET / HTTP/1.1\r\n\r\n").await.expect("sent");
        let router = Arc::new(Router { service: Arc::new(Lasting::<600>), routes: vec![endless] });
        tokio::spawn(async move { accept("a test", &listener, 1, None, router, std::future::pending()).await });
        HAS_BEGUN.notified().await;
        client.shutdown().await.expect("it is open");
        assert_eq!(client.read(&mut [0]).await.expect("the connection ends"), 0);
        assert!(IS_DROPPED.load(Ordering::SeqCst));
    }
}
