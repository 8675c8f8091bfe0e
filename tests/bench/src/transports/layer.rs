//! A transport with its encryption and options, as a candidate of the comparison.

use chronik_core::ids::NodeId;
use chronik_link::Link;
use chronik_link::tls::{Tls, TlsError};
use chronik_link_grpc::{Codec, GrpcLink};
use chronik_link_quic::{QuicLink, SetupError};
use chronik_link_tcp::TcpLink;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;

/// Size of QUIC datagrams that Ethernet supports, with reserve for IPv6 and tunnels. Usable on networks other than
/// loopback.
pub const ETHERNET_MTU_BYTES: u16 = 1_452;
/// Ten datagrams must fit into one buffer for the kernel, otherwise segmentation offload fails.
const MTU_BYTES_MAX: u16 = 6_500;
/// The end of the name of a candidate that replicates through the store.
pub const VIA_STORE: &str = "+store";

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Transport {
    Tcp,
    Grpc,
    Quic,
}

impl Transport {
    /// The transport's name in the configuration.
    pub fn name(self) -> &'static str {
        match self {
            Transport::Tcp => "tcp",
            Transport::Grpc => "grpc",
            Transport::Quic => "quic",
        }
    }
}

/// A congestion control, named as in the configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
pub enum Congestion {
    Bbr,
    Cubic,
    NewReno,
}

impl Congestion {
    pub fn name(self) -> &'static str {
        match self {
            Self::Bbr => "bbr",
            Self::Cubic => "cubic",
            Self::NewReno => "new-reno",
        }
    }

    pub fn of_link(self) -> chronik_link::Congestion {
        match self {
            Self::Bbr => chronik_link::Congestion::Bbr,
            Self::Cubic => chronik_link::Congestion::Cubic,
            Self::NewReno => chronik_link::Congestion::NewReno,
        }
    }

    /// Whether the kernel lets this process use it for TCP.
    pub fn is_offered(self) -> bool {
        chronik_link::tcp::check_congestion(Some(self.of_link())).is_ok()
    }
}

/// A candidate of the comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Layer {
    pub transport: Transport,
    pub tls: bool,
    /// gRPC uses the codec "direct" instead of tonic.
    pub is_direct: bool,
    /// Size of QUIC's datagrams.
    pub mtu_bytes: u16,
    /// `None`: the transport's default.
    pub congestion: Option<Congestion>,
    /// The topics of a cluster replicate through an object store, and each node has a rack of its own.
    pub via_store: bool,
}

/// Why the transport cannot be created.
#[derive(Debug, thiserror::Error)]
pub enum LayerError {
    #[error("the certificates made for the run cannot be used: {0}")]
    Tls(#[from] TlsError),
    #[error(transparent)]
    Quic(#[from] SetupError),
}

impl Layer {
    /// Creates the transport for a node, with certificates from a directory.
    pub fn link(&self, node: i32, certs: &Path) -> Result<Arc<dyn Link>, LayerError> {
        let file = |name: String| certs.join(name);
        let load = || {
            let (cert, key) = (file(format!("node-{node}.pem")), file(format!("node-{node}.key")));
            Tls::load(NodeId(node), &cert, &key, &file("ca.pem".into()))
        };
        let tls = self.tls.then(load).transpose()?;
        let congestion = self.congestion.map(Congestion::of_link);
        Ok(match self.transport {
            Transport::Tcp => {
                Arc::new(TcpLink::new(tls, chronik_link_tcp::Options { congestion, ..Default::default() }))
            }
            Transport::Grpc => {
                let link = GrpcLink::new(tls, chronik_link_grpc::Options { congestion, ..Default::default() });
                Arc::new(link.with_codec(if self.is_direct { Codec::Direct } else { Codec::Tonic }))
            }
            Transport::Quic => {
                let default = chronik_link_quic::Options::default();
                let congestion = congestion.unwrap_or(default.congestion);
                let options = chronik_link_quic::Options { mtu_bytes: self.mtu_bytes, congestion, ..default };
                Arc::new(QuicLink::new(tls, options)?)
            }
        })
    }

    /// The transport and its encryption, as [`label`] names those that nodes report.
    pub fn label(&self) -> String {
        label(self.transport.name(), self.tls)
    }

    /// The size of QUIC's datagrams, and the networks that support them.
    pub fn datagrams(&self) -> Option<String> {
        let carried =
            if self.needs_jumbo() { "only loopback and jumbo frames support them" } else { "Ethernet supports them" };
        (self.transport == Transport::Quic).then(|| format!("{} B, {carried}", self.mtu_bytes))
    }

    /// Whether the datagrams are too large for standard Ethernet frames.
    pub fn needs_jumbo(&self) -> bool {
        self.transport == Transport::Quic && self.mtu_bytes > ETHERNET_MTU_BYTES
    }
}

pub fn label(transport: &str, is_encrypted: bool) -> String {
    format!("{transport}{}", if is_encrypted && transport != Transport::Quic.name() { "+tls" } else { "" })
}

impl fmt::Display for Layer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&if self.is_direct { label("grpc-direct", self.tls) } else { self.label() })?;
        if self.mtu_bytes != ETHERNET_MTU_BYTES {
            write!(f, "@{}", self.mtu_bytes)?;
        }
        f.write_str(if self.via_store { VIA_STORE } else { "" })
    }
}

