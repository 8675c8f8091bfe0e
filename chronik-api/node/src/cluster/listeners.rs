//! The listeners of a plane. A node accepts every transport that it can, on the TCP and the UDP port of the same number, so that
//! other nodes may dial any of them.

use super::certificates::NodeCertificates;
use super::{ClusterError, resolve};
use crate::assemble::{self, LinkSetupError};
use chronik_config::Config;
use chronik_core::causes::with_causes;
use chronik_link::handshake::Plane;
use chronik_link::hub::{Hub, Transports};
use chronik_link::port::{self, Port, PortTls, RefusesPlaintext};
use chronik_link::{Incoming, Link, LinkError};
use std::net::SocketAddr;
use std::sync::{Arc, Weak};

/// The listeners besides that of the configured transport, bound but not serving yet.
pub struct Listeners {
    config: Config,
    plane: Plane,
    certificates: NodeCertificates,
    pub address: SocketAddr,
    tls: PortTls,
    refuses_plaintext: RefusesPlaintext,
    transports: Transports,
    incoming: Vec<Box<dyn Incoming>>,
}

/// The transport of the configuration file, with its listener.
pub struct Configured {
    pub link: Arc<dyn Link>,
    pub incoming: Box<dyn Incoming>,
}

/// Binds the listeners. Only a failure of the configured transport is an error.
pub async fn bind(
    config: &Config,
    plane: Plane,
    certificates: &NodeCertificates,
) -> Result<(Configured, Listeners), ClusterError> {
    let address = resolve(if plane == Plane::Raft { &config.raft.listen } else { &config.replication.listen }).await?;
    let tls = certificates.tls().map_err(LinkSetupError::from)?;
    let links = assemble::links(config, plane, tls.as_ref())?;
    let failed = |source| ClusterError::Listen { plane: plane.name(), address: address.to_string(), source };
    let name = assemble::transport_name(assemble::configured_transport(config, plane));
    let link = links.iter().find(|link| link.name() == name).cloned();
    let link = link.ok_or_else(|| failed(LinkError::Layer(format!("this program has no transport {name}"))))?;
    let mut listeners = Listeners {
        config: config.clone(),
        plane,
        certificates: certificates.clone(),
        address,
        tls: port::fixed(tls),
        refuses_plaintext: Arc::default(),
        transports: Transports { links, accepted: Vec::new(), ends_plaintext: false },
        incoming: Vec::new(),
    };
    let incoming = listeners.listen(&*link).await.map_err(failed)?;
    // The operating system may have chosen the port.
    listeners.address = incoming.local_address().map_err(failed)?;
    listeners.listen_for_others().await;
    Ok((Configured { link, incoming }, listeners))
}

impl Listeners {
    /// Listens for a transport, and for those that share its port.
    async fn listen(&mut self, link: &dyn Link) -> Result<Box<dyn Incoming>, LinkError> {
        let Transports { links, accepted, .. } = &mut self.transports;
        if link.over_tcp().is_none() {
            return link.listen(self.address).await.inspect(|_| accepted.push(link.name()));
        }
        let (names, protocols): (Vec<_>, _) = links.iter().filter_map(|it| Some((it.name(), it.over_tcp()?))).unzip();
        let port = Port::listen_with(self.address, protocols, self.tls.clone(), self.refuses_plaintext.clone())?;
        accepted.extend(names);
        Ok(Box::new(port))
    }

    async fn listen_for_others(&mut self) {
        for link in self.transports.links.clone() {
            if self.transports.accepted.contains(&link.name()) {
                continue;
            }
            match self.listen(&*link).await {
                Ok(incoming) => self.incoming.push(incoming),
                Err(why) => tracing::warn!(
                    "{} cannot listen for {} on {}: {}. No link can change to it until the port is free and this node restarts",
                    self.plane.name(),
                    link.name(),
                    self.address,
                    with_causes(&why)
                ),
            }
        }
    }

    /// Lets the plane use all transports, also those that certificates make possible later.
    pub fn serve(mut self, hub: &Arc<Hub>) {
        self.refuses_plaintext.get_or_init(|| hub.refuses_plaintext());
        self.hand_over(hub);
        if self.tls.get().is_none() {
            hub.spawn(self.await_certificates(Arc::downgrade(hub)));
        }
    }

    fn hand_over(&mut self, hub: &Hub) {
        hub.set_transports(self.transports.clone());
        self.incoming.drain(..).for_each(|incoming| hub.listen(incoming));
    }

    async fn await_certificates(mut self, hub: Weak<Hub>) {
        self.transports.ends_plaintext = self.certificates.adopted().await;
        if let Err(why) = self.use_certificates() {
            return tracing::error!("{} stays without TLS until a restart: {}", self.plane.name(), with_causes(&why));
        }
        self.listen_for_others().await;
        hub.upgrade().inspect(|hub| self.hand_over(hub));
    }

    fn use_certificates(&mut self) -> Result<(), LinkSetupError> {
        let Some(tls) = self.certificates.tls()? else { return Ok(()) };
        self.transports.links = assemble::links(&self.config, self.plane, Some(&tls))?;
        self.tls.get_or_init(|| tls);
        Ok(())
    }
}
