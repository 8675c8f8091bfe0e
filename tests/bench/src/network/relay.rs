//! A link with delay, loss, a bottleneck and disturbances: a TUN device whose packets this program delays and drops, at IP level and
//! with Ethernet's MTU, the same for TCP and UDP.
//!
//! Both ends use the same address of the device, and dial another address that no host has, so the packets go through the device. The
//! relay sends each packet back to the device's address. A listening end gets it from a third address and answers to that, so the
//! destination of a packet tells its direction. The checksums stay valid: they are sums over both addresses, and the two foreign
//! addresses have the same sum.
//!
//! Invariants: the packets of a direction keep their order, as on a wire. A full queue drops new packets.

use super::link::{Link, MTU_BYTES, PACKETS_MAX};
use crate::broker::locked;
use crate::load::{SENDER_NICE, raise_priority};
use crate::stats::Rng;
use rustix::event::{PollFd, PollFlags, poll};
use rustix::io::Errno;
use rustix::time::Timespec;
use std::collections::VecDeque;
use std::io;
use std::net::Ipv4Addr;
use std::sync::{LazyLock, Mutex, MutexGuard};
use std::time::{Duration, Instant};
use tun_rs::{DeviceBuilder, SyncDevice};

/// The address at which both ends listen, and from which they dial.
pub const HERE: Ipv4Addr = Ipv4Addr::new(10, 201, 0, 1);
/// The address that both ends dial.
pub const THERE: Ipv4Addr = Ipv4Addr::new(10, 201, 0, 2);
/// The address from which a listening end is dialled.
const BACK: Ipv4Addr = Ipv4Addr::new(10, 200, 0, 3);
/// The name of the device.
pub const DEVICE: &str = "chronik0";
const NETWORK_BITS: u8 = 15;
/// Packets that the device holds until they are read. What it drops is not counted, so it must hold the largest burst.
const DEVICE_PACKETS: u32 = 20_000;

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
const TCP: u8 = 6;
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

/// What the relay shares with the threads that measure.
#[derive(Clone, Copy, Default)]
pub struct State {
    pub link: Link,
    disturbance: Option<Disturbance>,
    /// The port at which the competing flow arrives.
    pub competitor_port: Option<u16>,
    pub counts: Counts,
}

/// The packets towards the listening ends, without those of the competing flow.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Counts {
    pub passed: u64,
    pub dropped: u64,
    /// The sum of their waits before the bottleneck.
    pub queued: Duration,
}

pub fn state() -> MutexGuard<'static, State> {
    static STATE: LazyLock<Mutex<State>> = LazyLock::new(Mutex::default);
    locked(&STATE)
}

/// The disturbance lasts until this is dropped.
pub struct Disturbed(());

impl Disturbance {
    pub fn begin(self) -> Disturbed {
        state().disturbance = Some(self);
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
        state().disturbance = None;
    }
}

/// Creates the device in this network namespace, and relays packets until the process ends.
pub fn start(link: Link, seed: u64) -> io::Result<()> {
    let mtu = u16::try_from(MTU_BYTES).unwrap_or(u16::MAX);
    let device = DeviceBuilder::new().name(DEVICE).ipv4(HERE, NETWORK_BITS, None).mtu(mtu);
    let device = device.tx_queue_len(DEVICE_PACKETS).build_sync()?;
    state().link = link;
    device.set_nonblocking(true)?;
    let relaying = move || {
        raise_priority(SENDER_NICE);
        let stopped = relay(&device, seed);
        // The link is broken now. The ends detect this with their own time-outs.
        eprintln!("the relay of the link has stopped: {stopped:?}");
    };
    std::thread::Builder::new().name("link".into()).spawn(relaying)?;
    Ok(())
}

/// The packets of one direction.
#[derive(Default)]
struct Wire {
    /// Each with the time of its arrival, the oldest first.
    packets: VecDeque<(Instant, Vec<u8>)>,
    /// When the last of them has passed the bottleneck.
    busy_until: Option<Instant>,
}

impl Wire {
    /// Returns the packet's wait before the bottleneck, or `None` if the queue is full.
    fn take(&mut self, packet: Vec<u8>, link: &Link, now: Instant) -> Option<Duration> {
        let wait = self.busy_until.map_or(Duration::ZERO, |until| until.saturating_duration_since(now));
        if self.packets.len() >= PACKETS_MAX as usize || (link.bandwidth.is_some() && wait > link.queue_time()) {
            return None;
        }
        let seconds = link.bandwidth.map_or(0.0, |bandwidth| packet.len() as f64 / bandwidth.bytes_per_second());
        let passed = now + wait + Duration::from_secs_f64(seconds);
        self.busy_until = Some(passed);
        self.packets.push_back((passed + link.delay.map_or(Duration::ZERO, |delay| delay.0), packet));
        Some(wait)
    }
}

/// Packets in transit.
struct InTransit {
    /// Towards the listening ends, and back.
    wires: [Wire; 2],
    /// Selects the lost packets. Random in each run, because a fixed pattern could favour a transport.
    rng: Rng,
}

impl InTransit {
    fn take(&mut self, packet: &[u8], state: &mut State, now: Instant) {
        let Some((is_back, readdressed)) = readdressed(packet) else { return };
        let drawn = self.rng.below(BILLION) as f64 / BILLION as f64 * 100.0;
        let is_lost = state.link.loss.is_some_and(|loss| drawn < loss.0)
            || state.disturbance.is_some_and(|disturbance| disturbance.drops(packet, drawn));
        let wait = if is_lost { None } else { self.wires[usize::from(is_back)].take(readdressed, &state.link, now) };
        if is_back || state.competitor_port.is_some_and(|port| is_to_tcp_port(packet, port)) {
            return;
        }
        match wait {
            Some(wait) => {
                state.counts.passed += 1;
                state.counts.queued += wait;
            }
            None => state.counts.dropped += 1,
        }
    }

