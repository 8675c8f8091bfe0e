//! Texts of errors for people.

use std::error::Error;

/// The error's message with those of all its causes.
pub fn with_causes(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        text.push_str(": ");
        text.push_str(&cause.to_string());
        next = cause.source();
    }
    text
}

/// Why the journal of the built-in engine cannot be used. The broker decides the remedies by this type.
#[doc(hidden)]
#[derive(Debug, thiserror::Error)]
pub enum JournalError {
    #[error(
        "the journal cannot be read: {0}. If reads keep failing and other nodes lead all its partitions, exchange the disk, and \
         keep the old one. Then start the node, or run `chronik disk replace` for a further disk. Otherwise replace journal-0 and \
         journal-1 with copies by `ddrescue`"
    )]
    Unreadable(std::io::Error),
    #[error(
        "{name} is damaged at byte {position}, so logs may lack acknowledged records. If other nodes have all partitions, move \
         the contents of this disk away. Then start the node, or run `chronik disk replace` for a further disk. Otherwise restore \
         a backup, or move journal-0 and journal-1 away to accept the loss"
    )]
    Damaged { name: String, position: u64 },
}
