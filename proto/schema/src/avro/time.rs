//! Dates, times of day and timestamps as text of ISO 8601, for the years 1 to 9999.

use crate::calendar::{self, DAY_SECONDS, date};

#[derive(Clone, Copy)]
pub struct Time {
    pub form: Form,
    /// The digits of a second's fraction: 3 for milliseconds.
    pub digits: u32,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Form {
    Date,
    OfDay,
    Utc,
    Local,
}

impl Time {
    /// The text of a value, unless it is out of range.
    pub fn text(self, value: i64) -> Option<String> {
        let unit = 10_i64.pow(self.digits);
        let (seconds, fraction) = (value.div_euclid(unit), value.rem_euclid(unit));
        let (days, second) = (seconds.div_euclid(DAY_SECONDS), seconds.rem_euclid(DAY_SECONDS));
        let (hour, minute, width) = (second / 3600, second / 60 % 60, self.digits as usize);
        let clock = || format!("{hour:02}:{minute:02}:{:02}.{fraction:0width$}", second % 60);
        match self.form {
            Form::Date => date(value),
            Form::OfDay => (days == 0).then(clock),
            Form::Utc => Some(format!("{}T{}Z", date(days)?, clock())),
            Form::Local => Some(format!("{}T{}", date(days)?, clock())),
        }
    }

    pub fn example(self) -> String {
        let value = match self.form {
            Form::Date => 20_119,
            Form::OfDay => 45_000,
            Form::Utc | Form::Local => 20_119 * DAY_SECONDS + 45_000,
        };
        self.text(value * 10_i64.pow(self.digits)).unwrap_or_default()
    }

    /// The value of a text. Seconds and their fraction are optional, and are never rounded. A timestamp in UTC needs `Z` or an
    /// offset.
    pub fn value(self, text: &str) -> Option<i64> {
        let mut text = Text(text);
        let days = if self.form == Form::OfDay { 0 } else { text.date()? };
        if self.form == Form::Date {
            return text.0.is_empty().then_some(days);
        }
        if self.form != Form::OfDay && !text.takes(&['T', 't', ' ']) {
            return None;
        }
        let mut seconds = days * DAY_SECONDS + text.hour_and_minute()?;
        let mut fraction = 0;
        if text.takes(&[':']) {
            seconds += text.number(2, 59)?;
            fraction = if text.takes(&['.']) { text.fraction(self.digits)? } else { 0 };
        }
        if self.form == Form::Utc && !text.takes(&['Z', 'z']) {
            let sign = if text.takes(&['+']) { 1 } else { text.takes(&['-']).then_some(-1)? };
            seconds -= sign * text.hour_and_minute()?;
        }
        let value = i128::from(seconds) * 10_i128.pow(self.digits) + i128::from(fraction);
        value.try_into().ok().filter(|_| text.0.is_empty())
    }
}

/// What is left of a text.
struct Text<'a>(&'a str);

impl Text<'_> {
    fn date(&mut self) -> Option<i64> {
        let year = self.number(4, 9999).filter(|&year| year > 0 && self.takes(&['-']))?;
        let month = self.number(2, 12).filter(|_| self.takes(&['-']))?;
        calendar::days(year, month, self.number(2, 31)?)
    }

    /// In seconds.
    fn hour_and_minute(&mut self) -> Option<i64> {
        let hour = self.number(2, 23).filter(|_| self.takes(&[':']))?;
        Some(hour * 3600 + self.number(2, 59)? * 60)
    }

    fn fraction(&mut self, digits: u32) -> Option<i64> {
        let written = self.0.bytes().take_while(u8::is_ascii_digit).count().min(digits as usize);
        let fraction = self.number(written, i64::MAX)? * 10_i64.pow(digits - written as u32);
        self.0 = self.0.trim_start_matches('0');
        Some(fraction)
    }

    fn number(&mut self, digits: usize, largest: i64) -> Option<i64> {
        let (number, rest) = self.0.split_at_checked(digits)?;
        self.0 = rest;
        number.parse().ok().filter(|&parsed| parsed <= largest && !number.starts_with(['+', '-']))
    }

    fn takes(&mut self, any_of: &[char]) -> bool {
        self.0.strip_prefix(any_of).map(|rest| self.0 = rest).is_some()
    }
}
