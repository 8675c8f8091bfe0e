//! The options that describe the path between nodes: a preset, single properties, and a sweep over one of them.

use super::NetworkError;
use super::link::{Bandwidth, Delay, Link, Loss};
use clap::{Args, ValueEnum};
use std::str::FromStr;
use std::time::Duration;

/// More values would not fit on the axis of a chart.
const SWEEP_VALUES_MAX: usize = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Preset {
    /// Between data centres of one city: 1 Gbit/s, a round trip of 1 ms.
    Zone,
    /// Between regions: 100 Mbit/s, a round trip of 40 ms.
    Region,
    /// Like `region`, and 0.1 % of the packets are lost.
    Lossy,
}

impl Preset {
    fn link(self) -> Link {
        let (micros, bits_per_second) = if self == Self::Zone { (500, 1e9) } else { (20_000, 1e8) };
        Link {
            delay: Some(Delay(Duration::from_micros(micros))),
            bandwidth: Some(Bandwidth(bits_per_second)),
            loss: (self == Self::Lossy).then_some(Loss(0.1)),
            ..Link::default()
        }
    }
}

#[derive(Args, Clone, Debug, Default)]
pub struct PathArgs {
    /// A typical path between the nodes. The options --link-… change single properties of it. [default: loopback]
    #[arg(long, value_enum, ignore_case = true)]
    path: Option<Preset>,
    /// Delay every packet between nodes in each direction, like 20ms. Uses the kernel's netem, which also affects the
    /// clients' packets, or otherwise a network device of this program.
    #[arg(long, value_name = "TIME")]
    link_delay: Option<Delay>,
    /// Lose this part of the packets, like 0.1%; by the same means.
    #[arg(long, value_name = "PERCENT")]
    link_loss: Option<Loss>,
    /// A bottleneck in each direction, which all links share, like 100Mbit. Uses a network device of this program.
    #[arg(long, value_name = "RATE")]
    link_bandwidth: Option<Bandwidth>,
    /// The queue of the bottleneck, as the longest time that a packet waits in it. Further packets are dropped. [default: one
    /// round trip, at least 10ms]
    #[arg(long, value_name = "TIME")]
    link_queue: Option<Delay>,
    /// Another TCP connection sends through the bottleneck as fast as it can.
    #[arg(long)]
    competing_flow: bool,
    /// Measure with each value of delay, loss, bandwidth or queue, like loss=0,0.1%,1%. --html draws curves.
    #[arg(long, value_name = "PROPERTY=VALUES")]
    pub sweep: Option<Sweep>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Value {
    Delay(Option<Delay>),
    Loss(Option<Loss>),
    Bandwidth(Bandwidth),
    Queue(Delay),
}

/// The values of one property.
#[derive(Clone, Debug)]
pub struct Sweep {
    pub property: String,
    /// Each with its text on the command line.
    values: Vec<(String, Value)>,
}

impl Sweep {
    pub fn values(&self) -> Vec<String> {
        self.values.iter().map(|(text, _)| text.clone()).collect()
    }
}

impl FromStr for Sweep {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let form =
            || format!("delay, loss, bandwidth or queue with 2 to {SWEEP_VALUES_MAX} values, like loss=0,0.1%,1%");
        let (property, texts) = text.split_once('=').ok_or_else(form)?;
        let mut values: Vec<(String, Value)> = Vec::new();
        for text in texts.split(',') {
            let is_zero = ["0", "0%", "0ms"].contains(&text);
            let value = match property {
                "delay" => (!is_zero).then(|| text.parse()).transpose().map(Value::Delay),
                "loss" => (!is_zero).then(|| text.parse()).transpose().map(Value::Loss),
                "bandwidth" => text.parse().map(Value::Bandwidth),
                "queue" => text.parse().map(Value::Queue),
                _ => return Err(form()),
            };
            let value = value.map_err(|wanted| format!("{text:?} is not {wanted}"))?;
            if values.iter().any(|(_, earlier)| *earlier == value) {
                return Err(format!("{text} is given twice"));
            }
            values.push((text.to_owned(), value));
        }
        if !(2..=SWEEP_VALUES_MAX).contains(&values.len()) {
            return Err(form());
        }
        Ok(Self { property: property.to_owned(), values })
    }
}

impl PathArgs {
    /// The link, or one for each value of the sweep. There is at least one.
    pub fn links(&self) -> Result<Vec<Link>, NetworkError> {
        let preset = self.path.map(Preset::link).unwrap_or_default();
        let link = Link {
            delay: self.link_delay.or(preset.delay),
            loss: self.link_loss.or(preset.loss),
            bandwidth: self.link_bandwidth.or(preset.bandwidth),
            queue: self.link_queue,
            has_competitor: self.competing_flow,
        };
        let with = |(_, value): &(String, Value)| match *value {
            Value::Delay(delay) => Link { delay, ..link },
            Value::Loss(loss) => Link { loss, ..link },
            Value::Bandwidth(bandwidth) => Link { bandwidth: Some(bandwidth), ..link },
            Value::Queue(queue) => Link { queue: Some(queue), ..link },
        };
        let links: Vec<Link> = self.sweep.as_ref().map_or(vec![link], |sweep| sweep.values.iter().map(with).collect());
        match links.iter().find(|link| link.bandwidth.is_none()) {
            Some(Link { queue: Some(_), .. }) => Err(NetworkError::NoBottleneck("a queue")),
            Some(Link { has_competitor: true, .. }) => Err(NetworkError::NoBottleneck("--competing-flow")),
            _ => Ok(links),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(args: &PathArgs) -> Vec<String> {
        args.links().expect("the options fit").iter().map(Link::to_string).collect()
    }

    #[test]
    fn options_and_sweeps_change_single_properties_of_a_preset() {
        let lossy = PathArgs { path: Some(Preset::Lossy), link_delay: "30ms".parse().ok(), ..PathArgs::default() };
        let lossless = "MTU 1500, 30 ms each way, 100 Mbit/s with a queue of 60 ms";
        assert_eq!(described(&lossy), [format!("{lossless}, 0.1 % of packets lost")]);
        let swept = PathArgs { sweep: "loss=0,2%".parse().ok(), ..lossy };
        assert_eq!(described(&swept), [lossless.to_owned(), format!("{lossless}, 2 % of packets lost")]);
    }

    #[test]
    fn options_without_an_effect_are_refused() {
        assert!(PathArgs { competing_flow: true, ..PathArgs::default() }.links().is_err());
        assert!(PathArgs { sweep: "queue=1ms,2ms".parse().ok(), ..PathArgs::default() }.links().is_err());
        for (text, why) in [
            ("loss", "with 2 to 12 values"),
            ("loss=1%", "with 2 to 12 values"),
            ("jitter=1ms,2ms", "delay, loss, bandwidth or queue"),
            ("delay=1s,1000ms", "1000ms is given twice"),
            ("bandwidth=0,1Gbit", "\"0\" is not a rate"),
        ] {
            assert!(text.parse::<Sweep>().is_err_and(|said| said.contains(why)), "{text}");
        }
    }
}
