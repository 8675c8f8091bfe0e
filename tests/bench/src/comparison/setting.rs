//! The conditions that stand beside the first table, because its figures cannot be judged without them.

use super::{Fact, Report};
use crate::machine::window::OTHERS;
use crate::stats::median;

/// A fact of a storage engine. It takes the place of the run's durability.
pub const SURVIVES: &str = "records survive";
/// Processor seconds per second of other processes from which a machine is busy. The kernel's work for disks and the network
/// takes less.
const BUSY_FROM: f64 = 0.3;

pub struct Setting {
    pub facts: Vec<Fact>,
    /// Says that the machine was busy.
    pub warning: Option<String>,
}

pub fn of(report: &Report) -> Setting {
    let shown = ["processors", "link", "congestion control", "data in", "durability", "store", "prices"];
    let all = || report.machine.iter().chain(&report.conditions);
    let mut facts: Vec<Fact> = shown.iter().filter_map(|name| all().find(|fact| fact.name == *name).cloned()).collect();
    let of_engines: Vec<String> = (report.cases.iter().take(1).flat_map(|case| &case.candidates))
        .filter_map(|engine| Some((&engine.name, engine.facts.iter().find(|fact| fact.name == SURVIVES)?)))
        .map(|(name, fact)| format!("{name}: {}", fact.value))
        .collect();
    if !of_engines.is_empty() {
        facts.retain(|fact| fact.name != "durability");
        facts.push(Fact::new(SURVIVES, of_engines.join("; ")));
    }
    let figures = report.cases.iter().flat_map(|case| &case.candidates).flat_map(|candidate| &candidate.figures);
    let of_others =
        figures.filter(|figure| figure.name == OTHERS.name).flat_map(|figure| figure.values.iter().flatten());
    let others = median(&of_others.copied().collect::<Vec<f64>>());
    let warning = (others >= BUSY_FROM).then(|| {
        format!("The machine was busy: other processes used {others:.1} processors. Repeat the run on an idle machine.")
    });
    if others < BUSY_FROM {
        facts.push(Fact::new("other processes", format!("used {others:.2} processors")));
    }
    Setting { facts, warning }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::comparison::html::{page, tests::report};
    use crate::comparison::table::text;

    #[test]
    fn a_busy_machine_and_the_durability_stand_before_the_first_table() {
        let mut report = report();
        let mut others = report.cases[0].candidates[0].figures[0].clone();
        (others.name, others.values) = (OTHERS.name.into(), vec![Some(0.02), Some(1.5), Some(1.6)]);
        report.cases[0].candidates[0].figures.push(others);
        for output in [text(&report), page(&report, None)] {
            let position_of = |part: &str| output.find(part).unwrap_or_else(|| panic!("no {part} in {output}"));
            let table = position_of("higher is better");
            assert!(position_of("other processes used 1.5 processors") < table && position_of("durability") < table);
        }
        report.cases[0].candidates[0].figures.last_mut().expect("it was added").values.truncate(1);
        let Setting { facts, warning } = of(&report);
        assert_eq!((facts.last(), warning), (Some(&Fact::new("other processes", "used 0.02 processors")), None));
    }
}
