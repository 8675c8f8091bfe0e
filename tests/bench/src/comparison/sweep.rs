//! A sweep: figures for several values of one property, drawn as a curve for each candidate.

use super::chart::{colour, legend, time};
use super::decision::Column;
use super::html::escaped;
use super::{Report, Summary};
use crate::report::readable;
use serde::{Deserialize, Serialize};
use std::fmt::Write;

const WIDTH: f64 = 440.0;
const HEIGHT: f64 = 240.0;
/// Space for the numbers of the axes.
const LEFT: f64 = 52.0;
const BOTTOM: f64 = 44.0;
const TOP: f64 = 10.0;
/// The vertical axis has at most this many steps.
const STEPS_MAX: f64 = 5.0;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Sweep {
    pub property: String,
    pub values: Vec<String>,
    pub curves: Vec<Curve>,
    /// The figures are microseconds, and their axis is logarithmic.
    #[serde(default)]
    pub is_of_latencies: bool,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Curve {
    pub title: String,
    /// One for each value.
    pub points: Vec<Column>,
}

/// The smallest step of 1, 2 or 5 times a power of ten with which the axis reaches `highest`.
fn step(highest: f64) -> f64 {
    let power = 10f64.powf((highest / STEPS_MAX).log10().floor());
    [1.0, 2.0, 5.0].into_iter().map(|it| it * power).find(|step| step * STEPS_MAX >= highest).unwrap_or(10.0 * power)
}

/// The values and labels of the lines of a linear axis.
fn even_lines(highest: f64) -> Vec<(f64, String)> {
    let step = step(highest);
    let values = (0..=(highest / step).ceil() as u32).map(|number| f64::from(number) * step);
    values.map(|value| (value, if step < 1.0 { readable(value) } else { format!("{value:.0}") })).collect()
}

/// The same for a logarithmic axis of microseconds. It has at least two lines.
fn latency_lines(lowest: f64, highest: f64) -> Vec<(f64, String)> {
    let low = lowest.max(1.0).log10().floor() as i32;
    let high = (highest.log10().ceil() as i32).max(low + 1);
    (low..=high).map(|power| 10f64.powi(power)).map(|micros| (micros, time(micros))).collect()
}

/// The values are evenly spaced. A line ends where a figure is missing. Empty if nothing was measured.
pub fn chart(report: &Report, sweep: &Sweep, curve: &Curve) -> String {
    let of = |name: &String| curve.points.iter().map(|point| point.of(report, name)?.2).collect();
    let lines: Vec<Vec<Option<&Summary>>> = report.candidates.iter().map(of).collect();
    let all = || lines.iter().flatten().flatten();
    let highest = all().map(|figure| figure.highest()).fold(0.0, f64::max);
    let Some(first) = all().next().filter(|_| highest > 0.0) else { return String::new() };
    let (grid, title) = if sweep.is_of_latencies {
        let lowest = all().map(|figure| figure.interval.map_or(figure.median, |it| it.low)).fold(highest, f64::min);
        (latency_lines(lowest, highest), escaped(&curve.title))
    } else {
        (even_lines(highest), escaped(&format!("{}, {}", curve.title, first.unit)))
    };
    let [(bottom, _), .., (top, _)] = grid[..] else { return String::new() };
    let scaled = |value: f64| if sweep.is_of_latencies { (value / bottom).max(1.0).log10() } else { value };
    let x = |at: usize| LEFT + (WIDTH - LEFT) * (at as f64 + 0.5) / sweep.values.len() as f64;
    let y = |value: f64| TOP + (HEIGHT - TOP - BOTTOM) * (1.0 - scaled(value) / scaled(top));
    let mut out = format!(
        "<figure><figcaption>{title}</figcaption><svg viewBox=\"0 0 {WIDTH} {HEIGHT}\" role=\"img\" aria-label=\"{title}\">"
    );
    for (value, label) in &grid {
        let at = y(*value);
        let _ = write!(out, "<path class=\"grid\" d=\"M{LEFT} {at:.1}H{WIDTH}\"></path>");
        let _ = write!(out, "<text x=\"{}\" y=\"{:.1}\" class=\"name\">{label}</text>", LEFT - 6.0, at + 4.0);
    }
    let mut below = |x: f64, y: f64, text: &str| {
        let _ = write!(out, "<text x=\"{x:.1}\" y=\"{y}\" class=\"below\">{}</text>", escaped(text));
    };
    sweep.values.iter().enumerate().for_each(|(at, value)| below(x(at), HEIGHT - BOTTOM + 18.0, value));
    below((LEFT + WIDTH) / 2.0, HEIGHT - 6.0, &sweep.property);
    for (number, (name, line)) in report.candidates.iter().zip(&lines).enumerate() {
        let (class, mut path, mut pen) = (colour(number), String::new(), 'M');
        let _ = write!(out, "<g class=\"series\">");
        for (at, figure) in line.iter().enumerate() {
            let Some(figure) = figure else {
                pen = 'M';
                continue;
            };
            let (x, middle) = (x(at), y(figure.median));
            let _ = write!(path, "{}{x:.1} {middle:.1}", std::mem::replace(&mut pen, 'L'));
            if let Some(interval) = figure.interval {
                let (low, high) = (y(interval.low), y(interval.high));
                let _ = write!(out, "<path class=\"line thin {class}\" d=\"M{x:.1} {low:.1}V{high:.1}\"></path>");
            }
            let _ = write!(
                out,
                "<circle class=\"line {class}\" cx=\"{x:.1}\" cy=\"{middle:.1}\" r=\"3\"><title>{}: {}</title></circle>",
                escaped(name),
                readable(figure.median)
            );
        }
        let _ = write!(out, "<path class=\"line {class}\" d=\"{path}\"></path></g>");
    }
    let names: Vec<(usize, &str)> = report.candidates.iter().map(String::as_str).enumerate().collect();
    out + "</svg>" + &legend(&names) + "</figure>"
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::comparison::html::tests::report;

    #[test]
    fn a_curve_follows_the_figures_and_has_a_gap_for_a_missing_one() {
        let mut report = report();
        for (name, median) in [("high", 100.0), ("low", 50.0)] {
            let mut case = report.cases[0].clone();
            case.name = name.into();
            for figure in case.candidates.iter_mut().flat_map(|candidate| &mut candidate.figures) {
                (figure.median, figure.interval) = (median, None);
            }
            report.cases.push(case);
        }
        let cases = ["high", "low", "absent", "low"];
        let point = |case: &str| Column { title: String::new(), case: case.into(), figure: "throughput".into() };
        let curve = Curve { title: "throughput".into(), points: cases.map(point).into() };
        let sweep = Sweep {
            property: "loss".into(),
            values: cases.map(String::from).into(),
            curves: Vec::new(),
            is_of_latencies: false,
        };
        let svg = chart(&report, &sweep, &curve);
        assert!(svg.contains("class=\"line c1\" d=\"M100.5 10.0L197.5 103.0M391.5 103.0\""), "{svg}");
        let svg = chart(&report, &Sweep { is_of_latencies: true, ..sweep }, &curve);
        assert!(svg.contains("M100.5 10.0L197.5 66.0") && svg.contains(">10 µs<"), "{svg}");
        assert_eq!([0.9, 12.0, 100.0, 260.0].map(step), [0.2, 5.0, 20.0, 100.0]);
    }
}
