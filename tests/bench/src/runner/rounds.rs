//! Runs the rounds: in each round every candidate has a turn at everything, in balanced order. Disturbed turns are
//! repeated.
//!
//! A *bout* is what one turn measures: one case, or several if a turn is expensive because it starts a cluster. A round
//! contains all bouts. If a hypervisor took away processor time in any turn of a bout, all turns of this bout and round
//! are repeated, since they are compared with each other. The number of repetitions is limited to the number of rounds;
//! after that disturbed turns count, and the report says so. If a turn fails after all candidates had one successful
//! turn, the turns of its bout and round are repeated too, a few times in a run, so that a long measurement is not
//! lost. The report lists these failures.

use super::progress::Progress;
use super::{Case, Observation, Outcome, stop};
use crate::machine::{Processors, quiet};
use crate::stats::Order;
use std::fmt::Display;

/// Maximum number of failed turns in a run.
const FAILED_TURNS_MAX: usize = 3;

/// One or several cases that are measured in one turn.
#[derive(Clone, Debug)]
pub struct CaseGroup {
    pub cases: Vec<Case>,
}

impl CaseGroup {
    pub fn of(name: impl Into<String>, about: impl Into<String>) -> Self {
        Self { cases: vec![Case { name: name.into(), about: about.into() }] }
    }
}

/// The plan of a run.
#[derive(Clone, Debug)]
pub struct Plan {
    pub candidates: Vec<String>,
    pub groups: Vec<CaseGroup>,
    pub rounds: usize,
    pub seed: u64,
    /// Maximum part of the processor time that a hypervisor may take away in a turn.
    pub stolen_share_max: f64,
}

/// The results of all rounds.
pub struct Outcomes {
    pub cases: Vec<Outcome>,
    /// Notes for the report about problems during the run.
    pub notes: Vec<String>,
}

/// The state of the machine between turns.
pub trait Environment {
    fn processors(&mut self) -> Processors;
    /// Waits until the disk is idle. Returns false if it is still busy after the time limit.
    fn wait_until_idle(&mut self) -> bool;
    /// Whether the user has requested the end of the run. Then a failed turn is not repeated.
    fn is_over(&self) -> bool {
        false
    }
}

/// This machine.
pub struct ThisMachine;

impl Environment for ThisMachine {
    fn processors(&mut self) -> Processors {
        Processors::now()
    }

    fn wait_until_idle(&mut self) -> bool {
        quiet::wait_until_written_back()
    }

    fn is_over(&self) -> bool {
        stop::is_asked()
    }
}

/// Runs all rounds. `turn` gets the numbers of a bout and a candidate, and returns an observation for each case of the
/// bout. `kept` gets the number of complete rounds and the results so far, so that they are available if a long run is
/// interrupted: after each round except the last, and after each bout of the first round.
pub fn run<E: Display>(
    plan: &Plan,
    around: &mut dyn Environment,
    progress: &mut Progress,
    mut turn: impl FnMut(usize, usize) -> Result<Vec<Observation>, E>,
    mut kept: impl FnMut(usize, Outcomes),
) -> Result<Outcomes, E> {
    let count = plan.candidates.len();
    let mut made = Made { groups: plan.groups.iter().map(|group| empty(group, count)).collect(), ..Made::default() };
    let mut orders: Vec<Order> =
        (0..plan.groups.len() as u64).map(|group| Order::new(count, plan.seed ^ group)).collect();
    for round in 0..plan.rounds {
        for (number, (group, order)) in plan.groups.iter().zip(&mut orders).enumerate() {
            let outcomes = &mut made.groups[number];
            let turns = loop {
                progress.group(round, group);
                let mut turns = Turns::none(count);
                let all = turns.make(plan, &order.next_round(), around, progress, |candidate| turn(number, candidate));
                made.unsettled += turns.unsettled;
                if let Err((candidate, why)) = all {
                    if round == 0 || made.failed.len() == FAILED_TURNS_MAX || around.is_over() {
                        return Err(why);
                    }
                    let why = format!("{} failed ({why})", plan.candidates[candidate]);
                    progress.again(&turns.had(), &why);
                    made.failed
                        .push(format!("In round {} {why}; the other results of that turn do not count.", round + 1));
                    continue;
                }
                let again = outcomes.first().map_or(0, |outcome| outcome.made_again);
                if !turns.stolen || again == plan.rounds {
                    break turns;
                }
                outcomes.iter_mut().for_each(|outcome| outcome.made_again += 1);
                progress.again(&turns.had(), "the hypervisor took away processor time");
            };
            made.disturbed += usize::from(turns.stolen);
            for (candidate, shown) in turns.shown.into_iter().enumerate() {
                let mut shown = shown.unwrap_or_default().into_iter();
                for outcome in outcomes.iter_mut() {
                    outcome.observed[candidate].push(shown.next().unwrap_or_default());
                }
            }
            if round == 0 && number + 1 < plan.groups.len() {
                kept(0, made.outcomes(plan));
            }
        }
        if round + 1 < plan.rounds {
            kept(round + 1, made.outcomes(plan));
        }
    }
    progress.end();
    Ok(made.outcomes(plan))
}

