//! A link with disturbances, and with delay and loss for kernels without netem: a TUN device whose packets this program delays and drops, at
//! IP level and with Ethernet's MTU, the same for TCP and UDP.
//!
//! Both ends use the same address of the device, and dial another address that no host has, so the packets go through
//! the device. The relay exchanges the two addresses of each packet and sends it back, so each end gets it from the
//! address that it dialled. The checksums stay valid, because they are sums over both addresses.
//!
//! Invariants: packets keep their order, as on a wire. A full queue drops new packets, as in netem.

use super::link::{Link, MTU_BYTES, PACKETS_MAX};
use crate::broker::locked;
use crate::stats::Rng;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use rustix::time::Timespec;
use std::collections::VecDeque;
use std::io;
use std::net::Ipv4Addr;
use std::sync::Mutex;
use std::time::{Duration, Instant};
use tun_rs::{DeviceBuilder, SyncDevice};

/// The address at which both ends listen, and from which they dial.
pub const HERE: Ipv4Addr = Ipv4Addr::new(10, 201, 0, 1);
/// The address that both ends dial.
pub const THERE: Ipv4Addr = Ipv4Addr::new(10, 201, 0, 2);
/// The name of the device.
pub const DEVICE: &str = "chronik0";
const NETWORK_BITS: u8 = 24;

/// Maximum number of packets that are read before due ones are sent.
const AT_A_TIME: usize = 64;
const IP_VERSION_4: u8 = 4;
const IP_HEADER_BYTES: usize = 20;
/// Position of the source address in a packet; the destination address follows.
const SOURCE_AT: usize = 12;
const ADDRESS_BYTES: usize = 4;
const BILLION: u64 = 1_000_000_000;
/// Position of the protocol's number in a packet.
const PROTOCOL_AT: usize = 9;
const UDP: u8 = 17;

/// Packets that the link drops for a time, without any message to their sender.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Disturbance {
    /// This percentage of all.
    Loss(f64),
    /// Those with more bytes than this.
    Mtu(usize),
    NoUdp,
}

static DISTURBANCE: Mutex<Option<Disturbance>> = Mutex::new(None);

/// The disturbance lasts until this is dropped.
pub struct Disturbed(());

impl Disturbance {
    pub fn begin(self) -> Disturbed {
        *locked(&DISTURBANCE) = Some(self);
        Disturbed(())
    }

    /// `drawn` is a random percentage.
    fn drops(self, packet: &[u8], drawn: f64) -> bool {
        match self {
            Self::Loss(percent) => drawn < percent,
            Self::Mtu(bytes) => packet.len() > bytes,
            Self::NoUdp => packet.get(PROTOCOL_AT) == Some(&UDP),
        }
    }
}

impl Drop for Disturbed {
    fn drop(&mut self) {
        *locked(&DISTURBANCE) = None;
    }
}

/// Creates the device in this network namespace, and relays packets until the process ends.
pub fn start(link: Link, seed: u64) -> io::Result<()> {
    let mtu = u16::try_from(MTU_BYTES).unwrap_or(u16::MAX);
    let device = DeviceBuilder::new().name(DEVICE).ipv4(HERE, NETWORK_BITS, None).mtu(mtu).build_sync()?;
    device.set_nonblocking(true)?;
    let relaying = move || {
        let stopped = relay(&device, link, seed);
        // The link is broken now. The ends detect this with their own time-outs.
        eprintln!("the relay of the link has stopped: {stopped:?}");
    };
    std::thread::Builder::new().name("link".into()).spawn(relaying)?;
    Ok(())
}

/// Packets in transit, the oldest first. All have the same delay.
struct InTransit {
    link: Link,
    packets: VecDeque<(Instant, Vec<u8>)>,
    /// Selects the lost packets. Random in each run, because a fixed pattern could favour a transport.
    rng: Rng,
}

impl InTransit {
    fn take(&mut self, packet: &[u8], now: Instant) {
        let drawn = self.rng.below(BILLION) as f64 / BILLION as f64 * 100.0;
        let is_lost = self.link.loss.is_some_and(|loss| drawn < loss.0)
            || locked(&DISTURBANCE).is_some_and(|disturbance| disturbance.drops(packet, drawn));
        if is_lost || self.packets.len() >= PACKETS_MAX as usize {
            return;
        }
        if let Some(with_exchanged_addresses) = with_exchanged_addresses(packet) {
            let delay = self.link.delay.map_or(Duration::ZERO, |delay| delay.0);
            self.packets.push_back((now + delay, with_exchanged_addresses));
        }
    }

