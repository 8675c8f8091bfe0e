//! Dates of the years 1 to 9999, as days since 1970-01-01.

use time::{Date, Month, OffsetDateTime};

pub const DAY_SECONDS: i64 = 86_400;
const EPOCH: Date = OffsetDateTime::UNIX_EPOCH.date();

/// The date as `YYYY-MM-DD`, unless it is out of range.
pub fn date(days: i64) -> Option<String> {
    let date = Date::from_julian_day(EPOCH.to_julian_day().checked_add(days.try_into().ok()?)?).ok()?;
    let (year, month, day) = date.to_calendar_date();
    (1..=9999).contains(&year).then(|| format!("{year:04}-{:02}-{day:02}", u8::from(month)))
}

/// `None` if there is no such date.
pub fn days(year: i64, month: i64, day: i64) -> Option<i64> {
    let month = Month::try_from(u8::try_from(month).ok()?).ok()?;
    Some((Date::from_calendar_date(year.try_into().ok()?, month, day.try_into().ok()?).ok()? - EPOCH).whole_days())
}
