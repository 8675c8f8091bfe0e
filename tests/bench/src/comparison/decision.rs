//! The table at the beginning of a report: the few figures that decide between the candidates.

use super::{Candidate, Case, Report, Summary, Verdict};
use crate::report::readable;
use serde::{Deserialize, Serialize};

/// Which figures decide.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Decision {
    /// The first two are throughput and processor time.
    pub columns: Vec<Column>,
    /// Candidates that differ only in encryption: the one without it, and the one with it.
    pub encryption: Vec<(String, String)>,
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
}

pub struct Table {
    /// The title of each column, with its unit and the better direction.
    pub titles: Vec<(String, String)>,
    pub rows: Vec<(String, Vec<Cell>)>,
    /// Sentences below the table.
    pub remarks: Vec<String>,
}

impl Column {
    fn of<'a>(&self, report: &'a Report, candidate: &str) -> Option<(&'a Case, &'a Candidate, Option<&'a Summary>)> {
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
        (column.title.clone(), figure.map(|it| format!("{}, {}", it.unit, it.better.words())).unwrap_or_default())
    };
    let mut reasons: Vec<String> = Vec::new();
    let mut cell = |name: &str, column: &Column| match column.of(report, name) {
        Some((case, _, Some(figure))) => {
            let ratio = case.ratios.iter().find(|ratio| ratio.figure == column.figure && ratio.candidate == name);
            let verdict = ratio.map(|ratio| ratio.verdict).filter(|it| matches!(it, Verdict::Better | Verdict::Worse));
            let judged = verdict.map_or(String::new(), |verdict| format!(" ({})", verdict.words()));
            Cell { text: readable(figure.median) + &judged, verdict }
        }
        missing => {
            let why = missing.map_or("not measured", |(_, candidate, _)| candidate.why_missing());
            reasons.push(format!("{name}, {}: {why}.", column.title));
            Cell { text: format!("none [{}]", reasons.len()), verdict: None }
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
            format!("Medians. Better and worse refer to {}; the other differences may be chance.", report.reference)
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
    fn the_table_has_verdicts_reasons_and_the_cost_of_encryption() {
        let mut report = report();
        report.cases[0].candidates[1].figures.retain(|figure| figure.name != "round trip p99");
        let Table { titles, rows, remarks } = table(&report).expect("it has a decision");
        assert_eq!(titles[0], ("throughput".into(), "MB/s, higher is better".into()));
        let cells: Vec<&str> = rows[1].1.iter().map(|cell| cell.text.as_str()).collect();
        assert!(cells[0].ends_with("(worse)") && cells[2] == "none [1]", "{cells:?}");
        assert_eq!(remarks[0], "[1] b, round trip p99: the generator lagged.");
        assert_eq!(
            remarks[1],
            "Cost of encryption: with TLS, a has 0.50 times the throughput at 2.00 times the processor time."
        );
        report.rounds = 2;
        assert!(table(&report).expect("it has one").remarks[2].starts_with("Too few rounds (2)"));
    }
}
