//! Runs the transport conformance suite over gRPC, with and without TLS.

use chronik_conformance::link::{self, Port};
use chronik_link::Link;
use chronik_link::tls::Tls;
use chronik_link_grpc::{GrpcLink, Options};
use std::sync::Arc;

fn grpc(tls: Option<Tls>) -> Arc<dyn Link> {
    Arc::new(GrpcLink::new(tls, Options::default()))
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
    link::on_bad_paths("grpc_holds_on_bad_paths", grpc, Port::Tcp).await;
}
