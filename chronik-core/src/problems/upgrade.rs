//! An upgrade that is not finalized.

use super::{Facts, Kind, Problem};
use crate::metadata::controller::{Unfinalized, unfinalized};
use crate::words::nodes;
use std::collections::BTreeSet;
use std::time::Duration;

const DAY_SECONDS: u64 = 86_400;
/// An upgrade that has not been finalized for longer is reported. Until then, it may be on trial.
pub const UNFINALIZED_MAX: Duration = Duration::from_secs(7 * DAY_SECONDS);

/// The state of an upgrade in sentences, and the next step. `age` is how long `left` has not been finalized.
pub fn upgrade_summary(left: &[Unfinalized], age: Duration) -> (String, Option<String>) {
    if left.is_empty() {
        return ("All features of this release are finalized.".into(), None);
    }
    let age = match age.as_secs() / DAY_SECONDS {
        0 => "less than a day".into(),
        1 => "a day".into(),
        days => format!("{days} days"),
    };
    let names: Vec<&str> = left.iter().map(|it| it.feature.name).collect();
    let what = format!("The upgrade began {age} ago and is not finalized: {}.", names.join(", "));
    let lacking: BTreeSet<_> = left.iter().flat_map(|it| &it.lacking).copied().collect();
    let finalize = Kind::NotFinalized.remedy();
    let todo = match lacking.is_empty() {
        true => finalize.to_owned(),
        false => format!("Install this release on {}. {finalize}", nodes(&lacking)),
    };
    (what, Some(todo))
}

pub(super) fn find(facts: &Facts<'_>, found: &mut Vec<Problem>) {
    if facts.unfinalized_for > UNFINALIZED_MAX
        && let (what, Some(todo)) = upgrade_summary(&unfinalized(facts.image), facts.unfinalized_for)
    {
        found.push(Problem::new(Kind::NotFinalized, false, what, todo).with_command("chronik cluster upgrade"));
    }
}
