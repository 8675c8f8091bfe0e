//! The figures of a step.

use super::backlog::CaughtUp;
use super::clients::Traffic;
use super::load::Batches;
use super::model::Limits;
use super::records::{PRODUCERS, VALUE_BYTES};
use crate::ack_stages::Stages;
use crate::machine::disk::Written;
use crate::machine::window::{Spent, Used};
use crate::runner::{Figure, Observation, lag};
use crate::transports::costs::{self, Costs};

pub const HIGHEST: Figure = Figure::higher("highest rate", "records/s");
const RATE: Figure = Figure::neither("acknowledgements", "1/s");
pub const THROUGHPUT: Figure = Figure::higher("throughput", "MB/s");
const COMPRESSED: Figure = Figure::neither("throughput after compression", "MB/s");
const CPU_FOR_VALUES: Figure = Figure::lower("CPU for values, all brokers", "s/GB");
pub const CATCH_UP: Figure = Figure::higher("catch-up", "MB/s");
const FROM_DISK: Figure = Figure::neither("read from the disk", "% of the backlog");
const SPAN: Figure = Figure::neither("span", "s");
const PACKETS: Figure = Figure::lower("packets", "1/record");
pub const CPU: Figure = Figure::lower("CPU, all brokers", "µs/record");
const COMPILERS: Figure = Figure::neither("JVM compilers", "% of CPU");
const SWITCHES: Figure = Figure::lower("context switches, all brokers", "1/record");
const MEMORY: Figure = Figure::lower("memory, all brokers", "MB");
const WRITES: Figure = Figure::lower("device writes", "1/record");
pub const ALL_WRITES: Figure = Figure::lower("device writes with a final sync", "1/record");
const ALL_BYTES: Figure = Figure::lower("device bytes with a final sync", "KiB/record");
const CHECKED: Figure = Figure::neither("checked", "records");
const LAG: Figure = Figure::neither("generator late, p99", "µs");
const CLIENT: Figure = Figure::neither("client busy", "CPU s/s");
pub const ACKNOWLEDGED: &str = "acknowledged";
pub const CONSUMED: &str = "consumed";

/// Late producers do not matter if they cause at most this part of the p99. Near the highest rate all threads are late.
const LATE_SHARE_MAX: f64 = 0.1;
/// JVMs are not warm while compilers use more than this part of their processor time. That time can be steady
/// nevertheless: compilers use all idle processors.
const COMPILER_SHARE_MAX: f64 = 0.1;

/// The result of a step.
#[derive(Default)]
pub struct Measured {
    /// The planned records per second; 0 in a closed loop.
    pub rate: u32,
    pub traffic: Traffic,
    /// `None` if the processes were not read at the beginning and at the end of the span.
    pub used: Option<Used>,
    pub resident_bytes: Option<u64>,
    /// In the measured span.
    pub written: Option<Written>,
    pub packets: Option<u64>,
    pub costs: Option<Costs>,
    pub limits: Option<Limits>,
    pub caught_up: Option<CaughtUp>,
    /// From the first record of the warm-up to the end of a sync after the step.
    pub written_in_all: Option<Written>,
    pub stages: Stages,
    /// Why the cluster has not carried the rate, if so.
    pub not_carried: Option<String>,
}

impl Measured {
    pub fn missing(rate: u32, why: String) -> Self {
        Self { rate, not_carried: Some(why), ..Self::default() }
    }

    pub fn is_compiling(&self) -> bool {
        self.compiler_share() > Some(COMPILER_SHARE_MAX)
    }

    pub fn is_within(&self, p99_ms: u32) -> bool {
        let p99 = self.traffic.acknowledged.micros(0.99).max(self.traffic.consumed.micros(0.99));
        self.not_carried.is_none() && p99 <= f64::from(p99_ms) * 1e3
    }

    /// Divides an amount of the measured span. `None` if no unit was acknowledged in it.
    fn per_unit(&self, amount: Option<f64>) -> Option<f64> {
        Some(amount? / self.used.as_ref()?.seconds / self.traffic.per_second).filter(|each| each.is_finite())
    }

    /// The load continues while the processes are read, so their amounts belong to a longer time than the span.
    fn spent_per_unit(&self, amount: impl Fn(Spent) -> f64) -> Option<f64> {
        let used = self.used.as_ref()?;
        self.per_unit(Some(amount(used.together()?) * used.seconds / used.seconds_between_readings))
    }

    fn cpu_micros_per_unit(&self) -> Option<f64> {
        self.spent_per_unit(|spent| spent.cpu_seconds * 1e6)
    }

    fn compiler_share(&self) -> Option<f64> {
        let spent = self.used.as_ref()?.together()?;
        (spent.cpu_seconds > 0.0).then(|| spent.compiler_seconds / spent.cpu_seconds)
    }

    /// The value that must become steady in a warm-up, or why the cluster is not warm.
    pub fn warm_value(&self, has_visible_processes: bool) -> Result<f64, String> {
        if let Some(why) = &self.not_carried {
            return Err(why.clone());
        }
        match self.compiler_share() {
            _ if !has_visible_processes => Ok(self.traffic.acknowledged.micros(0.5)),
            Some(share) if self.is_compiling() => {
                Err(format!("JVM compilers use {:.0} % of the processor time", share * 100.0))
            }
            _ => self.cpu_micros_per_unit().ok_or_else(|| "the processor time was not read".to_owned()),
        }
    }

