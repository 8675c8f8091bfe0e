//! Sizes and durations: `"64MiB"`, `"10s"`, or a number in the unit that the key names.
//!
//! A value has the unit of its key, so that the number is the same in the file, in logs and in the protocol.

use std::fmt;
use std::time::Duration;

/// A number of bytes. −1 means "no limit" for keys that allow it, as in Kafka.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ByteSize(pub i64);

impl ByteSize {
    pub const KIB: i64 = 1 << 10;
    pub const MIB: i64 = 1 << 20;
    pub const GIB: i64 = 1 << 30;

    pub const fn kib(count: i64) -> Self {
        Self(count * Self::KIB)
    }

    pub const fn mib(count: i64) -> Self {
        Self(count * Self::MIB)
    }

    pub const fn gib(count: i64) -> Self {
        Self(count * Self::GIB)
    }

    /// As a length in memory. "No limit" is the maximum.
    pub fn as_usize(self) -> usize {
        usize::try_from(self.0).unwrap_or(usize::MAX)
    }

    /// "No limit" is the maximum.
    pub fn as_u64(self) -> u64 {
        u64::try_from(self.0).unwrap_or(u64::MAX)
    }

    /// Parses `64MiB`, `64Mi`, `64 MB`, `64m` (binary, as in Java and container tools), or `1024`.
    pub fn parse(text: &str) -> Result<Self, NotAQuantity> {
        let (number, unit) = split(text);
        let scale = match unit.to_ascii_lowercase().as_str() {
            "" | "b" => 1,
            "k" | "ki" | "kib" => Self::KIB,
            "m" | "mi" | "mib" => Self::MIB,
            "g" | "gi" | "gib" => Self::GIB,
            "t" | "ti" | "tib" => Self::GIB << 10,
            "kb" => 1_000,
            "mb" => 1_000_000,
            "gb" => 1_000_000_000,
            "tb" => 1_000_000_000_000,
            _ => return Err(NotAQuantity),
        };
        scaled(number, scale).map(Self)
    }
}

impl fmt::Display for ByteSize {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let units = [(Self::GIB << 10, "TiB"), (Self::GIB, "GiB"), (Self::MIB, "MiB"), (Self::KIB, "KiB")];
        match units.iter().find(|(scale, _)| self.0 >= *scale && self.0 % scale == 0) {
            Some((scale, unit)) => write!(f, "{}{unit}", self.0 / scale),
            None => write!(f, "{}", self.0),
        }
    }
}

/// A number of milliseconds. −1 means "no limit" for keys that allow it, as in Kafka.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Millis(pub i64);

impl Millis {
    pub const fn seconds(count: i64) -> Self {
        Self(count * 1_000)
    }

    pub const fn minutes(count: i64) -> Self {
        Self::seconds(count * 60)
    }

    pub const fn hours(count: i64) -> Self {
        Self::minutes(count * 60)
    }

    /// "No limit" is the maximum.
    pub fn duration(self) -> Duration {
        u64::try_from(self.0).map_or(Duration::MAX, Duration::from_millis)
    }

    /// For Kafka's 32-bit fields.
    pub fn as_i32(self) -> i32 {
        i32::try_from(self.0).unwrap_or(i32::MAX)
    }

    /// Parses `500ms`, `10s`, `5m`, `2h`, `7d`, `1w`, a sum like `1h30m` with the larger unit first, or a number of milliseconds.
    pub fn parse(text: &str) -> Result<Self, NotAQuantity> {
        let (mut rest, mut sum, mut scale_before) = (text, 0_i64, i64::MAX);
        loop {
            let (number, behind) = split(rest);
            let (unit, behind) = behind.split_at(behind.find(|c: char| !c.is_alphabetic()).unwrap_or(behind.len()));
            let scale = match unit.to_ascii_lowercase().as_str() {
                "" | "ms" => 1,
                "s" | "sec" => 1_000,
                "m" | "min" => 60_000,
                "h" => 3_600_000,
                "d" => 86_400_000,
                "w" => 604_800_000,
                _ => return Err(NotAQuantity),
            };
            let is_sum = scale_before < i64::MAX || !behind.is_empty();
            if is_sum && (scale >= scale_before || unit.is_empty() || number.starts_with('-')) {
                return Err(NotAQuantity);
            }
            sum = sum.checked_add(scaled(number, scale)?).ok_or(NotAQuantity)?;
            if behind.is_empty() {
                return Ok(Self(sum));
            }
            (rest, scale_before) = (behind, scale);
        }
    }

    /// Whether a unit is `M`, which [`Millis::parse`] reads as minutes, and other programs as months.
    pub fn may_mean_months(text: &str) -> bool {
        text.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M")
    }

    /// Whether the number is followed by a unit.
    pub fn has_unit(text: &str) -> bool {
        !split(text).1.is_empty()
    }
}

impl fmt::Display for Millis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let units = [(86_400_000, "d"), (3_600_000, "h"), (60_000, "m"), (1_000, "s"), (1, "ms")];
        match units.iter().find(|(scale, _)| self.0 >= *scale && self.0 % scale == 0) {
            // The maximum stands for "never" and is not shown as a duration.
            Some((scale, unit)) if self.0 < i64::MAX => write!(f, "{}{unit}", self.0 / scale),
            _ => write!(f, "{}", self.0),
        }
    }
}

