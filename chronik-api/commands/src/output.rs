//! The output of commands: tables and JSON to standard output, errors to standard error.

pub use chronik_client::printable;

use chronik_client::ClientError;
use chronik_core::time::Timestamp;
use std::fmt::Display;
use std::io::{self, Write};
use std::process::ExitCode;
use time::OffsetDateTime;

/// Why a command failed.
#[derive(Debug)]
pub enum Failure {
    /// Invalid arguments or configuration.
    Usage(String),
    /// Other errors, with a hint if possible.
    Failed(String),
    /// The reader of the output has exited (`chronik … | head`), which is not an error.
    OutputClosed,
}

impl Failure {
    pub fn usage(what: impl Into<String>) -> Self {
        Self::Usage(what.into())
    }

    pub fn failed(what: impl Into<String>) -> Self {
        Self::Failed(what.into())
    }

    /// The error message.
    pub fn text(&self) -> &str {
        match self {
            Self::Usage(what) | Self::Failed(what) => what,
            Self::OutputClosed => "standard output was closed",
        }
    }

    /// Prints the error and returns the exit code.
    pub fn report(self) -> ExitCode {
        let (what, code) = match self {
            Self::Usage(what) => (what, 2),
            Self::Failed(what) => (what, 1),
            Self::OutputClosed => return ExitCode::SUCCESS,
        };
        // Standard error may be closed, too.
        let _ = writeln!(io::stderr(), "chronik: {what}");
        ExitCode::from(code)
    }
}

impl From<io::Error> for Failure {
    /// For errors of writing to standard output. Errors of other input and output are converted where they occur, with
    /// the name of the file.
    fn from(why: io::Error) -> Self {
        match why.kind() {
            io::ErrorKind::BrokenPipe => Self::OutputClosed,
            _ => Self::failed(format!("cannot write to standard output: {why}")),
        }
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let hint = match &error {
            ClientError::Unreachable { why, .. } if why.kind() == io::ErrorKind::ConnectionRefused => {
                "\n  Start a broker with `chronik`, or say where one is with --bootstrap HOST:PORT."
            }
            _ => "",
        };
        Failure::failed(format!("{error}{hint}"))
    }
}

/// A table with aligned columns.
#[derive(Debug)]
pub struct Table {
    headings: Vec<&'static str>,
    rows: Vec<Vec<String>>,
    /// Columns of numbers are right-aligned.
    numeric: Vec<bool>,
}

impl Table {
    /// The prefix `#` marks a column of numbers.
    pub fn new(headings: &[&'static str]) -> Self {
        let numeric = headings.iter().map(|heading| heading.starts_with('#')).collect();
        let headings = headings.iter().map(|heading| heading.trim_start_matches('#')).collect();
        Self { headings, rows: Vec::new(), numeric }
    }

    pub fn row<const N: usize>(&mut self, cells: [&dyn Display; N]) {
        debug_assert_eq!(N, self.headings.len(), "a cell for each heading");
        self.rows.push(cells.iter().map(|cell| printable(&cell.to_string())).collect());
    }

    pub fn print(&self, out: &mut dyn Write) -> io::Result<()> {
        let width = |column: usize| {
            let cells = self.rows.iter().filter_map(|row| row.get(column)).map(|cell| cell.chars().count());
            cells.chain([self.headings[column].len()]).max().unwrap_or(0)
        };
        let widths: Vec<usize> = (0..self.headings.len()).map(width).collect();
        let headings: Vec<String> = self.headings.iter().map(|heading| heading.to_string()).collect();
        for row in [&headings].into_iter().chain(&self.rows) {
            let mut line = String::new();
            for ((cell, width), numeric) in row.iter().zip(&widths).zip(&self.numeric) {
                let pad = " ".repeat(width.saturating_sub(cell.chars().count()));
                let (before, after) = if *numeric { (pad.as_str(), "") } else { ("", pad.as_str()) };
                line.extend([before, cell, after, "  "]);
            }
            writeln!(out, "{}", line.trim_end())?;
        }
        Ok(())
    }
}

/// A number for a table, where a dash stands for an unknown one.
pub fn or_dash(number: Option<i64>) -> String {
    number.map_or("-".to_owned(), |number| number.to_string())
}

/// Prints one indented JSON document.
pub fn print_json(out: &mut dyn Write, json: &serde_json::Value) -> io::Result<()> {
    writeln!(out, "{json:#}")
}

/// A time as text, such as `2026-03-01T09:30:12.345Z`.
pub fn rfc3339(time: Timestamp) -> String {
    let Ok(date) = OffsetDateTime::from_unix_timestamp(time.0.div_euclid(1_000)) else { return time.0.to_string() };
    format!(
        "{:04}-{:02}-{:02}T{:02}:{:02}:{:02}.{:03}Z",
        date.year(),
        u8::from(date.month()),
        date.day(),
        date.hour(),
        date.minute(),
        date.second(),
        time.0.rem_euclid(1_000)
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_reaches_no_broker_is_told_what_to_do() {
        let why = ClientError::Unreachable { address: "a:1".into(), why: io::ErrorKind::ConnectionRefused.into() };
        let Failure::Failed(said) = Failure::from(why) else { panic!("it is a failure") };
        assert!(said.contains("Start a broker with `chronik`"), "{said}");
    }

    #[test]
    fn a_table_is_aligned_and_escapes_control_characters() {
        let mut table = Table::new(&["TOPIC", "#PARTITIONS", "NOTE"]);
        table.row([&"orders", &3, &""]);
        table.row([&"größer\x1b[2J", &12_000, &"x"]);
        let mut out = Vec::new();
        table.print(&mut out).expect("memory takes it");
        let expected = "\
TOPIC            PARTITIONS  NOTE
orders                    3
größer\\u{1b}[2J       12000  x
";
        assert_eq!(String::from_utf8(out).expect("text"), expected);
    }
}
