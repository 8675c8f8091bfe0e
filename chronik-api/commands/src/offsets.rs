//! Selects an offset in each partition of a topic: where to begin to read, where to set a group, and up to where to
//! delete.

use super::output::Failure;
use chronik_client::{Client, ClientError, EARLIEST, LATEST, Topic};
use chronik_config::Millis;
use std::collections::BTreeMap;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The beginning of 1990. Seconds since 1970, and dates that are written as one number, lie before it.
const PLAUSIBLE_SINCE_MS: i64 = 631_152_000_000;
/// A time may come from a machine whose clock is ahead by this much.
const CLOCKS_DIFFER_MS_MAX: i64 = 60_000;

/// A place in the log of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Place {
    Earliest,
    Latest,
    At(i64),
    /// This number of records before the end.
    BeforeEnd(i64),
    /// The first record at or after this time, in milliseconds since 1970.
    Time(i64),
}

impl Place {
    /// The place at the time that an option contains.
    pub fn at_time(option: &str, text: &str, now_ms: i64) -> Result<Self, Failure> {
        time(text, now_ms).map(Self::Time).map_err(|why| Failure::usage(format!("{option}: {why}")))
    }

    /// The offset of this place in each partition.
    pub fn offsets(self, client: &mut Client, topic: &Topic) -> Result<BTreeMap<i32, i64>, ClientError> {
        let (found, ends) = (client.offsets(topic, self.timestamp())?, client.offsets(topic, LATEST)?);
        let end = |partition: &i32| ends.get(partition).copied().unwrap_or(0);
        Ok(found.iter().map(|(partition, found)| (*partition, self.resolve(*found, end(partition)))).collect())
    }

    /// The timestamp to ask brokers for, as in [`Client::offsets`].
    pub fn timestamp(self) -> i64 {
        match self {
            Place::Earliest | Place::BeforeEnd(_) => EARLIEST,
            Place::Latest | Place::At(_) => LATEST,
            Place::Time(time) => time,
        }
    }

    /// The offset of this place in a partition. `found` is the offset for [`Place::timestamp`].
    pub fn resolve(self, found: i64, end: i64) -> i64 {
        match self {
            Place::At(offset) => offset,
            Place::BeforeEnd(count) => end.saturating_sub(count).max(found),
            // −1 means that there is no such record, so the next one is the first.
            Place::Time(_) if found < 0 => end,
            Place::Earliest | Place::Latest | Place::Time(_) => found,
        }
    }
}

/// Parses a time: milliseconds since 1970, how long ago, like `10m`, or a date with a time zone, like
/// `2026-05-01T08:00:00Z`. Refuses what is probably a mistake, since it would select all records or none.
fn time(text: &str, now_ms: i64) -> Result<i64, String> {
    const FORMS: &str =
        "write how long ago, like 10m or 180d, a date like 2026-05-01T08:00:00Z, or milliseconds since 1970";
    let is_future = |time: i64| time > now_ms.saturating_add(CLOCKS_DIFFER_MS_MAX);
    let wrong = |why: &str| Err(format!("{text} {why}: {FORMS}"));
    if let Ok(time @ 0..) = text.parse() {
        return match time {
            1..PLAUSIBLE_SINCE_MS => wrong("is before 1990 in milliseconds, and may be in seconds or lack its unit"),
            _ if is_future(time) => wrong("is in the future in milliseconds, and may be in a smaller unit"),
            _ => Ok(time),
        };
    }
    if let Ok(Millis(ago @ 0..)) = Millis::parse(text)
        && Millis::has_unit(text)
    {
        check_unit(text)?;
        let time = now_ms.saturating_sub(ago);
        return if time < PLAUSIBLE_SINCE_MS { wrong("ago is before 1990") } else { Ok(time) };
    }
    let date = OffsetDateTime::parse(text, &Rfc3339).ok();
    match date.and_then(|date| i64::try_from(date.unix_timestamp_nanos() / 1_000_000).ok()) {
        None => wrong("is no time"),
        // Brokers take negative times for the start or the end of a log.
        Some(..0) => wrong("is before 1970"),
        Some(time) if is_future(time) => {
            Err(format!("{text} is in the future: check its time zone, and the clock of this machine"))
        }
        Some(time) => Ok(time),
    }
}

/// Refuses a span of time whose unit is missing or ambiguous.
pub fn check_unit(text: &str) -> Result<(), String> {
    if Millis::may_mean_months(text) {
        return Err(format!("{text} may mean minutes or months: write minutes like 6m, or days like 180d"));
    }
    if Millis::has_unit(text) { Ok(()) } else { Err(format!("{text} has no unit: add ms, s, m, h or d")) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_spans_dates_or_milliseconds() {
        const NOW: i64 = 1_777_626_000_000;
        assert_eq!(time("10m", NOW), Ok(NOW - 600_000));
        assert_eq!(time("1777622400000", NOW), Ok(1_777_622_400_000));
        assert_eq!(time("2026-05-01T08:00:00Z", NOW), Ok(1_777_622_400_000));
        assert_eq!(time("2026-05-01T10:00:00.250+02:00", NOW), Ok(1_777_622_400_250));
        for wrong in ["yesterday", "2026-05-01T08:00:00", "-5", "-5m", ""] {
            assert!(time(wrong, NOW).is_err(), "{wrong}");
        }
    }

    #[test]
    fn ambiguous_and_implausible_times_are_refused() {
        const NOW: i64 = 1_777_626_000_000;
        for (wrong, said) in [
            ("6M", "months"),
            ("1777622400", "seconds"),
            ("7", "unit"),
            ("202605010800", "before 1990"),
            ("1777622400000000", "future"),
            ("1777622400s", "before 1990"),
            ("1777622400.0", "no time"),
            ("1_000", "no time"),
            ("1969-12-31T23:59:59.999Z", "before 1970"),
            ("2026-05-01T11:00:00Z", "time zone"),
        ] {
            assert!(time(wrong, NOW).is_err_and(|why| why.contains(said)), "{wrong}: {:?}", time(wrong, NOW));
        }
        let right = ["0", "0s", "1970-01-01T00:00:01Z", "1777626030000"].map(|text| time(text, NOW));
        assert_eq!(right, [Ok(0), Ok(NOW), Ok(1_000), Ok(NOW + 30_000)]);
    }
}
