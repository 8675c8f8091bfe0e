//! The delay, packet loss and bottleneck of a link, and the commands that configure them.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

/// Ethernet's MTU, used on all links but loopback, for every transport.
pub(super) const MTU_BYTES: u32 = 1_500;
/// Maximum number of packets in transit on a slow link: one second of a gigabit link at this MTU.
pub(super) const PACKETS_MAX: u32 = 100_000;
const DELAY_MAX: Duration = Duration::from_secs(10);
/// The default queue holds one round trip, but at least this: senders and the relay do not run without pauses.
const QUEUE_MIN: Duration = Duration::from_millis(10);
const BITS_PER_SECOND: std::ops::RangeInclusive<f64> = 1e6..=1e10;
/// What a link without a bottleneck is assumed to carry.
const ASSUMED: Bandwidth = Bandwidth(1e9);

/// The properties of the link between the ends.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Link {
    pub delay: Option<Delay>,
    pub loss: Option<Loss>,
    pub bandwidth: Option<Bandwidth>,
    /// The longest wait before the bottleneck.
    pub queue: Option<Delay>,
    /// Whether another TCP connection shares the bottleneck.
    pub has_competitor: bool,
}

/// Bits per second in each direction, including the headers of IP.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Bandwidth(pub(super) f64);

impl Bandwidth {
    pub fn bytes_per_second(self) -> f64 {
        self.0 / 8.0
    }
}

impl FromStr for Bandwidth {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.trim_end_matches("/s").to_ascii_lowercase();
        let of = |(unit, bits): (&str, f64)| Some(text.strip_suffix(unit)?.trim().parse::<f64>().ok()? * bits);
        let bits =
            [("mbit", 1e6), ("gbit", 1e9)].into_iter().find_map(of).filter(|bits| BITS_PER_SECOND.contains(bits));
        bits.map(Self).ok_or_else(|| "a rate from 1Mbit to 10Gbit, like 100Mbit".to_owned())
    }
}

/// The delay of each packet in each direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delay(pub Duration);

/// The percentage of lost packets.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Loss(pub(super) f64);

impl FromStr for Delay {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let number = |text: &str| text.trim().parse::<f64>().ok();
        let millis = match (text.strip_suffix("ms"), text.strip_suffix("us"), text.strip_suffix('s')) {
            (Some(millis), ..) => number(millis),
            (_, Some(micros), _) => number(micros).map(|micros| micros / 1e3),
            (.., Some(seconds)) => number(seconds).map(|seconds| seconds * 1e3),
            _ => None,
        };
        let millis = millis.filter(|millis| *millis > 0.0 && *millis <= DELAY_MAX.as_secs_f64() * 1e3);
        let millis = millis.ok_or_else(|| format!("a time up to {} s, like 20ms or 500us", DELAY_MAX.as_secs()))?;
        Ok(Self(Duration::from_secs_f64(millis / 1e3)))
    }
}

impl FromStr for Loss {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let percent = text.strip_suffix('%').and_then(|percent| percent.trim().parse::<f64>().ok());
        let percent = percent.filter(|percent| *percent > 0.0 && *percent < 100.0);
        percent.map(Self).ok_or_else(|| "a part of all packets, like 0.1%".to_owned())
    }
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if !self.is_altered() {
            return f.write_str("loopback");
        }
        write!(f, "MTU {MTU_BYTES}")?;
        if let Some(Delay(delay)) = self.delay {
            write!(f, ", {} ms each way", delay.as_micros() as f64 / 1e3)?;
        }
        if let Some(Bandwidth(bits)) = self.bandwidth {
            write!(f, ", {} Mbit/s with a queue of {} ms", bits / 1e6, self.queue_time().as_micros() as f64 / 1e3)?;
        }
        if let Some(Loss(percent)) = self.loss {
            write!(f, ", {percent} % of packets lost")?;
        }
        if self.has_competitor {
            write!(f, ", a competing TCP flow ({})", super::competitor::congestion())?;
        }
        Ok(())
    }
}

impl Link {
    pub fn is_altered(&self) -> bool {
        self.delay.is_some() || self.loss.is_some() || self.bandwidth.is_some()
    }

    /// The longest wait before the bottleneck; zero without one.
    pub fn queue_time(&self) -> Duration {
        let time = self.queue.map_or(self.round_trip().max(QUEUE_MIN), |Delay(time)| time);
        if self.bandwidth.is_some() { time } else { Duration::ZERO }
    }

    /// The bytes in flight that fill the link and its queue.
    pub fn capacity_bytes(&self) -> usize {
        let seconds = (self.round_trip() + self.queue_time()).as_secs_f64();
        (self.bandwidth.unwrap_or(ASSUMED).bytes_per_second() * seconds) as usize
    }

    pub fn round_trip(&self) -> Duration {
        self.delay.map_or(Duration::ZERO, |Delay(delay)| 2 * delay)
    }

    /// The commands that run in the new network namespace before the program is started again.
    pub(super) fn script(&self) -> String {
        let mut script = "ip link set lo up".to_owned();
        if self.is_altered() {
            script +=
                &format!(" && ip link set lo mtu {MTU_BYTES} && tc qdisc add dev lo root netem limit {PACKETS_MAX}");
        }
        if let Some(Delay(delay)) = self.delay {
            script += &format!(" delay {}us", delay.as_micros());
        }
        if let Some(Loss(percent)) = self.loss {
            script += &format!(" loss {percent}%");
        }
        script
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn options_are_passed_to_the_kernel() {
        let link = Link { delay: "20ms".parse().ok(), loss: "0.1%".parse().ok(), ..Link::default() };
        assert!(link.script().ends_with("netem limit 100000 delay 20000us loss 0.1%"), "{}", link.script());
        assert_eq!(link.to_string(), "MTU 1500, 20 ms each way, 0.1 % of packets lost");
        assert_eq!(Link::default().script(), "ip link set lo up");
        assert_eq!("500us".parse::<Delay>(), Ok(Delay(Duration::from_micros(500))));
        assert_eq!("1.5s".parse::<Delay>(), Ok(Delay(Duration::from_millis(1_500))));
        for wrong in ["20", "-1ms", "0ms", "11s", "NaNms"] {
            assert!(wrong.parse::<Delay>().is_err(), "{wrong}");
        }
        assert_eq!(["100Mbit", "1gbit/s"].map(str::parse), [Ok(Bandwidth(1e8)), Ok(Bandwidth(1e9))]);
        for wrong in ["100", "100MB", "0Mbit", "11Gbit"] {
            assert!(wrong.parse::<Bandwidth>().is_err(), "{wrong}");
        }
        for wrong in ["0.1", "0%", "100%", "-1%", "x%"] {
            assert!(wrong.parse::<Loss>().is_err(), "{wrong}");
        }
    }
}
