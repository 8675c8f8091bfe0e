//! Selects topics by regular expressions, for the option `--regex` of all commands.
//!
//! An expression has the syntax of RE2 and must match the whole name, as in a subscription of Kafka's consumers.

use chronik_admin::failure::Failure;
use chronik_admin::{acl, failure};
use chronik_client::Client;
use chronik_config::expressions::{self, Dialect};
use regex_automata::meta;

/// The memory of one compiled expression. It is ample for names, which have at most 249 characters.
const EXPRESSION_BYTES_MAX: usize = 1 << 20;

pub(crate) struct TopicPatterns(Vec<Pattern>);

struct Pattern {
    text: String,
    whole_name: meta::Regex,
}

impl Pattern {
    fn new(text: &str) -> Result<Self, String> {
        let translated = expressions::translate(text, Dialect::Re2).map_err(|why| format!("is not valid: {why}"))?;
        let whole_name = meta::Builder::new()
            .configure(meta::Config::new().nfa_size_limit(Some(EXPRESSION_BYTES_MAX)))
            .build(&format!(r"\A(?:{translated})\z"))
            .map_err(|_| "is too complex".to_owned())?;
        Ok(Self { text: text.to_owned(), whole_name })
    }

    /// `.*` does not select the topics that the broker keeps for itself.
    fn selects(&self, name: &str, is_internal: bool) -> bool {
        let allows_internal = self.text.trim_start_matches(['^', '(']).starts_with('_');
        (allows_internal || !is_internal) && self.whole_name.is_match(name)
    }
}

impl TopicPatterns {
    pub fn new(expressions: &[String]) -> Result<Self, Failure> {
        let compile = |text: &String| {
            Pattern::new(text).map_err(|why| {
                Failure::usage(format!(
                    "the regular expression '{text}' {why}. Write it like 'orders.*' or '.*-(eu|us)'"
                ))
            })
        };
        expressions.iter().map(compile).collect::<Result<_, _>>().map(Self)
    }

    /// Whether an expression selects this topic. An internal topic needs an expression that begins with `_`.
    pub fn selects(&self, name: &str, is_internal: bool) -> bool {
        self.0.iter().any(|pattern| pattern.selects(name, is_internal))
    }

    /// The sorted names of the topics that are selected now. Fails if there are none, and warns of each expression that selects
    /// none.
    pub fn find(&self, client: &mut Client) -> Result<Vec<String>, Failure> {
        let all = client.retry_anywhere(|client| client.metadata(None, false))?.topics;
        let all: Vec<(&str, bool)> = all.iter().filter_map(|it| Some((it.name.as_deref()?, it.is_internal))).collect();
        let selected = all.iter().filter(|(name, is_internal)| self.selects(name, *is_internal));
        let mut names: Vec<String> = selected.map(|(name, _)| (*name).to_owned()).collect();
        if names.is_empty() {
            return Err(Failure::failed(self.none_matches(client)));
        }
        for pattern in &self.0 {
            if !all.iter().any(|(name, is_internal)| pattern.selects(name, *is_internal)) {
                failure::note(&format!("chronik: warning: no topic matches '{}'", pattern.text));
            }
        }
        names.sort();
        Ok(names)
    }

    /// The message for expressions that select no topic.
    pub fn none_matches(&self, client: &mut Client) -> String {
        let quoted: Vec<String> = self.0.iter().map(|pattern| format!("'{}'", pattern.text)).collect();
        let visible = if acl::may_hide(client) { " that this user may describe" } else { "" };
        format!(
            "no topic{visible} matches {}. An expression must match the whole name, and .* stands for any characters, like \
             'orders.*'. `chronik topic list` shows all topics",
            quoted.join(" or ")
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn selected(expressions: &[&str]) -> Vec<&'static str> {
        let expressions: Vec<String> = expressions.iter().copied().map(String::from).collect();
        let patterns = TopicPatterns::new(&expressions).expect("they are valid");
        let all = ["__consumer_offsets", "_schemas", "old-orders", "orders", "orders.eu"];
        all.into_iter().filter(|name| patterns.selects(name, name.starts_with("__"))).collect()
    }

    #[test]
    fn an_expression_matches_the_whole_name() {
        assert_eq!(selected(&["orders"]), ["orders"]);
        assert_eq!(selected(&["^orders.*$"]), ["orders", "orders.eu"]);
        assert_eq!(selected(&["old|orders"]), ["orders"]);
        assert_eq!(selected(&[r".*\.eu", "(?i)OLD-.+"]), ["old-orders", "orders.eu"]);
    }

    #[test]
    fn internal_topics_are_selected_only_on_purpose() {
        assert_eq!(selected(&[".*s"]), ["_schemas", "old-orders", "orders"]);
        assert_eq!(selected(&["^__.*"]), ["__consumer_offsets"]);
    }

    #[test]
    fn an_invalid_expression_is_named() {
        for text in ["*orders", "a)(b", "(a{1000}){1000}"] {
            let Err(Failure::Usage(said)) = TopicPatterns::new(&[text.to_owned()]) else {
                panic!("{text} is accepted")
            };
            assert!(said.starts_with(&format!("the regular expression '{text}' is ")), "{said}");
        }
    }
}
