//! Runs the transport conformance suite over gRPC, with and without TLS, for each pair of codecs.

use async_trait::async_trait;
use chronik_conformance::link::{self, Port};
use chronik_link::port::Protocol;
use chronik_link::tls::{Credentials, Tls};
use chronik_link::{Endpoint, Incoming, Lane, LaneClass, Link, LinkError};
use chronik_link_grpc::{Codec, GrpcLink, Options};
use std::net::SocketAddr;
use std::sync::Arc;

/// Dials with one codec and accepts with another, so that every lane of the suite has this pair.
struct Pair {
    dials: GrpcLink,
    accepts: GrpcLink,
}

#[async_trait]
impl Link for Pair {
    fn name(&self) -> &'static str {
        self.dials.name()
    }

    async fn listen(&self, at: SocketAddr) -> Result<Box<dyn Incoming>, LinkError> {
        self.accepts.listen(at).await
    }

    async fn dial(&self, to: &Endpoint, class: LaneClass) -> Result<Lane, LinkError> {
        self.dials.dial(to, class).await
    }

    fn credentials(&self) -> Option<&Credentials> {
        self.dials.credentials()
    }

    fn over_tcp(&self) -> Option<Arc<dyn Protocol>> {
        self.accepts.over_tcp()
    }
}

macro_rules! suite {
    ($name:ident, $dials:expr, $accepts:expr) => {
        mod $name {
            use super::*;

            fn grpc(tls: Option<Tls>) -> Arc<dyn Link> {
                let with = |codec| GrpcLink::new(tls.clone(), Options::default()).with_codec(codec);
                Arc::new(Pair { dials: with($dials), accepts: with($accepts) })
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn plain_grpc_passes_the_suite() {
                link::plain(grpc, Port::Tcp).await;
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn grpc_with_tls_passes_the_suite() {
                link::encrypted(grpc, Port::Tcp, true).await;
            }

            #[tokio::test(flavor = "multi_thread")]
            async fn grpc_holds_on_bad_paths() {
                link::on_bad_paths(concat!(stringify!($name), "::grpc_holds_on_bad_paths"), grpc, Port::Tcp).await;
            }
        }
    };
}

suite!(tonic, Codec::Tonic, Codec::Tonic);
suite!(direct, Codec::Direct, Codec::Direct);
suite!(mixed_tonic_dials, Codec::Tonic, Codec::Direct);
suite!(mixed_direct_dials, Codec::Direct, Codec::Tonic);

#[tokio::test(flavor = "multi_thread")]
async fn grpc_leaves_from_its_local_address() {
    link::from_a_local_address(|tls, local| {
        Arc::new(GrpcLink::new(Some(tls), Options::default()).with_local_address(local))
    })
    .await;
}
