//! Random commands, failed writes, snapshots and crashes.

use super::*;
use crate::coordinator::simulation::replay;
use crate::rng::{Rng, Seed};
use std::collections::BTreeMap;

/// A snapshot has several parts, and is due after a few dozen commands.
const SNAPSHOTS: snapshot::Settings = snapshot::Settings { log_bytes_min: 2_000, part_bytes: 500 };
const SUBJECTS: [&str; 4] = ["a", "b", ":.c:a", ":.c:b"];

fn coordinator() -> Coordinator<u32> {
    Coordinator::new(SNAPSHOTS, Limits { versions_max: 4, ..Limits::default() })
}

fn any_command(registry: &Registry, rng: &mut Rng) -> Command {
    let subject = SUBJECTS[rng.index(SUBJECTS.len())];
    let scope = [subject, "", ":.c:"][rng.index(3)].to_owned();
    let (version, skipped) = (rng.between(1, 4) as i32, registry.skipped);
    let references = Vec::from_iter(rng.once_in(4).then_some((["a", ":.c:b"][rng.index(2)], version)));
    let (content, subject) = (content(subject, &rng.below(3).to_string(), &references), subject.to_owned());
    match rng.below(16) {
        0..5 => registry.registration(&subject, content),
        5..7 => {
            let (id, version) = (rng.between(1, 12) as i32, rng.once_in(2).then_some(version));
            Command::Import { subject, content, id, version, is_deleted: rng.once_in(3), skipped }
        }
        7..12 => Command::Delete { subject, version: rng.once_in(2).then_some(version), is_permanent: rng.once_in(2) },
        12 => Command::Configure { subject: scope, config: rng.once_in(2).then(|| level("NONE")) },
        13 => Command::ReserveIds { context: "c".into(), upto: version, skipped },
        _ => {
            let mode = [None, None, Some(Mode::ReadWrite), Some(Mode::Import), Some(Mode::ReadOnly)][rng.index(5)];
            Command::SetMode { subject: scope, mode, is_forced: true }
        }
    }
}

/// Returns the number of trims and of registered versions.
fn run(seed: u64) -> (usize, usize) {
    let (_seed, mut rng) = (Seed(seed), Rng::new(seed));
    let mut registry = Registry { sim: Simulation::of(coordinator()), next_key: 0, skipped: 0 };
    let mut meanings: BTreeMap<(Arc<str>, i32), Hash> = BTreeMap::new();
    let (mut trims, mut registered) = (0, 0);
    for _ in 0..600 {
        match rng.below(100) {
            0..40 => _ = registry.begin(any_command(&registry, &mut rng)),
            40..44 => _ = registry.begin_confirmation(),
            44..86 => _ = registry.sim.commit_one(),
            86..95 => {
                trims += registry.sim.trims.len();
                registry.sim.finish_trim(!rng.once_in(5));
            }
            95 => registry.sim.fail_writes(),
            96 => registry.sim.refuses = registry.sim.refuses.is_none().then(|| rng.fork()),
            97 => registry.skipped += 2,
            _ => {
                // A batch survives as a whole or not at all.
                let survivors = rng.index(registry.sim.log.appended.len() + 1);
                let log = &mut registry.sim.log;
                log.committed = log.appended.iter().take(survivors).next_back().map_or(log.committed, |it| it.2);
                log.records.truncate(log.committed);
                registry.sim.crash(&mut rng, coordinator());
            }
        }
        let replies = std::mem::take(&mut registry.sim.replies).into_values();
        registered += replies.filter(|reply| matches!(reply, Ok(Done::Registered(_)))).count();
        for (name, context) in &registry.state().contexts {
            for (id, content) in &context.schemas {
                assert_eq!(*meanings.entry((name.clone(), *id)).or_insert(content.digest), content.digest, "id {id}");
                assert!(*id <= registry.state().highest_id(name, registry.skipped));
                assert_eq!(content.is_erased(), registry.state().uses(name, *id).next().is_none(), "id {id}");
            }
        }
        if rng.once_in(8) {
            let (mut replayed, log) = (coordinator(), &registry.sim.log);
            replay(&mut replayed, &log.records[log.start..log.committed]);
            assert_eq!(replayed.state(), registry.state());
        }
    }
    (trims, registered)
}

#[test]
fn the_state_equals_the_committed_log_and_no_id_changes_its_content() {
    let (trims, registered) = (0..30).map(run).fold((0, 0), |sum, run| (sum.0 + run.0, sum.1 + run.1));
    assert!(trims > 30 && registered > 300, "{trims} trims, {registered} registrations");
}
