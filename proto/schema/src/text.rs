//! Text as editors save it, and text in error messages.

use std::borrow::Cow;
use std::fmt::Write;

/// The characters of a name or value that an error message shows.
const EXCERPT_CHARS_MAX: usize = 80;

pub fn without_byte_order_mark(text: &str) -> &str {
    text.strip_prefix('\u{feff}').unwrap_or(text)
}

/// A name or value from the input, for an error message: it is shortened, and control characters are escaped.
pub fn excerpt(text: &str) -> Cow<'_, str> {
    if text.len() <= EXCERPT_CHARS_MAX && !text.contains(char::is_control) {
        return Cow::Borrowed(text);
    }
    let mut chars = text.chars();
    let mut shown = String::new();
    for char in chars.by_ref().take(EXCERPT_CHARS_MAX) {
        if char.is_control() {
            _ = write!(shown, "{}", char.escape_default());
        } else {
            shown.push(char);
        }
    }
    if chars.next().is_some() {
        shown.push('…');
    }
    Cow::Owned(shown)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn excerpts_are_short_and_have_no_control_characters() {
        assert_eq!(excerpt("a\n\u{1b}[0m"), "a\\n\\u{1b}[0m");
        assert_eq!(excerpt(&"ä".repeat(80)), "ä".repeat(80));
        assert_eq!(excerpt(&"ä".repeat(81)), "ä".repeat(80) + "…");
    }
}
