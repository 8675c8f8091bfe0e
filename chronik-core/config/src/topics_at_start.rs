//! The value of `topics.create`.

use super::sections::CleanupPolicy;
use super::setting::{Leaf, trimmed};
use chronik_core::names::check_topic_name;
use std::fmt;
use std::str::FromStr;

/// A topic that the broker creates: `NAME[:PARTITIONS[:REPLICAS]][:POLICY]`. What is missing has the default of `[topics]`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicAtStart {
    pub name: String,
    pub partitions: Option<i32>,
    pub replicas: Option<i16>,
    pub cleanup_policy: Option<CleanupPolicy>,
}

/// The topics that the broker creates before it serves clients.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicsAtStart(pub Vec<TopicAtStart>);

/// Reads a value of Kafka's `cleanup.policy`, which may name the two policies in any order.
pub(super) fn cleanup_policy(text: &str) -> Option<CleanupPolicy> {
    let mut names: Vec<&str> = text.split(',').map(str::trim).collect();
    names.sort_unstable();
    CleanupPolicy::parse(&names.join(",")).ok()
}

impl FromStr for TopicAtStart {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        fn count<T: FromStr + PartialOrd + From<u8>>(what: &str, text: Option<&&str>) -> Result<Option<T>, String> {
            let read = |text: &&str| text.parse().ok().filter(|count| *count >= T::from(1));
            text.map(|text| {
                read(text).ok_or(format!("{text:?} is neither a number of {what} nor \"compact\" or \"delete\""))
            })
            .transpose()
        }
        let mut parts: Vec<&str> = text.split(':').map(str::trim).collect();
        let name = parts.remove(0);
        check_topic_name(name).map_err(|why| format!("the name is invalid: {why}"))?;
        let cleanup_policy = parts.last().and_then(|last| cleanup_policy(last));
        if parts.len() - usize::from(cleanup_policy.is_some()) > 2 {
            return Err("only \"compact\" or \"delete\" may follow the number of replicas".into());
        }
        parts.truncate(parts.len() - usize::from(cleanup_policy.is_some()));
        let (partitions, replicas) = (count("partitions", parts.first())?, count("replicas", parts.get(1))?);
        Ok(Self { name: name.to_owned(), partitions, replicas, cleanup_policy })
    }
}

impl fmt::Display for TopicAtStart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.name)?;
        let counts = self.partitions.into_iter().chain(self.replicas.map(i32::from));
        counts.into_iter().try_for_each(|count| write!(f, ":{count}"))?;
        self.cleanup_policy.map_or(Ok(()), |policy| write!(f, ":{policy}"))
    }
}

impl Leaf for TopicsAtStart {
    const IS_LIST: bool = true;
    fn wanted() -> String {
        "a list like [\"orders:3\", \"customers:1:compact\"]".into()
    }
    /// The items are lines, since a policy may contain a comma. In a single line, commas separate them.
    fn parse(text: &str) -> Result<Self, Option<String>> {
        let separator = if text.contains('\n') { '\n' } else { ',' };
        Self::of_items(&trimmed(text.split(separator)))
    }
    fn of_items(items: &[&str]) -> Result<Self, Option<String>> {
        let mut topics: Vec<TopicAtStart> = Vec::new();
        for item in items {
            let wrong = |why: String| Some(format!("must be {}, but in {item:?} {why}", Self::wanted()));
            let topic: TopicAtStart = item.parse().map_err(wrong)?;
            if topics.iter().any(|earlier| earlier.name == topic.name) {
                return Err(Some(format!("names topic {} twice", topic.name)));
            }
            topics.push(topic);
        }
        Ok(Self(topics))
    }
    fn json(&self) -> serde_json::Value {
        self.0.iter().map(ToString::to_string).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_part_after_the_name_is_optional() {
        let topic = |partitions, replicas, cleanup_policy| {
            Ok(TopicAtStart { name: "a".into(), partitions, replicas, cleanup_policy })
        };
        for (text, read) in [
            ("a", topic(None, None, None)),
            ("a:3", topic(Some(3), None, None)),
            ("a:3:2", topic(Some(3), Some(2), None)),
            ("a:compact", topic(None, None, Some(CleanupPolicy::Compact))),
            ("a:1:compact", topic(Some(1), None, Some(CleanupPolicy::Compact))),
            ("a:3:2:compact,delete", topic(Some(3), Some(2), Some(CleanupPolicy::CompactDelete))),
        ] {
            assert_eq!(text.parse(), read);
            assert_eq!(read.map(|topic| topic.to_string()).as_deref(), Ok(text));
        }
    }

    #[test]
    fn mistakes_are_named() {
        for (text, said) in [
            ("a b:1", "the name is invalid"),
            (":1", "the name is invalid"),
            ("a:0", "\"0\" is neither a number of partitions"),
            ("a:1:compacted", "\"compacted\" is neither a number of replicas"),
            ("a:1:1:1", "may follow the number of replicas"),
            ("a:1,b,a:2", "names topic a twice"),
        ] {
            let why = TopicsAtStart::parse(text).expect_err(text).unwrap_or_default();
            assert!(why.contains(said), "{text}: {why}");
        }
    }

    #[test]
    fn an_item_of_a_list_may_contain_a_comma() {
        assert_eq!(
            TopicsAtStart::of_items(&["a:1:delete,compact"]).map(|topics| topics.json()),
            Ok(["a:1:compact,delete"].into())
        );
    }
}
