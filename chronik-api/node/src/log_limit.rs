//! Limits repeated log lines. Otherwise a client in a retry loop, an unreachable node or a full disk would fill the log
//! with the same line.
//!
//! [`LogLimit`] is a layer between all log lines and the output. Two lines are equal if they have the same source
//! location and the same text. The first [`SAME_MAX`] are written immediately, and further ones are counted. Every
//! [`REPORT_EVERY`], one line per source location reports the number of omitted lines, with the first of them as an
//! example. A line that has not occurred for that long is written immediately again.
//!
//! Different lines are all written, up to [`CALLSITE_LINES_MAX`] per source location in that time.
//!
//! Debug and trace lines are not limited, since an operator who enables them needs all of them. Lines that `log.level`
//! disables do not reach this layer and cost nothing.

use chronik_runtime::lock;
use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tracing::callsite::Identifier;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::fmt::FormatFields;
use tracing_subscriber::fmt::format::{DefaultFields, Writer};
use tracing_subscriber::layer::Context;

/// Within a minute, an operator sees that a fault continues. A fault that lasts a day adds 1,440 lines.
pub const REPORT_EVERY: Duration = Duration::from_secs(60);
/// More than one, so that the log contains each change of a node that connects and disconnects a few times within
/// [`REPORT_EVERY`].
pub(crate) const SAME_MAX: u32 = 5;
/// Enough that a fault of some dozens of partitions names each of them, and few enough that the log stays readable if
/// thousands of partitions fail together or each line contains another port. This also bounds the memory of this layer.
pub(crate) const CALLSITE_LINES_MAX: u32 = 100;
/// The maximum length of an example.
const SHOWN_CHARS_MAX: usize = 1_000;

/// The limiting layer. Clones share their counts.
#[derive(Clone, Default)]
pub struct LogLimit {
    callsites: Arc<Mutex<HashMap<Identifier, Callsite>>>,
}

/// A source location that writes lines.
struct Callsite {
    metadata: &'static Metadata<'static>,
    /// Written since the last report.
    written: u32,
    /// The number of occurrences of each line since then, by the hash of its text.
    same: HashMap<u64, u32>,
    left_out: u64,
    /// The first omitted line.
    example: String,
}

impl Callsite {
    fn new(metadata: &'static Metadata<'static>) -> Self {
        Self { metadata, written: 0, same: HashMap::new(), left_out: 0, example: String::new() }
    }

    fn admits(&mut self, line: String) -> bool {
        let mut hasher = DefaultHasher::new();
        line.hash(&mut hasher);
        let (hash, has_room) = (hasher.finish(), self.written < CALLSITE_LINES_MAX);
        let count = self.same.get(&hash).map_or(1, |count| count.saturating_add(1));
        if has_room || count > 1 {
            self.same.insert(hash, count);
        }
        let is_admitted = has_room && count <= SAME_MAX;
        if is_admitted {
            self.written += 1;
        } else {
            if self.left_out == 0 {
                self.example = line;
            }
            self.left_out += 1;
        }
        is_admitted
    }

    /// Starts the next period. A line that was omitted stays omitted until it has not occurred for a whole period.
    /// Returns the period that has ended.
    fn next_period(&mut self) -> Self {
        let mut same = std::mem::take(&mut self.same);
        same.retain(|_, count| std::mem::replace(count, SAME_MAX) > SAME_MAX);
        std::mem::replace(self, Self { same, ..Self::new(self.metadata) })
    }
}

impl LogLimit {
    /// Writes the number of omitted lines since the last report. Call this every [`REPORT_EVERY`] and at the end.
    pub fn report(&self) {
        let mut ended = Vec::new();
        lock(&self.callsites).retain(|_, callsite| {
            ended.push(callsite.next_period());
            !callsite.same.is_empty()
        });
        // Without the lock, since these lines pass through this layer, too.
        for Callsite { metadata, left_out, mut example, .. } in
            ended.into_iter().filter(|callsite| callsite.left_out > 0)
        {
            if let Some((end, _)) = example.char_indices().nth(SHOWN_CHARS_MAX) {
                example.truncate(end);
            }
            let from = metadata.target();
            match *metadata.level() {
                Level::ERROR => tracing::error!(left_out, from, "more lines like this were left out: {example}"),
                Level::WARN => tracing::warn!(left_out, from, "more lines like this were left out: {example}"),
                _ => tracing::info!(left_out, from, "more lines like this were left out: {example}"),
            }
        }
    }

