//! Subscriptions by regular expression. Clients write them in the syntax of RE2/J, and the whole name of a topic must match.

use chronik_config::expressions::re2::{Alphabet, COPIES_MAX, translate};
use chronik_core::metadata::Image;
use chronik_runtime::yield_now;
use regex::Regex;
use std::collections::{BTreeMap, BTreeSet};
use std::task::{Context, Poll, Waker};

/// A search lets other tasks run after this many steps. A step compares a character of a name with an item of an expression.
const STEPS_PER_YIELD: usize = 1 << 20;

/// Compiles an expression for the names of topics, or says why it is invalid.
pub fn compile(text: &str) -> Result<Regex, String> {
    whole(&translate(text, Alphabet::TopicNames)?)
}

fn whole(translated: &str) -> Result<Regex, String> {
    Regex::new(&format!(r"\A(?:{translated})\z")).map_err(|_| "it is too large, or nested too deeply".into())
}

/// Earlier releases have also accepted the syntax of the crate `regex`. Members that they have stored keep their topics.
fn compile_stored(text: &str) -> Option<Regex> {
    compile(text).or_else(|_| whole(text)).ok()
}

/// Like [`search`], without pauses.
pub fn find(
    image: &Image,
    expressions: Vec<String>,
    is_shown: impl Fn(&str) -> bool,
) -> BTreeMap<String, BTreeSet<String>> {
    let mut search = std::pin::pin!(search(image, expressions, is_shown));
    loop {
        if let Poll::Ready(found) = search.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return found;
        }
    }
}

/// The topics that match each expression, as far as they are shown.
pub async fn search(
    image: &Image,
    expressions: Vec<String>,
    is_shown: impl Fn(&str) -> bool,
) -> BTreeMap<String, BTreeSet<String>> {
    let names: Vec<&str> = image.topics().map(|topic| &*topic.name).filter(|name| is_shown(name)).collect();
    let (mut all, mut steps) = (BTreeMap::new(), 0);
    for text in expressions {
        let (regex, mut found) = (compile_stored(&text), BTreeSet::new());
        let items = text.len() + if text.contains('{') { COPIES_MAX } else { 0 };
        for name in &names {
            if regex.as_ref().is_some_and(|regex| regex.is_match(name)) {
                found.insert((*name).to_owned());
            }
            steps += items * name.len();
            if steps > STEPS_PER_YIELD {
                steps = 0;
                yield_now().await;
            }
        }
        all.insert(text, found);
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_whole_name_must_match_and_literal_parts_are_quoted() {
        let matches = |text: &str, name| compile(text).expect("a valid expression").is_match(name);
        assert!(matches("orders-.*|stock", "stock") && !matches("orders|stock", "stocks"));
        assert!(matches(r"\Qa.b\E[0-9]+", "a.b12") && !matches(r"\Qa.b\E", "axb"));
        assert!(compile("(").is_err() && compile("a{2,1}").is_err());
        assert!(matches(r"orders\.[\w-.]+", "orders.eu-1.a") && matches(r"orders|\${more}", "orders"));
        assert!(compile(&format!("{}a{}", "(".repeat(16_000), ")".repeat(16_000))).is_err());
    }

    #[test]
    fn an_expression_that_an_earlier_release_has_stored_keeps_its_meaning() {
        assert!(compile("(?x) a b").is_err());
        assert!(compile_stored("(?x) a b").is_some_and(|regex| regex.is_match("ab")));
    }
}
