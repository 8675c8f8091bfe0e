//! Finds the values at a path in JSON. It builds no tree, so numbers keep all their digits.

use serde::de::IgnoredAny;
use std::borrow::Cow;

/// Passes the JSON of each value at the path to `is_wanted`, until that returns true. Returns whether it has.
///
/// In the path, each name or index follows a dot. Names may contain dots. `*` stands for all indexes of an array.
pub(super) fn any(json: &[u8], path: &str, is_wanted: &mut dyn FnMut(&[u8]) -> bool) -> bool {
    let json = trimmed(json);
    match (path.strip_prefix('.'), json) {
        (None, _) => is_wanted(json),
        (Some(path), [b'{', inner @ ..]) => members(inner).any(|(name, value)| {
            let below = path.strip_prefix(&*name).filter(|below| below.is_empty() || below.starts_with('.'));
            below.is_some_and(|below| any(value, below, is_wanted))
        }),
        (Some(path), [b'[', inner @ ..]) => {
            let (index, below) = path.split_at(path.find('.').unwrap_or(path.len()));
            if index == "*" {
                return items(inner).any(|item| any(item, below, is_wanted));
            }
            let item = index.parse().ok().and_then(|index| items(inner).nth(index));
            item.is_some_and(|item| any(item, below, is_wanted))
        }
        (Some(_), _) => false,
    }
}

/// Without white space around it, and without the byte order mark that files from Windows may have.
pub(super) fn trimmed(json: &[u8]) -> &[u8] {
    json.strip_prefix(b"\xef\xbb\xbf").unwrap_or(json).trim_ascii()
}

/// The names and values that follow `{`, up to the end of the object or to the first mistake.
pub(super) fn members(inner: &[u8]) -> impl Iterator<Item = (Cow<'_, str>, &[u8])> {
    let mut unread = Some(inner);
    std::iter::from_fn(move || {
        let (name, rest) = split_value(unread.take()?)?;
        let (value, rest) = split_value(rest.strip_prefix(b":")?)?;
        let name = string(name)?;
        unread = rest.strip_prefix(b",");
        Some((name, value))
    })
}

/// The values that follow `[`, up to the end of the array or to the first mistake.
pub(super) fn items(inner: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut unread = Some(inner);
    std::iter::from_fn(move || {
        let (item, rest) = split_value(unread.take()?)?;
        unread = rest.strip_prefix(b",");
        Some(item)
    })
}

/// The first value and what follows it, both without white space at their start.
fn split_value(json: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut values = serde_json::Deserializer::from_slice(json).into_iter::<IgnoredAny>();
    let length = if values.next()?.is_ok() { values.byte_offset() } else { length_with_nan(json)? };
    let (value, rest) = json.split_at_checked(length)?;
    Some((value.trim_ascii_start(), rest.trim_ascii_start()))
}

/// The length of a first value that the parser refuses, with the white space before it. Python writes `NaN` and `Infinity`,
/// also inside arrays and objects. These end where their brackets are closed.
fn length_with_nan(json: &[u8]) -> Option<usize> {
    let value = json.trim_ascii_start();
    let start = json.len() - value.len();
    if !matches!(value, [b'{' | b'[', ..]) {
        let word = ["NaN", "Infinity", "-Infinity"].into_iter().find(|word| value.starts_with(word.as_bytes()))?;
        return Some(start + word.len());
    }
    let mut depth = 0_usize;
    let mut is_in_string = false;
    let mut bytes = value.iter().enumerate();
    while let Some((at, byte)) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' if is_in_string => _ = bytes.next(),
            _ if is_in_string => {}
            b'{' | b'[' => depth += 1,
            b'}' | b']' if depth == 1 => return Some(start + at + 1),
            b'}' | b']' => depth -= 1,
            _ => {}
        }
    }
    None
}

/// It is a copy only if it has escapes.
pub(super) fn string(json: &[u8]) -> Option<Cow<'_, str>> {
    match json.contains(&b'\\') {
        true => serde_json::from_slice::<String>(json).ok().map(Cow::Owned),
        false => serde_json::from_slice::<&str>(json).ok().map(Cow::Borrowed),
    }
}
