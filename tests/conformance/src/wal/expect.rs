//! The assertions of the rules. Each names a call or a field, the expected value and the one that was found.
//!
//! They use the names of `chronik_plugin.h`, because the author of a plug-in in C sees only that header and these messages.

use chronik_base::causes::with_causes;
use chronik_base::ids::{LeaderEpoch, LogId, Offset};
use chronik_base::payload::Payload;
use chronik_base::time::Timestamp;
use chronik_base::wal::{Chunk, EngineError, LogState, ReadRange, Refused, SegmentInfo, WalError};
use std::fmt::Display;

/// So many bytes are shown where two contents differ.
const BYTES_SHOWN: usize = 24;
/// So many items of a list, or characters of a value, are shown.
const ITEMS_SHOWN: usize = 40;

/// A value in a message.
pub trait Shown {
    fn shown(&self) -> String;
}

macro_rules! shown_by_display {
    ($($type:ty),*) => {$(
        impl Shown for $type {
            fn shown(&self) -> String {
                self.to_string()
            }
        }
    )*};
}
shown_by_display!(bool, i32, i64, u8, u64, usize, Offset, LeaderEpoch, Timestamp);

impl Shown for str {
    fn shown(&self) -> String {
        let beginning: String = self.chars().take(ITEMS_SHOWN).collect();
        if beginning == self { format!("{self:?}") } else { format!("{beginning:?}… ({} bytes)", self.len()) }
    }
}

impl Shown for String {
    fn shown(&self) -> String {
        self.as_str().shown()
    }
}

impl<T: Shown + ?Sized> Shown for &T {
    fn shown(&self) -> String {
        (**self).shown()
    }
}

impl<T: Shown> Shown for Option<T> {
    fn shown(&self) -> String {
        self.as_ref().map_or_else(|| "none".to_owned(), Shown::shown)
    }
}

impl<T: Shown> Shown for Vec<T> {
    fn shown(&self) -> String {
        let mut items: Vec<_> = self.iter().take(ITEMS_SHOWN).map(Shown::shown).collect();
        if self.len() > ITEMS_SHOWN {
            items.push(format!("{} more", self.len() - ITEMS_SHOWN));
        }
        format!("[{}]", items.join(", "))
    }
}

impl<A: Shown, B: Shown> Shown for (A, B) {
    fn shown(&self) -> String {
        format!("{} and {}", self.0.shown(), self.1.shown())
    }
}

impl Shown for LogId {
    fn shown(&self) -> String {
        // Most rules use one number for the partition and for each byte of the topic.
        if self.topic.0.iter().all(|byte| i32::from(*byte) == self.partition) {
            return format!("log {}", self.partition);
        }
        format!("log {self}")
    }
}

impl Shown for SegmentInfo {
    fn shown(&self) -> String {
        let Self { base, end, bytes, max_timestamp, sealed } = self;
        let sealed = u8::from(*sealed);
        format!("{{base={base}, end={end}, bytes={bytes}, max_timestamp={max_timestamp}, sealed={sealed}}}")
    }
}

impl Shown for ReadRange {
    fn shown(&self) -> String {
        let Self { from, upto, max_bytes, min_one } = *self;
        let limit = |limit: i64| if limit == i64::MAX { "INT64_MAX".to_owned() } else { limit.to_string() };
        let max_bytes = limit(i64::try_from(max_bytes).unwrap_or(i64::MAX));
        format!("read(from={from}, upto={}, max_bytes={max_bytes}, min_one={})", limit(upto.0), u8::from(min_one))
    }
}

impl Shown for Refused {
    fn shown(&self) -> String {
        match self {
            Refused::Full => "CK_FULL".to_owned(),
            Refused::Busy => "CK_BUSY".to_owned(),
            Refused::OutOfOrder { expected } => format!("CK_OUT_OF_ORDER, offset={expected}"),
            Refused::Fenced { current } => format!("CK_FENCED, value={current}"),
            Refused::Failed => "CK_FAILED".to_owned(),
            Refused::Closed => "CK_CLOSED".to_owned(),
            Refused::TooLarge { max } => format!("CK_TOO_LARGE, value={max}"),
        }
    }
}

