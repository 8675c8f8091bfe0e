//! Parses the values of options and configurations: sizes, spans of time and points in time. Errors say what to write.
//!
//! Brokers get plain numbers, since Kafka knows no units.

use chronik_config::{ByteSize, Millis};
use chronik_proto_kafka::wire::STRING_BYTES_MAX;
use std::time::Duration;
use time::OffsetDateTime;
use time::format_description::well_known::Rfc3339;

/// The beginning of 1990. Seconds since 1970, and dates that are written as one number, lie before it.
const PLAUSIBLE_SINCE_MS: i64 = 631_152_000_000;
/// A time may come from a machine whose clock is ahead by this much.
const CLOCKS_DIFFER_MS_MAX: i64 = 60_000;

/// The end of the year 9999. Microseconds since 1970 lie behind it.
const PLAUSIBLE_UNTIL_MS: i64 = 253_402_300_800_000;
const TIMEOUT_MAX: Duration = Duration::from_hours(1);

/// The ends of the names of configurations that are a number of bytes, or of bytes per second.
const OF_BYTES: [&str; 5] = [".bytes", ".bytes.per.second", ".buffer.size", ".throttled.rate", ".move.rate"];

/// The milliseconds since 1970.
pub fn now_ms() -> i64 {
    chronik_wire::now().0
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
    Millis::parse(text)
        .map(|span| span.0)
        .map_err(|_| format!("{text} is no span of time: write one like 5s, 1h30m or 7d"))
}

/// Parses how long to wait. A number without a unit means seconds.
pub fn timeout(text: &str) -> Result<Duration, String> {
    let timeout = text.parse().map(Duration::from_secs).or_else(|_| span(text))?;
    let is_valid = !timeout.is_zero() && timeout <= TIMEOUT_MAX;
    if is_valid { Ok(timeout) } else { Err("write a time from 1ms to 1h, like 5s".into()) }
}

/// Parses a time to milliseconds since 1970: such a number, `now`, how long ago, like `10m`, a day, which begins in UTC, or
/// a date with a time zone, like `2026-05-01T08:00:00Z`. Refuses what is probably a mistake, since it would select all
/// records or none.
pub fn any_time(text: &str, now_ms: i64) -> Result<i64, String> {
    const FORMS: &str = "write how long ago, like 10m or 180d, a date like 2026-05-01 (in UTC) or 2026-05-01T08:00:00Z, or \
                         milliseconds since 1970";
    let wrong = |why: &str| Err(format!("{text} {why}: {FORMS}"));
    if text == "now" {
        return Ok(now_ms);
    }
    if let Ok(time @ 0..) = text.parse() {
        return doubt_about_time(time).map_or(Ok(time), wrong);
    }
    if Millis::has_unit(text) && Millis::parse(text).is_ok_and(|ago| ago.0 >= 0) {
        let time = now_ms.saturating_sub(millis(text)?);
        return if time < PLAUSIBLE_SINCE_MS { wrong("ago is before 1990") } else { Ok(time) };
    }
    let full = in_full(text).unwrap_or_else(|| text.to_owned());
    let date = |end: &str| OffsetDateTime::parse(&format!("{full}{end}"), &Rfc3339).ok();
    match date("").or_else(|| date("T00:00:00Z")).map(|date| date.unix_timestamp_nanos().div_euclid(1_000_000)) {
        // Brokers take negative times for the start or the end of a log.
        Some(..0) => wrong("is before 1970"),
        Some(time) => i64::try_from(time).or_else(|_| wrong("is no time")),
        None if date("Z").is_some() => Err(format!("{text} has no time zone: add Z for UTC, or one like +02:00")),
        None => wrong("is no time"),
    }
}

/// Why a number is probably not in milliseconds since 1970.
pub fn doubt_about_time(time: i64) -> Option<&'static str> {
    match time {
        1..PLAUSIBLE_SINCE_MS => Some("is before 1990 in milliseconds, and may be in seconds or lack its unit"),
        PLAUSIBLE_UNTIL_MS.. => Some("is far in the future in milliseconds, and may be in a smaller unit"),
        _ => None,
    }
}

/// Spells a date with a time of day as RFC 3339 demands: with seconds, and with a zone like `+01:00`, if it has one.
pub(crate) fn in_full(text: &str) -> Option<String> {
    let (day, rest) = text.split_once(['T', 't', ' '])?;
    let (clock, zone) = rest.split_at(rest.find(|c: char| !matches!(c, '0'..='9' | ':' | '.')).unwrap_or(rest.len()));
    let seconds = if clock.len() == "09:00".len() { ":00" } else { "" };
    let zone = match zone.trim().split_at_checked("+01".len()) {
        Some(("UTC", "")) => "Z".to_owned(),
        Some((hours, "")) => format!("{hours}:00"),
        Some((hours, minutes)) if minutes.len() == 2 => format!("{hours}:{minutes}"),
        _ => zone.trim().to_owned(),
    };
    Some(format!("{day}T{clock}{seconds}{zone}"))
}

/// Like [`any_time`], and refuses a time in the future.
pub fn time(text: &str, now_ms: i64) -> Result<i64, String> {
    let past = Some(any_time(text, now_ms)?).filter(|time| *time <= now_ms.saturating_add(CLOCKS_DIFFER_MS_MAX));
    past.ok_or_else(|| format!("{text} is in the future: check its time zone, and the clock of this machine"))
}

