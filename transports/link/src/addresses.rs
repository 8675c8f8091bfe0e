//! Dials a name that has several addresses (RFC 8305).
//!
//! An address may fail without an answer: nothing refuses a datagram, and a firewall drops packets. So the next address is tried
//! while earlier attempts still run, and the first connection wins.

use crate::link::{Endpoint, LinkError};
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::task::JoinSet;

/// Time that an address has before the next one is tried, too.
const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);
/// Time that the other addresses have after one has answered with an error, which says more than a time-out.
const OTHERS_WITHIN: Duration = Duration::from_secs(1);

/// Returns the first connection to an address of the endpoint. `attempt` begins to connect, and its future completes that.
/// If it binds a `local` address, only the addresses of that family are tried.
pub async fn connect_from<T, F>(
    local: Option<IpAddr>,
    to: &Endpoint,
    mut attempt: impl FnMut(SocketAddr) -> io::Result<F>,
) -> Result<T, LinkError>
where
    T: Send + 'static,
    F: Future<Output = Result<T, LinkError>> + Send + 'static,
{
    let found = tokio::net::lookup_host((to.host.as_str(), to.port)).await.map_err(LinkError::Unreachable)?;
    let usable: Vec<_> =
        found.filter(|address| local.is_none_or(|local| local.is_ipv4() == address.is_ipv4())).collect();
    if let Some(local) = local.filter(|_| usable.is_empty()) {
        let family = if local.is_ipv4() { "IPv4" } else { "IPv6" };
        let why = format!("{} has no {family} address, and this node's local_address is {local}", to.host);
        return Err(LinkError::Unreachable(io::Error::new(io::ErrorKind::NotFound, why)));
    }
    let mut addresses = usable.into_iter();
    let mut attempts = JoinSet::new();
    let mut failed = LinkError::Unreachable(io::Error::new(io::ErrorKind::NotFound, "its name has no address"));
    let has_answered = |failed: &LinkError| !matches!(failed, LinkError::Unreachable(_));
    loop {
        let why = match addresses.next().map(&mut attempt).transpose() {
            Err(why) => LinkError::Unreachable(why),
            Ok(begun) => {
                if let Some(begun) = begun {
                    attempts.spawn(begun);
                }
                let is_last = addresses.as_slice().is_empty();
                let patience = if is_last { OTHERS_WITHIN } else { NEXT_ADDRESS_AFTER };
                match tokio::time::timeout(patience, attempts.join_next()).await {
                    Ok(Some(Ok(Ok(connection)))) => return Ok(connection),
                    Ok(Some(Ok(Err(why)))) => why,
                    Ok(Some(Err(ended))) => LinkError::Unreachable(io::Error::other(ended)),
                    Ok(None) => return Err(failed),
                    Err(_) if is_last && has_answered(&failed) => return Err(failed),
                    Err(_) => continue,
                }
            }
        };
        if !has_answered(&failed) {
            failed = why;
        }
    }
}
