//! Dials the TCP connections between nodes, and sets the socket options of all of them.

mod path;

pub use path::{REPORTS_PATHS, SocketPath};

use crate::addresses::connect_from;
use crate::link::{Congestion, Endpoint, LinkError};
use crate::platform;
use crate::port::{HTTP2_ALPN, Protocol};
use crate::tls::{self, Certified, Tls};
use rustix::net::{AddressFamily, SocketType, sockopt};
use rustls::pki_types::ServerName;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::{TcpSocket, TcpStream};
use tokio_rustls::{TlsConnector, client::TlsStream};

/// Idle time after which the kernel sends keep-alive probes.
/// A firewall may silently drop the state of idle connections. The probes start
/// before any common firewall's time-out.
const KEEPALIVE_IDLE: Duration = Duration::from_secs(10);
/// Interval between probes.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(5);
/// Number of unanswered probes after which the connection is broken.
const KEEPALIVE_PROBES: u32 = 3;
/// A connection is broken if its data is not acknowledged for this time. The kernel sends no keep-alive probes then, and would
/// retry for some 15 minutes.
const UNACKNOWLEDGED_MAX: Duration = KEEPALIVE_IDLE.saturating_add(KEEPALIVE_INTERVAL.saturating_mul(KEEPALIVE_PROBES));

/// A connection that was dialled, with its remote address.
pub enum Dialled {
    Plain(TcpStream, SocketAddr),
    Secure(Box<TlsStream<TcpStream>>, SocketAddr, Certified),
}

impl Dialled {
    pub fn socket(&self) -> &TcpStream {
        match self {
            Self::Plain(stream, _) => stream,
            Self::Secure(stream, ..) => stream.get_ref().0,
        }
    }
}

/// Connects to a node. If TLS is optional and the node has none, connects again without it.
/// Without a `local` address, the operating system chooses one.
pub async fn dial_from(
    local: Option<IpAddr>,
    to: &Endpoint,
    protocol: &dyn Protocol,
    tls: Option<&Tls>,
    congestion: Option<Congestion>,
) -> Result<Dialled, LinkError> {
    let attempt = |address: SocketAddr| {
        let socket = if address.is_ipv4() { TcpSocket::new_v4()? } else { TcpSocket::new_v6()? };
        protocol.prepare(&socket)?;
        if let Some(local) = local {
            socket.bind(SocketAddr::new(local, 0))?;
        }
        Ok(async move { socket.connect(address).await.map_err(LinkError::Unreachable) })
    };
    let connect = || async {
        let stream = connect_from(local, to, attempt).await?;
        prepare(&stream).and_then(|()| set_congestion(&stream, congestion)).map_err(LinkError::Broken)?;
        stream.peer_addr().map(|remote| (stream, remote)).map_err(LinkError::Broken)
    };
    if let Some(tls) = tls {
        let (stream, remote) = connect().await?;
        let mut config = (*tls.client).clone();
        if protocol.is_http2() {
            config.alpn_protocols = vec![HTTP2_ALPN.to_vec()];
        }
        // The host name does not matter; the certificate must name the right node.
        let host = ServerName::try_from(to.host.clone()).unwrap_or(ServerName::IpAddress(remote.ip().into()));
        match TlsConnector::from(Arc::new(config)).connect(host, stream).await.map_err(tls::failure) {
            Ok(stream) => {
                let certified = Certified::of_peer(stream.get_ref().1.peer_certificates())?;
                return Ok(Dialled::Secure(Box::new(stream), remote, certified));
            }
            Err(why) if tls::may_lack_tls(tls.optional, &why) => {}
            Err(why) => return Err(why),
        }
    }
    connect().await.map(|(stream, remote)| Dialled::Plain(stream, remote))
}

/// Sets the options of a new connection: small frames are sent immediately, and a lost peer is detected.
pub fn prepare(connection: &impl AsFd) -> io::Result<()> {
    sockopt::set_tcp_nodelay(connection, true)?;
    sockopt::set_tcp_keepidle(connection, KEEPALIVE_IDLE)?;
    sockopt::set_tcp_keepintvl(connection, KEEPALIVE_INTERVAL)?;
    sockopt::set_tcp_keepcnt(connection, KEEPALIVE_PROBES)?;
    sockopt::set_socket_keepalive(connection, true)?;
    platform::limit_unacknowledged(connection, UNACKNOWLEDGED_MAX)
}

/// Sets the congestion control of what this end sends. `None` leaves that of the operating system.
pub fn set_congestion(connection: &impl AsFd, congestion: Option<Congestion>) -> io::Result<()> {
    let name = match congestion {
        None => return Ok(()),
        Some(Congestion::Cubic) => "cubic",
        Some(Congestion::NewReno) => "reno",
        Some(Congestion::Bbr) => "bbr",
    };
    platform::set_congestion(connection, name)
}

/// Checks that the operating system has this congestion control, and lets this process use it.
pub fn check_congestion(congestion: Option<Congestion>) -> io::Result<()> {
    set_congestion(&rustix::net::socket(AddressFamily::INET, SocketType::STREAM, None)?, congestion)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn keep_alive_probes_are_enabled() -> io::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let connection = TcpStream::connect(listener.local_addr()?)?;
        prepare(&connection)?;
        assert!(sockopt::tcp_nodelay(&connection)? && sockopt::socket_keepalive(&connection)?);
        let silence = sockopt::tcp_keepidle(&connection)?
            + sockopt::tcp_keepintvl(&connection)? * sockopt::tcp_keepcnt(&connection)?;
        assert_eq!(silence, Duration::from_secs(25));
        #[cfg(all(target_os = "linux", not(feature = "portable")))]
        assert_eq!(sockopt::tcp_user_timeout(&connection)?, 25_000);
        Ok(())
    }

    #[test]
    #[cfg(any(not(target_os = "linux"), feature = "portable"))]
    fn only_the_congestion_control_of_the_system_is_accepted() {
        assert!(check_congestion(None).is_ok());
        assert!(check_congestion(Some(Congestion::Cubic)).is_err_and(|why| why.kind() == io::ErrorKind::Unsupported));
    }

    #[test]
    #[cfg(all(target_os = "linux", not(feature = "portable")))]
    fn the_congestion_control_is_set() -> io::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let connection = TcpStream::connect(listener.local_addr()?)?;
        // Every kernel has it, and everyone may use it.
        set_congestion(&connection, Some(Congestion::NewReno))?;
        assert_eq!(sockopt::tcp_congestion(&connection)?, "reno");
        Ok(())
    }
}
