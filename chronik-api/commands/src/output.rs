//! The output of commands: tables and JSON to standard output, errors to standard error, and the formats of sizes and dates.

pub use chronik_client::printable;

use chronik_client::ClientError;
use chronik_client::security::BadSecurity;
use chronik_core::time::Timestamp;
use serde_json::Value;
use std::fmt::Display;
use std::io::{self, Write};
use std::process::ExitCode;
use time::OffsetDateTime;
use unicode_width::UnicodeWidthStr;

/// Why a command failed.
#[derive(Debug)]
pub enum Failure {
    /// Invalid arguments or configuration.
    Usage(String),
    /// Other errors, with a hint if possible.
    Failed(String),
    /// The cluster does not answer now. Another attempt may succeed.
    Unavailable(String),
    /// The command has answered its question with no.
    No,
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

    /// Fails with all these messages, if there are any.
    pub fn all(failed: Vec<String>) -> Result<(), Self> {
        if failed.is_empty() { Ok(()) } else { Err(Self::failed(failed.join("\n"))) }
    }

    /// Adds a line to the message.
    pub fn with_hint(mut self, hint: &str) -> Self {
        if let Self::Failed(what) | Self::Unavailable(what) = &mut self {
            *what = format!("{what}\n  {hint}");
        }
        self
    }

    /// The error message.
    pub fn text(&self) -> &str {
        match self {
            Self::Usage(what) | Self::Failed(what) | Self::Unavailable(what) => what,
            Self::No => "the answer is no",
            Self::OutputClosed => "standard output was closed",
        }
    }

