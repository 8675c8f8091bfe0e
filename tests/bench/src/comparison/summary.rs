//! Computes medians, intervals, ratios and distributions from the results of all rounds.

use super::ack_stages;
use super::{Candidate, Case, Compared, Distribution, Fact, Summary, Verdict};
use crate::ack_stages::Stages;
use crate::runner::{Better, LinkFigures, Observation, Outcome};
use crate::stats::{Latencies, median, median_interval, paired};
use std::collections::BTreeSet;

/// The quantiles that are reported for each round and overall.
pub const QUANTILES: [(f64, &str); 4] = [(0.5, "p50"), (0.9, "p90"), (0.99, "p99"), (0.999, "p99.9")];

/// The quantiles of the distribution charts.
const DRAWN: [f64; 16] =
    [0.0, 0.1, 0.25, 0.5, 0.6, 0.7, 0.8, 0.9, 0.95, 0.97, 0.99, 0.995, 0.998, 0.999, 0.9995, 0.9999];

/// The results of a case for the report. `reference` is the number of the candidate that ratios refer to.
pub fn case(outcome: &Outcome, names: &[String], reference: usize, seed: u64) -> Case {
    let candidates: Vec<Candidate> =
        outcome.observed.iter().zip(names).map(|(rounds, name)| candidate(name, rounds)).collect();
    let ratios = ratios(&candidates, reference, seed);
    Case {
        name: outcome.case.name.clone(),
        about: outcome.case.about.clone(),
        rounds: outcome.observed.first().map_or(0, Vec::len),
        made_again: outcome.made_again,
        candidates,
        ratios,
    }
}

