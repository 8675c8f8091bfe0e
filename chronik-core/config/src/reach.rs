//! Determines the advertised address, and checks whether it is reachable from this machine.
//!
//! The most common reason why a Kafka client connects and then hangs is an advertised address that is wrong from the
//! client's point of view. The broker warns at startup if this machine can detect that. It does not refuse to start,
//! since a name may resolve only on the clients' network.

use super::{Listener, address};
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::time::Duration;

/// The timeout for name resolution, and for the connection after it. The startup does not wait for them.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The advertised address of a listener.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Advertised {
    pub host: String,
    pub port: u16,
    /// No address is configured, and the listener uses a wildcard address, so this is a guess.
    pub guessed: bool,
}

impl fmt::Display for Advertised {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        address::write_host(f, &self.host)?;
        write!(f, ":{}", self.port)
    }
}

/// The address to advertise for a listener that is bound to `bound`. Only reads local addresses from the operating
/// system.
pub fn advertised(listener: &Listener, bound: SocketAddr) -> Advertised {
    match &listener.advertise {
        Some(chosen) => {
            Advertised { host: chosen.host.clone(), port: chosen.port.unwrap_or(bound.port()), guessed: false }
        }
        None if listener.listen.is_wildcard() => {
            Advertised { host: own_address(bound.is_ipv6()).to_string(), port: bound.port(), guessed: true }
        }
        None => Advertised { host: listener.listen.host.clone(), port: bound.port(), guessed: false },
    }
}

/// The source address that this machine would use for other hosts, or loopback if it has none.
fn own_address(prefer_ipv6: bool) -> IpAddr {
    // Connecting a datagram socket sends no packets. It makes the system select a route and thus a source address. The
    // targets are reserved for documentation (RFC 5737, RFC 3849).
    let towards = |own: SocketAddr, other: SocketAddr| -> Option<IpAddr> {
        let socket = UdpSocket::bind(own).ok()?;
        socket.connect(other).ok()?;
        socket.local_addr().ok().map(|chosen| chosen.ip()).filter(|ip| !ip.is_loopback() && !ip.is_unspecified())
    };
    let v4 = || towards((Ipv4Addr::UNSPECIFIED, 0).into(), (Ipv4Addr::new(192, 0, 2, 1), 9).into());
    let v6 = || {
        let documentation = Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1);
        towards((Ipv6Addr::UNSPECIFIED, 0).into(), (documentation, 9).into())
    };
    // An IPv6 wildcard socket also accepts IPv4, and an IPv4 address works for both kinds of clients.
    v4().or_else(|| if prefer_ipv6 { v6() } else { None }).unwrap_or(IpAddr::V4(Ipv4Addr::LOCALHOST))
}

/// Warnings about an advertised address. Call this when the listener accepts connections.
pub async fn warnings(listener: &Listener, advertised: &Advertised) -> Vec<String> {
    let mut warnings = Vec::new();
    let set = "Set kafka.advertise to the name or address that clients use.";
    if address::is_loopback(&advertised.host) && !listener.listen.is_loopback() {
        warnings.push(format!(
            "Listening on {} but advertising {advertised}: clients on other machines will be told to connect to \
             themselves. {set}",
            listener.listen
        ));
    } else if advertised.guessed {
        warnings.push(format!("Listening on every address and advertising {advertised}, which is a guess. {set}"));
    }
    let resolved = tokio::time::timeout(TIMEOUT, tokio::net::lookup_host((advertised.host.as_str(), advertised.port)));
    let addresses: Vec<SocketAddr> = match resolved.await {
        Ok(Ok(addresses)) => addresses.collect(),
        Ok(Err(_)) | Err(_) => Vec::new(),
    };
    if addresses.is_empty() {
        warnings.push(format!(
            "The advertised name {} does not resolve on this machine; clients that cannot resolve it either will \
             connect once and then fail. {set}",
            advertised.host
        ));
        return warnings;
    }
    let connected = tokio::time::timeout(TIMEOUT, tokio::net::TcpStream::connect(addresses.as_slice())).await;
    let why = match connected {
        Ok(Ok(_)) => return warnings,
        Ok(Err(why)) => why.to_string(),
        Err(_) => format!("no answer within {} s", TIMEOUT.as_secs()),
    };
    warnings.push(format!(
        "This machine cannot connect to the advertised address {advertised} ({why}). If clients cannot either, they \
         will connect once and then fail. {set}"
    ));
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    fn listener(listen: &str, advertise: Option<&str>) -> Listener {
        Listener {
            name: "kafka".into(),
            listen: listen.parse().expect("an address"),
            advertise: advertise.map(|text| text.parse().expect("an address")),
            ..Listener::default()
        }
    }

    #[test]
    fn the_advertised_address_is_the_configured_one_or_the_listener_but_never_a_wildcard() {
        let bound: SocketAddr = ([127, 0, 0, 1], 4711).into();
        let shown = |listen, advertise| advertised(&listener(listen, advertise), bound).to_string();
        assert_eq!(shown("127.0.0.1:0", None), "127.0.0.1:4711");
        assert_eq!(shown("localhost:0", None), "localhost:4711");
        assert_eq!(shown("0.0.0.0:0", Some("broker.example.org")), "broker.example.org:4711");
        assert_eq!(shown("0.0.0.0:0", Some("[2001:db8::1]:9")), "[2001:db8::1]:9");
        let guess = advertised(&listener("0.0.0.0:0", None), bound);
        assert!(guess.guessed && !address::is_wildcard(&guess.host), "{guess}");
    }

    #[tokio::test]
    async fn a_reachable_address_causes_no_warning() {
        let socket = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let listener = listener("127.0.0.1:0", None);
        let advertised = advertised(&listener, socket.local_addr().expect("bound"));
        assert_eq!(warnings(&listener, &advertised).await, Vec::<String>::new());
    }

    #[tokio::test]
    async fn unreachable_addresses_cause_warnings() {
        let socket = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let bound = socket.local_addr().expect("bound");
        let wildcard = listener("0.0.0.0:0", Some("localhost"));
        let text = warnings(&wildcard, &advertised(&wildcard, bound)).await.join("\n");
        assert!(text.contains("told to connect to themselves"), "{text}");

        let nowhere = listener("127.0.0.1:0", Some("no-such-host.invalid"));
        let text = warnings(&nowhere, &advertised(&nowhere, bound)).await.join("\n");
        assert!(text.contains("no-such-host.invalid does not resolve"), "{text}");

        drop(socket);
        let closed = listener("127.0.0.1:0", None);
        let text = warnings(&closed, &advertised(&closed, bound)).await.join("\n");
        assert!(text.contains("cannot connect to the advertised address"), "{text}");
    }
}
