//! Parses the values of options: sizes, spans of time and points in time. Errors say what to write.

use chronik_config::{ByteSize, Millis};
use std::time::{Duration, UNIX_EPOCH};
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The beginning of 1990. Seconds since 1970, and dates that are written as one number, lie before it.
const PLAUSIBLE_SINCE_MS: i64 = 631_152_000_000;
/// A time may come from a machine whose clock is ahead by this much.
const CLOCKS_DIFFER_MS_MAX: i64 = 60_000;

/// The milliseconds since 1970.
pub fn now_ms() -> i64 {
    i64::try_from(UNIX_EPOCH.elapsed().unwrap_or_default().as_millis()).unwrap_or(i64::MAX)
}

/// Parses a number of bytes above 0.
pub fn size(text: &str) -> Result<u64, String> {
    let bytes = ByteSize::parse(text).ok().and_then(|size| u64::try_from(size.0).ok()).filter(|bytes| *bytes > 0);
    bytes.ok_or_else(|| "write a number of bytes above 0, like 1048576 or 200MiB".into())
}

/// Parses a span of time with its unit.
pub fn span(text: &str) -> Result<Duration, String> {
    let span = u64::try_from(millis(text)?).map(Duration::from_millis).map_err(|_| format!("{text} is negative"))?;
    if Millis::has_unit(text) { Ok(span) } else { Err(format!("{text} has no unit: add ms, s, m, h or d")) }
}

/// Parses a span of time. Refuses an ambiguous unit.
fn millis(text: &str) -> Result<i64, String> {
    if Millis::may_mean_months(text) {
        return Err(format!("{text} may mean minutes or months: write minutes like 6m, or days like 180d"));
    }
    Millis::parse(text).map(|span| span.0).map_err(|_| format!("{text} is no span of time: write one like 5s or 7d"))
}

/// Parses a time: milliseconds since 1970, how long ago, like `10m`, or a date with a time zone, like
/// `2026-05-01T08:00:00Z`. Refuses what is probably a mistake, since it would select all records or none.
pub fn time(text: &str, now_ms: i64) -> Result<i64, String> {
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
    if Millis::has_unit(text) && Millis::parse(text).is_ok_and(|ago| ago.0 >= 0) {
        let time = now_ms.saturating_sub(millis(text)?);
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_above_zero() {
        assert_eq!(["10MiB", "much", "0"].map(|text| size(text).ok()), [Some(10_485_760), None, None]);
    }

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
