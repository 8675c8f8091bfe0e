//! The command line of `tests/run`.

use chronik_runner::options::Options;
use chronik_runner::part::{Content, Level};
use chronik_runner::plan::PARTS;
use chronik_runner::run::run;
use chronik_runner::summary::Summary;
use chronik_runner::workspace::Workspace;
use std::process::ExitCode;

const USAGE: &str = "\
Usage: ./tests/run [LEVEL] [OPTION…] [PART…]

If parts are named, only these run. `mutants=PREFIX` runs the mutants whose names begin with PREFIX.

Levels:
  --quick             needs only Rust, a compiler for C23 and make, and installs nothing
  --changed[=COMMIT]  format, lints and tests of the packages that differ from COMMIT.
                      Default: the uncommitted changes, or else the last commit
  --ci                also lints, real clients and clusters with faults; installs what it needs
  (none)              everything, with the optimised broker; installs what it needs

Options:
  --affected[=COMMIT] only the parts of the level that test the folders which differ from COMMIT.
                      The default is that of --changed
  --list              shows the selected parts, and runs nothing
  --again             also runs the tests that have passed with the same inputs
  --no-time-limit     for tests that variables make larger
  --portable          with --quick: builds the broker without the calls that only Linux has";

/// Without a level and other arguments, it also shows the parts that run only when they are named.
fn list(options: &Options) -> chronik_runner::Result<()> {
    let mut parts: Vec<_> = PARTS.iter().collect();
    if options.affected.is_some() || options.level != Level::Full || !options.names.is_empty() {
        parts = options.select(&Workspace::read()?, &mut Summary::default())?;
    }
    for part in parts {
        let content = match part.content {
            Content::Command(line) => line.to_owned(),
            _ => part.patterns().join(", "),
        };
        println!("{:<22}{:<7}{content}", part.name, format!("{:?}", part.level).to_lowercase());
    }
    Ok(())
}

/// `None` if nothing is to run.
fn options() -> Result<Option<Options>, String> {
    let mut options = Options::default();
    let mut levels = Vec::new();
    let mut only_lists = false;
    for argument in std::env::args().skip(1) {
        match argument.split_once('=').map_or((&*argument, None), |(name, value)| (name, Some(value))) {
            ("--quick", None) => levels.push(Level::Quick),
            ("--ci", None) => levels.push(Level::Ci),
            ("--changed", commit) => {
                levels.push(Level::Quick);
                options.changed = Some(commit.map(str::to_owned));
            }
            ("--affected", commit) => options.affected = Some(commit.map(str::to_owned)),
            ("--again", None) => options.again = true,
            ("--portable", None) => options.portable = true,
            ("--no-time-limit", None) => options.has_limits = false,
            ("--list", None) => only_lists = true,
            ("--help" | "-h", None) => {
                println!("{USAGE}");
                return Ok(None);
            }
            (name, None) if PARTS.iter().any(|part| part.name == name) => options.names.push(name.to_owned()),
            (name, Some(prefix)) if PARTS.iter().any(|part| part.name == name && part.resumes) => {
                options.names.push(name.to_owned());
                options.prefixes.push(prefix.to_owned());
            }
            _ => return Err(format!("{argument} is neither an option nor a part")),
        }
    }
    match levels[..] {
        [] => {}
        [level] => options.level = level,
        _ => return Err("a run has one level".to_owned()),
    }
    if options.portable && (options.level != Level::Quick || options.changed.is_some()) {
        return Err("--portable needs --quick".to_owned());
    }
    if options.affected.is_some() && (options.changed.is_some() || !options.names.is_empty()) {
        return Err("--affected selects the parts itself: leave out --changed and the names of parts".to_owned());
    }
    if only_lists {
        list(&options).map_err(|why| why.to_string())?;
        return Ok(None);
    }
    Ok(Some(options))
}

fn main() -> ExitCode {
    let options = match options() {
        Ok(Some(options)) => options,
        Ok(None) => return ExitCode::SUCCESS,
        Err(why) => {
            eprintln!("{why}\n\n{USAGE}");
            return ExitCode::from(2);
        }
    };
    let mut summary = Summary::default();
    if let Err(why) = run(&options, &mut summary) {
        summary.failed.push(why.to_string());
    }
    if std::env::var_os("CI").is_some_and(|value| !value.is_empty()) {
        summary.failed.extend(summary.not_run.drain(..).map(|what| format!("not run, although CI is set: {what}")));
    }
    println!("\n{summary}");
    if summary.failed.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}
