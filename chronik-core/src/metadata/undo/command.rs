//! The commands that restore and erase. Their text is a verb, the topic's id, and options, separated by spaces.

use super::Hidden;
use crate::ids::{LeaderEpoch, Offset, ProducerId, TopicId};
use crate::time::Timestamp;
use std::fmt;
use std::str::FromStr;

/// How a deleted topic is restored.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Restore {
    /// A topic that has the name now is deleted.
    pub replaces: bool,
    /// Partitions may lose records, or stay without a leader.
    pub allows_loss: bool,
}

/// A change of the soft-deleted data of one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    Restore(TopicId, Restore),
    /// Undoes the lower retention of a topic.
    RestoreRecords(TopicId),
    /// Makes the deletion of a topic final.
    Erase(TopicId),
    /// Makes the lower retention of a topic final.
    EraseRecords(TopicId),
    /// From the leader of these partitions: the lower retention has removed these records.
    Hide(TopicId, Vec<(i32, Hidden)>),
    /// From a coordinator, for the deletion at this time: whether the transactions of these producers were committed.
    StoreOutcomes(TopicId, Timestamp, Vec<(ProducerId, bool)>),
}

impl Command {
    pub fn topic(&self) -> TopicId {
        match self {
            Self::Restore(id, _) | Self::RestoreRecords(id) | Self::Erase(id) | Self::EraseRecords(id) => *id,
            Self::Hide(id, _) | Self::StoreOutcomes(id, ..) => *id,
        }
    }
}

impl fmt::Display for Command {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Restore(id, how) => {
                let options = [(how.replaces, " replace"), (how.allows_loss, " allow-loss")];
                write!(f, "restore {id}")?;
                options.into_iter().filter(|(is_set, _)| *is_set).try_for_each(|(_, word)| f.write_str(word))
            }
            Self::RestoreRecords(id) => write!(f, "restore-records {id}"),
            Self::Erase(id) => write!(f, "erase {id}"),
            Self::EraseRecords(id) => write!(f, "erase-records {id}"),
            Self::Hide(id, partitions) => {
                write!(f, "hide {id}")?;
                partitions.iter().try_for_each(|(partition, it)| write!(f, " {partition}:{}:{}", it.epoch, it.below))
            }
            Self::StoreOutcomes(id, deleted, outcomes) => {
                write!(f, "store-outcomes {id} {}", deleted.0)?;
                outcomes.iter().try_for_each(|(producer, commits)| write!(f, " {}:{commits}", producer.0))
            }
        }
    }
}

/// The text is not a [`Command`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "chronik.undo is not a configuration. Use `chronik topic restore` or `chronik topic erase`, or set chronik.undo.ms."
)]
pub struct NotACommand;

impl FromStr for Command {
    type Err = NotACommand;

    fn from_str(text: &str) -> Result<Self, NotACommand> {
        let words: Vec<&str> = text.split(' ').collect();
        let [verb, id, options @ ..] = &words[..] else { return Err(NotACommand) };
        let id = id.parse().map_err(|_| NotACommand)?;
        match (*verb, options) {
            ("restore", [] | ["replace"] | ["allow-loss"] | ["replace", "allow-loss"]) => {
                let has = |word| options.contains(&word);
                Ok(Self::Restore(id, Restore { replaces: has("replace"), allows_loss: has("allow-loss") }))
            }
            ("restore-records", []) => Ok(Self::RestoreRecords(id)),
            ("erase", []) => Ok(Self::Erase(id)),
            ("erase-records", []) => Ok(Self::EraseRecords(id)),
            ("hide", _) => {
                let partitions = options.iter().map(|text| hidden(text)).collect::<Option<_>>();
                partitions.map(|partitions| Self::Hide(id, partitions)).ok_or(NotACommand)
            }
            ("store-outcomes", [deleted, outcomes @ ..]) => {
                let outcomes = outcomes.iter().map(|text| outcome(text)).collect::<Option<_>>();
                let (deleted, outcomes) = deleted.parse().ok().zip(outcomes).ok_or(NotACommand)?;
                Ok(Self::StoreOutcomes(id, Timestamp(deleted), outcomes))
            }
            _ => Err(NotACommand),
        }
    }
}

fn hidden(text: &str) -> Option<(i32, Hidden)> {
    let (partition, rest) = text.split_once(':')?;
    let (epoch, below) = rest.split_once(':')?;
    let hidden = Hidden { epoch: LeaderEpoch(epoch.parse().ok()?), below: Offset(below.parse().ok()?) };
    Some((partition.parse().ok()?, hidden))
}

fn outcome(text: &str) -> Option<(ProducerId, bool)> {
    let (producer, commits) = text.split_once(':')?;
    Some((ProducerId(producer.parse().ok()?), commits.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_round_trip_and_other_texts_are_refused() {
        let (id, hidden) = (TopicId([7; 16]), Hidden { epoch: LeaderEpoch(2), below: Offset(90) });
        let restores = [(false, false), (true, false), (false, true), (true, true)]
            .map(|(replaces, allows_loss)| Command::Restore(id, Restore { replaces, allows_loss }));
        let hide = Command::Hide(id, vec![(0, hidden), (5, hidden)]);
        let outcomes = Command::StoreOutcomes(id, Timestamp(9), vec![(ProducerId(3), true), (ProducerId(4), false)]);
        let others = [Command::RestoreRecords(id), Command::Erase(id), Command::EraseRecords(id), hide, outcomes];
        for command in restores.into_iter().chain(others) {
            assert_eq!(command.to_string().parse(), Ok(command));
        }
        for text in ["", "erase", "erase 7", &format!("erase {id} now"), &format!("hide {id} 1:2")] {
            assert_eq!(text.parse::<Command>(), Err(NotACommand), "{text}");
        }
    }
}
