//! The total time of all processors: busy, idle, or taken away by a hypervisor.

use super::read;

/// The unit of /proc/stat, independent of the kernel's tick.
const TICKS_PER_SECOND: f64 = 100.0;

/// Seconds of all processors together since the machine was started.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Processors {
    pub busy_seconds: f64,
    pub idle_seconds: f64,
    /// Time that a hypervisor gave to other machines.
    pub stolen_seconds: f64,
}

impl Processors {
    pub fn now() -> Self {
        Self::of(&read("/proc/stat"))
    }

    fn of(stat: &str) -> Self {
        let line = stat.lines().find_map(|line| line.strip_prefix("cpu ")).unwrap_or_default();
        let ticks: Vec<f64> = line.split_whitespace().map(|ticks| ticks.parse().unwrap_or(0.0)).collect();
        let at = |index: usize| ticks.get(index).copied().unwrap_or(0.0) / TICKS_PER_SECOND;
        // user nice system idle iowait irq softirq steal; the times of guests are included in user and nice.
        Self { busy_seconds: at(0) + at(1) + at(2) + at(5) + at(6), idle_seconds: at(3) + at(4), stolen_seconds: at(7) }
    }

    pub fn since(&self, before: &Self) -> Self {
        Self {
            busy_seconds: (self.busy_seconds - before.busy_seconds).max(0.0),
            idle_seconds: (self.idle_seconds - before.idle_seconds).max(0.0),
            stolen_seconds: (self.stolen_seconds - before.stolen_seconds).max(0.0),
        }
    }

    /// The part of the processor time that was taken away.
    pub fn stolen_share(&self) -> f64 {
        let all = self.busy_seconds + self.idle_seconds + self.stolen_seconds;
        if all > 0.0 { self.stolen_seconds / all } else { 0.0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernels_format_is_parsed() {
        let before = Processors::of("cpu  100 200 300 4000 50 6 7 80 0 0\ncpu0 1 1 1 1 1 1 1 1 0 0\n");
        assert_eq!(before, Processors { busy_seconds: 6.13, idle_seconds: 40.5, stolen_seconds: 0.8 });
        let after = Processors::of("cpu  200 200 300 4000 50 6 7 180 0 0\n");
        assert_eq!(after.since(&before).stolen_share(), 0.5);
        assert_eq!(Processors::of("nothing of the kind").stolen_share(), 0.0);
    }
}
