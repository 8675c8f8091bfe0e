//! JSON numbers: their text, their exact value, and how Java prints them.

use std::cmp::Ordering;
use std::fmt::{self, Write};

/// A number as it was written. Two numbers are equal if their texts are; [`Decimal`] compares values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Number(pub(super) Box<str>);

impl Number {
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Whether the text has neither a fraction nor an exponent.
    pub fn is_integer(&self) -> bool {
        !self.0.contains(['.', 'e', 'E'])
    }

    /// The value, if it is written as an integer and fits.
    pub fn as_i64(&self) -> Option<i64> {
        self.0.parse().ok()
    }

    /// The value, if it is written as an integer and fits.
    pub fn as_u64(&self) -> Option<u64> {
        if &*self.0 == "-0" { Some(0) } else { self.0.parse().ok() }
    }

    /// The nearest value, or infinity.
    pub fn as_f64(&self) -> f64 {
        self.0.parse().unwrap_or(f64::NAN)
    }

    /// The exact value.
    pub fn decimal(&self) -> Decimal<'_> {
        let (negative, mantissa, exponent) = self.parts();
        let point = mantissa.find('.').unwrap_or(mantissa.len());
        let significant = mantissa.trim_start_matches(['0', '.']);
        let first = mantissa.len() - significant.len();
        let digits = significant.trim_end_matches(['0', '.']);
        if digits.is_empty() {
            return Decimal { sign: 0, digits, magnitude: 0 };
        }
        let magnitude = exponent + point as i64 - first as i64 + i64::from(first > point);
        Decimal { sign: if negative { -1 } else { 1 }, digits, magnitude }
    }

    /// Appends the number as Jackson does after it has read fractions as `double`: `1e3` becomes `1000.0`.
    pub fn write_as_java_double(&self, out: &mut String) {
        if self.is_integer() {
            return out.push_str(if &*self.0 == "-0" { "0" } else { &self.0 });
        }
        let value = self.as_f64();
        if value.is_infinite() {
            return out.push_str(if value < 0.0 { "\"-Infinity\"" } else { "\"Infinity\"" });
        }
        if value == 0.0 || (1e-3..1e7).contains(&value.abs()) {
            _ = write!(out, "{value:?}");
            return;
        }
        // Java prints at least two digits, and those that are nearest to the value.
        let shortest = format!("{value:E}");
        out.push_str(&if shortest.contains('.') { shortest } else { format!("{value:.1E}") });
    }

    /// Appends the number as Jackson does after it has read fractions as `BigDecimal`: `1e3` becomes `1E+3`, and `1.50` stays.
    pub fn write_as_java_decimal(&self, out: &mut String) {
        let (negative, mantissa, exponent) = self.parts();
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let joined = [whole, fraction].concat();
        let significant = joined.trim_start_matches('0');
        let digits = if significant.is_empty() { "0" } else { significant };
        let scale = fraction.len() as i64 - exponent;
        let adjusted = digits.len() as i64 - 1 - scale;
        let mut text = String::from(if negative && !significant.is_empty() { "-" } else { "" });
        _ = if scale == 0 {
            write!(text, "{digits}")
        } else if scale > 0 && adjusted >= 0 {
            let (whole, fraction) = digits.split_at(adjusted as usize + 1);
            write!(text, "{whole}.{fraction}")
        } else if scale > 0 && adjusted >= -6 {
            write!(text, "0.{digits:0>width$}", width = scale as usize)
        } else {
            let (first, rest) = digits.split_at(1);
            write!(text, "{first}{}{rest}E{adjusted:+}", if rest.is_empty() { "" } else { "." })
        };
        // What is printed must be accepted again.
        let fits = text.len() <= crate::limits::NUMBER_BYTES_MAX && adjusted.abs() <= super::parse::EXPONENT_MAX;
        out.push_str(if fits { &text } else { &self.0 });
    }

    /// Whether the number has a minus sign, its digits with the point, and its exponent.
    fn parts(&self) -> (bool, &str, i64) {
        let unsigned = self.0.trim_start_matches('-');
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        (unsigned.len() < self.0.len(), mantissa, exponent.parse().unwrap_or(0))
    }
}

impl From<i64> for Number {
    fn from(value: i64) -> Self {
        Self(value.to_string().into())
    }
}

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The exact value of a number: `sign` × 0.`digits` × 10 ^ `magnitude`.
#[derive(Clone, Copy, Debug)]
pub struct Decimal<'a> {
    sign: i8,
    /// They neither begin nor end with a zero. A point among them has no meaning.
    digits: &'a str,
    magnitude: i64,
}

impl Decimal<'_> {
    /// The significant digits of a divisor with which [`is_multiple_of`](Self::is_multiple_of) can compute.
    pub const DIVISOR_DIGITS_MAX: usize = 37;

    /// −1, 0 or 1.
    pub fn sign(self) -> i8 {
        self.sign
    }

    /// Whether the value is a whole number, as that of `1.0` and `1e3` is.
    pub fn is_whole(self) -> bool {
        self.exponent() >= 0
    }

    /// The value, if it is whole and fits.
    pub fn as_i128(self) -> Option<i128> {
        let power = 10_i128.checked_pow(self.exponent().try_into().ok()?)?;
        i128::try_from(self.coefficient()?).ok()?.checked_mul(power)?.checked_mul(self.sign.into())
    }

    /// Whether the quotient is a whole number. There is no answer for a divisor that is zero or has too many digits.
    pub fn is_multiple_of(self, divisor: Decimal<'_>) -> Option<bool> {
        let is_usable = divisor.sign != 0 && divisor.digits().count() <= Self::DIVISOR_DIGITS_MAX;
        let modulus = divisor.coefficient().filter(|_| is_usable)?;
        let shift = self.exponent() - divisor.exponent();
        if shift < 0 {
            // The digits do not end with a zero, so no power of ten divides them.
            return Some(self.sign == 0);
        }
        // The modulus has fewer than 128 factors 2 and 5, so more zeros change nothing.
        let zeros = std::iter::repeat_n(0, shift.min(128) as usize);
        Some(self.digits().chain(zeros).fold(0, |rest, digit| (rest * 10 + u128::from(digit)) % modulus) == 0)
    }

    fn digits(&self) -> impl Iterator<Item = u8> {
        self.digits.bytes().filter(|&byte| byte != b'.').map(|byte| byte - b'0')
    }

    /// The digits as an integer.
    fn coefficient(self) -> Option<u128> {
        self.digits().try_fold(0_u128, |sum, digit| sum.checked_mul(10)?.checked_add(digit.into()))
    }

    /// The power of ten of the last digit.
    fn exponent(self) -> i64 {
        self.magnitude - self.digits().count() as i64
    }
}

/// One text for each value, such as `-15e-1` for `-1.50`.
impl fmt::Display for Decimal<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(["-", "0", ""][(self.sign + 1) as usize])?;
        self.digits.split('.').try_for_each(|digits| f.write_str(digits))?;
        write!(f, "e{}", self.exponent())
    }
}

impl Ord for Decimal<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.sign.cmp(&other.sign).then_with(|| {
            let absolute = self.magnitude.cmp(&other.magnitude).then_with(|| self.digits().cmp(other.digits()));
            if self.sign < 0 { absolute.reverse() } else { absolute }
        })
    }
}

impl PartialOrd for Decimal<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Decimal<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Decimal<'_> {}
