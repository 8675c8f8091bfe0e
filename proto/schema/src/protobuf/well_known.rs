//! The messages of `google.protobuf` with a form of their own in JSON, and the texts of times, durations and field masks.

use std::fmt::Write;

use super::file::json_name;
use super::types::{Kind, MessageType, Scalar, WellKnown};
use crate::calendar::{self, DAY_SECONDS};

/// The key for the bytes of an `Any` that cannot be decoded, because the schema does not have its type or the bytes do not
/// fit it. The JSON mapping has no form for that.
pub const ANY_BYTES: &str = "@bytes";
pub const ANY_TYPE: &str = "@type";

/// From the year 1 to the year 9999.
const TIMESTAMP_SECONDS: std::ops::RangeInclusive<i64> = -62_135_596_800..=253_402_300_799;
/// 10,000 years.
const DURATION_SECONDS_MAX: u64 = 315_576_000_000;
const NANOS_MAX: u32 = 999_999_999;

/// A reference can declare a message of the same name, so the fields must match too.
pub fn of(message: &MessageType) -> Option<WellKnown> {
    let fields = &message.fields;
    let is_numbered = (1..).zip(fields).all(|(number, field)| field.number == number);
    let has = |scalars: &[Scalar], is_repeated: bool| {
        fields
            .iter()
            .map(|it| (it.kind, it.is_repeated()))
            .eq(scalars.iter().map(|it| (Kind::Scalar(*it), is_repeated)))
    };
    let is_one_value = matches!(&fields[..], [field] if field.is_repeated() || matches!(field.kind, Kind::Scalar(_)));
    Some(match message.name.strip_prefix("google.protobuf.").filter(|_| is_numbered)? {
        "Any" if has(&[Scalar::String, Scalar::Bytes], false) => WellKnown::Any,
        "Timestamp" if has(&[Scalar::Int64, Scalar::Int32], false) => WellKnown::Timestamp,
        "Duration" if has(&[Scalar::Int64, Scalar::Int32], false) => WellKnown::Duration,
        "FieldMask" if has(&[Scalar::String], true) => WellKnown::FieldMask,
        "Value" if fields.len() == 6 && fields.iter().all(|field| field.oneof == Some(0)) => WellKnown::Value,
        "Struct" | "ListValue" | "DoubleValue" | "FloatValue" | "Int64Value" | "UInt64Value" | "Int32Value"
        | "UInt32Value" | "BoolValue" | "StringValue" | "BytesValue"
            if is_one_value =>
        {
            WellKnown::Wrapper
        }
        _ => return None,
    })
}

/// The time in RFC 3339, if it is in the range of a timestamp.
pub fn timestamp(seconds: i64, nanos: i32) -> Option<String> {
    let nanos =
        u32::try_from(nanos).ok().filter(|nanos| *nanos <= NANOS_MAX && TIMESTAMP_SECONDS.contains(&seconds))?;
    let (days, time) = (seconds.div_euclid(DAY_SECONDS), seconds.rem_euclid(DAY_SECONDS));
    let mut text = format!("{}T{:02}:{:02}:{:02}", calendar::date(days)?, time / 3600, time / 60 % 60, time % 60);
    write_fraction(nanos, &mut text);
    Some(text + "Z")
}

pub fn parse_timestamp(text: &str) -> Option<(i64, i32)> {
    let (date, time) = text.split_once(['T', 't'])?;
    let (time, zone) = time.split_at(time.find(['Z', 'z', '+', '-'])?);
    let (time, nanos) = split_fraction(time)?;
    let [year, month, day] = parts(date, '-', [(4, 9999), (2, 12), (2, 31)])?;
    let [hour, minute, second] = parts(time, ':', [(2, 23), (2, 59), (2, 59)])?;
    let offset = match zone.split_at(1) {
        ("Z" | "z", "") => 0,
        (sign @ ("+" | "-"), offset) => {
            let [hours, minutes] = parts(offset, ':', [(2, 23), (2, 59)])?;
            (hours * 3600 + minutes * 60) * if sign == "-" { -1 } else { 1 }
        }
        _ => return None,
    };
    let seconds = calendar::days(year, month, day)? * DAY_SECONDS + hour * 3600 + minute * 60 + second - offset;
    TIMESTAMP_SECONDS.contains(&seconds).then_some((seconds, nanos))
}

/// Numbers between separators, each with its count of digits and its maximum.
fn parts<const COUNT: usize>(text: &str, separator: char, forms: [(usize, i64); COUNT]) -> Option<[i64; COUNT]> {
    let (mut parts, mut values) = (text.split(separator), [0; COUNT]);
    for (value, (length, max)) in values.iter_mut().zip(forms) {
        *value = digits(parts.next().filter(|part| part.len() == length)?).filter(|value| *value <= max)?;
    }
    parts.next().is_none().then_some(values)
}

fn digits(text: &str) -> Option<i64> {
    text.parse().ok().filter(|_| text.bytes().all(|byte| byte.is_ascii_digit()))
}

/// Appends 0, 3, 6 or 9 digits.
fn write_fraction(nanos: u32, out: &mut String) {
    _ = match nanos {
        0 => Ok(()),
        _ if nanos.is_multiple_of(1_000_000) => write!(out, ".{:03}", nanos / 1_000_000),
        _ if nanos.is_multiple_of(1_000) => write!(out, ".{:06}", nanos / 1_000),
        _ => write!(out, ".{nanos:09}"),
    };
}

/// What is before the point, and the nanoseconds after it.
fn split_fraction(text: &str) -> Option<(&str, i32)> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let missing = 9_usize.checked_sub(fraction.len())?;
    Some((whole, (digits(fraction)? * 10_i64.pow(missing as u32)) as i32))
}

/// The seconds with the letter s, if the duration is valid.
pub fn duration(seconds: i64, nanos: i32) -> Option<String> {
    let is_in_range = seconds.unsigned_abs() <= DURATION_SECONDS_MAX && nanos.unsigned_abs() <= NANOS_MAX;
    if !is_in_range || seconds.signum() * i64::from(nanos.signum()) < 0 {
        return None;
    }
    let mut text = format!("{}{}", if seconds < 0 || nanos < 0 { "-" } else { "" }, seconds.unsigned_abs());
    write_fraction(nanos.unsigned_abs(), &mut text);
    Some(text + "s")
}

pub fn parse_duration(text: &str) -> Option<(i64, i32)> {
    let (sign, text) = text.strip_prefix('-').map_or((1, text), |text| (-1, text));
    let (whole, nanos) = split_fraction(text.strip_suffix('s')?)?;
    let seconds = digits(whole).filter(|seconds| seconds.unsigned_abs() <= DURATION_SECONDS_MAX)?;
    Some((i64::from(sign) * seconds, sign * nanos))
}

/// A path of a field mask as JSON has it, if that leads back to the same path.
pub fn mask_path(path: &[u8]) -> Option<String> {
    let path = str::from_utf8(path).ok().filter(|path| !path.is_empty() && !path.contains(','))?;
    Some(json_name(path)).filter(|text| parse_mask_path(text) == path)
}

pub fn parse_mask_path(text: &str) -> String {
    let mut path = String::new();
    for char in text.chars() {
        if char.is_ascii_uppercase() {
            path.push('_');
        }
        path.push(char.to_ascii_lowercase());
    }
    path
}
