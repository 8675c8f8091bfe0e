//! Chooses topics by patterns.

use chronik_admin::topic::patterns::{matches, selects};
use clap::Args;

/// The topics of a command.
#[derive(Args, Clone, Debug, Default)]
pub struct Choice {
    /// Names of topics, or patterns with * and ?, like 'orders*' [default: all]. Only a pattern that begins with _ chooses topics
    /// that begin with _
    #[arg(value_name = "TOPIC", value_parser = pattern)]
    pub topics: Vec<String>,
    /// Leave out the topics with this name or pattern; repeatable
    #[arg(long, value_name = "TOPIC", value_parser = pattern)]
    pub exclude: Vec<String>,
}

impl Choice {
    /// Whether no topic is named, so that all are chosen.
    pub fn is_empty(&self) -> bool {
        self.topics.is_empty()
    }

    pub fn has(&self, name: &str) -> bool {
        let is_chosen =
            if self.is_empty() { selects("*", name) } else { self.topics.iter().any(|it| selects(it, name)) };
        is_chosen && !self.exclude.iter().any(|pattern| matches(pattern, name))
    }

    /// The given names and patterns that match none of these topics.
    pub fn unmatched<'a>(&'a self, names: &'a [&str]) -> impl Iterator<Item = &'a str> {
        self.topics.iter().map(String::as_str).filter(|pattern| !names.iter().any(|name| matches(pattern, name)))
    }
}

/// Parses a name or a pattern. It refuses what no topic can match, such as a regular expression or a list.
pub fn pattern(text: &str) -> Result<String, &'static str> {
    let is_valid = |c: char| c.is_ascii_alphanumeric() || "._-*?".contains(c);
    match !text.is_empty() && text.chars().all(is_valid) {
        true => Ok(text.to_owned()),
        false => {
            Err("write the name of one topic, in which * may stand for any characters and ? for one, like 'orders*'")
        }
    }
}

/// Whether a pattern has a wildcard, and so may match topics that do not exist yet.
pub fn has_wildcard(pattern: &str) -> bool {
    pattern.contains(['*', '?'])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_matches_the_whole_name() {
        for pattern in ["orders.eu", "*", "orders*", "*.eu", "o*r*.??", "**orders.eu*", "*r?.eu"] {
            assert!(matches(pattern, "orders.eu"), "{pattern}");
        }
        for pattern in ["orders", "", "orders.eu?", "*.e", "rders*", "orders-eu", "Orders*"] {
            assert!(!matches(pattern, "orders.eu"), "{pattern}");
        }
        assert!(["", "a,b", "^a", "a|b", "a b"].iter().all(|text| pattern(text).is_err()));
    }

    #[test]
    fn topics_with_an_underscore_are_chosen_only_on_purpose() {
        let chosen = |topics: &[&str], exclude: &[&str]| {
            let [topics, exclude] = [topics, exclude].map(|all| all.iter().map(|it| it.to_string()).collect());
            let choice = Choice { topics, exclude };
            ["_schemas", "a-1", "a-2", "b"].into_iter().filter(|name| choice.has(name)).collect::<Vec<_>>()
        };
        assert_eq!(chosen(&[], &[]), ["a-1", "a-2", "b"]);
        assert_eq!(chosen(&["*"], &["*2"]), ["a-1", "b"]);
        assert_eq!(chosen(&["_s*", "b"], &[]), ["_schemas", "b"]);
    }
}
