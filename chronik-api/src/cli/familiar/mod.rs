//! Names chronik's command or option for those who type one of rpk or of Kafka's scripts. The manual shows the same [`table`].
//!
//! **Invariant:** a hint only changes the text of an error. Nothing runs under another tool's name, since options with the same
//! name differ in their meaning.

pub mod table;

use clap::error::{ContextKind, ContextValue, ErrorKind};
use clap::{Command, Error};
use std::ffi::OsString;
use table::{JOBS, Job, OPTIONS};

/// How well a command of another tool matches what was typed. The greater one is better.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Match {
    is_whole: bool,
    words: usize,
}

/// Adds hints to an error of the parser. `words` is the whole command line.
pub(super) fn with_hints(mut error: Error, grammar: &Command, words: &[OsString]) -> Error {
    if !matches!(error.kind(), ErrorKind::InvalidSubcommand | ErrorKind::UnknownArgument) {
        return error;
    }
    let typed = essential(words);
    let mut command = grammar;
    let mut known = 0;
    while let Some(inner) = typed.get(known).and_then(|word| command.find_subcommand(word)) {
        command = inner;
        known += 1;
    }
    let of_command = if command.has_subcommands() { for_command(&typed, known) } else { None };
    let of_option = || {
        let option = error.get(ContextKind::InvalidArg)?.to_string();
        for_option(command, &typed[..known].join(" "), &option).map(|hint| (vec![hint], true))
    };
    let Some((hints, is_certain)) = of_command.or_else(of_option) else { return error };
    if is_certain {
        // The parser guesses by spelling, such as `configure` for `consume`.
        error.remove(ContextKind::SuggestedSubcommand);
        error.remove(ContextKind::SuggestedArg);
    }
    error.insert(ContextKind::Suggested, ContextValue::StyledStrs(hints.into_iter().map(Into::into).collect()));
    error
}

/// The words without the program, and without those that may stand between the words of a command.
fn essential(words: &[OsString]) -> Vec<&str> {
    let mut kept = Vec::new();
    let mut words = words.iter().skip(1).map(|word| word.to_str().unwrap_or_default());
    while let Some(word) = words.next() {
        if word == "--profile" {
            words.next();
        } else if word != "help" && !word.starts_with("--profile=") {
            kept.push(word);
        }
    }
    kept
}

/// The hints for the commands that match best, and whether these were typed in full. The first `known` words are chronik's.
fn for_command(typed: &[&str], known: usize) -> Option<(Vec<String>, bool)> {
    let mut found: Vec<(Match, String, &Job)> = Vec::new();
    for job in JOBS {
        let of_rpk = job.rpk.iter().filter_map(|it| Some((match_rpk(it, typed, known)?, format!("rpk {it}"))));
        let of_kafka = job.kafka.iter().filter_map(|it| Some((match_script(it, typed, known)?, (*it).to_owned())));
        // Of equal matches, the first one of the row counts.
        let best = of_rpk.chain(of_kafka).reduce(|best, next| if next.0 > best.0 { next } else { best });
        found.extend(best.map(|(how, other)| (how, other, job)));
    }
    let best = found.iter().map(|(how, ..)| *how).max()?;
    found.retain(|(how, ..)| *how == best);
    Some((found.iter().map(|(_, other, job)| format!("instead of `{other}`: {}", job.own)).collect(), best.is_whole))
}

fn match_rpk(command: &str, typed: &[&str], known: usize) -> Option<Match> {
    let typed = typed.strip_prefix(&["rpk"]).unwrap_or(typed);
    let words = command.split(' ').zip(typed).take_while(|(word, typed)| word == *typed).count();
    (words > known).then(|| Match { is_whole: words == command.split(' ').count(), words })
}

/// The options of a script have any order. It may be named like `kafka-topics.sh`, `topics` or `topic`.
fn match_script(command: &str, typed: &[&str], known: usize) -> Option<Match> {
    // `--topic NAME` means the same as `--entity-type topics`.
    let mut words = command.split(' ').filter(|word| *word != "--entity-type");
    let script = script_name(words.next()?);
    let (first, rest) = typed.split_first()?;
    if ![script, script.trim_start_matches("consumer-")].contains(&script_name(first)) {
        return None;
    }
    // Behind a misspelled command of chronik come names, and not what the script is to do.
    let is_own = known > 0;
    let rest = if is_own && rest.first().is_some_and(|word| !word.starts_with('-')) { &rest[..1] } else { rest };
    let is_typed = |word: &str| rest.iter().flat_map(|typed| typed.split('=')).any(|typed| bare(typed) == bare(word));
    if words.clone().all(is_typed) {
        Some(Match { is_whole: true, words: 1 + words.count() })
    } else {
        (!is_own).then_some(Match { is_whole: false, words: 1 })
    }
}

fn script_name(word: &str) -> &str {
    let file = word.rsplit('/').next().unwrap_or(word);
    file.trim_start_matches("kafka-").trim_end_matches(".sh").trim_end_matches(".bat").trim_end_matches('s')
}

/// A word without dashes before it, and in the singular.
fn bare(word: &str) -> &str {
    word.trim_start_matches('-').trim_end_matches('s')
}

/// `words` are those of `command`.
fn for_option(command: &Command, words: &str, option: &str) -> Option<String> {
    let connects = words.is_empty() || command.get_arguments().any(|arg| arg.get_id() == "profile");
    let applies = |commands: &[&str]| {
        if commands.is_empty() { connects } else { commands.iter().any(|it| words.starts_with(it)) }
    };
    let row = OPTIONS.iter().find(|row| row.other.contains(&option) && applies(row.commands))?;
    let hint = if words.is_empty() { ", behind the command" } else { "" };
    Some(format!("instead of `{option}`: {}{hint}", row.own))
}

#[cfg(test)]
mod tests;
