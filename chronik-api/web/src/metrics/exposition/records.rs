//! The HTTP API for records.

use super::Families;
use chronik_runtime::metrics::Metrics;
use std::collections::BTreeMap;
use std::fmt;

pub(super) fn encode(metrics: &Metrics, out: &mut Families<'_>) -> fmt::Result {
    let Some(http) = metrics.http.get() else { return Ok(()) };
    let mut requests = BTreeMap::new();
    let mut errors = Vec::new();
    for (((method, route), status), count) in http.responses() {
        *requests.entry([("method", method), ("route", route)]).or_default() += count;
        if status >= 400 {
            let labels = [("method", method.to_owned()), ("route", route.to_owned()), ("status", status.to_string())];
            errors.push((labels, count));
        }
    }
    out.counters("chronik_http_requests", "Answered requests to http.listen", requests)?;
    out.counters("chronik_http_errors", "Those with a status of 400 or above", errors)?;
    out.counter("chronik_http_received_bytes", "The bodies of requests to http.listen", http.received_bytes.get())?;
    out.counter("chronik_http_sent_bytes", "The bodies of its responses", http.sent_bytes.get())
}
