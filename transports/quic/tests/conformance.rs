//! Runs the transport conformance suite over QUIC, which is always encrypted.

use chronik_conformance::link::{self, Port};
use chronik_link::Link;
use chronik_link::tls::Tls;
use chronik_link_quic::{Options, QuicLink, SetupError};
use std::sync::Arc;

fn quic(tls: Option<Tls>) -> Arc<dyn Link> {
    Arc::new(QuicLink::new(tls, Options::default()).expect("there are certificates"))
}

#[tokio::test(flavor = "multi_thread")]
async fn quic_passes_the_suite() {
    link::encrypted(quic, Port::Udp, false).await;
}

#[test]
fn quic_needs_certificates() {
    let refused = QuicLink::new(None, Options::default()).err();
    assert_eq!(refused, Some(SetupError::NoTls));
}

#[tokio::test(flavor = "multi_thread")]
async fn quic_holds_on_bad_paths() {
    link::on_bad_paths("quic_holds_on_bad_paths", quic, Port::Udp).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn quic_leaves_from_its_local_address() {
    link::from_a_local_address(|tls, local| {
        Arc::new(
            QuicLink::new(Some(tls), Options::default()).expect("there are certificates").with_local_address(local),
        )
    })
    .await;
}