/// The results so far.
#[derive(Default)]
struct Made {
    groups: Vec<Vec<Outcome>>,
    /// The messages of failed turns.
    failed: Vec<String>,
    /// Number of bouts that count although processor time was taken away.
    disturbed: usize,
    unsettled: usize,
}

impl Made {
    fn outcomes(&self, plan: &Plan) -> Outcomes {
        let mut notes = self.failed.clone();
        if self.disturbed > 0 {
            notes.push(format!(
                "In {} rounds of a case the hypervisor took away more than {} % of the processor time, even after \
                 they had been made again {} times; they count.",
                self.disturbed,
                plan.stolen_share_max * 100.0,
                plan.rounds
            ));
        }
        if self.unsettled > 0 {
            notes.push(format!("Before {} turns the disk was still writing back data after 30 s.", self.unsettled));
        }
        Outcomes { cases: self.groups.iter().flatten().cloned().collect(), notes }
    }
}

/// The turns of a bout in one round.
struct Turns {
    /// By candidate; `None` for those that had no turn yet.
    shown: Vec<Option<Vec<Observation>>>,
    /// Whether the hypervisor took away too much processor time.
    stolen: bool,
    /// Number of turns that began while the disk was still busy.
    unsettled: usize,
}

impl Turns {
    fn none(candidates: usize) -> Self {
        Self { shown: vec![None; candidates], stolen: false, unsettled: 0 }
    }

    /// Runs all turns, or stops at one that fails and returns its candidate.
    fn make<E>(
        &mut self,
        plan: &Plan,
        order: &[usize],
        around: &mut dyn Environment,
        progress: &mut Progress,
        mut turn: impl FnMut(usize) -> Result<Vec<Observation>, E>,
    ) -> Result<(), (usize, E)> {
        for &candidate in order {
            self.unsettled += usize::from(!around.wait_until_idle());
            progress.turn(candidate);
            let before = around.processors();
            let shown = turn(candidate).map_err(|why| (candidate, why))?;
            self.stolen |= around.processors().since(&before).stolen_share() > plan.stolen_share_max;
            progress.shown(candidate, &shown);
            self.shown[candidate] = Some(shown);
        }
        Ok(())
    }

    /// The candidates that had a turn.
    fn had(&self) -> Vec<usize> {
        let had = |(candidate, shown): (usize, &Option<_>)| shown.is_some().then_some(candidate);
        self.shown.iter().enumerate().filter_map(had).collect()
    }
}