    /// Prints the error and returns the exit code.
    pub fn report(self) -> ExitCode {
        let (what, code) = match self {
            Self::Usage(what) => (what, 2),
            Self::Failed(what) | Self::Unavailable(what) => (what, 1),
            Self::No => return ExitCode::from(3),
            Self::OutputClosed => return ExitCode::SUCCESS,
        };
        note(&format!("chronik: {what}"));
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

impl From<BadSecurity> for Failure {
    fn from(why: BadSecurity) -> Self {
        Self::Usage(why.0)
    }
}

impl From<ClientError> for Failure {
    fn from(error: ClientError) -> Self {
        let kind = if error.is_transient() { Self::Unavailable } else { Self::Failed };
        kind(crate::hints::explained(&error))
    }
}

/// A table with aligned columns.
#[derive(Debug)]
pub struct Table {
    /// The first one has the headings.
    rows: Vec<Vec<String>>,
    /// Columns of numbers are right-aligned.
    numeric: Vec<bool>,
}

impl Table {
    /// The prefix `#` marks a column of numbers.
    pub fn new(headings: &[&'static str]) -> Self {
        let numeric = headings.iter().map(|heading| heading.starts_with('#')).collect();
        let headings = headings.iter().map(|heading| heading.trim_start_matches('#').to_owned()).collect();
        Self { rows: vec![headings], numeric }
    }

    /// A table with a row for each JSON object. A column is a heading and the name of a field.
    pub fn of(objects: &[Value], columns: &[(&'static str, &str)]) -> Self {
        let row = |object: &Value| columns.iter().map(|(_, field)| cell(&object[field])).collect();
        let mut table = Self::new(&columns.iter().map(|(heading, _)| *heading).collect::<Vec<_>>());
        table.rows.extend(objects.iter().map(row));
        table
    }

    /// Prints the table to standard output.
    pub fn show(&self) -> Result<(), Failure> {
        Ok(self.print(&mut io::stdout().lock())?)
    }

    pub fn row<const N: usize>(&mut self, cells: [&dyn Display; N]) {
        debug_assert_eq!(N, self.numeric.len(), "a cell for each heading");
        self.rows.push(cells.iter().map(|cell| printable(&cell.to_string())).collect());
    }

    pub fn print(&self, out: &mut dyn Write) -> io::Result<()> {
        let width = |column: usize| self.rows.iter().filter_map(|row| Some(row.get(column)?.width())).max();
        let widths: Vec<usize> = (0..self.numeric.len()).filter_map(width).collect();
        for row in &self.rows {
            let mut line = String::new();
            for ((cell, width), numeric) in row.iter().zip(&widths).zip(&self.numeric) {
                let pad = " ".repeat(width.saturating_sub(cell.width()));
                let (before, after) = if *numeric { (pad.as_str(), "") } else { ("", pad.as_str()) };
                line.extend([before, cell, after, "  "]);
            }
            writeln!(out, "{}", line.trim_end())?;
        }
        Ok(())
    }
}

/// A value for a table.
pub fn cell(value: &Value) -> String {
    match value {
        Value::Null => "-".into(),
        Value::String(text) => printable(text),
        Value::Array(items) => items.iter().map(cell).collect::<Vec<_>>().join(","),
        _ => value.to_string(),
    }
}

/// Escapes the control characters in a message. Its line ends stay, apart from those that it quotes from the command line.
pub fn printable_lines(message: &str) -> String {
    let words = std::env::args_os().filter_map(|word| word.into_string().ok());
    let quoted = words.filter(|word| word.contains('\n') && !word.trim().is_empty());
    let message = quoted.fold(message.to_owned(), |message, word| message.replace(&word, &printable(&word)));
    message.split('\n').map(printable).collect::<Vec<_>>().join("\n")
}

/// Prints a line to standard output, and escapes its control characters.
pub fn line(text: &str) -> Result<(), Failure> {
    Ok(writeln!(io::stdout(), "{}", printable(text))?)
}

/// Prints a line to standard error. If that is closed, the command must not end as a success.
pub fn note(text: &str) {
    let _ = writeln!(io::stderr(), "{}", printable_lines(text));
}

/// Prints JSON to standard output.
pub fn json(json: impl Into<Value>) -> Result<(), Failure> {
    Ok(print_json(&mut io::stdout().lock(), &json.into())?)
}

/// A number for a table, where a dash stands for an unknown one.
pub fn or_dash(number: Option<impl Display>) -> String {
    number.map_or("-".to_owned(), |number| number.to_string())
}

/// Prints one indented JSON document.
pub fn print_json(out: &mut dyn Write, json: &Value) -> io::Result<()> {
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

/// Like [`rfc3339`], in whole seconds.
pub fn date(ms: i64) -> String {
    rfc3339(Timestamp(ms - ms.rem_euclid(1_000))).replace(".000Z", "Z")
}

/// A rough duration for people.
pub fn about(seconds: f64) -> String {
    match seconds {
        ..90.0 => format!("about {:.0} s", seconds.max(1.0)),
        ..5_400.0 => format!("about {:.0} min", seconds / 60.0),
        _ => format!("about {:.1} h", seconds / 3_600.0),
    }
}

/// A rough number of bytes for people.
pub fn size(bytes: u64) -> String {
    let units = [(40, "TiB"), (30, "GiB"), (20, "MiB"), (10, "KiB")];
    match units.into_iter().find(|(shift, _)| bytes >> shift > 0) {
        Some((shift, unit)) => format!("{:.1} {unit}", bytes as f64 / (1u64 << shift) as f64),
        None => format!("{bytes} B"),
    }
}

/// A number with its noun.
pub fn counted(count: usize, noun: &str) -> String {
    format!("{count} {noun}{}", if count == 1 { "" } else { "s" })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whoever_reaches_no_broker_is_told_what_to_do() {
        let why = ClientError::Unreachable { address: "a:1".into(), why: io::ErrorKind::ConnectionRefused.into() };
        let Failure::Unavailable(said) = Failure::from(why) else { panic!("it is a failure") };
        assert!(said.contains("Start a broker with `chronik`"), "{said}");
    }

    #[test]
    fn sizes_and_times_are_rounded() {
        assert_eq!([0.0, 480.0, 9_000.0].map(about), ["about 1 s", "about 8 min", "about 2.5 h"]);
        assert_eq!([0, 1_536, 48 << 30].map(size), ["0 B", "1.5 KiB", "48.0 GiB"]);
        assert_eq!(date(951_782_400_999), "2000-02-29T00:00:00Z");
    }

    #[test]
    fn a_table_is_aligned_and_escapes_control_characters() {
        let mut table = Table::new(&["TOPIC", "#PARTITIONS", "NOTE"]);
        table.row([&"orders", &3, &""]);
        table.row([&"größer\x1b[2J", &12_000, &"x"]);
        table.row([&"注文e\u{301}", &1, &"x"]);
        let mut out = Vec::new();
        table.print(&mut out).expect("memory takes it");
        let expected = "\
TOPIC            PARTITIONS  NOTE
orders                    3
größer\\u{1b}[2J       12000  x
注文e\u{301}                     1  x
";
        assert_eq!(String::from_utf8(out).expect("text"), expected);
    }
}
