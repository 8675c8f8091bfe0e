//! The rule for `--from`: a new version continues with the data of an earlier one.

use crate::history::History;
use crate::judge::Judge;
use crate::killed::{run_and_kill, writer_of};
use crate::process::temp_dir;
use crate::rules::{Check, Needs, Rule};
use crate::snapshot::{Expected, Snapshot};
use crate::step::Step;
use crate::subject::Subject;

/// The option in [`crate::Again::arguments`] that names the file of the earlier version.
const OPTION: &str = "--from";

pub(crate) const RULE: Rule = Rule {
    name: "u01_earlier_version",
    says: "the logs and small values of the version in --from are read and continued, after it was killed or closed",
    needs: Needs::Process,
    check: Check::Own(check),
};

pub(crate) fn earlier_file(again: &crate::Again) -> Option<&std::ffi::OsString> {
    again.arguments.iter().skip_while(|argument| *argument != OPTION).nth(1)
}

fn check(judge: &Judge) {
    let Some(file) = earlier_file(&judge.again) else { panic!("{OPTION} is missing") };
    let (earlier, mut as_earlier) = (Subject { library: file.into(), ..judge.subject.clone() }, judge.again.clone());
    as_earlier.arguments.iter_mut().filter(|it| **it == judge.subject.library).for_each(|it| it.clone_from(file));
    for is_closed in [false, true] {
        let scratch = temp_dir();
        let mut history = History::after(Expected::default(), 1);
        let directory = scratch.path().join("data");
        for (number, writer) in [(2, &as_earlier), (3, &judge.again)] {
            run_and_kill(&mut writer.command(&writer_of(&directory)), &steps(&mut history, number));
            if is_closed
                && number == 2
                && let Err(why) = Snapshot::of(&earlier, &directory)
            {
                panic!("the earlier version cannot open its own data: {why}");
            }
            let found = Snapshot::of(&judge.subject, &directory)
                .unwrap_or_else(|why| panic!("the data cannot be opened: {why}"));
            if let Some(difference) = found.difference(&history.expected.snapshot()) {
                panic!("{difference}");
            }
        }
    }
}

/// Fills several segments, truncates both ends, and creates the log with this number.
fn steps(history: &mut History, number: u8) -> Vec<Step> {
    for round in 0..30 {
        let end = history.model().end;
        history.random_appends();
        history.add([match round {
            5 => Step::Create(number),
            10 => Step::Prefix(history.model().start + 3),
            15 => Step::Suffix(end),
            20 => Step::Put(number.to_string(), "value".into()),
            _ => Step::Sync,
        }]);
    }
    std::mem::take(&mut history.steps)
}
