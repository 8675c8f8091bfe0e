//! The table at the beginning of a report: the few figures that decide between the candidates.

use super::sweep::Sweep;
use super::{Candidate, Case, Report, Summary, Verdict, chart};
use crate::report::readable;
use serde::{Deserialize, Serialize};

/// Which figures decide.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Decision {
    /// With `encryption`, the first two are throughput and processor time.
    pub columns: Vec<Column>,
    /// Candidates that differ only in encryption: the one without it, and the one with it.
    pub encryption: Vec<(String, String)>,
    /// A candidate whose bars are cut, because they would make all others too short.
    #[serde(default)]
    pub off_scale: Option<String>,
    #[serde(default)]
    pub sweep: Option<Sweep>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Column {
    pub title: String,
    pub case: String,
    pub figure: String,
}

/// A figure, or the reason why it is missing.
pub struct Cell {
    pub text: String,
    /// How it compares with the reference, if the rounds can tell.
    pub verdict: Option<Verdict>,
    /// The interval of the median, if there is one.
    pub interval: Option<String>,
    /// The length of its bar; 1 is the longest, and more is cut.
    pub share: f64,
}

pub struct Table {
    /// The title of each column, with its unit and the better direction.
    pub titles: Vec<(String, String)>,
    pub rows: Vec<(String, Vec<Cell>)>,
    /// Sentences below the table.
    pub remarks: Vec<String>,
}

impl Column {
    pub fn of<'a>(
        &self,
        report: &'a Report,
        candidate: &str,
    ) -> Option<(&'a Case, &'a Candidate, Option<&'a Summary>)> {
        let case = report.cases.iter().find(|case| case.name == self.case)?;
        let candidate = case.candidates.iter().find(|known| known.name == candidate)?;
        Some((case, candidate, candidate.figures.iter().find(|figure| figure.name == self.figure)))
    }
}

/// `None` for a report without a decision.
pub fn table(report: &Report) -> Option<Table> {
    let Decision { columns, .. } = &report.decision;
    columns.first()?;
    let title = |column: &Column| {
        let figure = report.candidates.iter().find_map(|name| column.of(report, name)?.2);
        (column.title.clone(), figure.map(|it| it.unit.clone() + &it.better.remark(", ", "")).unwrap_or_default())
    };
    let mut reasons: Vec<String> = Vec::new();
    let mut cell = |name: &str, column: &Column| match column.of(report, name) {
        Some((case, _, Some(figure))) => {
            let ratio = case.ratios.iter().find(|ratio| ratio.figure == column.figure && ratio.candidate == name);
            let verdict = ratio.map(|ratio| ratio.verdict).filter(|it| matches!(it, Verdict::Better | Verdict::Worse));
            let judged = verdict.map_or(String::new(), |verdict| format!(" ({})", verdict.words()));
            let interval = figure.interval.map(|it| format!("{} to {}", readable(it.low), readable(it.high)));
            let scale = chart::scale(case, &column.figure, report.decision.off_scale.as_deref(), |it| it.median);
            let share = if scale > 0.0 { figure.median / scale } else { 0.0 };
            let (counted, all) = (figure.values.iter().flatten().count(), figure.values.len());
            let partly = if counted < all { format!(" in {counted} of {all} rounds") } else { String::new() };
            Cell { text: readable(figure.median) + &partly + &judged, verdict, interval, share }
        }
        missing => {
            let why = missing.map_or("not measured", |(_, candidate, _)| candidate.why_missing());
            let reason = format!("{name}: {why}.");
            let number = reasons.iter().position(|earlier| *earlier == reason).unwrap_or_else(|| {
                reasons.push(reason);
                reasons.len() - 1
            });
            Cell { text: format!("none [{}]", number + 1), verdict: None, interval: None, share: 0.0 }
        }
    };
    let row = |name: &String| (name.clone(), columns.iter().map(|column| cell(name, column)).collect());
    let rows = report.candidates.iter().map(row).collect();
    let mut remarks: Vec<String> = (1..).zip(reasons).map(|(number, why)| format!("[{number}] {why}")).collect();
    remarks.extend(encryption(report));
    remarks.push(match report.rounds < crate::stats::PAIRS_MIN {
        true => format!(
            "Too few rounds ({}) to tell differences from chance: that takes {}.",
            report.rounds,
            crate::stats::PAIRS_MIN
        ),
        false => {
            format!(
                "Medians of {} rounds. Better and worse refer to {}; the other differences may be chance.",
                report.rounds, report.reference
            )
        }
    });
    Some(Table { titles: columns.iter().map(title).collect(), rows, remarks })
}

fn encryption(report: &Report) -> Option<String> {
    let [throughput, cpu] = report.decision.columns.first_chunk()?;
    let cost = |(plain, encrypted): &(String, String)| {
        let ratio =
            |column: &Column| Some(column.of(report, encrypted)?.2?.median / column.of(report, plain)?.2?.median);
        Some(format!(
            "{plain} has {:.2} times the throughput at {:.2} times the processor time",
            ratio(throughput)?,
            ratio(cpu)?
        ))
    };
    let costs: Vec<String> = report.decision.encryption.iter().filter_map(cost).collect();
    (!costs.is_empty()).then(|| format!("Cost of encryption: with TLS, {}.", costs.join("; ")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::comparison::html::tests::report;

    #[test]
    fn a_median_of_fewer_rounds_says_so() {
        let rows = table(&report()).expect("it has a decision").rows;
        let [whole, partial] = [0, 1].map(|candidate| &rows[candidate].1[2].text);
        assert!(!whole.contains("rounds") && partial.contains(" in 11 of 12 rounds"), "{whole}; {partial}");
    }

    #[test]
    fn the_table_has_verdicts_reasons_and_the_cost_of_encryption() {
        let mut report = report();
        report.cases[0].candidates[1].figures.retain(|figure| figure.name != "round trip p99");
        let Table { titles, rows, remarks } = table(&report).expect("it has a decision");
        assert_eq!(titles[0], ("throughput".into(), "MB/s, higher is better".into()));
        let cells: Vec<&str> = rows[1].1.iter().map(|cell| cell.text.as_str()).collect();
        assert!(cells[0].ends_with("(worse)") && cells[2] == "none [1]", "{cells:?}");
        assert_eq!(remarks[0], "[1] b: the generator lagged.");
        assert_eq!(
            remarks[1],
            "Cost of encryption: with TLS, a has 0.50 times the throughput at 2.00 times the processor time."
        );
        report.rounds = 2;
        assert!(table(&report).expect("it has one").remarks[2].starts_with("Too few rounds (2)"));
    }
}
