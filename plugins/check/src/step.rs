//! The steps of which the histories of rules consist. A step has a line of text, to pass it to another process.

use bytes::Bytes;
use chronik_base::payload::Payload;
use chronik_base::wal::Run;
use chronik_conformance::wal::run_of;
use std::fmt;

/// The size of a record batch's header, which a leader passes as a slice of its own.
const HEADER_BYTES: usize = 61;
/// What memory is filled with when the plug-in may no longer use it.
const OVERWRITTEN: u8 = b'#';

/// The numbers from which a run and its bytes follow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Shape {
    pub base: i64,
    pub records: i64,
    pub epoch: i32,
    pub time: i64,
    pub bytes: usize,
}

impl Shape {
    pub fn of(run: &Run) -> Self {
        let records = run.next_offset.0 - run.base.0;
        Self { base: run.base.0, records, epoch: run.epoch.0, time: run.max_timestamp.0, bytes: run.bytes.len() }
    }

    pub fn run(self) -> Run {
        run_of(self.base, self.records, self.epoch, self.time, self.bytes)
    }

    /// The run in memory from [`lent`].
    pub fn lent_run(self) -> Run {
        let run = self.run();
        let bytes = match run.bytes.to_bytes().split_first_chunk::<HEADER_BYTES>() {
            Some((header, records)) => Payload::batch(header, lent(records)),
            None => lent(&run.bytes.to_bytes()).into(),
        };
        Run { bytes, ..run }
    }

    fn parse(text: &str) -> Option<Self> {
        let [base, records, epoch, time, bytes] = *text.split(',').collect::<Vec<_>>().as_slice() else { return None };
        Some(Self {
            base: base.parse().ok()?,
            records: records.parse().ok()?,
            epoch: epoch.parse().ok()?,
            time: time.parse().ok()?,
            bytes: bytes.parse().ok()?,
        })
    }
}

impl fmt::Display for Shape {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { base, records, epoch, time, bytes } = self;
        write!(f, "{base},{records},{epoch},{time},{bytes}")
    }
}

struct Overwritten(Vec<u8>);

impl AsRef<[u8]> for Overwritten {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Drop for Overwritten {
    fn drop(&mut self) {
        self.0.fill(OVERWRITTEN);
        std::hint::black_box(&self.0);
    }
}

/// A copy that is overwritten as soon as the host lets go of it. So a plug-in that uses it longer stores wrong bytes.
pub(crate) fn lent(bytes: &[u8]) -> Bytes {
    Bytes::from_owner(Overwritten(bytes.to_vec()))
}

/// One operation. Those without the number of a log concern the log of the last [`Step::Use`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Starts an append without waiting for it.
    Order(Shape),
    /// Waits for all appends that were started.
    Wait,
    Sync,
    Suffix(i64),
    Prefix(i64),
    Reset(i64),
    /// Sets both values in one call.
    Put(String, String),
    /// Removes both values in one call.
    Unset,
    Roll,
    /// Replaces the segments from one offset to another by these runs.
    Replace(i64, i64, Vec<Shape>),
    /// Starts a sync, a truncation, a reset or a change of values without waiting for it.
    Begin(Box<Step>),
    /// Waits for the calls of [`Step::Begin`].
    Finish,
    /// Closes the log and opens it again.
    Reopen,
    /// Closes the engine and starts another one.
    Restart,
    Create(u8),
    Use(u8),
    Delete(u8),
    Aside(u8),
}

impl fmt::Display for Step {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Step::Order(shape) => write!(f, "order {shape}"),
            Step::Wait => write!(f, "wait"),
            Step::Sync => write!(f, "sync"),
            Step::Suffix(at) => write!(f, "suffix {at}"),
            Step::Prefix(at) => write!(f, "prefix {at}"),
            Step::Reset(at) => write!(f, "reset {at}"),
            Step::Put(one, other) => write!(f, "put {one} {other}"),
            Step::Unset => write!(f, "unset"),
            Step::Roll => write!(f, "roll"),
            Step::Replace(from, upto, shapes) => {
                write!(f, "replace {from} {upto}")?;
                shapes.iter().try_for_each(|shape| write!(f, " {shape}"))
            }
            Step::Begin(step) => write!(f, "begin {step}"),
            Step::Finish => write!(f, "finish"),
            Step::Reopen => write!(f, "reopen"),
            Step::Restart => write!(f, "restart"),
            Step::Create(number) => write!(f, "create {number}"),
            Step::Use(number) => write!(f, "use {number}"),
            Step::Delete(number) => write!(f, "delete {number}"),
            Step::Aside(number) => write!(f, "aside {number}"),
        }
    }
}