    /// The time until the next packet is due.
    fn wait(&self, now: Instant) -> Option<Duration> {
        let next = self.wires.iter().filter_map(|wire| wire.packets.front());
        next.map(|(due, _)| due.saturating_duration_since(now)).min()
    }

    fn next_due(&mut self, now: Instant) -> Option<Vec<u8>> {
        self.wires
            .iter_mut()
            .find_map(|wire| wire.packets.pop_front_if(|(due, _)| *due <= now))
            .map(|(_, packet)| packet)
    }
}

fn is_to_tcp_port(packet: &[u8], port: u16) -> bool {
    packet.get(PROTOCOL_AT) == Some(&TCP)
        && packet.get(IP_HEADER_BYTES + 2..IP_HEADER_BYTES + 4) == Some(&port.to_be_bytes()[..])
}

/// Returns whether the packet goes back to a dialling end, and the packet as its receiver gets it. `None` for other packets, such
/// as those that the kernel sends on every device.
fn readdressed(packet: &[u8]) -> Option<(bool, Vec<u8>)> {
    if packet.len() < IP_HEADER_BYTES || packet[0] >> 4 != IP_VERSION_4 {
        return None;
    }
    let mut readdressed = packet.to_vec();
    let (source, destination) = readdressed[SOURCE_AT..][..2 * ADDRESS_BYTES].split_at_mut(ADDRESS_BYTES);
    let is_back = *destination == BACK.octets();
    if *source != HERE.octets() || !(is_back || *destination == THERE.octets()) {
        return None;
    }
    source.copy_from_slice(&if is_back { THERE } else { BACK }.octets());
    destination.copy_from_slice(&HERE.octets());
    Some((is_back, readdressed))
}

fn relay(device: &SyncDevice, seed: u64) -> io::Result<()> {
    let mut on_its_way = InTransit { wires: Default::default(), rng: Rng(seed) };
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
                Ok(len) => on_its_way.take(&packet[..len], &mut state(), Instant::now()),
                Err(why) if why.kind() == io::ErrorKind::WouldBlock => break,
                Err(why) => return Err(why),
            }
        }
        let now = Instant::now();
        while let Some(packet) = on_its_way.next_due(now) {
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
    fn packets_return_from_the_address_of_the_other_end() {
        assert_eq!(readdressed(&packet(HERE, THERE)), Some((false, packet(BACK, HERE))));
        assert_eq!(readdressed(&packet(HERE, BACK)), Some((true, packet(THERE, HERE))));
        let sum = |address: Ipv4Addr| (address.to_bits() >> 16) + (address.to_bits() & 0xffff);
        assert_eq!(sum(BACK), sum(THERE), "checksums must stay valid");
        assert_eq!(readdressed(&packet(HERE, Ipv4Addr::BROADCAST)), None);
        assert_eq!(readdressed(&[0x60; 40]), None, "IPv6 packets of the kernel must be ignored");
        assert_eq!(readdressed(&[0x45; 19]), None);
    }

    #[test]
    fn packets_are_delayed_and_lost_as_configured_and_stay_in_order() {
        let link = Link { delay: "20ms".parse().ok(), loss: "25%".parse().ok(), ..Link::default() };
        let mut state = State { link, ..State::default() };
        let mut on_its_way = InTransit { wires: Default::default(), rng: Rng(7) };
        let now = Instant::now();
        for number in 0..10_000_u64 {
            let mut packet = packet(HERE, THERE);
            packet[IP_HEADER_BYTES..].copy_from_slice(&number.to_be_bytes());
            on_its_way.take(&packet, &mut state, now);
        }
        assert_eq!(on_its_way.wait(now), Some(Duration::from_millis(20)));
        let packets = &on_its_way.wires[0].packets;
        assert!((7_200..7_800).contains(&packets.len()), "{}", packets.len());
        assert!(packets.iter().is_sorted_by_key(|(_, packet)| packet[IP_HEADER_BYTES..].to_vec()));
    }

    #[test]
    fn a_bottleneck_spaces_packets_and_drops_them_when_its_queue_is_full() {
        // A packet takes a millisecond.
        let link = Link { bandwidth: "8Mbit".parse().ok(), queue: "9.5ms".parse().ok(), ..Link::default() };
        let mut state = State { link, competitor_port: Some(7), ..State::default() };
        let mut on_its_way = InTransit { wires: Default::default(), rng: Rng(7) };
        let sized = |mut packet: Vec<u8>| {
            packet.resize(1_000, 0);
            packet
        };
        let (now, mut competing) = (Instant::now(), sized(packet(HERE, THERE)));
        (competing[PROTOCOL_AT], competing[IP_HEADER_BYTES + 3]) = (TCP, 7);
        on_its_way.take(&competing, &mut state, now);
        (0..20).for_each(|_| on_its_way.take(&sized(packet(HERE, THERE)), &mut state, now));
        on_its_way.take(&sized(packet(HERE, BACK)), &mut state, now);
        assert_eq!(state.counts, Counts { passed: 9, dropped: 11, queued: Duration::from_millis(45) });
        let arrived: Vec<_> = std::iter::from_fn(|| on_its_way.next_due(now + Duration::from_millis(3))).collect();
        assert_eq!(arrived.len(), 3 + 1, "the way back has its own queue");
    }
}
