//! Compares decimal numbers by their digits, so nothing is rounded.

use std::cmp::Ordering;

/// The value is `sign` × 0.`digits` × 10 ^ `magnitude`.
pub(super) struct Number<'a> {
    sign: i8,
    magnitude: i64,
    /// They neither begin nor end with a zero. A point among them has no meaning.
    digits: &'a str,
}

impl<'a> Number<'a> {
    /// Takes the numbers of JSON. `007` is a text.
    pub fn parse(text: &'a str) -> Option<Self> {
        let unsigned = text.strip_prefix('-').unwrap_or(text);
        let (digits, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let exponent = i64::from(exponent.parse::<i32>().ok()?);
        let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
        let all = || whole.bytes().chain(fraction.bytes());
        if whole.is_empty() || (whole.len() > 1 && whole.starts_with('0')) || !all().all(|it| it.is_ascii_digit()) {
            return None;
        }
        let Some(zeros) = all().position(|it| it != b'0') else {
            return Some(Self { sign: 0, magnitude: 0, digits: "" });
        };
        let magnitude = exponent + i64::try_from(whole.len()).ok()? - i64::try_from(zeros).ok()?;
        let sign = if text.starts_with('-') { -1 } else { 1 };
        Some(Self { sign, magnitude, digits: digits.trim_matches(['0', '.']) })
    }

    /// Also takes the words that decoded records have for infinite numbers.
    pub(crate) fn parse_with_infinity(text: &'a str) -> Option<Self> {
        match text {
            "Infinity" => Some(Self { sign: 1, magnitude: i64::MAX, digits: "1" }),
            "-Infinity" => Some(Self { sign: -1, magnitude: i64::MAX, digits: "1" }),
            _ => Self::parse(text),
        }
    }

    pub fn compare(&self, other: &Number<'_>) -> Ordering {
        let by_digits = || self.digits().cmp(other.digits());
        let absolute = self.magnitude.cmp(&other.magnitude).then_with(by_digits);
        let signed = if self.sign < 0 { absolute.reverse() } else { absolute };
        self.sign.cmp(&other.sign).then(signed)
    }

    fn digits(&self) -> impl Iterator<Item = u8> {
        self.digits.bytes().filter(u8::is_ascii_digit)
    }
}
