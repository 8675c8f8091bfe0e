//! Certificates are replaced while nodes run: new connections use the new ones, and those that exist go on.

use super::authority::Authority;
use super::replication::EventLog;
use super::{Make, identity, lane, loopback, within_limit};
use chronik_core::ids::{NodeId, Offset};
use chronik_core::replication::Event;
use chronik_link::handshake::Plane;
use chronik_link::replication::{ReplicationLanes, settings};
use chronik_link::tls::{Certified, Credentials, TlsError};
use chronik_link::{Endpoint, Link};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::fs;
use std::path::PathBuf;
use std::sync::Arc;

/// A node with its files.
struct Node {
    id: i32,
    home: tempfile::TempDir,
    credentials: Credentials,
    link: Arc<dyn Link>,
}

impl Node {
    fn new(make: Make, id: i32, authority: &Authority) -> Self {
        let home = tempfile::tempdir().expect("a directory");
        let (cert, key) = authority.issue(id);
        for (name, text) in [("cert", cert), ("key", key), ("ca", authority.pem())] {
            fs::write(home.path().join(name), text).expect("it is written");
        }
        let path = |name| home.path().join(name);
        let credentials = Credentials::load(NodeId(id), &path("cert"), &path("key"), &path("ca")).expect("right files");
        let link = make(Some(credentials.tls().expect("the provider has it")));
        Self { id, home, credentials, link }
    }

    fn path(&self, name: &str) -> PathBuf {
        self.home.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        fs::write(self.path(name), text).expect("it is written");
    }

    /// The certificate that is in its file.
    fn certificate(&self) -> CertificateDer<'static> {
        CertificateDer::from_pem_file(self.path("cert")).expect("a certificate")
    }

    /// Gets a new certificate, and reads its files again.
    fn renew(&self, authority: &Authority) {
        let (cert, key) = authority.issue(self.id);
        self.write("cert", &cert);
        self.write("key", &key);
        assert!(self.credentials.read_again().expect("they fit together"));
    }

    fn trust(&self, authorities: &[&Authority]) -> Result<bool, TlsError> {
        self.write("ca", &authorities.iter().map(|authority| authority.pem()).collect::<String>());
        self.credentials.read_again()
    }
}

/// What two nodes show each other on a new connection: the listener's certificate, and the dialler's.
async fn shown(dialler: &Node, listener: &Node) -> [CertificateDer<'static>; 2] {
    let mut incoming = listener.link.listen(loopback()).await.expect("it listens");
    let port = incoming.local_address().expect("it has an address").port();
    let at = Endpoint { node: NodeId(listener.id), host: "127.0.0.1".into(), port };
    let (dialled, accepted) = within_limit("a lane", lane(&*dialler.link, &at, &mut *incoming)).await;
    [dialled, accepted].map(|lane| {
        let Certified { chain, .. } = lane.certified.expect("there is TLS");
        chain.first().expect("one at least").clone()
    })
}

pub async fn files_that_do_not_fit_together_are_not_used(make: Make) {
    let (ours, others) = (Authority::new(), Authority::new());
    let (one, two) = (Node::new(make, 1, &ours), Node::new(make, 2, &ours));
    let former = [two.certificate(), one.certificate()];
    assert_eq!(one.credentials.read_again().ok(), Some(false), "nothing is new");

    let (cert, key) = ours.issue(1);
    one.write("cert", &cert);
    let refused = one.credentials.read_again().expect_err("the key is not there yet");
    assert!(matches!(refused, TlsError::OtherKey { .. }), "{refused}");
    one.write("key", "");
    one.credentials.read_again().expect_err("the key is being written");
    assert_eq!(shown(&one, &two).await, former);
    one.write("key", &key);
    assert_eq!(one.credentials.read_again().ok(), Some(true));
    let latter = [two.certificate(), one.certificate()];
    assert_ne!(former, latter);
    assert_eq!(shown(&one, &two).await, latter);

    let refused = one.trust(&[&others]).expect_err("nodes with this file would not accept this node");
    assert!(matches!(refused, TlsError::OtherAuthority { .. }), "{refused}");
    assert_eq!(shown(&one, &two).await, latter);
}

pub async fn changes_the_authority_without_losing_a_connection(make: Make) {
    let (former, latter) = (Authority::new(), Authority::new());
    let nodes = [Node::new(make, 1, &former), Node::new(make, 2, &former)];
    let mut planes = Vec::new();
    for node in &nodes {
        let incoming = node.link.listen(loopback()).await.expect("it listens");
        let address = incoming.local_address().expect("it has an address");
        let (seen, own) = (Arc::new(EventLog::default()), identity(node.id, Plane::Replication, "c"));
        let lanes = ReplicationLanes::new(node.link.clone(), own, settings(2), seen.clone());
        lanes.listen(incoming);
        planes.push((lanes, seen, address));
    }
    let at = Endpoint { node: NodeId(2), host: "127.0.0.1".into(), port: planes[1].2.port() };
    planes[0].0.set_peers(vec![at]);
    let up = Event::Up { peer: NodeId(1), broker_epoch: Offset(101) };
    let down = Event::Down { peer: NodeId(1) };
    let seen = &planes[1].1;
    seen.until("a session", |all| *all == [up.clone()]).await;

    for node in &nodes {
        assert_eq!(node.trust(&[&former, &latter]).ok(), Some(true));
    }
    for node in &nodes {
        node.renew(&latter);
        // One has a new certificate already, and the other one not yet.
        assert_eq!(shown(&nodes[0], &nodes[1]).await, [nodes[1].certificate(), nodes[0].certificate()]);
    }
    assert_eq!(seen.all(), std::slice::from_ref(&up), "the session goes on");

    // The session was made with certificates of the former authority.
    assert_eq!(nodes[1].trust(&[&latter]).ok(), Some(true));
    seen.until("a new session", |all| *all == [up.clone(), down.clone(), up.clone()]).await;
    assert_eq!(nodes[0].trust(&[&latter]).ok(), Some(true));
    assert_eq!(shown(&nodes[0], &nodes[1]).await, [nodes[1].certificate(), nodes[0].certificate()]);
    assert_eq!(seen.all().len(), 3, "the new session has the new certificates");

    let late = Node::new(make, 3, &former);
    let at = Endpoint { node: NodeId(2), host: "127.0.0.1".into(), port: planes[1].2.port() };
    let own = identity(3, Plane::Replication, "c");
    let lanes = ReplicationLanes::new(late.link.clone(), own, settings(2), Arc::new(EventLog::default()));
    lanes.set_peers(vec![at]);
    let refused = async {
        while lanes.status().iter().all(|peer| peer.trouble.is_none()) {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
    };
    within_limit("a refusal", refused).await;
    assert!(lanes.status().iter().all(|peer| !peer.is_up));
    lanes.stop();
    planes.iter().for_each(|(lanes, ..)| lanes.stop());
}
