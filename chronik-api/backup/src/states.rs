//! The earlier states of a backup. A run keeps the state that it replaces, so that a run after a mistake destroys nothing.
//!
//! States share their files. An earlier state therefore needs space only for what the later ones lack.

use crate::BackupError;
use crate::manifest::{LogCopy, Manifest, Stored};
use crate::store::{Folder, Store};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The number of earlier states if no run has named one: a week of daily runs.
pub(crate) const KEEP_DEFAULT: usize = 7;

/// An earlier state.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Earlier {
    /// See [`Manifest::state`].
    pub state: u64,
    /// Its manifest.
    pub file: Stored,
    /// The topics that the next state lacks, or of which it lacks records.
    pub dropped: BTreeSet<String>,
    /// The last run has not found all its files, so it cannot be restored.
    pub lacks_files: bool,
}

/// Makes `next` the successor of `previous`, and writes the manifest of `previous` if that state is kept.
pub(super) fn succeed(store: &Store, previous: Option<Manifest>, next: &mut Manifest) -> Result<(), BackupError> {
    let Some(mut previous) = previous else {
        next.state = 1;
        return Ok(());
    };
    let mut earlier = std::mem::take(&mut previous.earlier);
    // A state whose manifest was deleted is gone.
    earlier.retain(|it| !store.lacks(Folder::States, &it.file));
    for it in &mut earlier {
        it.lacks_files = store.state(&it.file).is_ok_and(|manifest| !store.has_files(&manifest));
    }
    let content = |file: &Stored| (file.bytes, file.crc32c);
    let has_changed = previous.logs != next.logs || content(&previous.metadata) != content(&next.metadata);
    next.state = previous.state + u64::from(has_changed);
    let keep = next.keep.unwrap_or(KEEP_DEFAULT);
    if has_changed && keep > 0 {
        let file = store.add(next, Folder::States, &previous.encode())?;
        let (dropped, lacks_files) = (dropped(&previous, next), !store.has_files(&previous));
        earlier.push(Earlier { state: previous.state, file, dropped, lacks_files });
    }
    thin_out(&mut earlier, keep);
    next.earlier = earlier;
    Ok(())
}

fn dropped(previous: &Manifest, next: &Manifest) -> BTreeSet<String> {
    let later: BTreeMap<_, _> = next.logs.iter().map(|log| (log.id(), log)).collect();
    let is_kept = |log: &LogCopy| {
        later.get(&log.id()).is_some_and(|later| {
            log.parts.is_empty() || (later.start <= log.start && later.parts.starts_with(&log.parts))
        })
    };
    previous.logs.iter().filter(|log| !log.is_internal() && !is_kept(log)).map(|log| log.topic.clone()).collect()
}

/// Leaves `keep` states, among them the latest. Those whose records are all in the next state go first, and then the oldest.
fn thin_out(earlier: &mut Vec<Earlier>, keep: usize) {
    while earlier.len() > keep {
        let contained = earlier[..earlier.len() - 1].iter().position(|it| it.dropped.is_empty());
        earlier.remove(contained.unwrap_or(0));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_state_stays_and_then_those_with_dropped_records() {
        let left = |keep| {
            let state = |state| {
                let dropped = [2, 4].contains(&state).then(|| "t".to_owned()).into_iter().collect();
                Earlier { state, dropped, ..Earlier::default() }
            };
            let mut earlier = (1..=6).map(state).collect();
            thin_out(&mut earlier, keep);
            earlier.iter().map(|it| it.state).collect::<Vec<_>>()
        };
        assert_eq!([4, 3, 2, 1, 0].map(left), [vec![2, 4, 5, 6], vec![2, 4, 6], vec![4, 6], vec![6], vec![]]);
    }
}
