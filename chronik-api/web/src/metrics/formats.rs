//! The two formats of `/metrics`: OpenMetrics, and Prometheus' text format for clients that support nothing else.
//!
//! The samples are equal in both formats. The names of metric families differ: OpenMetrics omits the suffix of the
//! samples (`chronik_requests`), the text format does not (`chronik_requests_total`). The text format also has no units
//! and no end marker.

/// A format of `/metrics`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    OpenMetrics,
    /// Version 0.0.4 of Prometheus' text format.
    Text,
}

impl Format {
    /// The format that a client with this `Accept` header prefers, or OpenMetrics without a preference.
    ///
    /// Browsers get the text format, since they download OpenMetrics as a file instead of displaying it.
    pub fn accepted(accept: &str) -> Self {
        let quality = |kinds: &[&str]| kinds.iter().map(|kind| quality(accept, kind)).fold(0.0, f32::max);
        let text = quality(&["text/plain", "text/html"]);
        if text > quality(&["application/openmetrics-text"]) { Format::Text } else { Format::OpenMetrics }
    }

    pub fn content_type(self) -> &'static str {
        match self {
            Format::OpenMetrics => "application/openmetrics-text; version=1.0.0; charset=utf-8",
            Format::Text => "text/plain; version=0.0.4; charset=utf-8",
        }
    }
}

/// The client's preference for this media type, from 0 to 1. The most specific matching range counts (RFC 9110).
fn quality(accept: &str, kind: &str) -> f32 {
    let any_of_type = kind.split_once('/').map(|(first, _)| format!("{first}/*")).unwrap_or_default();
    let ranges = || accept.split(',').map(|range| range.split(';').map(str::trim));
    let of = |wanted: &str| {
        let named = ranges().filter_map(|mut parts| parts.next()?.eq_ignore_ascii_case(wanted).then_some(parts));
        let quality = named.map(|mut parameters| {
            let given = parameters.find_map(|parameter| parameter.strip_prefix("q=").or(parameter.strip_prefix("Q=")));
            given.map_or(1.0, |text| text.trim().parse().unwrap_or(0.0))
        });
        quality.reduce(f32::max)
    };
    of(kind).or_else(|| of(&any_of_type)).or_else(|| of("*/*")).unwrap_or(0.0)
}

/// An OpenMetrics scrape as Prometheus' text.
pub(crate) fn to_text(open_metrics: &str) -> String {
    let mut text = String::with_capacity(open_metrics.len());
    let mut help = None;
    for line in open_metrics.lines() {
        let mut words = line.splitn(4, ' ');
        match (words.next(), words.next(), words.next(), words.next()) {
            // The type follows, and with it the name.
            (Some("#"), Some("HELP"), Some(_), words) => help = Some(words.unwrap_or_default()),
            (Some("#"), Some("TYPE"), Some(family), Some(kind)) => {
                let (suffix, kind) = match kind {
                    "counter" => ("_total", "counter"),
                    "info" => ("_info", "gauge"),
                    "unknown" => ("", "untyped"),
                    other => ("", other),
                };
                if let Some(help) = help.take() {
                    text.push_str(&format!("# HELP {family}{suffix} {help}\n"));
                }
                text.push_str(&format!("# TYPE {family}{suffix} {kind}\n"));
            }
            (Some("#"), ..) => {}
            _ => {
                text.push_str(line);
                text.push('\n');
            }
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_client_gets_the_format_that_it_prefers() {
        let prometheus_3 = "application/openmetrics-text;version=1.0.0;escaping=allow-utf-8;q=0.5,\
            application/openmetrics-text;version=0.0.1;q=0.4,text/plain;version=1.0.0;escaping=allow-utf-8;q=0.3,\
            text/plain;version=0.0.4;q=0.2,*/*;q=0.1";
        let browser = "text/html,application/xhtml+xml,application/xml;q=0.9,image/avif,*/*;q=0.8";
        for (accept, format) in [
            ("", Format::OpenMetrics),
            ("*/*", Format::OpenMetrics),
            (prometheus_3, Format::OpenMetrics),
            ("text/plain;version=0.0.4;q=1,*/*;q=0.1", Format::Text),
            ("text/plain", Format::Text),
            ("Text/*; q=0.4, application/*; Q=0.3", Format::Text),
            ("text/plain;q=0.2, application/openmetrics-text", Format::OpenMetrics),
            ("text/plain;q=0, */*", Format::OpenMetrics),
            (browser, Format::Text),
        ] {
            assert_eq!(Format::accepted(accept), format, "{accept}");
        }
    }

    #[test]
    fn text_names_a_family_as_its_samples() {
        let open_metrics = "\
# HELP a_seconds Time spent
# TYPE a_seconds counter
# UNIT a_seconds seconds
a_seconds_total{b=\"# HELP x y\"} 1.5
# HELP build The version
# TYPE build info
build_info{version=\"1\"} 1
# HELP c How long
# TYPE c histogram
c_bucket{le=\"+Inf\"} 0
# EOF
";
        let text = "\
# HELP a_seconds_total Time spent
# TYPE a_seconds_total counter
a_seconds_total{b=\"# HELP x y\"} 1.5
# HELP build_info The version
# TYPE build_info gauge
build_info{version=\"1\"} 1
# HELP c How long
# TYPE c histogram
c_bucket{le=\"+Inf\"} 0
";
        assert_eq!(to_text(open_metrics), text);
    }
}
