//! Translates `KAFKA_CREATE_TOPICS`. wurstmeister's image pastes each item into a command line of `kafka-topics.sh`, so people add
//! options to it: `orders:3:1:delete --config=retention.ms=60000`.

use super::{Translation, Variable};
use crate::topics_at_start::{TopicAtStart, cleanup_policy};
use std::collections::BTreeSet;

/// A topic with its values of `--config`.
type Item = (String, Vec<(String, String)>);

/// Each topic gets one replica, since there is one broker. Of two with the same name, the first counts.
pub(super) fn translate(translation: &mut Translation<'_>, variable: &Variable) {
    let separator = translation.get("create.topics.separator").map(|separator| separator.value);
    // A compose file writes a line break as `$$'\n'`.
    let separator = separator.map_or(",".into(), |text| if text.contains("\\n") { "\n".into() } else { text });
    let items = match items(&variable.value.replace(&separator, " ").replace(['"', '\''], "")) {
        Ok(items) => items,
        Err(why) => return translation.refuse(variable, why),
    };
    let (mut lines, mut names) = (String::new(), BTreeSet::new());
    for (item, configs) in items {
        let Ok(topic) = item.trim_end_matches(':').parse::<TopicAtStart>() else {
            // `topics.create` reports what is invalid.
            lines += &format!("{item}\n");
            continue;
        };
        if names.insert(topic.name.clone()) {
            translation.result.additions.topic_configs.insert(topic.name.clone(), configs);
            lines += &format!("{}\n", TopicAtStart { replicas: None, ..topic });
        }
    }
    translation.set(variable.origin(), "topics.create", lines);
}

/// Reads items that white space separates.
fn items(text: &str) -> Result<Vec<Item>, String> {
    let mut items: Vec<Item> = Vec::new();
    let mut words = text.split_whitespace();
    while let Some(word) = words.next() {
        match items.last_mut() {
            Some((_, configs)) if word == "--config" || word.starts_with("--config=") => {
                let config = word.strip_prefix("--config=").or_else(|| words.next()).unwrap_or_default();
                let (name, value) = config.split_once('=').ok_or("--config must be followed by NAME=VALUE")?;
                configs.push((name.to_owned(), value.to_owned()));
            }
            _ if word == "--if-not-exists" => {}
            _ if word.starts_with("--") => {
                return Err(format!("{word} is no option here. Only --config may follow a topic"));
            }
            Some((item, _)) if word.starts_with(':') || item.ends_with(':') && is_no_name(word) => item.push_str(word),
            // The comma in `compact,delete` was taken for a separator.
            Some((item, configs)) if cleanup_policy(word).is_some() => {
                let last = configs.last_mut().map_or(item, |(_, value)| value);
                match last.rsplit(':').next().and_then(cleanup_policy) {
                    Some(_) => *last += &format!(",{word}"),
                    None => items.push((word.to_owned(), Vec::new())),
                }
            }
            _ => items.push((word.to_owned(), Vec::new())),
        }
    }
    Ok(items)
}

/// Whether a word begins with a number or a policy.
fn is_no_name(word: &str) -> bool {
    word.split(':').next().is_some_and(|first| first.parse::<u32>().is_ok() || cleanup_policy(first).is_some())
}