    /// The time until the next packet is due.
    fn wait(&self, now: Instant) -> Option<Duration> {
        self.packets.front().map(|(due, _)| due.saturating_duration_since(now))
    }
}

/// Returns the packet with exchanged addresses, or `None` for other packets, such as those that the kernel sends on
/// every device.
fn with_exchanged_addresses(packet: &[u8]) -> Option<Vec<u8>> {
    if packet.len() < IP_HEADER_BYTES || packet[0] >> 4 != IP_VERSION_4 {
        return None;
    }
    let mut with_exchanged_addresses = packet.to_vec();
    let (source, destination) = with_exchanged_addresses[SOURCE_AT..][..2 * ADDRESS_BYTES].split_at_mut(ADDRESS_BYTES);
    if *source != HERE.octets() || *destination != THERE.octets() {
        return None;
    }
    source.swap_with_slice(destination);
    Some(with_exchanged_addresses)
}

fn relay(device: &SyncDevice, link: Link, seed: u64) -> io::Result<()> {
    let mut on_its_way = InTransit { link, packets: VecDeque::new(), rng: Rng(seed) };
    let mut packet = vec![0; MTU_BYTES as usize];
    loop {
        let wait = on_its_way.wait(Instant::now());
        let timeout = wait.map(|wait| Timespec {
            tv_sec: wait.as_secs().try_into().unwrap_or(i64::MAX),
            tv_nsec: wait.subsec_nanos().into(),
        });
        match poll(&mut [PollFd::new(device, PollFlags::IN)], timeout.as_ref()) {
            Ok(_) => {}
            Err(Errno::INTR) => continue,
            Err(why) => return Err(why.into()),
        }
        for _ in 0..AT_A_TIME {
            match device.recv(&mut packet) {
                Ok(len) => on_its_way.take(&packet[..len], Instant::now()),
                Err(why) if why.kind() == io::ErrorKind::WouldBlock => break,
                Err(why) => return Err(why),
            }
        }
        let now = Instant::now();
        while let Some((_, packet)) = on_its_way.packets.pop_front_if(|(due, _)| *due <= now) {
            match device.send(&packet) {
                Ok(_) => {}
                // The kernel's queue is full. The packet is lost, as with a full queue of a network card.
                Err(why) if is_full(&why) => {}
                Err(why) => return Err(why),
            }
        }
    }
}

fn is_full(why: &io::Error) -> bool {
    why.kind() == io::ErrorKind::WouldBlock || why.raw_os_error() == Some(Errno::NOBUFS.raw_os_error())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn packet(source: Ipv4Addr, destination: Ipv4Addr) -> Vec<u8> {
        let mut packet = vec![0; IP_HEADER_BYTES + 8];
        packet[0] = 0x45;
        packet[SOURCE_AT..][..4].copy_from_slice(&source.octets());
        packet[SOURCE_AT + 4..][..4].copy_from_slice(&destination.octets());
        packet
    }

    #[test]
    fn packets_return_with_exchanged_addresses() {
        assert_eq!(with_exchanged_addresses(&packet(HERE, THERE)), Some(packet(THERE, HERE)));
        assert_eq!(with_exchanged_addresses(&packet(HERE, Ipv4Addr::BROADCAST)), None);
        assert_eq!(with_exchanged_addresses(&[0x60; 40]), None, "IPv6 packets of the kernel must be ignored");
        assert_eq!(with_exchanged_addresses(&[0x45; 19]), None);
    }

    #[test]
    fn packets_are_delayed_and_lost_as_configured_and_stay_in_order() {
        let link = Link { delay: "20ms".parse().ok(), loss: "25%".parse().ok() };
        let mut on_its_way = InTransit { link, packets: VecDeque::new(), rng: Rng(7) };
        let now = Instant::now();
        for number in 0..10_000_u64 {
            let mut packet = packet(HERE, THERE);
            packet[IP_HEADER_BYTES..].copy_from_slice(&number.to_be_bytes());
            on_its_way.take(&packet, now);
        }
        assert_eq!(on_its_way.wait(now), Some(Duration::from_millis(20)));
        assert!((7_200..7_800).contains(&on_its_way.packets.len()), "{}", on_its_way.packets.len());
        assert!(on_its_way.packets.iter().is_sorted_by_key(|(_, packet)| packet[IP_HEADER_BYTES..].to_vec()));
    }
}
