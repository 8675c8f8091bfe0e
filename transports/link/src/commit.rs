//! The commit that this program was built from. Nodes name it in their handshakes, for operators.
//!
//! The executable sets it at its start. As a constant, it would make cargo compile the libraries again for each commit.

use std::sync::OnceLock;

const DIGITS_MAX: usize = 12;

static OWN: OnceLock<String> = OnceLock::new();

/// Only the first call has an effect.
pub fn set(commit: &str) {
    OWN.get_or_init(|| short(commit));
}

/// Empty if it is unknown.
pub fn own() -> &'static str {
    OWN.get().map_or("", String::as_str)
}

/// The first digits of a commit. Empty if the text is not hexadecimal.
pub(crate) fn short(commit: &str) -> String {
    let is_valid = commit.bytes().all(|byte| byte.is_ascii_hexdigit());
    if is_valid { commit.chars().take(DIGITS_MAX).collect() } else { String::new() }
}
