//! Finds the commands of `chronik` in a page, and parses them with a grammar.
//!
//! A command in a block of shell code must be complete. One in inline code, or one with `…`, may lack arguments. A word with
//! a part in capitals, with `$` or with `…` is a placeholder, and stands for any value.

use clap::builder::ValueParser;
use clap::error::{ContextKind, ErrorKind};

const NAME: &str = "chronik";

/// Programs in whose arguments `chronik` names a package, a service or a user. After any other word, such as `sudo`, it
/// begins a command.
const NAMING_PROGRAMS: [&str; 10] =
    ["apt", "cargo", "cd", "chown", "git", "helm", "journalctl", "kubectl", "man", "systemctl"];

/// Options of other programs whose value may be `chronik`.
const NAMING_OPTIONS: [&str; 3] = ["--name", "--tag", "-u"];

/// A command in a page.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Example {
    /// The words after the program's name.
    pub words: Vec<String>,
    /// Whether it must have all required arguments.
    pub is_complete: bool,
}

impl Example {
    /// Parses the command, and returns the first line of the error.
    pub fn check(&self, grammar: &clap::Command) -> Result<(), String> {
        let is_left_out = |at: usize| self.words[at] == "…" && (at == 0 || !self.words[at - 1].starts_with('-'));
        let kept = (0..self.words.len()).filter(|at| !is_left_out(*at)).map(|at| self.words[at].as_str());
        let words: Vec<&str> = [NAME].into_iter().chain(kept).collect();
        let Err(mut error) = grammar.clone().try_get_matches_from(&words) else { return Ok(()) };
        if is_placeholder(&context(&error, ContextKind::InvalidValue)) {
            // The parser has stopped there, and the later words are not checked yet.
            let Err(later) = with_any_values(grammar.clone()).try_get_matches_from(&words) else { return Ok(()) };
            error = later;
        }
        let is_accepted = match error.kind() {
            ErrorKind::DisplayHelp | ErrorKind::DisplayVersion => true,
            ErrorKind::InvalidSubcommand => is_placeholder(&context(&error, ContextKind::InvalidSubcommand)),
            ErrorKind::UnknownArgument => context(&error, ContextKind::InvalidArg) == "…",
            ErrorKind::InvalidValue => !self.is_complete && context(&error, ContextKind::InvalidValue).is_empty(),
            ErrorKind::MissingRequiredArgument
            | ErrorKind::MissingSubcommand
            | ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand => !self.is_complete,
            _ => false,
        };
        let reason = error.to_string();
        let reason = reason.lines().next().unwrap_or_default();
        if is_accepted { Ok(()) } else { Err(format!("`{}`: {reason}", words.join(" "))) }
    }
}

fn context(error: &clap::Error, kind: ContextKind) -> String {
    error.get(kind).map(ToString::to_string).unwrap_or_default()
}

fn is_placeholder(word: &str) -> bool {
    let in_capitals = |part: &str| !part.is_empty() && part.chars().all(|c| c.is_ascii_uppercase());
    word.contains(['…', '$']) || word.split(|c: char| !c.is_alphanumeric()).any(in_capitals)
}

fn with_any_values(grammar: clap::Command) -> clap::Command {
    let any =
        |arg: clap::Arg| if arg.get_action().takes_values() { arg.value_parser(ValueParser::string()) } else { arg };
    grammar.mut_args(any).mut_subcommands(with_any_values)
}

/// The commands in the blocks of shell code and in the inline code of a page.
pub fn commands(page: &str) -> Vec<Example> {
    let mut found = Vec::new();
    for (at, part) in page.split("```").enumerate() {
        if at % 2 == 0 {
            for code in part.split('`').skip(1).step_by(2) {
                // Inline code may continue on the next line, and tables escape its pipes.
                found.extend(in_script(&code.replace('\n', " ").replace("\\|", "|"), false));
            }
            continue;
        }
        let (language, code) = part.split_once('\n').unwrap_or_default();
        if code.starts_with("$ ") {
            // The other lines are output.
            let joined = code.replace("\\\n", " ");
            found.extend(joined.lines().filter_map(|line| line.strip_prefix("$ ")).flat_map(|it| in_script(it, true)));
        } else if ["", "sh", "bash", "shell"].contains(&language) {
            found.extend(in_script(code, true));
        }
    }
    found
}

fn in_script(script: &str, is_complete: bool) -> Vec<Example> {
    let example = |words: Vec<String>| {
        // The brackets of an optional argument, like `[TOPIC]`.
        let bare =
            |word: &String| word.strip_prefix('[').and_then(|it| it.strip_suffix(']')).unwrap_or(word).to_owned();
        let words: Vec<String> = words[position_of_program(&words)? + 1..].iter().map(bare).collect();
        let is_version = words.first().is_some_and(|word| word.starts_with(|c: char| c.is_ascii_digit()));
        let is_complete = is_complete && !words.iter().any(|word| word == "…");
        (!is_version).then_some(Example { words, is_complete })
    };
    simple_commands(script).into_iter().filter_map(example).collect()
}