impl FromStr for Layer {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let link = text.strip_suffix(VIA_STORE);
        let via_store = link.is_some();
        let of = |transport, tls, mtu_bytes| {
            Ok(Self { transport, tls, is_direct: false, mtu_bytes, congestion: None, via_store })
        };
        match link.unwrap_or(text) {
            "tcp" => of(Transport::Tcp, false, ETHERNET_MTU_BYTES),
            "tcp+tls" => of(Transport::Tcp, true, ETHERNET_MTU_BYTES),
            "grpc" => of(Transport::Grpc, false, ETHERNET_MTU_BYTES),
            "grpc+tls" => of(Transport::Grpc, true, ETHERNET_MTU_BYTES),
            "grpc-direct" => Ok(Self { is_direct: true, via_store, .."grpc".parse()? }),
            "grpc-direct+tls" => Ok(Self { is_direct: true, via_store, .."grpc+tls".parse()? }),
            "quic" => of(Transport::Quic, true, ETHERNET_MTU_BYTES),
            other => {
                let bytes = other.strip_prefix("quic@").and_then(|bytes| bytes.parse::<u16>().ok());
                let fits = |bytes: &u16| (chronik_link_quic::MTU_BYTES_MIN..=MTU_BYTES_MAX).contains(bytes);
                let bytes = bytes.filter(fits).ok_or_else(|| {
                    format!(
                        "one of tcp, tcp+tls, grpc, grpc+tls, grpc-direct, grpc-direct+tls, quic (datagrams of \
                         {ETHERNET_MTU_BYTES} bytes) and quic@BYTES, {} to {MTU_BYTES_MAX}; each also with {VIA_STORE} \
                         at its end",
                        chronik_link_quic::MTU_BYTES_MIN
                    )
                })?;
                of(Transport::Quic, true, bytes)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_layer_is_parsed_from_its_name() {
        for name in ["tcp", "tcp+tls", "grpc", "grpc+tls", "grpc-direct", "grpc-direct+tls", "quic", "quic@6000"] {
            let layer: Layer = name.parse().expect("there is one");
            assert_eq!(layer.to_string(), name);
            assert_eq!(layer.needs_jumbo(), name == "quic@6000");
        }
        assert_eq!("quic@1452".parse::<Layer>().map(|layer| layer.to_string()), Ok("quic".into()));
        for name in ["tcp+store", "grpc-direct+tls+store", "quic@6000+store"] {
            let layer: Layer = name.parse().expect("there is one");
            assert_eq!((layer.via_store, layer.to_string()), (true, name.to_owned()));
        }
        for wrong in ["udp", "quic@65000", "quic@", "quic+tls", "+store", "tcp+store+tls", "tcp+store+store"] {
            assert!(wrong.parse::<Layer>().is_err_and(|why| why.contains("1200 to 6500")), "{wrong}");
        }
    }
}
