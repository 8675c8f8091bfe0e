//! Strings of requests that are not UTF-8, such as those of a C program with a configuration in Latin-1.
//!
//! Kafka puts U+FFFD in place of invalid bytes, so that the groups `bär` and `bör` in Latin-1 share their offsets and rights.
//! Here only free text is treated like that. Names keep the values of their bytes.

use crate::wire::STRING_BYTES_MAX;
use std::char::REPLACEMENT_CHARACTER;

/// For text that selects neither data nor rights. It is truncated if it becomes too long for a message.
pub(crate) fn replace(bytes: &[u8]) -> String {
    let mut text = String::from_utf8_lossy(bytes).into_owned();
    text.truncate(text.floor_char_boundary(STRING_BYTES_MAX));
    text
}

/// For names: each invalid byte becomes U+FFFD and two hexadecimal digits. A U+FFFD in the input is doubled, so that different
/// inputs have different results. The results are stored, so this must not change.
pub(crate) fn escape(bytes: &[u8]) -> String {
    let mut name = String::new();
    for chunk in bytes.utf8_chunks() {
        name += &chunk.valid().replace(REPLACEMENT_CHARACTER, "\u{fffd}\u{fffd}");
        for byte in chunk.invalid() {
            name += &format!("{REPLACEMENT_CHARACTER}{byte:02X}");
        }
    }
    name
}