/// A number of minutes, Kafka's unit for the retention of offsets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Minutes(pub i64);

impl Minutes {
    pub fn duration(self) -> Duration {
        self.millis().duration()
    }

    pub const fn millis(self) -> Millis {
        Millis(self.0.saturating_mul(60_000))
    }

    /// Parses a number of minutes, or a duration like `7d` that is a whole number of minutes.
    pub fn parse(text: &str) -> Result<Self, NotAQuantity> {
        if let Ok(minutes) = text.trim().parse() {
            return Ok(Self(minutes));
        }
        let span = Millis::parse(text)?.0;
        if span % 60_000 == 0 { Ok(Self(span / 60_000)) } else { Err(NotAQuantity) }
    }
}

impl fmt::Display for Minutes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0 > 0 { self.millis().fmt(f) } else { self.0.fmt(f) }
    }
}

/// Text that is not a valid size or duration. The caller creates the message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NotAQuantity;

/// Splits `64MiB` into its number and unit; underscores may group digits.
fn split(text: &str) -> (String, &str) {
    let text = text.trim();
    let end = text.find(|c: char| !(c.is_ascii_digit() || matches!(c, '.' | '_' | '-'))).unwrap_or(text.len());
    let (number, unit) = text.split_at(end);
    (number.replace('_', ""), unit.trim())
}

/// `number × scale`, if that is a whole number. It uses integers, since an `f64` has no exact 1.1.
fn scaled(number: String, scale: i64) -> Result<i64, NotAQuantity> {
    let (whole, fraction) = number.split_once('.').unwrap_or((number.as_str(), ""));
    let digits = format!("{whole}{fraction}").parse::<i128>().ok().filter(|_| !fraction.starts_with('-'));
    let product = digits.and_then(|digits| digits.checked_mul(i128::from(scale))).ok_or(NotAQuantity)?;
    let divisor =
        u32::try_from(fraction.len()).ok().and_then(|decimals| 10_i128.checked_pow(decimals)).ok_or(NotAQuantity)?;
    i64::try_from(product / divisor).ok().filter(|_| product % divisor == 0).ok_or(NotAQuantity)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_parsed_with_units_and_formatted() {
        assert_eq!(ByteSize::parse("64MiB"), Ok(ByteSize::mib(64)));
        assert_eq!(ByteSize::parse("1.5 GiB"), Ok(ByteSize::mib(1536)));
        assert_eq!(ByteSize::parse("10MB"), Ok(ByteSize(10_000_000)));
        assert_eq!(ByteSize::parse("1_048_576"), Ok(ByteSize::mib(1)));
        assert_eq!(ByteSize::parse("-1"), Ok(ByteSize(-1)));
        for (text, bytes) in [("4.1GB", 4_100_000_000), ("8.2MB", 8_200_000), ("1Gi", 1 << 30), (".5Ki", 512)] {
            assert_eq!(ByteSize::parse(text), Ok(ByteSize(bytes)), "{text}");
        }
        for wrong in
            ["", ".", ".-5kb", "1.1k", "9999999.5t", "MiB", "64 apples", "1.2.3k", "0.3", "99999999999999999999"]
        {
            assert_eq!(ByteSize::parse(wrong), Err(NotAQuantity), "{wrong:?}");
        }
        assert_eq!(ByteSize::mib(64).to_string(), "64MiB");
        assert_eq!(ByteSize(1_048_588).to_string(), "1048588");
    }

    #[test]
    fn durations_are_parsed_with_units_and_formatted() {
        assert_eq!(Millis::parse("10s"), Ok(Millis(10_000)));
        assert_eq!(Millis::parse("0.5s"), Ok(Millis(500)));
        assert_eq!(Millis::parse("7d"), Ok(Millis::hours(168)));
        assert_eq!(Millis::parse("250"), Ok(Millis(250)));
        assert_eq!(Millis::parse("1h30m"), Ok(Millis::minutes(90)));
        assert_eq!(Millis::parse("1d 2h 3s"), Ok(Millis(93_603_000)));
        for (text, millis) in [("1.1h", 3_960_000), ("0.7d", 60_480_000), ("-0.5s", -500), ("1w1d", 691_200_000)] {
            assert_eq!(Millis::parse(text), Ok(Millis(millis)), "{text}");
        }
        for wrong in ["3 fortnights", "", "1h30", "30m1h", "1h1h", "-1h30m", "1h-30m", "1 000", "1h,"] {
            assert_eq!(Millis::parse(wrong), Err(NotAQuantity), "{wrong:?}");
        }
        assert_eq!(Millis::hours(168).to_string(), "7d");
        assert_eq!(Millis(-1).to_string(), "-1");
        assert_eq!(Minutes::parse("7d"), Ok(Minutes(10_080)));
        assert_eq!(Minutes::parse("90s"), Err(NotAQuantity));
    }
}