impl Shown for WalError {
    fn shown(&self) -> String {
        match self {
            WalError::OutOfRange { start, end } => format!("CK_OUT_OF_RANGE, offset={start}, next_offset={end}"),
            WalError::Corrupt { offset } => format!("CK_CORRUPT, offset={offset}"),
            WalError::Failed(cause) => format!("CK_FAILED, because {}", with_causes(cause)),
            WalError::Closed => "CK_CLOSED".to_owned(),
            WalError::Full => "CK_FULL".to_owned(),
            WalError::Io(cause) => format!("CK_IO, {}", with_causes(cause)),
        }
    }
}

impl Shown for EngineError {
    fn shown(&self) -> String {
        match self {
            EngineError::NotFound(log) => format!("CK_NOT_FOUND, for {}", log.shown()),
            EngineError::AlreadyExists(log) => format!("CK_ALREADY_EXISTS, for {}", log.shown()),
            EngineError::Corrupt { offset, what, .. } => format!("CK_CORRUPT, offset={offset}, {what}"),
            EngineError::Full => "CK_FULL".to_owned(),
            EngineError::Closed => "CK_CLOSED".to_owned(),
            EngineError::CannotSetAside | EngineError::Io { .. } => format!("an error, {}", with_causes(self)),
        }
    }
}

/// The message of a broken rule.
pub fn mismatch(found: impl Display, expected: impl Display, what: impl Display) -> String {
    format!("{what}: expected {expected}, found {found}")
}

#[track_caller]
pub fn wrong(found: impl Display, expected: impl Display, what: impl Display) -> ! {
    panic!("{}", mismatch(found, expected, what))
}

/// For a condition that `expected` describes.
#[track_caller]
pub fn holds(is_right: bool, found: impl Shown, expected: impl Display, what: impl Display) {
    if !is_right {
        wrong(found.shown(), expected, what);
    }
}

#[track_caller]
pub fn same<T: PartialEq + Shown>(found: T, expected: T, what: impl Display) {
    if found != expected {
        wrong(found.shown(), expected.shown(), what);
    }
}

#[track_caller]
pub fn at_least<T: PartialOrd + Shown>(found: T, least: T, what: impl Display) {
    if found < least {
        wrong(found.shown(), format_args!("at least {}", least.shown()), what);
    }
}

#[track_caller]
pub fn below<T: PartialOrd + Shown>(found: T, limit: T, what: impl Display) {
    if found >= limit {
        wrong(found.shown(), format_args!("less than {}", limit.shown()), what);
    }
}

/// Returns the result of a call that must succeed.
#[track_caller]
pub fn ok<T, E: Shown>(outcome: Result<T, E>, call: impl Display) -> T {
    match outcome {
        Ok(result) => result,
        Err(error) => wrong(error.shown(), "CK_OK", call),
    }
}

/// For a call that must fail. `status` may leave out the fields at its end.
#[track_caller]
pub fn fails<T, E: Shown>(outcome: Result<T, E>, status: &str, call: impl Display) {
    let found = outcome.map_or_else(|error| error.shown(), |_| "CK_OK".to_owned());
    if !found.strip_prefix(status).is_some_and(|rest| rest.is_empty() || rest.starts_with(',')) {
        wrong(found, status, call);
    }
}

/// Says where two contents differ, if they do.
pub fn bytes_mismatch(found: &[u8], expected: &[u8], what: impl Display) -> Option<String> {
    if found == expected {
        return None;
    }
    let at = found.iter().zip(expected).take_while(|(found, expected)| found == expected).count();
    let shown = |bytes: &[u8]| match &bytes[at..] {
        [] => format!("{} bytes", bytes.len()),
        rest => format!(
            "{} bytes with \"{}\" at byte {at}",
            bytes.len(),
            rest[..rest.len().min(BYTES_SHOWN)].escape_ascii()
        ),
    };
    Some(mismatch(shown(found), shown(expected), what))
}

