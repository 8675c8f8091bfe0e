//! Decimals: an integer in two's complement, with the high byte first, that is divided by 10 to the power of the scale.

use crate::json::{self, Number, Object, Value};
use crate::limits::AVRO_DECIMAL_DIGITS_MAX;

#[derive(Clone, Copy)]
pub struct Decimal {
    precision: usize,
    scale: usize,
}

/// The number in a text, as JSON has it without the quotes.
pub fn quoted_number(text: &str) -> Option<Number> {
    match json::parse(text) {
        Ok(Value::Number(number)) if number.as_str() == text => Some(number),
        _ => None,
    }
}

impl Decimal {
    /// `size` is that of a fixed type.
    pub fn new(object: &Object, size: Option<usize>) -> Option<Self> {
        let number = |key| usize::try_from(object.get(key)?.as_number()?.as_u64()?).ok();
        let (precision, scale) = (number("precision")?, object.get("scale").map_or(Some(0), |_| number("scale"))?);
        let room = size.map_or(f64::INFINITY, |size| (8.0 * size as f64 - 1.0) * std::f64::consts::LOG10_2);
        let is_valid = precision > 0 && precision as f64 <= room;
        let precision = precision.min(AVRO_DECIMAL_DIGITS_MAX);
        (is_valid && scale <= precision).then_some(Self { precision, scale })
    }

    /// The number, also beyond the precision. `None` without bytes, and beyond [`AVRO_DECIMAL_DIGITS_MAX`].
    pub fn text(self, bytes: &[u8]) -> Option<String> {
        let is_negative = *bytes.first()? >= 0x80;
        // The lowest first. The magnitude of a negative number is its complement plus one.
        let mut digits = Vec::new();
        for &byte in bytes {
            multiply_add(&mut digits, 10, 256, if is_negative { !byte } else { byte });
            if digits.len() > AVRO_DECIMAL_DIGITS_MAX {
                return None;
            }
        }
        multiply_add(&mut digits, 10, 1, is_negative.into());
        if digits.len() > AVRO_DECIMAL_DIGITS_MAX {
            return None;
        }
        digits.resize(digits.len().max(self.scale + 1), 0);
        let mut text = String::from(if is_negative { "-" } else { "" });
        for (position, digit) in digits.into_iter().enumerate().rev() {
            text += if position + 1 == self.scale { "." } else { "" };
            text.push(char::from(b'0' + digit));
        }
        Some(text)
    }

    /// The fewest bytes for the text of a JSON number. Nothing is rounded.
    pub fn bytes(self, number: &str) -> Result<Vec<u8>, String> {
        let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let joined = [whole, fraction].concat();
        let padded = joined.trim_start_matches(['-', '0']);
        let digits = padded.trim_end_matches('0');
        if digits.is_empty() {
            return Ok(vec![0]);
        }
        let shift = exponent.parse().unwrap_or(0) + self.scale as i64 - fraction.len() as i64;
        let Ok(zeros) = usize::try_from(shift + (padded.len() - digits.len()) as i64) else {
            return Err(format!("has more than {} digits after the point; round it", self.scale));
        };
        if digits.len() + zeros > self.precision {
            return Err(format!("has more than {} digits before the point", self.precision - self.scale));
        }
        // The lowest first.
        let mut bytes = Vec::new();
        for digit in digits.bytes().chain(std::iter::repeat_n(b'0', zeros)) {
            multiply_add(&mut bytes, 256, 10, digit - b'0');
        }
        let is_negative = number.starts_with('-');
        if is_negative {
            bytes.iter_mut().for_each(|byte| *byte = !*byte);
            multiply_add(&mut bytes, 256, 1, 1);
        }
        if bytes.last().is_some_and(|&highest| (highest >= 0x80) != is_negative) {
            bytes.push(if is_negative { 0xff } else { 0 });
        }
        bytes.reverse();
        Ok(bytes)
    }
}

/// Computes `digits × factor + addend`. The lowest digit is the first.
fn multiply_add(digits: &mut Vec<u8>, base: u32, factor: u32, addend: u8) {
    let mut carry = u32::from(addend);
    for digit in digits.iter_mut() {
        carry += u32::from(*digit) * factor;
        (*digit, carry) = ((carry % base) as u8, carry / base);
    }
    while carry > 0 {
        digits.push((carry % base) as u8);
        carry /= base;
    }
}
