//! Runs a command to its end, and checks its result.

use serde_json::Value;
use std::fmt;
use std::io::{self, Write};
use std::process::{Command, Output, Stdio};

pub trait Run {
    /// Runs the command without input.
    fn run(&mut self) -> Ran;

    /// Runs the command with this standard input, which it must take.
    fn pipe(&mut self, input: impl AsRef<[u8]>) -> Ran;

    /// Like [`Run::pipe`], but the command may end before it has read the input.
    fn offer(&mut self, input: impl AsRef<[u8]>) -> Ran;
}

impl Run for Command {
    #[track_caller]
    fn run(&mut self) -> Ran {
        let output = self.output();
        Ran::new(self, output)
    }

    #[track_caller]
    fn pipe(&mut self, input: impl AsRef<[u8]>) -> Ran {
        let (ran, written) = with_input(self, input.as_ref());
        assert!(written.is_ok(), "{} does not read its input: {ran:?}", ran.command);
        ran
    }

    #[track_caller]
    fn offer(&mut self, input: impl AsRef<[u8]>) -> Ran {
        with_input(self, input.as_ref()).0
    }
}

#[track_caller]
fn with_input(command: &mut Command, input: &[u8]) -> (Ran, io::Result<()>) {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("it starts");
    let written = child.stdin.take().expect("piped").write_all(input);
    (Ran::new(command, child.wait_with_output()), written)
}

/// A command that has ended.
pub struct Ran {
    /// `None` if a signal has ended it.
    pub code: Option<i32>,
    /// Standard output. Bytes that are not UTF-8 are replaced.
    pub out: String,
    /// Standard error. Bytes that are not UTF-8 are replaced.
    pub err: String,
    /// Standard output as it was written.
    pub bytes: Vec<u8>,
    is_text: bool,
    command: String,
}

impl Ran {
    #[track_caller]
    fn new(command: &Command, output: io::Result<Output>) -> Self {
        let Output { status, stdout, stderr } = output.unwrap_or_else(|why| panic!("{command:?}: {why}"));
        let [out, err] = [&stdout, &stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
        let is_text = out.as_bytes() == stdout && err.as_bytes() == stderr;
        Self { code: status.code(), out, err, bytes: stdout, is_text, command: format!("{command:?}") }
    }

    pub fn is_ok(&self) -> bool {
        self.code == Some(0)
    }

    /// Standard output, followed by standard error.
    pub fn all(&self) -> String {
        format!("{}{}", self.out, self.err)
    }

    #[track_caller]
    pub fn json(&self) -> Value {
        serde_json::from_str(&self.out).unwrap_or_else(|why| panic!("{}: no JSON ({why}): {self:?}", self.command))
    }

    /// Checks that all output is UTF-8.
    #[track_caller]
    pub fn text(self) -> Self {
        self.check(format_args!("UTF-8"), |ran| ran.is_text)
    }

    #[track_caller]
    pub fn ok(self) -> Self {
        self.exits(0)
    }

    #[track_caller]
    pub fn exits(self, code: i32) -> Self {
        self.check(format_args!("exit code {code}"), |ran| ran.code == Some(code))
    }

    /// Checks the exit code, and a part of standard output or standard error.
    #[track_caller]
    pub fn ends(self, code: i32, part: &str) -> Self {
        self.exits(code).check(format_args!("{part:?}"), |ran| ran.out.contains(part) || ran.err.contains(part))
    }

    #[track_caller]
    pub fn fails(self) -> Self {
        self.check(format_args!("a failure"), |ran| !ran.is_ok())
    }

    /// Checks that the command has failed, and a part of standard error.
    #[track_caller]
    pub fn fails_with(self, part: &str) -> Self {
        self.fails().check(format_args!("{part:?} in standard error"), |ran| ran.err.contains(part))
    }

    #[track_caller]
    fn check(self, expected: fmt::Arguments<'_>, holds: impl FnOnce(&Self) -> bool) -> Self {
        assert!(holds(&self), "{}: expected {expected}: {self:?}", self.command);
        self
    }
}

/// It has only what the command has answered, so that tests can search it.
impl fmt::Debug for Ran {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Ran").field("code", &self.code).field("out", &self.out).field("err", &self.err).finish()
    }
}