impl Step {
    pub fn parse(line: &str) -> Option<Self> {
        let words: Vec<_> = line.split(' ').collect();
        Some(match *words.as_slice() {
            ["order", shape] => Step::Order(Shape::parse(shape)?),
            ["wait"] => Step::Wait,
            ["sync"] => Step::Sync,
            ["suffix", at] => Step::Suffix(at.parse().ok()?),
            ["prefix", at] => Step::Prefix(at.parse().ok()?),
            ["reset", at] => Step::Reset(at.parse().ok()?),
            ["put", one, other] => Step::Put(one.to_owned(), other.to_owned()),
            ["unset"] => Step::Unset,
            ["roll"] => Step::Roll,
            ["replace", from, upto, ref shapes @ ..] => {
                let shapes = shapes.iter().map(|shape| Shape::parse(shape)).collect::<Option<_>>()?;
                Step::Replace(from.parse().ok()?, upto.parse().ok()?, shapes)
            }
            ["begin", ref step @ ..] => Step::Begin(Box::new(Step::parse(&step.join(" "))?)),
            ["finish"] => Step::Finish,
            ["reopen"] => Step::Reopen,
            ["restart"] => Step::Restart,
            ["create", number] => Step::Create(number.parse().ok()?),
            ["use", number] => Step::Use(number.parse().ok()?),
            ["delete", number] => Step::Delete(number.parse().ok()?),
            ["aside", number] => Step::Aside(number.parse().ok()?),
            _ => return None,
        })
    }

    /// The calls of the step, with the names of the C header.
    pub fn call(&self) -> String {
        match self {
            Step::Order(Shape { base, records, epoch, bytes, .. }) => {
                format!("append(base={base}, next_offset={}, epoch={epoch}, bytes={bytes})", base + records)
            }
            Step::Wait => "the completion of the appends".to_owned(),
            Step::Sync => "sync".to_owned(),
            Step::Suffix(at) => format!("truncate_suffix(offset={at})"),
            Step::Prefix(at) => format!("truncate_prefix(offset={at})"),
            Step::Reset(at) => format!("reset(offset={at})"),
            Step::Put(..) => "meta_put that sets \"one\" and \"other\"".to_owned(),
            Step::Unset => "meta_put that removes \"one\" and \"other\"".to_owned(),
            Step::Roll => "roll".to_owned(),
            Step::Replace(from, upto, shapes) => {
                format!(
                    "replace_begin(from={from}, upto={upto}), {} times replace_append, replace_commit",
                    shapes.len()
                )
            }
            Step::Begin(step) => format!("{}, without waiting for its completion", step.call()),
            Step::Finish => "the completion of the pending calls".to_owned(),
            Step::Reopen => "log_close, log_open".to_owned(),
            Step::Restart => "log_close, engine_close, engine_start, log_open".to_owned(),
            Step::Create(number) => format!("log_open(log {number}, CK_OPEN_CREATE_NEW)"),
            Step::Use(number) => format!("log_open(log {number}) unless it is open; the next calls are on that log"),
            Step::Delete(number) => format!("log_close, log_delete(log {number})"),
            Step::Aside(number) => format!("log_close, log_set_aside(log {number})"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_step_is_parsed_from_its_line() {
        let shape = Shape { base: 7, records: 2, epoch: 1, time: -1, bytes: 300 };
        for step in [
            Step::Order(shape),
            Step::Wait,
            Step::Sync,
            Step::Suffix(3),
            Step::Prefix(4),
            Step::Reset(5),
            Step::Put("a".into(), "b".into()),
            Step::Unset,
            Step::Roll,
            Step::Replace(1, 9, vec![shape, shape]),
            Step::Begin(Box::new(Step::Reset(5))),
            Step::Finish,
            Step::Reopen,
            Step::Restart,
            Step::Create(9),
            Step::Use(9),
            Step::Delete(9),
            Step::Aside(9),
        ] {
            assert_eq!(Step::parse(&step.to_string()), Some(step));
        }
        assert_eq!(Step::parse("order 1"), None);
    }
}
