//! The output of commands: tables, lines and JSON.

use chronik_admin::failure::Failure;
use chronik_wire::printable;
use serde_json::Value;
use std::fmt::Display;
use std::io::{self, Write};
use unicode_width::UnicodeWidthStr;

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

/// Prints a line to standard output, and escapes its control characters.
pub fn line(text: &str) -> Result<(), Failure> {
    Ok(writeln!(io::stdout(), "{}", printable(text))?)
}

/// Prints JSON to standard output.
pub fn json(json: impl Into<Value>) -> Result<(), Failure> {
    Ok(print_json(&mut io::stdout().lock(), &json.into())?)
}

/// Prints one indented JSON document.
pub fn print_json(out: &mut dyn Write, json: &Value) -> io::Result<()> {
    writeln!(out, "{json:#}")
}

/// A rough duration for people.
pub fn about(seconds: f64) -> String {
    match seconds {
        ..90.0 => format!("about {:.0} s", seconds.max(1.0)),
        ..5_400.0 => format!("about {:.0} min", seconds / 60.0),
        _ => format!("about {:.1} h", seconds / 3_600.0),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_admin::text::{date, size};
    use chronik_client::ClientError;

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
