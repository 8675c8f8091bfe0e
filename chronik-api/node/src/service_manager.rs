//! Reports the state of the broker to the service manager, with systemd's `sd_notify` protocol.
//!
//! The environment variable `NOTIFY_SOCKET` contains the address of the socket. Without it, nothing is sent.
//!
//! **When a broker is ready.** A single broker is ready when it serves clients. A node of a cluster is ready when its
//! ports are bound and its data directory is open. It may then still wait for other nodes. This must neither fail its
//! start nor delay the boot of the machine. The status text and `/readyz` show whether clients are served.

use crate::readiness::Readiness;
use rustix::time::{ClockId, clock_gettime};
use std::ffi::OsString;
use std::io;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The environment variable with the address of the socket.
pub(crate) const SOCKET_VARIABLE: &str = "NOTIFY_SOCKET";
/// The interval at which the status text is updated.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);
/// The additional time that is requested at each interval until the start is complete. Recovery after a power cut can
/// take long.
const START_EXTENSION: Duration = Duration::from_secs(30);
/// The timeout for sending a message.
const SEND_TIMEOUT: Duration = Duration::from_secs(1);
/// The maximum length of the status text.
const STATUS_CHARS_MAX: usize = 1_000;

/// The service manager that started this process, if there is one. Clones share one socket.
#[derive(Clone, Debug, Default)]
pub struct ServiceManager(Option<Arc<Inner>>);

#[derive(Debug)]
struct Inner {
    socket: UnixDatagram,
    address: SocketAddr,
    /// Whether `READY=1` was sent.
    is_ready: AtomicBool,
}

impl ServiceManager {
    /// Reads the address from the environment. If it cannot be used, a warning is logged and nothing is sent.
    pub fn of_process() -> Self {
        let Some(name) = std::env::var_os(SOCKET_VARIABLE).filter(|name| !name.is_empty()) else {
            return Self::default();
        };
        Self::at(name.clone()).unwrap_or_else(|why| {
            tracing::warn!("{SOCKET_VARIABLE}={} cannot be used: {why}", name.display());
            Self::default()
        })
    }

    fn at(name: OsString) -> io::Result<Self> {
        let address = address(name)?;
        let socket = UnixDatagram::unbound()?;
        socket.set_write_timeout(Some(SEND_TIMEOUT))?;
        Ok(Self(Some(Arc::new(Inner { socket, address, is_ready: AtomicBool::new(false) }))))
    }

    /// Reports that the start is complete. Later calls do nothing.
    pub fn ready(&self) {
        if let Some(inner) = &self.0
            && !inner.is_ready.swap(true, Ordering::Relaxed)
        {
            inner.send("READY=1");
        }
    }

    /// Reports that the configuration is being reloaded. [`ServiceManager::reloaded`] must follow.
    pub fn reloading(&self) {
        if let Some(inner) = self.started() {
            let now = clock_gettime(ClockId::Monotonic);
            inner.send(&format!("RELOADING=1\nMONOTONIC_USEC={}", now.tv_sec * 1_000_000 + now.tv_nsec / 1_000));
        }
    }

    pub fn reloaded(&self) {
        if let Some(inner) = self.started() {
            inner.send("READY=1");
        }
    }

    pub fn stopping(&self) {
        if let Some(inner) = &self.0 {
            inner.send("STOPPING=1\nSTATUS=stopping");
        }
    }

    /// `None` until the start is complete. Until then, the messages of a reload must not be sent, since their `READY=1`
    /// would complete the start.
    fn started(&self) -> Option<&Inner> {
        self.0.as_deref().filter(|inner| inner.is_ready.load(Ordering::Relaxed))
    }

    /// Updates the status text, and requests more time until the start is complete. Runs until it is cancelled.
    pub async fn follow(self, readiness: Readiness) {
        let Some(inner) = self.0 else { return };
        let mut last = String::new();
        loop {
            let status = match readiness.get() {
                Ok(()) => "clients are served".to_owned(),
                Err(why) => format!("clients are not served: {why}"),
            };
            if status != last {
                inner.send(&format!("STATUS={}", one_line(&status)));
                last = status;
            }
            if !inner.is_ready.load(Ordering::Relaxed) {
                inner.send(&format!("EXTEND_TIMEOUT_USEC={}", START_EXTENSION.as_micros()));
            }
            tokio::time::sleep(STATUS_INTERVAL).await;
        }
    }
}