fn candidate(name: &str, rounds: &[Observation]) -> Candidate {
    let mut figures: Vec<Summary> = Vec::new();
    let mut add = |round: usize, name: String, unit: &str, better: Better, value: f64| {
        let index = figures.iter().position(|figure| figure.name == name).unwrap_or_else(|| {
            let values = vec![None; rounds.len()];
            let unit = unit.to_owned();
            figures.push(Summary { name, unit, better, median: 0.0, interval: None, values });
            figures.len() - 1
        });
        figures[index].values[round] = value.is_finite().then_some(value);
    };
    let mut stages = Stages::default();
    rounds.iter().for_each(|shown| stages.add(&shown.stages));
    let mut sums: Vec<(&'static str, Latencies)> = Vec::new();
    for (round, shown) in rounds.iter().enumerate() {
        for (figure, value) in &shown.figures {
            add(round, figure.name.to_owned(), figure.unit, figure.better, *value);
        }
        if shown.invalid.is_some() {
            continue;
        }
        for (name, latencies) in shown.latencies.iter().filter(|(_, latencies)| latencies.count() > 0) {
            for (quantile, called) in QUANTILES {
                add(round, format!("{name} {called}"), "µs", Better::Lower, latencies.micros(quantile));
            }
            add(round, format!("{name} max"), "µs", Better::Lower, latencies.max_micros());
            match sums.iter_mut().find(|(of, _)| of == name) {
                Some((_, sum)) => sum.add(latencies),
                None => sums.push((name, latencies.clone())),
            }
        }
    }
    for figure in &mut figures {
        let values: Vec<f64> = figure.values.iter().flatten().copied().collect();
        figure.median = median(&values);
        figure.interval = median_interval(&values);
    }
    // A figure without any value is omitted, since JSON has no representation for it.
    figures.retain(|figure| figure.median.is_finite());
    let facts: BTreeSet<(&str, &str)> =
        rounds.iter().flat_map(|shown| &shown.facts).map(|(name, value)| (*name, value.as_str())).collect();
    let invalid: Vec<&String> = rounds.iter().filter_map(|shown| shown.invalid.as_ref()).collect();
    Candidate {
        name: name.to_owned(),
        facts: facts.into_iter().map(|(name, value)| Fact::new(name, value)).collect(),
        invalid_rounds: invalid.len(),
        invalid_because: invalid.first().map(ToString::to_string),
        missing_because: rounds.iter().find_map(|shown| shown.missing.clone()),
        figures,
        stages: ack_stages::reported(&stages),
        links: links(rounds),
        latencies: sums.into_iter().map(|(name, sum)| distribution(name, &sum)).collect(),
    }
}

fn links(rounds: &[Observation]) -> Vec<LinkFigures> {
    let all = || rounds.iter().flat_map(|shown| &shown.links);
    let medians = |name: &String| {
        let of = |at: usize| {
            median(&all().filter(|link| link.name == *name).map(|link| link.values()[at]).collect::<Vec<_>>())
        };
        let [round_trip_ms, window_kib, lost_percent, retransmitted_percent] = std::array::from_fn(of);
        LinkFigures { name: name.clone(), round_trip_ms, window_kib, lost_percent, retransmitted_percent }
    };
    all().map(|link| &link.name).collect::<BTreeSet<_>>().into_iter().map(medians).collect()
}

fn distribution(name: &str, sum: &Latencies) -> Distribution {
    // Quantiles that need more values than there are would equal the maximum.
    let shown = DRAWN.into_iter().filter(|quantile| (1.0 - quantile) * sum.count() as f64 >= 1.0);
    let mut micros: Vec<(f64, f64)> = shown.map(|quantile| (quantile, sum.micros(quantile))).collect();
    micros.push((1.0, sum.max_micros()));
    Distribution { name: name.to_owned(), count: sum.count(), micros }
}

fn ratios(candidates: &[Candidate], reference: usize, seed: u64) -> Vec<Compared> {
    let Some(to) = candidates.get(reference) else { return Vec::new() };
    let others = candidates.iter().enumerate().filter(|(number, _)| *number != reference).map(|(_, other)| other);
    let of = |candidate: &Candidate| -> Vec<Compared> {
        let compared = |figure: &Summary| {
            let other = to.figures.iter().find(|other| other.name == figure.name)?;
            let both = figure.values.iter().zip(&other.values);
            let pairs: Vec<(f64, f64)> = both.filter_map(|(one, other)| Some(((*one)?, (*other)?))).collect();
            let ratio = paired(&pairs, seed)?;
            Some(Compared {
                figure: figure.name.clone(),
                candidate: candidate.name.clone(),
                ratio: ratio.ratio,
                interval: ratio.interval,
                pairs: ratio.pairs,
                verdict: Verdict::of(&ratio, figure.better),
            })
        };
        candidate.figures.iter().filter_map(compared).collect()
    };
    others.flat_map(of).collect()
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::runner::{self, Figure};
    use std::time::Duration;

    const SPEED: Figure = Figure::higher("throughput", "MB/s");
    const CPU: Figure = Figure::lower("CPU", "s/GB");

    fn shown(speed: f64, micros: u64) -> Observation {
        let mut latencies = Latencies::new();
        for number in 0..2_000 {
            latencies.record(Duration::from_micros(micros + number / 10));
        }
        let shown = Observation::default().figure(SPEED, speed).figure(CPU, 1000.0 / speed);
        let stages = ack_stages::tests::stages(100.0 / speed);
        Observation {
            latencies: vec![("round trip", latencies)],
            facts: vec![("sockets", "2".into())],
            stages,
            ..shown
        }
    }

    /// Two candidates over twelve rounds with drift. The second one has half the speed, and its generator lagged in the
    /// third round.
    pub(crate) fn outcome() -> Outcome {
        let drift = |round: u32| 100.0 * f64::from(round % 5 + 1) * (1.0 + 0.01 * f64::from(round));
        let fast = (0..12).map(|round| shown(drift(round) * 2.0, 40)).collect();
        let mut slow: Vec<Observation> = (0..12).map(|round| shown(drift(round), 80)).collect();
        slow[2].invalid = Some("the generator lagged".into());
        let case = runner::Case { name: "bulk".into(), about: "Frames of 64 KiB.".into() };
        Outcome { case, observed: vec![fast, slow], made_again: 1 }
    }

    #[test]
    fn a_ratio_is_detected_despite_drift() {
        let case = case(&outcome(), &["a".into(), "b".into()], 0, 1);
        let of = |figure: &str| case.ratios.iter().find(|ratio| ratio.figure == figure).expect("it is compared");
        let speed = of("throughput");
        assert!((speed.ratio - 0.5).abs() < 1e-9);
        assert_eq!((speed.candidate.as_str(), speed.pairs, speed.verdict), ("b", 12, Verdict::Worse));
        assert_eq!(of("CPU").verdict, Verdict::Worse, "twice the processor time is worse");
        assert_eq!(case.candidates[0].figures[0].values.len(), 12);
        assert_eq!(case.candidates[0].facts, [Fact::new("sockets", "2")]);
    }

    #[test]
    fn latencies_of_a_lagging_generator_do_not_count() {
        let case = case(&outcome(), &["a".into(), "b".into()], 0, 1);
        let slow = &case.candidates[1];
        assert_eq!((slow.invalid_rounds, slow.invalid_because.as_deref()), (1, Some("the generator lagged")));
        let figure = |name: &str| slow.figures.iter().find(|figure| figure.name == name).expect("it is there");
        assert_eq!(figure("round trip p50").values[2], None);
        assert!(figure("throughput").values.iter().all(Option::is_some));
        assert_eq!(slow.latencies[0].count, 11 * 2_000);
        let ratio = case.ratios.iter().find(|ratio| ratio.figure == "round trip p50").expect("it is compared");
        assert_eq!(ratio.pairs, 11, "the whole pair must be omitted");
    }

    #[test]
    fn a_distribution_has_only_quantiles_with_enough_values() {
        let mut few = Latencies::new();
        (0..100).for_each(|_| few.record(Duration::from_micros(5)));
        let short = distribution("x", &few);
        assert_eq!(short.micros.iter().rev().nth(1).map(|step| step.0), Some(0.99));
        assert_eq!(short.micros.last().map(|step| step.0), Some(1.0));
    }
}
