//! Formats sizes, dates and numbers for people.

use chronik_core::time::Timestamp;
use chronik_wire::printable;
use std::fmt::Display;
use time::OffsetDateTime;

/// Escapes the control characters in a message. Its line ends stay, apart from those that it quotes from the command line.
pub fn printable_lines(message: &str) -> String {
    let words = std::env::args_os().filter_map(|word| word.into_string().ok());
    let quoted = words.filter(|word| word.contains('\n') && !word.trim().is_empty());
    let message = quoted.fold(message.to_owned(), |message, word| message.replace(&word, &printable(&word)));
    message.split('\n').map(printable).collect::<Vec<_>>().join("\n")
}

/// A number for a table, where a dash stands for an unknown one.
pub fn or_dash(number: Option<impl Display>) -> String {
    number.map_or("-".to_owned(), |number| number.to_string())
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
