//! Tests of the hints. A test of the manual parses the commands that they name.

use super::super::{Cli, grammar};
use super::*;

/// The hints for a command line. `None` if it is a command of chronik.
fn hints(grammar: &mut Command, line: &str) -> Option<Vec<String>> {
    let words: Vec<OsString> = format!("chronik {line} --help").split_whitespace().map(Into::into).collect();
    let error = grammar.try_get_matches_from_mut(&words).err().filter(Error::use_stderr)?;
    let text = with_hints(error, grammar, &words).to_string();
    Some(text.lines().filter_map(|line| line.trim().strip_prefix("tip: ")).map(str::to_owned).collect())
}

fn said(line: &str) -> String {
    Cli::read(format!("chronik {line}").split(' ')).expect_err(line).to_string()
}

#[test]
fn each_command_of_the_table_works_or_gets_the_hint_of_its_row() {
    let mut grammar = grammar();
    for job in JOBS {
        let with_name = job.rpk.iter().map(|words| format!("rpk {words}"));
        for line in job.rpk.iter().chain(job.kafka).map(ToString::to_string).chain(with_name) {
            match hints(&mut grammar, &line) {
                Some(hints) => {
                    assert!(hints.len() <= 2 && hints.iter().any(|it| it.ends_with(job.own)), "{line}: {hints:?}")
                }
                None => assert!(job.own.contains(&format!("`chronik {line}")), "{line} has another meaning"),
            }
        }
    }
}

#[test]
fn each_option_of_the_table_gets_its_hint_and_names_options_that_exist() {
    let mut grammar = grammar();
    for row in OPTIONS {
        for beginning in if row.commands.is_empty() { &["topic"][..] } else { row.commands } {
            let mut line = (*beginning).to_owned();
            let mut command = line.split(' ').fold(&grammar, |outer, word| outer.find_subcommand(word).expect(word));
            if let Some(inner) = command.find_subcommand("list").or(command.find_subcommand("status")) {
                line = format!("{line} {}", inner.get_name());
                command = inner;
            }
            // The test of the manual parses whole commands.
            let parts = row.own.split('`').filter(|part| !part.starts_with("chronik "));
            for own in parts.flat_map(|part| part.split(' ')).filter_map(|word| word.strip_prefix("--")) {
                assert!(command.get_arguments().any(|arg| arg.get_long() == Some(own)), "{line} --{own}");
            }
            for other in row.other {
                let hint = format!("instead of `{other}`: {}", row.own);
                assert_eq!(hints(&mut grammar, &format!("{line} {other} x")), Some(vec![hint]), "{line}");
            }
        }
    }
}

#[test]
fn commands_are_recognised_as_people_type_them() {
    for (line, own) in [
        ("topic consume orders -n 5", "chronik consume TOPIC"),
        ("help topic produce", "chronik produce TOPIC"),
        ("--profile prod group seek g --to start", "chronik group reset-offsets"),
        ("bin/kafka-topics.sh --bootstrap-server a:1 --topic t --create", "chronik topic create"),
        ("kafka-console-consumer --topic t", "chronik consume TOPIC"),
        ("topics list", "chronik topic list"),
        ("topic --bootstrap-server a:1 --describe", "chronik topic describe"),
        ("group --reset-offsets --group g --export", "chronik group export-offsets"),
        ("configs --entity-type=brokers --alter", "chronik broker configure"),
        ("config --alter --topic t", "chronik topic configure"),
        ("kafka-topics.sh --alter --topic t --config retention.ms=1", "chronik topic configure"),
        ("kafka-topics.sh --alter --topic t --partitions 3 --command-config c", "chronik topic add-partitions"),
        ("group reset-offsets g --to-current", "a group keeps its offsets"),
        ("group describe --all-groups", "chronik group list --lags"),
        ("group describe g --members", "no option"),
        ("topic add-partitions t -n 3", "`--total NUMBER`"),
        ("user create alice -p word", "`--new-password-file FILE`"),
        ("topic list --brokers=a:1", "`--bootstrap HOST:PORT`"),
        ("-X brokers=a:1 topic list", "behind the command"),
    ] {
        let said = said(line);
        assert!(said.contains(own) && said.matches("tip:").count() == 1, "{line}: {said}");
    }
}

#[test]
fn the_beginning_of_a_command_gets_the_hints_of_all_that_begin_so() {
    for (line, parts) in [("registry schema", ["schema get", "schema register"]), ("acls", ["acl add", "acl list"])] {
        let said = said(line);
        assert!(parts.iter().all(|part| said.contains(&format!("`chronik {part}"))), "{said}");
    }
}

#[test]
fn other_mistakes_keep_the_hints_of_the_parser() {
    for line in ["topic craete list", "topic list --interal", "topic describe t --list", "serve --brokers a:1"] {
        assert!(!said(line).contains("instead of"), "{line}");
    }
    assert!(said("topic craete list").contains("'create'"));
}
