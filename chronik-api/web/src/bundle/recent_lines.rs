//! Keeps the recent log lines of this process for a bundle, within [`BYTES_MAX`].
//!
//! Only chronik's own lines of the levels info, warn and error are kept. Debug lines may describe requests, and the lines
//! of libraries and plug-ins may contain secrets.

use chronik_admin::text::rfc3339;
use chronik_runtime::lock;
use std::collections::VecDeque;
use std::fmt::Write;
use std::sync::Mutex;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::layer::Context;

/// About 3,000 lines.
const BYTES_MAX: usize = 512 << 10;
const LINE_BYTES_MAX: usize = 4 << 10;
/// How the targets of chronik's crates begin. Plug-ins have the target `chronik::plugin`.
const OWN: &str = "chronik_";
/// Its errors quote a changed configuration file, whose secrets the running broker does not know.
const RELOAD: &str = "chronik_api::cli::reload";

/// A process has one log.
static LINES: Mutex<Lines> = Mutex::new(Lines { lines: VecDeque::new(), bytes: 0 });

#[derive(Default)]
struct Lines {
    lines: VecDeque<Box<str>>,
    bytes: usize,
}

impl Lines {
    fn push(&mut self, mut line: String) {
        if line.len() > LINE_BYTES_MAX {
            // The beginning of a secret would not be recognized, so no word is split.
            line.truncate(line[..line.floor_char_boundary(LINE_BYTES_MAX)].rfind(' ').unwrap_or(0));
            line.push_str(" …");
        }
        self.bytes += line.len();
        self.lines.push_back(line.into());
        while self.bytes > BYTES_MAX
            && let Some(oldest) = self.lines.pop_front()
        {
            self.bytes -= oldest.len();
        }
    }
}

/// The kept lines, the oldest first. They may contain secrets.
pub(super) fn all() -> Vec<Box<str>> {
    lock(&LINES).lines.iter().cloned().collect()
}

/// The layer that keeps the lines.
pub struct RecentLines;

impl<S: Subscriber> Layer<S> for RecentLines {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        // Format before taking the lock: formatting a value may log.
        if let Some(line) = line(event) {
            lock(&LINES).push(line);
        }
    }
}

fn line(event: &Event<'_>) -> Option<String> {
    let (level, target) = (*event.metadata().level(), event.metadata().target());
    if level > Level::INFO {
        return None;
    }
    let mut fields = Fields { text: String::new(), is_shown: is_shown(level, target), level };
    event.record(&mut fields);
    let text = if fields.is_shown { &fields.text } else { " (only the node's own log has the text)" };
    Some(format!("{} {level:>5} {target}:{text}", rfc3339(chronik_wire::now())))
}

fn is_shown(level: Level, target: &str) -> bool {
    target.starts_with(OWN) && !(target == RELOAD && level == Level::ERROR)
}

struct Fields {
    text: String,
    is_shown: bool,
    level: Level,
}

// Writing to a string cannot fail.
impl Visit for Fields {
    fn record_str(&mut self, field: &Field, value: &str) {
        // A report of omitted lines has one of them as an example.
        self.is_shown &= field.name() != "from" || !self.text.contains("left_out=") || is_shown(self.level, value);
        self.record_debug(field, &format_args!("{value}"));
    }

    fn record_error(&mut self, field: &Field, value: &(dyn std::error::Error + 'static)) {
        self.record_debug(field, &format_args!("{}", chronik_core::causes::with_causes(value)));
    }

    fn record_debug(&mut self, field: &Field, value: &dyn std::fmt::Debug) {
        let _ = match field.name() {
            "message" => write!(self.text, " {value:?}"),
            name => write!(self.text, " {name}={value:?}"),
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chronik_node::log_limit::LogLimit;
    use tracing_subscriber::layer::SubscriberExt;

    #[test]
    fn the_oldest_lines_are_dropped_and_long_ones_are_cut_between_words() {
        let mut lines = Lines::default();
        (0..100_000).for_each(|number| lines.push(format!("line {number:011}")));
        assert_eq!((lines.bytes, lines.lines.len()), (BYTES_MAX, BYTES_MAX / 16));
        assert_eq!(lines.lines.back().map(|line| &**line), Some("line 00000099999"));
        lines.push(format!("a {}", "é".repeat(LINE_BYTES_MAX)));
        assert_eq!(lines.lines.back().map(|line| &**line), Some("a …"));
    }

    #[test]
    fn only_own_lines_above_debug_keep_their_text() {
        let limit = LogLimit::default();
        tracing::subscriber::with_default(tracing_subscriber::registry().with(limit.clone()).with(RecentLines), || {
            tracing::warn!(partition = 3, "an own line");
            tracing::debug!("planted");
            tracing::error!(target: "hyper", "planted");
            tracing::error!(target: RELOAD, "planted");
            (0..20).for_each(|_| tracing::info!(target: "chronik::plugin", "planted"));
            limit.report();
        });
        let text = all().join("\n");
        assert!(text.contains(" WARN chronik_web::bundle::recent_lines::tests: an own line partition=3"), "{text}");
        assert!(text.contains("chronik_node::log_limit: (only") && !text.contains("planted"), "{text}");
    }
}
