//! Arranges the help of the commands: it corrects the headings, and shortens `-h`.
//!
//! **Invariant:** nothing here changes what a command accepts.

use chronik_commands::security::SecurityArgs;
use clap::{Arg, Args, Command};

/// The heading of the options of `serve` that can give up records.
pub(super) const RESCUE: &str = "Rescue after a failure";
const LOGIN: &str = "Login and TLS";
const LOGIN_LINE: &str = "Login and TLS: --user, --keytab, --ca, --command-config and others. See --help";
/// An option like `--registry URL` names another server, and has options with these endings for the login there.
const LOGIN_ENDINGS: [&str; 6] = ["-user", "-password-file", "-token-file", "-ca", "-cert", "-key"];

/// Gives the options for logins a heading of their own, and leaves those for a rescue to `chronik serve --help`.
pub(super) fn with_headings(grammar: Command) -> Command {
    let grammar = grammar.mut_args(|arg| if arg.get_help_heading() == Some(RESCUE) { arg.hide(true) } else { arg });
    with_login_heading(grammar, &SecurityArgs::augment_args(Command::new("login")))
}

/// clap also gives the heading of the options for logins to all options that are declared after them.
fn with_login_heading(command: Command, login: &Command) -> Command {
    let heading = login.get_next_help_heading();
    let with_heading = |arg: Arg| {
        if arg.get_help_heading() != heading {
            return arg;
        }
        let is_for_login = login.get_arguments().any(|known| known.get_id() == arg.get_id());
        arg.help_heading(is_for_login.then_some(LOGIN))
    };
    command.mut_args(with_heading).mut_subcommands(|inner| with_login_heading(inner, login))
}

/// Replaces the options for logins by one line in `-h`. Manual pages must not use this, since they would lose the descriptions.
pub(super) fn shortened(command: Command) -> Command {
    let command = command.mut_subcommands(shortened);
    if !command.get_arguments().any(|arg| arg.get_help_heading() == Some(LOGIN)) {
        return command;
    }
    let options: Vec<String> = command.get_arguments().filter_map(Arg::get_long).map(str::to_owned).collect();
    let is_for_login = |arg: &Arg| {
        let server = LOGIN_ENDINGS.iter().find_map(|ending| arg.get_long()?.strip_suffix(ending));
        arg.get_help_heading() == Some(LOGIN) || server.is_some_and(|server| options.iter().any(|it| it == server))
    };
    // Without a text of its own, `--help` would repeat the line.
    let long = command.get_after_long_help().cloned().unwrap_or_default();
    let command = command.mut_args(|arg| if is_for_login(&arg) { arg.hide_short_help(true) } else { arg });
    command.after_help(LOGIN_LINE).after_long_help(long)
}

#[cfg(test)]
mod tests {
    use super::super::{Cli, grammar};
    use super::*;

    /// All commands, each with its words.
    fn commands(words: String, command: &Command) -> Vec<(String, &Command)> {
        let inner = command.get_subcommands().flat_map(|it| commands(format!("{words} {}", it.get_name()), it));
        inner.chain([(words.clone(), command)]).collect()
    }

    fn help(line: &str) -> String {
        Cli::read(line.split(' ')).expect_err("it is help").to_string()
    }

    #[test]
    fn every_command_and_argument_has_a_description() {
        let grammar = grammar();
        let mut lacking = Vec::new();
        for (words, command) in commands("chronik".into(), &grammar) {
            let bare = command.get_arguments().filter(|arg| arg.get_help().is_none());
            lacking.extend(bare.map(|arg| format!("{words}: {}", arg.get_id())));
            lacking.extend(command.get_about().is_none().then_some(words));
        }
        assert!(lacking.is_empty(), "these have no description: {lacking:#?}");
    }

    #[test]
    fn the_options_for_logins_have_one_line_in_the_short_help_and_a_heading_in_the_long_one() {
        for command in ["topic list", "consume", "cluster status", "schema import", "profile create"] {
            let short = help(&format!("chronik {command} -h"));
            assert!(short.contains("--bootstrap <") && short.contains(LOGIN_LINE), "{short}");
            assert!(!short.contains("user <") && !short.contains("-ca <"), "{short}");
            let long = help(&format!("chronik {command} --help"));
            let (_, below) = long.split_once("\nLogin and TLS:\n").expect(&long);
            assert!(below.trim_start().starts_with("--user <") && below.contains("--keytab <"), "{long}");
            assert!(!long.contains(LOGIN_LINE), "{long}");
        }
        assert!(help("chronik consume -h").contains("--registry <URL>"));
        assert!(help("chronik consume --help").contains("--registry-user <"));
        assert!(help("chronik dev -h").contains("--tls"), "it is no option for a login");
    }

    #[test]
    fn only_options_for_logins_are_below_their_heading() {
        let grammar = grammar();
        let login = SecurityArgs::augment_args(Command::new("login"));
        for (words, command) in commands("chronik".into(), &grammar) {
            let below = |heading| command.get_arguments().filter(|arg| arg.get_help_heading() == heading).count();
            assert!([0, login.get_arguments().count()].contains(&below(Some(LOGIN))), "{words}");
            assert_eq!(below(login.get_next_help_heading()), 0, "{words}");
        }
        assert!(help("chronik disk drain -h").contains("--cancel"));
    }

    #[test]
    fn the_options_for_a_rescue_are_only_in_the_help_of_serve() {
        let general = help("chronik --help");
        let of_serve = help("chronik serve --help");
        let (usual, rescue) = of_serve.split_once(RESCUE).expect("it has the heading");
        for option in ["--replace", "--recover", "--serve-copy", "--delete-log", "--dry-run"] {
            assert!(rescue.contains(option) && !usual.contains(option) && !general.contains(option), "{option}");
        }
        assert!(general.contains("--config") && usual.contains("--development"));
        assert!(Cli::read(["chronik", "--replace"]).is_ok_and(|cli| cli.serve.replace));
    }

    #[test]
    fn manual_pages_describe_the_options_for_logins() {
        let grammar = grammar();
        let mut page = Vec::new();
        let consume = grammar.find_subcommand("consume").expect("it exists").clone();
        clap_mangen::Man::new(consume).render(&mut page).expect("memory takes it");
        assert!(String::from_utf8_lossy(&page).contains("Log in as this user"));
    }
}
