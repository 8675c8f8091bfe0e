//! Removes the series that name a topic or a group, for scrapers that ACLs give no right to these names.

/// The labels whose values are such names.
const LABELS: [&str; 2] = ["topic", "group"];

/// A quotation mark in a value is escaped, so a value cannot look like a label.
pub(super) fn without_names(text: &str) -> String {
    let starts = LABELS.map(|label| [format!("{{{label}=\""), format!(",{label}=\"")]).concat();
    let has_name = |line: &str| starts.iter().any(|start| line.contains(start));
    text.split_inclusive('\n').filter(|line| !has_name(line)).collect()
}
