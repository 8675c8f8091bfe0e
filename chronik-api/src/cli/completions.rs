//! `chronik completions` and the manual pages. Both are generated from the definition of the command line.

use super::cannot;
use chronik_admin::failure::Failure;
use clap::{Args, Command};
use std::io::{self, Write};
use std::path::PathBuf;

#[derive(Args, Debug)]
#[command(after_help = "\
Examples:
  bash  chronik completions bash > ~/.local/share/bash-completion/completions/chronik
  fish  chronik completions fish > ~/.config/fish/completions/chronik.fish
  zsh   chronik completions zsh > DIRECTORY/_chronik    (a directory in $fpath)")]
pub(super) struct CompletionsArgs {
    /// The shell that will load the script
    #[arg(value_enum, ignore_case = true)]
    shell: clap_complete::Shell,
}

#[derive(Args, Debug)]
pub(super) struct ManualArgs {
    /// An existing directory for the pages
    directory: PathBuf,
}

pub(super) fn run(args: &CompletionsArgs, mut grammar: Command) -> Result<(), Failure> {
    // Write to memory first, since the generator panics on write errors.
    let mut script = Vec::new();
    clap_complete::generate(args.shell, &mut grammar, "chronik", &mut script);
    Ok(io::stdout().write_all(&script)?)
}

pub(super) fn write_manual(args: &ManualArgs, grammar: Command) -> Result<(), Failure> {
    clap_mangen::generate_to(grammar, &args.directory).map_err(cannot("write manual pages to", &args.directory))
}