/// Parses `NAME=VALUE` of a configuration. A value with a unit becomes a number of the unit that ends the name.
pub fn config(text: &str) -> Result<(String, String), String> {
    let (name, value) = text.split_once('=').ok_or("write NAME=VALUE")?;
    let name = name.trim();
    // Kafka's tools need brackets around a list. Those of JSON and of passwords belong to the value.
    let list = value.trim().strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let value = list.filter(|list| !list.contains(['[', ']', '"']) && !name.ends_with("password")).unwrap_or(value);
    let converted = match value.trim() {
        plain if plain.is_empty() || plain.parse::<f64>().is_ok() => None,
        span if name.ends_with(".ms") => Some(millis(span)?),
        size if is_of_bytes(name) => Some(
            ByteSize::parse(size)
                .map_err(|_| format!("{size} is no size: write a whole number of bytes, like 1048576 or 1GiB"))?
                .0,
        ),
        _ => None,
    };
    Ok((name.to_owned(), converted.map_or_else(|| value.to_owned(), |number| number.to_string())))
}

/// The reverse of [`config`]: a value with a larger unit, if one fits exactly.
pub fn with_unit(name: &str, value: &str) -> Option<String> {
    let number = value.parse().ok()?;
    let text = match name.ends_with(".ms") {
        true => Millis(number).to_string(),
        false => is_of_bytes(name).then(|| ByteSize(number).to_string())?,
    };
    (text.trim_end_matches("ms") != value).then_some(text)
}

/// Refuses a text that does not fit into a request. It would be cut, and then name something else.
pub fn check_length(text: &[u8]) -> Result<(), String> {
    if text.len() <= STRING_BYTES_MAX {
        return Ok(());
    }
    let beginning = String::from_utf8_lossy(&text[..20]);
    Err(format!("{beginning}… is too long: it has {} bytes, and a request takes {STRING_BYTES_MAX}", text.len()))
}

fn is_of_bytes(name: &str) -> bool {
    OF_BYTES.iter().any(|end| name.ends_with(end))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_above_zero() {
        assert_eq!(["10MiB", "much", "0"].map(|text| size(text).ok()), [Some(10_485_760), None, None]);
    }

    #[test]
    fn a_timeout_without_a_unit_is_in_seconds() {
        let millis = |text| timeout(text).ok().map(|timeout| timeout.as_millis());
        assert_eq!(["5", "5s", "250ms", "1m30s", "3600"].map(millis), [5_000, 5_000, 250, 90_000, 3_600_000].map(Some));
        assert_eq!(["0", "0s", "3601", "2h", "-1", "-1s", "5M", "soon"].map(millis), [None; 8]);
    }

    #[test]
    fn values_of_configurations_get_the_unit_of_their_names() {
        for (text, sent) in [
            ("retention.ms=7d", "604800000"),
            ("retention.ms = 1h30m", "5400000"),
            ("retention.ms=-1", "-1"),
            ("cleanup.policy=[compact,delete]", "compact,delete"),
            ("cleanup.policy=[]", ""),
            ("a=[::1],[::2]", "[::1],[::2]"),
            ("ssl.key.password=[a]", "[a]"),
            ("retention.bytes=1GiB", "1073741824"),
            ("segment.bytes=100MB", "100000000"),
            ("leader.replication.throttled.rate=1m", "1048576"),
            ("log.cleaner.io.max.bytes.per.second=1.7E308", "1.7E308"),
            ("errors.deadletterqueue.topic.name=7d", "7d"),
        ] {
            assert_eq!(config(text).expect(text).1, sent);
        }
        for wrong in ["retention.ms=1GiB", "retention.ms=6M", "retention.bytes=7d", "retention.ms"] {
            assert!(config(wrong).is_err(), "{wrong}");
        }
        let shown = [("a.ms", "604800000"), ("a.bytes", "1024"), ("a.ms", "1500"), ("a.ms", "-1"), ("a", "1024")];
        let shown = shown.map(|(name, value)| with_unit(name, value).unwrap_or_default());
        assert_eq!(shown, ["7d", "1KiB", "", "", ""]);
    }

    #[test]
    fn times_are_spans_dates_or_milliseconds() {
        const NOW: i64 = 1_777_626_000_000;
        assert_eq!(time("10m", NOW), Ok(NOW - 600_000));
        assert_eq!(time("1777622400000", NOW), Ok(1_777_622_400_000));
        assert_eq!(time("2026-05-01T08:00:00Z", NOW), Ok(1_777_622_400_000));
        assert_eq!(time("2026-05-01T10:00:00.250+02:00", NOW), Ok(1_777_622_400_250));
        assert_eq!(["1h30m", "now"].map(|text| time(text, NOW)), [Ok(NOW - 5_400_000), Ok(NOW)]);
        assert_eq!(time("2026-05-01", NOW), Ok(1_777_593_600_000));
        for end in ["T08:00Z", "T09:00+01:00", "T09:00:00+0100", "T04:30-0330", " 10:00:00.0 +02", " 08:00 UTC"] {
            assert_eq!(time(&format!("2026-05-01{end}"), NOW), Ok(1_777_622_400_000), "{end}");
        }
        assert_eq!(any_time("2026-05-02", NOW), Ok(1_777_680_000_000));
        for wrong in ["2026-05-02", "2026-02-30", "01/05/2026", "yesterday", "2026-05-01T08:00:00", "-5", "-5m", ""] {
            assert!(time(wrong, NOW).is_err(), "{wrong}");
        }
    }

    #[test]
    fn ambiguous_and_implausible_times_are_refused() {
        const NOW: i64 = 1_777_626_000_000;
        for (wrong, said) in [
            ("6M", "months"),
            ("1d6M", "months"),
            ("2026-05-01T08:00:00", "no time zone"),
            ("2026-05-01 08:00", "no time zone"),
            ("2026-05-01T08:00 CET", "is no time"),
            ("2026-05-01T08:00+1", "is no time"),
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