#[track_caller]
pub fn same_bytes(found: &Payload, expected: &Payload, what: impl Display) {
    if found != expected
        && let Some(message) = bytes_mismatch(&found.to_bytes(), &expected.to_bytes(), what)
    {
        panic!("{message}");
    }
}

/// `found` must be the first bytes of `all`.
#[track_caller]
pub fn begins(found: &Payload, all: &Payload, what: impl Display) {
    same_bytes(found, &all.to_bytes().slice(..found.len().min(all.len())).into(), what);
}

/// `found` must be the last bytes of `all`.
#[track_caller]
pub fn ends(found: &Payload, all: &Payload, what: impl Display) {
    same_bytes(found, &all.to_bytes().slice(all.len().saturating_sub(found.len())..).into(), what);
}

#[track_caller]
pub fn same_state(found: LogState, expected: LogState, when: impl Display) {
    same(found.start, expected.start, format_args!("ck_state.start {when}"));
    same(found.end, expected.end, format_args!("ck_state.end {when}"));
    same(found.written_end, expected.written_end, format_args!("ck_state.written_end {when}"));
    same(found.durable_end, expected.durable_end, format_args!("ck_state.durable_end {when}"));
    same(found.last_epoch, expected.last_epoch, format_args!("ck_state.last_epoch {when}"));
    same(found.max_timestamp, expected.max_timestamp, format_args!("ck_state.max_timestamp {when}"));
    same(found.bytes, expected.bytes, format_args!("ck_state.bytes {when}"));
}

/// The result of a read must have these offsets and so many bytes.
#[track_caller]
pub fn chunk_is(found: &Chunk, offsets: std::ops::Range<i64>, bytes: usize, read: impl Display) {
    same(found.base.0, offsets.start, format_args!("ck_result.offset of {read}"));
    same(found.next_offset.0, offsets.end, format_args!("ck_result.next_offset of {read}"));
    same(found.bytes.len(), bytes, format_args!("the number of bytes of {read}"));
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::panic::{UnwindSafe, catch_unwind};

    fn message(check: impl FnOnce() + UnwindSafe) -> Option<String> {
        catch_unwind(check).err().and_then(|why| why.downcast::<String>().ok()).map(|message| *message)
    }

    #[test]
    fn a_status_is_compared_with_whole_fields() {
        let refused = |status| {
            let outcome = Err::<(), _>(Refused::OutOfOrder { expected: Offset(40) });
            message(move || fails(outcome, status, "append"))
        };
        assert_eq!(refused("CK_OUT_OF_ORDER"), None);
        assert_eq!(refused("CK_OUT_OF_ORDER, offset=40"), None);
        let expected = "append: expected CK_OUT_OF_ORDER, offset=4, found CK_OUT_OF_ORDER, offset=40";
        assert_eq!(refused("CK_OUT_OF_ORDER, offset=4").as_deref(), Some(expected));
        let accepted = message(|| fails(Ok::<(), Refused>(()), "CK_FULL", "append"));
        assert_eq!(accepted.as_deref(), Some("append: expected CK_FULL, found CK_OK"));
    }

    #[test]
    fn contents_are_shown_where_they_differ() {
        assert_eq!(bytes_mismatch(b"abc", b"abc", "read"), None);
        let expected = "read: expected 4 bytes with \"cd\" at byte 2, found 2 bytes";
        assert_eq!(bytes_mismatch(b"ab", b"abcd", "read").as_deref(), Some(expected));
    }

    #[test]
    fn rules_use_no_bare_assertions() {
        let rules = [
            include_str!("append.rs"),
            include_str!("change.rs"),
            include_str!("driver.rs"),
            include_str!("lifecycle.rs"),
            include_str!("model.rs"),
            include_str!("read.rs"),
            include_str!("replace.rs"),
            include_str!("survive.rs"),
            include_str!("together.rs"),
        ];
        let lines = rules.iter().flat_map(|source| source.lines().take_while(|line| *line != "#[cfg(test)]"));
        let bare: Vec<_> = lines.filter(|line| line.contains("assert!") || line.contains("assert_")).collect();
        assert_eq!(bare, [""; 0]);
    }
}