    /// Writes reports forever.
    pub async fn run(self) {
        loop {
            tokio::time::sleep(REPORT_EVERY).await;
            self.report();
        }
    }
}

impl<S: Subscriber> Layer<S> for LogLimit {
    fn event_enabled(&self, event: &Event<'_>, _: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        if *metadata.level() > Level::INFO || metadata.target() == module_path!() {
            return true;
        }
        // Format before taking the lock: formatting a value may log.
        let line = text(event);
        let mut callsites = lock(&self.callsites);
        callsites.entry(metadata.callsite()).or_insert_with(|| Callsite::new(metadata)).admits(line)
    }
}

/// The text of a line.
fn text(event: &Event<'_>) -> String {
    let mut line = String::new();
    // Writing to a string cannot fail. If a value's formatting fails, the text before it still identifies the line.
    let _ = DefaultFields::new().format_fields(Writer::new(&mut line), event);
    line
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::io;
    use tracing_subscriber::layer::SubscriberExt;

    #[derive(Clone, Default)]
    struct Output(Arc<Mutex<Vec<u8>>>);

    impl io::Write for Output {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().expect("one thread").extend(bytes);
            Ok(bytes.len())
        }
        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    impl Output {
        fn take(&self) -> Vec<String> {
            let bytes = std::mem::take(&mut *self.0.lock().expect("one thread"));
            String::from_utf8(bytes).expect("text").lines().map(str::to_owned).collect()
        }
    }

    /// Runs `test` with a subscriber that writes to its output.
    fn with_subscriber(test: impl FnOnce(&LogLimit, &Output)) {
        let (limit, output) = (LogLimit::default(), Output::default());
        let into = output.clone();
        let lines = tracing_subscriber::fmt()
            .with_max_level(Level::DEBUG)
            .with_writer(move || into.clone())
            .with_ansi(false)
            .without_time();
        tracing::subscriber::with_default(lines.finish().with(limit.clone()), || test(&limit, &output));
    }

    #[test]
    fn repeated_lines_are_written_a_few_times_and_then_counted() {
        with_subscriber(|limit, output| {
            let full = |partition: i32| tracing::warn!(partition, "the disk is full");
            (0..1_000).for_each(|_| full(3));
            full(4);
            let written = output.take();
            assert_eq!(written.len(), SAME_MAX as usize + 1, "{written:?}");
            assert!(written.last().is_some_and(|line| line.ends_with("the disk is full partition=4")), "{written:?}");

            limit.report();
            let of = |left_out: u32| {
                format!(
                    " WARN chronik_node::log_limit: more lines like this were left out: the disk is full partition=3 \
                     left_out={left_out} from=\"chronik_node::log_limit::tests\""
                )
            };
            assert_eq!(output.take(), [of(1_000 - SAME_MAX)]);
            (0..7).for_each(|_| full(3));
            assert_eq!(output.take(), [""; 0], "the line is still omitted");
            limit.report();
            assert_eq!(output.take(), [of(7)]);
            limit.report();
            full(3);
            assert_eq!(output.take(), [" WARN chronik_node::log_limit::tests: the disk is full partition=3"]);
        });
    }

    #[test]
    fn different_lines_are_limited_per_source_location() {
        with_subscriber(|limit, output| {
            let offline = |partition: u32| tracing::error!(partition, "a partition is offline");
            (0..CALLSITE_LINES_MAX).for_each(offline);
            assert_eq!(output.take().len(), CALLSITE_LINES_MAX as usize);
            (CALLSITE_LINES_MAX..500).for_each(offline);
            tracing::error!("something else");
            assert_eq!(output.take(), ["ERROR chronik_node::log_limit::tests: something else"]);
            limit.report();
            let report = output.take();
            assert!(report.len() == 1 && report[0].contains("partition=100 left_out=400"), "{report:?}");
            offline(500);
            assert_eq!(output.take().len(), 1);
        });
    }

    #[test]
    fn quiet_locations_are_removed_and_debug_lines_are_not_limited() {
        with_subscriber(|limit, output| {
            (0..200).for_each(|number| tracing::debug!("request {}", number % 2));
            assert_eq!(output.take().len(), 200);
            tracing::info!("once");
            assert_eq!(limit.callsites.lock().expect("one thread").len(), 1);
            limit.report();
            assert!(limit.callsites.lock().expect("one thread").is_empty());
        });
    }
}
