//! Phrases of messages.

pub(crate) mod retained;

use crate::ids::NodeId;
use std::collections::BTreeSet;

/// The maximum number of partitions that a message names.
const NAMED_MAX: usize = 3;

/// Names partitions: all of a few, some of many.
pub(crate) fn named(partitions: &[String]) -> String {
    match partitions {
        [one] => format!("Partition {one}"),
        some if some.len() <= NAMED_MAX => format!("Partitions {}", some.join(", ")),
        many => format!("{} partitions ({} and others)", many.len(), many[..NAMED_MAX].join(", ")),
    }
}

/// Names topics in the middle of a sentence: all of a few, some of many.
pub(crate) fn topics(names: &[&str]) -> String {
    match names {
        [one] => format!("topic {one}"),
        some if some.len() <= NAMED_MAX => format!("topics {}", some.join(", ")),
        many => format!("{} topics ({} and others)", many.len(), many[..NAMED_MAX].join(", ")),
    }
}

/// [`named`], as the subject of `has`.
pub(crate) fn have(partitions: &[String]) -> String {
    let verb = if partitions.len() == 1 { "has" } else { "have" };
    format!("{} {verb}", named(partitions))
}

pub(crate) fn nodes(all: &BTreeSet<NodeId>) -> String {
    let numbers: Vec<String> = all.iter().map(NodeId::to_string).collect();
    match &numbers[..] {
        [one] => format!("node {one}"),
        [first @ .., last] => format!("nodes {} and {last}", first.join(", ")),
        [] => "the missing nodes".to_owned(),
    }
}

/// Quotes a name as the last argument of a command for a shell.
pub(crate) fn shell_quoted(name: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "._-".contains(c);
    if !name.is_empty() && name.chars().all(is_plain) && !name.starts_with('-') {
        return name.to_owned();
    }
    format!("-- '{}'", name.replace('\'', r"'\''"))
}

/// Quotes a path or a principal for a shell, if it needs that.
pub(crate) fn quoted(path: &str) -> String {
    if path.chars().all(|c| c.is_ascii_alphanumeric() || "/._-@".contains(c)) {
        return path.to_owned();
    }
    format!("'{}'", path.replace('\'', r"'\''"))
}

/// The option `--topic`. Names of topics need no quotes, but may begin with a hyphen.
pub(crate) fn topic_option(topic: &str) -> String {
    let separator = if topic.starts_with('-') { '=' } else { ' ' };
    format!("--topic{separator}{topic}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_quoted_for_a_shell() {
        assert_eq!(shell_quoted("billing-1"), "billing-1");
        assert_eq!(shell_quoted("a'; rm -rf $HOME #"), r"-- 'a'\''; rm -rf $HOME #'");
        assert_eq!(shell_quoted("--help"), "-- '--help'");
    }

    #[test]
    fn messages_name_few_partitions_and_all_nodes() {
        let names = |count: usize| (0..count).map(|number| format!("t-{number}")).collect::<Vec<_>>();
        assert_eq!(have(&names(1)), "Partition t-0 has");
        assert_eq!(have(&names(2)), "Partitions t-0, t-1 have");
        assert_eq!(have(&names(9)), "9 partitions (t-0, t-1, t-2 and others) have");
        assert_eq!(nodes(&[1, 2, 3].map(NodeId).into()), "nodes 1, 2 and 3");
    }
}
