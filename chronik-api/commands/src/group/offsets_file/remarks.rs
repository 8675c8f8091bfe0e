//! Recognises the lines that rpk, Kafka's tools and chronik print around their tables of offsets.
//!
//! **Invariant:** only known wordings count. Any other line below a header may be a damaged row.

pub(super) enum Remark<'a> {
    /// The beginning of the description of this group. Further titles and a header follow.
    Title(&'a str),
    /// A line of standard error, which can be anywhere. It may name a group.
    Note(Option<&'a str>),
}

/// Kafka's tools put these before and behind the name of a group.
const NOTES_OF_KAFKA: [(&str, &str); 5] = [
    ("Consumer group '", "' has no active members."),
    ("Warning: Consumer group '", "' is rebalancing."),
    ("Error: Consumer group '", "' does not exist."),
    ("Share group '", "' has no active members."),
    ("Share group '", "' has no offset information."),
];
/// The beginnings of the notes of `chronik group describe`.
const OWN_NOTES: [&str; 2] = ["The group has no offset in ", "Only the topics that this user may describe "];

impl<'a> Remark<'a> {
    /// `next` is the line below this one.
    pub fn read(line: &'a str, next: &str) -> Option<Self> {
        let line = line.trim();
        if let Some(group) = title_of_rpk(line, next).or_else(|| own_title(line)) {
            return Some(Self::Title(group));
        }
        let group = NOTES_OF_KAFKA.iter().find_map(|(before, behind)| line.strip_prefix(before)?.strip_suffix(behind));
        (group.is_some() || OWN_NOTES.iter().any(|note| line.starts_with(note))).then_some(Self::Note(group))
    }
}

/// Only the second line of rpk's summary tells the first one from a header or a row.
fn title_of_rpk<'a>(line: &'a str, next: &str) -> Option<&'a str> {
    let name = line.strip_prefix("GROUP")?.strip_prefix(char::is_whitespace)?;
    next.trim_start().starts_with("COORDINATOR").then(|| name.trim())
}

/// Like `share group workers: Empty, members: 0, lag: 3`.
fn own_title(line: &str) -> Option<&str> {
    let rest = ["group ", "share group ", "streams group "].iter().find_map(|kind| line.strip_prefix(kind))?;
    let (name_and_state, _) = rest.rsplit_once(", members: ")?;
    name_and_state.rsplit_once(": ").map(|(name, _)| name)
}
