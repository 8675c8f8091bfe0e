//! The rule about the leftovers of a long replacement. An engine may remove them in the background, while the log is in
//! use.

use crate::actor::Actor;
use crate::examine;
use crate::history::History;
use crate::judge::{Judge, situation};
use crate::process::{closed, temp_dir};
use crate::snapshot::{Expected, FIRST_LOG};
use crate::step::{Shape, Step};
use chronik_base::ids::Offset;
use chronik_conformance::wal::expect::ok;
use chronik_conformance::wal::{Log, copy_tree_in_use};
use futures::executor::block_on;

/// The replaced run has so many records, and the replacement has a run for each.
const RECORDS: i64 = 1500;
/// This many engines start on the leftovers. The scheduler decides how much of them is left at the first append.
const STARTS: u64 = 8;

pub(crate) fn replacement(judge: &Judge) {
    let scratch = temp_dir();
    let mut actor = Actor::start(&judge.subject, scratch.path());
    let mut history = History::after(Expected::default(), 1);
    let replaced = Shape { base: 0, records: RECORDS, epoch: 0, time: 0, bytes: 100 };
    history.append(replaced);
    history.add([Step::Roll]);
    history.appends(1);
    history.add([Step::Roll, Step::Sync]);
    history.steps.iter().for_each(|step| actor.must(step));

    let log = block_on(Log::open(&actor.engine, FIRST_LOG));
    let Some(segmented) = log.segmented() else { return };
    let mut unfinished = ok(segmented.replace(Offset(0)..Offset(RECORDS)), "replace_begin");
    for base in 0..RECORDS {
        ok(unfinished.append(Shape { base, records: 1, ..replaced }.run()), "replace_append");
    }
    situation("The engine was started on a copy of the files before replace_commit, as a kill leaves them.");
    for start in 0..STARTS {
        let copy = temp_dir();
        copy_tree_in_use(scratch.path(), copy.path())
            .unwrap_or_else(|error| panic!("the files cannot be copied: {error}"));
        let mut later = History::after(history.expected.clone(), start);
        later.add([Step::Roll]);
        later.appends(2);
        later.add([Step::Replace(0, RECORDS, vec![Shape { bytes: 30, ..replaced }]), Step::Reopen]);
        let mut restarted = Actor::start(&judge.subject, copy.path());
        later.steps.iter().for_each(|step| restarted.must(step));
        examine::store(&restarted.engine, &later.expected);
        closed(&restarted.engine);
    }
    situation("");
    drop(unfinished);
    examine::store(&actor.engine, &history.expected);
    closed(&actor.engine);
}