    pub fn at_fixed_rate(&self) -> Observation {
        match &self.not_carried {
            Some(why) => Observation::missing(why),
            None => self.observed(RATE, self.traffic.per_second, 1),
        }
    }

    /// A short step may stay within the latency while its queues grow. So only what was acknowledged in the span counts.
    pub fn at_highest_rate(&self) -> Observation {
        self.observed(HIGHEST, self.traffic.per_second.min(self.rate.into()), 1)
    }

    /// Records count only if they are acknowledged and read, so a cluster gains nothing by neglecting its consumers.
    pub fn with_batches(&self, batches: Batches) -> Observation {
        if let Some(why) = &self.not_carried {
            return Observation::missing(why);
        }
        let per_second = self.traffic.per_second.min(self.traffic.consumed_per_second);
        let value_bytes = (batches.records * VALUE_BYTES) as f64;
        let megabytes = per_second * value_bytes / 1e6;
        let mut shown = self.observed(THROUGHPUT, megabytes, batches.records);
        if let Some(limits) = &self.limits {
            shown = limits.add_to(shown);
        }
        for (figure, _) in &mut shown.figures {
            figure.unit = unit_for_batches(figure.unit);
        }
        // A closed loop has no planned times.
        shown.figures.retain(|(figure, _)| *figure != LAG);
        shown
            .figure_if_known(COMPRESSED, self.traffic.compressed_share.map(|share| share * megabytes))
            .figure_if_known(CPU_FOR_VALUES, self.cpu_micros_per_unit().map(|micros| micros * 1e3 / value_bytes))
            .figure_if_known(SPAN, self.used.as_ref().map(|it| it.seconds))
            .figure_if_known(CATCH_UP, self.caught_up.map(|it| it.bytes_per_second / 1e6))
            .figure_if_known(FROM_DISK, self.caught_up.and_then(|it| Some(it.share_from_disk? * 100.0)))
    }

    fn observed(&self, rate: Figure, per_second: f64, unit_records: usize) -> Observation {
        let Traffic { acknowledged, consumed, late, .. } = &self.traffic;
        let units = self.traffic.units as f64;
        let shown = Observation::default()
            .figure(rate, per_second)
            .figure_if_known(CPU, self.cpu_micros_per_unit())
            .figure_if_known(COMPILERS, self.compiler_share().map(|share| share * 100.0))
            .figure_if_known(SWITCHES, self.spent_per_unit(|it| it.context_switches as f64))
            .figure_if_known(PACKETS, self.per_unit(self.packets.map(|it| it as f64)))
            .figure_if_known(MEMORY, self.resident_bytes.map(|bytes| bytes as f64 / 1e6))
            .figure_if_known(WRITES, self.per_unit(self.written.map(|it| it.writes as f64)))
            .figure_if_known(ALL_WRITES, self.written_in_all.map(|it| it.writes as f64 / units))
            .figure_if_known(ALL_BYTES, self.written_in_all.map(|it| it.bytes as f64 / 1024.0 / units))
            .figure(CHECKED, units)
            .figure(LAG, late.micros(0.99));
        let unit_bytes = (unit_records * VALUE_BYTES) as f64 * self.traffic.compressed_share.unwrap_or(1.0);
        let shown = costs::add_to(shown, self.costs, self.traffic.per_second * unit_bytes);
        let shown = match &self.used {
            Some(used) => used.busy(shown.figure(CLIENT, used.own_busy)),
            None => {
                let remedy = if self.caught_up.is_some() { "a larger --topic-mib" } else { "more --seconds" };
                Observation { missing: Some(format!("the costs were read too late: give {remedy}")), ..shown }
            }
        };
        let matters = self.rate > 0 && late.micros(0.99) > LATE_SHARE_MAX * acknowledged.micros(0.99);
        Observation {
            invalid: if matters { lag::judge(late, f64::from(self.rate) / PRODUCERS as f64) } else { None },
            latencies: vec![(ACKNOWLEDGED, acknowledged.clone()), (CONSUMED, consumed.clone())],
            stages: self.stages.clone(),
            ..shown
        }
    }
}

fn unit_for_batches(unit: &'static str) -> &'static str {
    match unit {
        "µs/record" => "µs/batch",
        "1/record" => "1/batch",
        "KiB/record" => "KiB/batch",
        "records" => "batches",
        other => other,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// 100 records a second. The nodes have used 2.5 s of processor time between two readings, which were 2.5 s apart.
    fn step(compiler_seconds: f64) -> Measured {
        let spent = Spent { cpu_seconds: 2.5, compiler_seconds, context_switches: 0, peak_bytes: 0 };
        let used = Used {
            seconds: 2.0,
            seconds_between_readings: 2.5,
            machine_busy: 1.0,
            others_busy: 0.0,
            own_busy: 0.0,
            processes: vec![Some(spent)],
        };
        let mut step = Measured { used: Some(used), ..Measured::default() };
        step.traffic.per_second = 100.0;
        step
    }

    #[test]
    fn slow_readings_do_not_raise_the_cost_of_a_record() {
        assert_eq!(step(0.0).cpu_micros_per_unit(), Some(10_000.0));
    }

    #[test]
    fn a_cluster_that_compiles_is_not_warm() {
        assert_eq!(step(0.2).warm_value(true), Ok(10_000.0));
        assert_eq!(step(1.0).warm_value(true), Err("JVM compilers use 40 % of the processor time".to_owned()));
    }
}
