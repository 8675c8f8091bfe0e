//! Runs the commands of `docs/tutorial.md` in one shell, on free ports, and compares their output with the page.

use crate::command_line::directory;
use crate::executable::PROGRAM;
use chronik_kit::manual::root;
use chronik_kit::wait::Wait;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdout, Command, Stdio};
use std::time::Duration;

/// The page's ports without their last digit, which is the id of the node.
const PORTS: [&str; 4] = [":910", ":920", ":930", ":940"];
/// After these texts, the rest of a line differs between runs.
const VARIES_AFTER: [&str; 3] = [" fenced", " serves", " 3 partitions,"];
/// These commands change nothing. They are repeated until the node that answers knows of the previous step.
const QUESTIONS: [&str; 3] = ["chronik topic describe", "chronik cluster status", "chronik cluster health --can-stop"];

struct Step {
    command: String,
    /// The lines of output that the page shows.
    shown: Vec<String>,
}

/// A block `sh` is one step. In a block `console`, each `$` begins one.
fn steps_of(page: &str) -> Vec<Step> {
    let mut steps = Vec::new();
    for block in page.split("```").skip(1).step_by(2) {
        if let Some(script) = block.strip_prefix("sh\n") {
            steps.push(Step { command: script.to_owned(), shown: Vec::new() });
            continue;
        }
        for line in block.strip_prefix("console\n").expect("a block is `sh` or `console`").lines() {
            if let Some(command) = line.strip_prefix("$ ") {
                steps.push(Step { command: command.to_owned(), shown: Vec::new() });
            } else if !["", "…"].contains(&line) {
                steps.last_mut().expect("output follows a command").shown.push(line.to_owned());
            }
        }
    }
    steps
}

/// The part of a line that is equal in all runs, without the padding of columns.
fn stable_part(line: &str) -> String {
    let words: Vec<&str> = line.split_whitespace().collect();
    // The row of a partition. Its leader and the order of its replicas are random.
    if let Some(replicas) = words.iter().position(|word| sorted(word) == "1,2,3") {
        return words[replicas..].iter().copied().map(sorted).collect::<Vec<_>>().join(" ");
    }
    let mut line = words.join(" ");
    if let Some(end) = VARIES_AFTER.iter().find_map(|text| Some(line.find(text)? + text.len())) {
        line.truncate(end);
    }
    line
}

fn sorted(list: &str) -> String {
    let mut items: Vec<&str> = list.split(',').collect();
    items.sort_unstable();
    items.join(",")
}

/// A bash that reads commands from a pipe. When the pipe closes, it kills the nodes that it has started.
pub struct Shell {
    bash: Child,
    exit_codes: BufReader<ChildStdout>,
    output: PathBuf,
}

impl Shell {
    pub fn start(dir: &Path) -> Self {
        let programs = Path::new(PROGRAM).parent().expect("a directory");
        let path = format!("{}:{}", programs.display(), std::env::var("PATH").expect("it is set"));
        let mut command = Command::new("bash");
        command.current_dir(dir).env_clear().env("PATH", path).env("HOME", dir);
        let mut bash = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("it starts");
        let exit_codes = BufReader::new(bash.stdout.take().expect("piped"));
        let mut shell = Self { bash, exit_codes, output: dir.join("output") };
        shell.run("set -o pipefail; trap '{ kill -9 $(jobs -p); wait; } 2>/dev/null' EXIT");
        shell
    }

    /// Returns the exit code, and standard output together with standard error.
    pub fn run(&mut self, command: &str) -> (i32, String) {
        let input = self.bash.stdin.as_mut().expect("piped");
        writeln!(input, "{{ {command}\n}} </dev/null >output 2>&1; echo $?").expect("bash runs");
        let mut code = String::new();
        self.exit_codes.read_line(&mut code).expect("bash runs");
        (code.trim().parse().expect("an exit code"), fs::read_to_string(&self.output).expect("the output"))
    }

    /// Runs a step. It must print the lines of the page in their order, and may print more.
    fn check(&mut self, step: &Step) -> Result<(), String> {
        let (code, output) = self.run(&step.command);
        // The page asks while the answer is no.
        let expected_code = if step.command.contains("--can-stop") { 3 } else { 0 };
        if code != expected_code {
            return Err(format!("`{}` has exit code {code}:\n{output}", step.command));
        }
        let mut printed = output.lines().map(stable_part);
        for line in &step.shown {
            if !printed.any(|it| it == stable_part(line)) {
                return Err(format!("`{}` does not print `{line}`:\n{output}", step.command));
            }
        }
        Ok(())
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        // This closes the pipe first.
        let _ = self.bash.wait();
    }
}

#[test]
fn the_commands_print_what_the_page_shows() {
    let mut page = fs::read_to_string(root().join("chronik-api/docs/tutorial.md")).expect("it is there");
    let block = chronik_kit::ports::free_block().expect("some are free");
    for (nth, ports) in (0..).zip(PORTS) {
        let tens: u16 = block.start / 10 + nth;
        assert!(block.contains(&(tens * 10 + 1)) && block.contains(&(tens * 10 + 3)));
        page = page.replace(ports, &format!(":{tens}"));
    }
    assert!(!page.contains("127.0.0.1:9"), "the page has a port that is not in PORTS");
    let steps = steps_of(&page);
    assert!(steps.len() > 20, "only {} commands were found", steps.len());

    let dir = directory();
    let mut shell = Shell::start(dir.path());
    for step in &steps {
        if QUESTIONS.iter().any(|question| step.command.starts_with(question)) {
            Wait::at_most(Duration::from_secs(60)).pause_ms(200).until("the output of the page", || shell.check(step));
        } else if let Err(why) = shell.check(step) {
            panic!("{why}");
        }
    }
}