fn empty(group: &CaseGroup, candidates: usize) -> Vec<Outcome> {
    let of = |case: &Case| Outcome { case: case.clone(), observed: vec![Vec::new(); candidates], made_again: 0 };
    group.cases.iter().map(of).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runner::Figure;
    use std::convert::Infallible;

    const SPEED: Figure = Figure::higher("speed", "1/s");

    /// A machine that takes away processor time in these turns, counted from zero.
    struct Machine {
        looks: usize,
        steals_in: Vec<usize>,
        now: Processors,
    }

    impl Environment for Machine {
        fn processors(&mut self) -> Processors {
            // Called before and after each turn.
            let (turn, is_after) = (self.looks / 2, self.looks % 2 == 1);
            self.looks += 1;
            self.now.busy_seconds += 1.0;
            if is_after && self.steals_in.contains(&turn) {
                self.now.stolen_seconds += 0.1;
            }
            self.now
        }

        fn wait_until_idle(&mut self) -> bool {
            true
        }
    }

    fn plan(rounds: usize) -> Plan {
        Plan {
            candidates: vec!["a".into(), "b".into()],
            groups: vec![CaseGroup::of("one", ""), CaseGroup::of("two", "")],
            rounds,
            seed: 1,
            stolen_share_max: 0.02,
        }
    }

    fn made(rounds: usize, steals_in: Vec<usize>) -> (Outcomes, Vec<(usize, usize)>) {
        let mut turns = Vec::new();
        let mut machine = Machine { looks: 0, steals_in, now: Processors::default() };
        let mut quiet = Progress::silent();
        let turn = |group, candidate| {
            turns.push((group, candidate));
            Ok::<_, Infallible>(vec![Observation::default().figure(SPEED, turns.len() as f64)])
        };
        let Ok(outcomes) = run(&plan(rounds), &mut machine, &mut quiet, turn, |_, _| {});
        (outcomes, turns)
    }

    #[test]
    fn every_candidate_runs_every_case_in_each_round() {
        let (outcomes, turns) = made(3, vec![]);
        assert_eq!(turns.len(), 12);
        for round in turns.chunks(4) {
            let mut round = round.to_vec();
            assert!(round[..2].iter().all(|(group, _)| *group == 0) && round[2..].iter().all(|(group, _)| *group == 1));
            round.sort_unstable();
            assert_eq!(round, [(0, 0), (0, 1), (1, 0), (1, 1)]);
        }
        assert!(outcomes.cases.iter().all(|case| case.observed.iter().all(|rounds| rounds.len() == 3)));
        assert!(outcomes.notes.is_empty());
    }

    #[test]
    fn results_are_kept_after_each_round() {
        let mut kept = Vec::new();
        let mut machine = Machine { looks: 0, steals_in: Vec::new(), now: Processors::default() };
        let turn = |_, _| Ok::<_, Infallible>(vec![Observation::default()]);
        let keep = |rounds, so_far: Outcomes| {
            let counts = so_far.cases.iter().flat_map(|case| &case.observed).map(Vec::len);
            kept.push((rounds, counts.collect::<Vec<_>>()));
        };
        let Ok(_) = run(&plan(3), &mut machine, &mut Progress::silent(), turn, keep);
        assert_eq!(kept, [(0, vec![1, 1, 0, 0]), (1, vec![1; 4]), (2, vec![2; 4])]);
    }

    #[test]
    fn disturbed_turns_are_repeated_for_all_candidates() {
        // The second turn of the second bout in the first round.
        let (outcomes, turns) = made(2, vec![3]);
        assert_eq!(turns.len(), 10);
        assert_eq!((outcomes.cases[0].made_again, outcomes.cases[1].made_again), (0, 1));
        let seen: Vec<f64> = outcomes.cases[1]
            .observed
            .iter()
            .flatten()
            .flat_map(|shown| &shown.figures)
            .map(|figure| figure.1)
            .collect();
        assert_eq!(seen.len(), 4);
        assert!(!seen.contains(&3.0) && !seen.contains(&4.0), "{seen:?}");
    }

    #[test]
    fn repetitions_are_limited_and_reported() {
        let (outcomes, turns) = made(2, (0..100).collect());
        assert_eq!(outcomes.cases[0].made_again, 2);
        assert_eq!(turns.len(), 2 * 2 * (2 + 2));
        assert!(outcomes.notes[0].contains("4 rounds of a case"), "{:?}", outcomes.notes);
    }

    /// Two candidates in one case. The turns with these numbers fail, counted from zero.
    fn failing(rounds: usize, fail: &[usize]) -> Result<Outcomes, String> {
        let plan = Plan { groups: vec![CaseGroup::of("one", "")], ..plan(rounds) };
        let mut machine = Machine { looks: 0, steals_in: Vec::new(), now: Processors::default() };
        let mut turns = 0;
        let turn = |_, _| {
            turns += 1;
            match fail.contains(&(turns - 1)) {
                true => Err(format!("turn {turns} broke")),
                false => Ok(vec![Observation::default().figure(SPEED, turns as f64)]),
            }
        };
        run(&plan, &mut machine, &mut Progress::silent(), turn, |_, _| {})
    }

    #[test]
    fn a_failed_turn_is_reported_and_its_round_repeated() {
        let outcomes = failing(3, &[3]).expect("the comparison continues");
        let shown = |of: &Observation| of.figures.iter().map(|figure| figure.1).collect::<Vec<_>>();
        let seen: Vec<f64> = outcomes.cases[0].observed.iter().flatten().flat_map(shown).collect();
        assert_eq!(seen.len(), 6);
        assert!(!seen.contains(&3.0), "the other candidate's turn of the failed round must not count: {seen:?}");
        let [note] = &outcomes.notes[..] else { panic!("one note: {:?}", outcomes.notes) };
        assert!(note.starts_with("In round 2 ") && note.contains("turn 4 broke"), "{note}");
    }

    #[test]
    fn early_or_repeated_failures_end_the_run() {
        assert_eq!(failing(3, &[1]).err().as_deref(), Some("turn 2 broke"));
        let often: Vec<usize> = (2..100).collect();
        assert_eq!(failing(3, &often).err().as_deref(), Some("turn 6 broke"));
    }
}
