//! Compares one field of JSON with a text. It builds no tree, and numbers keep all their digits.

use serde::de::IgnoredAny;
use std::borrow::Cow;

/// Whether the JSON has this value at the path, in which each name or index follows a dot. Names may contain dots.
pub(super) fn has(json: &[u8], path: &str, wanted: &str) -> bool {
    // Files from Windows may begin with a byte order mark.
    let json = json.strip_prefix(b"\xef\xbb\xbf").unwrap_or(json).trim_ascii();
    match (path.strip_prefix('.'), json) {
        (Some(path), [b'{', members @ ..]) => find_member(members, path, wanted).is_some(),
        (Some(path), [b'[', items @ ..]) => {
            let (index, below) = path.split_at(path.find('.').unwrap_or(path.len()));
            index.parse().ok().and_then(|index| item(items, index)).is_some_and(|item| has(item, below, wanted))
        }
        (Some(_), _) => false,
        (None, [b'"', ..]) => string(json).is_some_and(|text| text == wanted),
        (None, [b'-' | b'0'..=b'9', ..]) => {
            std::str::from_utf8(json).is_ok_and(|number| number == wanted || is_same_number(number, wanted))
        }
        (None, _) => json == wanted.as_bytes(),
    }
}

fn find_member(mut members: &[u8], path: &str, wanted: &str) -> Option<()> {
    loop {
        let (name, rest) = split_value(members)?;
        let (value, rest) = split_value(rest.strip_prefix(b":")?)?;
        let name = string(name)?;
        let below = path.strip_prefix(&*name).filter(|below| below.is_empty() || below.starts_with('.'));
        if below.is_some_and(|below| has(value, below, wanted)) {
            return Some(());
        }
        members = rest.strip_prefix(b",")?;
    }
}

fn item(mut items: &[u8], index: usize) -> Option<&[u8]> {
    for _ in 0..index {
        items = split_value(items)?.1.strip_prefix(b",")?;
    }
    Some(split_value(items)?.0)
}

/// The first value and what follows it, both without white space at their start.
fn split_value(json: &[u8]) -> Option<(&[u8], &[u8])> {
    let mut values = serde_json::Deserializer::from_slice(json).into_iter::<IgnoredAny>();
    values.next()?.ok()?;
    let (value, rest) = json.split_at_checked(values.byte_offset())?;
    Some((value.trim_ascii_start(), rest.trim_ascii_start()))
}

/// It is a copy only if it has escapes.
fn string(json: &[u8]) -> Option<Cow<'_, str>> {
    match json.contains(&b'\\') {
        true => serde_json::from_slice::<String>(json).ok().map(Cow::Owned),
        false => serde_json::from_slice::<&str>(json).ok().map(Cow::Borrowed),
    }
}

fn is_same_number(one: &str, other: &str) -> bool {
    let (Some(one), Some(other)) = (decimal(one), decimal(other)) else { return false };
    let is_digit = u8::is_ascii_digit;
    (one.0, one.1) == (other.0, other.1) && one.2.bytes().filter(is_digit).eq(other.2.bytes().filter(is_digit))
}

/// Whether a number is negative, its order of magnitude, and its significant digits, which may include the point.
fn decimal(number: &str) -> Option<(bool, i64, &str)> {
    let unsigned = number.strip_prefix('-').unwrap_or(number);
    let (digits, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let exponent = i64::from(exponent.parse::<i32>().ok()?);
    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let all = || whole.bytes().chain(fraction.bytes());
    // 007 is a text.
    if whole.is_empty() || (whole.len() > 1 && whole.starts_with('0')) || !all().all(|it| it.is_ascii_digit()) {
        return None;
    }
    let Some(zeros) = all().position(|it| it != b'0') else { return Some((false, 0, "")) };
    let magnitude = exponent + i64::try_from(whole.len()).ok()? - i64::try_from(zeros).ok()?;
    Some((number.starts_with('-'), magnitude, digits.trim_matches(['0', '.'])))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_may_have_exponents() {
        for (json, wanted) in [("1.0E7", "10000000"), ("5e-05", "0.00005"), ("-120", "-1.2e+2"), ("-0.0", "0")] {
            assert!(has(json.as_bytes(), "", wanted), "{json}");
        }
        for (json, other) in [("1e7", "1e6"), ("1e1", "-10"), ("0", ""), ("7", "007"), ("1.01e2", "110")] {
            assert!(!has(json.as_bytes(), "", other), "{json}");
        }
    }

    #[test]
    fn a_field_is_compared_by_its_text() {
        let json = br#" { "a" : {"id": 42}, "a.b": {"c": null}, "list": [1, {"x": "}"}, true], "price": 9.50,
            "ten": 10, "t\u00e4": "a\"b", "text": "42", "wide": 18446744073709551617}"#;
        let check = |condition: &str| condition.split_once('=').is_some_and(|(path, wanted)| has(json, path, wanted));
        for right in ".a.id=42 .a.b.c=null .list.1.x=} .list.2=true .price=9.5 .ten=10.0 .tä=a\"b .text=42".split(' ')
        {
            assert!(check(right), "{right}");
        }
        for wrong in ".id=42 .a.id=4 .a.idx=42 .a.id.x=42 .list.3=true .list.x=1 .ten=1 .none=null".split(' ') {
            assert!(!check(wrong), "{wrong}");
        }
        assert!(has(b"\xef\xbb\xbf{\"id\":7}", ".id", "7"));
        assert!(check(".wide=18446744073709551617") && !check(".wide=18446744073709551616"));
    }

    #[test]
    fn other_bytes_have_no_fields() {
        let deep = format!("{{\"a\":{}", "[".repeat(100_000));
        for other in ["", "a=1", "{", "{\"a\"", "{\"a\":", "{1:1}", deep.as_str()] {
            assert!(!has(other.as_bytes(), ".a", "1"), "{other:.20}");
        }
    }
}