impl Inner {
    fn send(&self, message: &str) {
        if let Err(why) = self.socket.send_to_addr(message.as_bytes(), &self.address) {
            tracing::warn!("cannot send {message:?} to the service manager: {why}");
        }
    }
}

/// Replaces control characters by spaces, since each line of a message is a separate variable.
fn one_line(text: &str) -> String {
    text.chars().map(|char| if char.is_control() { ' ' } else { char }).take(STATUS_CHARS_MAX).collect()
}

/// Parses an address: an absolute path, or `@` and a name in the abstract namespace of Linux.
fn address(name: OsString) -> io::Result<SocketAddr> {
    use std::os::unix::ffi::OsStrExt;
    match name.as_bytes() {
        [b'@', abstract_name @ ..] => crate::platform::abstract_address(abstract_name),
        [b'/', ..] => SocketAddr::from_pathname(name),
        _ => Err(io::Error::new(io::ErrorKind::InvalidInput, "it is neither an absolute path nor @ and a name")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The socket of a mock service manager, and a client for it.
    fn manager() -> (tempfile::TempDir, UnixDatagram, ServiceManager) {
        let home = tempfile::tempdir().expect("a directory");
        let path = home.path().join("notify");
        let socket = UnixDatagram::bind(&path).expect("it is free");
        socket.set_read_timeout(Some(Duration::from_secs(10))).expect("a socket");
        (home, socket, ServiceManager::at(path.into()).expect("a path"))
    }

    fn next(socket: &UnixDatagram) -> String {
        let mut bytes = [0; 4096];
        let length = socket.recv(&mut bytes).expect("a message");
        String::from_utf8_lossy(&bytes[..length]).into_owned()
    }

    #[test]
    fn a_reload_before_the_start_is_complete_does_not_end_the_start() {
        let (_home, socket, manager) = manager();
        manager.reloading();
        manager.reloaded();
        manager.ready();
        manager.ready();
        manager.reloading();
        manager.reloaded();
        assert_eq!(next(&socket), "READY=1");
        let reloading = next(&socket);
        let since = reloading.strip_prefix("RELOADING=1\nMONOTONIC_USEC=").and_then(|since| since.parse::<i64>().ok());
        assert!(since.is_some_and(|since| since > 0), "{reloading}");
        assert_eq!(next(&socket), "READY=1");
    }

    #[tokio::test]
    async fn the_status_says_whether_clients_are_served_and_a_long_start_gets_more_time() {
        let (_home, socket, manager) = manager();
        let readiness = Readiness::not_yet("waiting for\nnode 2");
        let follow = tokio::spawn(manager.follow(readiness.clone()));
        let read = tokio::task::spawn_blocking(move || {
            let first = [next(&socket), next(&socket)];
            readiness.set_ready();
            let is_status = |message: &String| message.starts_with("STATUS=");
            (first, std::iter::repeat_with(|| next(&socket)).find(is_status))
        });
        let (first, then) = read.await.expect("messages");
        assert_eq!(first, ["STATUS=clients are not served: waiting for node 2", "EXTEND_TIMEOUT_USEC=30000000"]);
        assert_eq!(then.as_deref(), Some("STATUS=clients are served"));
        follow.abort();
    }

    #[test]
    #[cfg(all(target_os = "linux", not(feature = "portable")))]
    fn the_socket_may_have_an_abstract_name() {
        use std::os::linux::net::SocketAddrExt;
        let name = format!("@chronik-test-{}", std::process::id());
        let at = address(name.clone().into()).expect("a name");
        assert_eq!(at.as_abstract_name(), Some(&name.as_bytes()[1..]));
        assert!(address("notify".into()).is_err());
    }
}