/// Finds the word that runs chronik: its name, its path, or its container image.
fn position_of_program(words: &[String]) -> Option<usize> {
    let runs_image = words.iter().any(|word| word == "run");
    let is_program = |word: &str| match word.rsplit_once('/') {
        Some((folder, NAME)) => {
            !folder.contains('=') && [".", "bin", "debug", "release"].iter().any(|it| folder.ends_with(it))
        }
        Some(_) => false,
        None => word == NAME || runs_image && (word.starts_with("chronik:") || word.starts_with("chronik-dev:")),
    };
    let first = (0..words.len())
        .find(|&at| is_program(&words[at]) && (at == 0 || !NAMING_OPTIONS.contains(&words[at - 1].as_str())))?;
    if words[..first].iter().any(|word| NAMING_PROGRAMS.contains(&word.as_str())) {
        return None;
    }
    // In `docker exec chronik chronik …`, the first is the container.
    Some(first + usize::from(words.get(first + 1).is_some_and(|word| word == NAME)))
}

/// Splits a script into commands and words as a shell does, without comments and redirections.
fn simple_commands(script: &str) -> Vec<Vec<String>> {
    let (mut done, mut words, mut word) = (Vec::new(), Vec::new(), None::<String>);
    // The commands that a `$(` has interrupted.
    let mut outer = Vec::new();
    let mut is_redirection = false;
    let script = script.replace("\\\n", " ") + "\n";
    let mut chars = script.chars().peekable();
    while let Some(c) = chars.next() {
        match c {
            '\'' | '"' => word.get_or_insert_default().extend(chars.by_ref().take_while(|next| *next != c)),
            '\\' => word.get_or_insert_default().extend(chars.next()),
            '#' if word.is_none() => while chars.next_if(|next| *next != '\n').is_some() {},
            '(' => outer.push((std::mem::take(&mut words), word.take())),
            '<' | '>' => {
                // A number before it is a file descriptor.
                words.extend(word.take().filter(|word| word.parse::<u8>().is_err()));
                chars.next_if_eq(&'&');
                is_redirection = true;
            }
            ' ' | '\t' | '\n' | '|' | '&' | ';' | ')' => {
                words.extend(word.take().filter(|_| !std::mem::take(&mut is_redirection)));
                if c != ' ' && c != '\t' {
                    done.push(std::mem::take(&mut words));
                }
                if c == ')' {
                    (words, word) = outer.pop().unwrap_or_default();
                    // The output of a command may be any number of words.
                    word = word.map(|word| if word == "$" { "…".to_owned() } else { word });
                }
            }
            _ => word.get_or_insert_default().push(c),
        }
    }
    done
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::{Arg, Command, value_parser};

    fn found(page: &str) -> Vec<String> {
        commands(page).iter().map(|example| example.words.join(",")).collect()
    }

    #[test]
    fn commands_are_found_in_scripts() {
        let script = "```sh\n\
            echo 'a | b' | chronik produce t -k ' ' >out 2>&1 # chronik no\n\
            sudo -u chronik A=1 chronik acl add \\\n  --topic t && ./target/debug/chronik serve &\n\
            until chronik topic $(chronik inner x) y; do sleep 1; done\n\
            docker run --name chronik --volume chronik:/var/lib/chronik chronik:1 topic list\n\
            docker exec chronik chronik group list\n\
            sudo systemctl restart chronik; cargo test -p chronik --lib\n```";
        let expected =
            ["produce,t,-k, ", "acl,add,--topic,t", "serve", "inner,x", "topic,…,y", "topic,list", "group,list"];
        assert_eq!(found(script), expected);
    }

    #[test]
    fn commands_are_found_in_text_but_not_in_output_or_other_languages() {
        let page = "Run `chronik topic\nlist [NAME]` or `a \\| chronik produce`, not `chronik.undo` or `chronik 0.2.0`.\n\
            ```toml\nchronik = 1\n```\n```\n$ chronik group list\nchronik is output\n```";
        assert_eq!(found(page), ["topic,list,NAME", "produce", "group,list"]);
    }

    #[test]
    fn placeholders_and_missing_arguments_hide_no_mistake() {
        let id = Arg::new("id").required(true).value_parser(value_parser!(u8));
        let grammar = Command::new(NAME).subcommand(Command::new("drain").arg(id).arg(Arg::new("rate").long("rate")));
        let is_right = |page: String| commands(&page)[0].check(&grammar).is_ok();
        for (words, in_text, in_block) in [
            ("drain 1 --rate 5", true, true),
            ("drain ID --rate RATE", true, true),
            ("drain …", true, true),
            ("COMMAND", true, true),
            ("drain", true, false),
            ("drain 1 --rate", true, false),
            ("drain one", false, false),
            ("drain ID --speed 5", false, false),
            ("drain … --speed", false, false),
            ("drain ID MORE", false, false),
            ("empty 1", false, false),
        ] {
            assert_eq!(is_right(format!("`chronik {words}`")), in_text, "{words} in text");
            assert_eq!(is_right(format!("```sh\nchronik {words}\n```")), in_block, "{words} in a block");
        }
    }
}
