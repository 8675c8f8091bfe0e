//! The values of `share.auto.offset.reset`.

/// Where a share group begins in a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetReset {
    Earliest,
    Latest,
    /// At the first record that is at most this many milliseconds old.
    ByDuration(i64),
}

impl OffsetReset {
    pub fn parse(text: &str) -> Option<Self> {
        match text {
            "earliest" => Some(Self::Earliest),
            "latest" => Some(Self::Latest),
            _ => duration_ms(text.strip_prefix("by_duration:")?).map(Self::ByDuration),
        }
    }
}

/// Parses a duration of ISO 8601 without a sign: `PnDTnHnMn.nS`, with at least one number.
fn duration_ms(text: &str) -> Option<i64> {
    let text = text.to_ascii_uppercase();
    let text = text.strip_prefix('P').filter(|text| !text.is_empty() && !text.ends_with('T'))?;
    let (days, time) = text.split_once('T').unwrap_or((text, ""));
    let mut sum = 0.0;
    for (mut rest, units) in [(days, &[('D', 86_400e3)][..]), (time, &[('H', 3_600e3), ('M', 60e3), ('S', 1e3)])] {
        for (unit, ms) in units {
            let Some((number, after)) = rest.split_once(*unit) else { continue };
            if !number.chars().all(|c| c.is_ascii_digit() || c == '.' && *unit == 'S') {
                return None;
            }
            sum += number.parse::<f64>().ok()? * ms;
            rest = after;
        }
        if !rest.is_empty() {
            return None;
        }
    }
    // The conversion saturates.
    Some(sum as i64)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_read_as_in_java() {
        for (text, ms) in [("PT2H", 7_200_000), ("p1dt1m", 86_460_000), ("PT1.5S", 1_500), ("P2D", 172_800_000)] {
            assert_eq!(OffsetReset::parse(&format!("by_duration:{text}")), Some(OffsetReset::ByDuration(ms)), "{text}");
        }
        for text in ["", "P", "PT", "P1DT", "PT-1H", "-PT1H", "PT1.5H", "PT1M2H", "P1H", "PTS", "2H"] {
            assert_eq!(OffsetReset::parse(&format!("by_duration:{text}")), None, "{text}");
        }
        assert_eq!(OffsetReset::parse("none"), None);
    }
}
