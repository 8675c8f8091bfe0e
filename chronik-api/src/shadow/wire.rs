//! The messages between the broker and the process of a shadow. Both run the same executable, so the format has no version.
//!
//! A message is two lengths of four bytes, a header in JSON, and bytes of records.

use crate::config::{Millis, PluginOptions, Secret};
use bytes::Bytes;
use chronik_core::causes::with_causes;
use chronik_core::ids::{LeaderEpoch, Offset};
use chronik_core::payload::Payload;
use chronik_core::time::Timestamp;
use chronik_core::wal::{Cause, LogState, WalError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::io::{self, Read, Write};
use std::path::PathBuf;

/// The limit for each part of a message, which a faulty process cannot exceed. Above the largest batch.
const PART_BYTES_MAX: usize = 1 << 30;

/// The engine to start.
#[derive(Clone, Serialize, Deserialize)]
pub struct Setup {
    pub engine: String,
    pub directory: PathBuf,
    pub memory_bytes: i64,
    pub plugin: Option<PluginSetup>,
}

#[derive(Clone, Serialize, Deserialize)]
pub struct PluginSetup {
    path: Option<PathBuf>,
    options: Option<String>,
    sha256: Option<String>,
    timeouts_ms: [i64; 2],
}

impl PluginSetup {
    pub fn of(given: PluginOptions) -> Self {
        let timeouts_ms = [given.lifecycle_timeout_ms.0, given.call_timeout_ms.0];
        Self { path: given.path, options: given.options.map(|it| it.0), sha256: given.sha256, timeouts_ms }
    }

    pub fn options(self) -> PluginOptions {
        let Self { path, options, sha256, timeouts_ms } = self;
        let [lifecycle_timeout_ms, call_timeout_ms] = timeouts_ms.map(Millis);
        let options = options.map(Secret);
        PluginOptions { path, options, sha256, lifecycle_timeout_ms, call_timeout_ms, ..PluginOptions::default() }
    }
}

/// A call of the engine or of one of its logs.
#[derive(Serialize, Deserialize)]
pub enum Call {
    Start(Setup),
    CloseEngine,
    Open {
        segment_bytes: u64,
    },
    Delete,
    Append {
        base: i64,
        next_offset: i64,
        epoch: i32,
        max_timestamp: i64,
    },
    Sync(i64),
    Read {
        from: i64,
        upto: i64,
        max_bytes: usize,
        min_one: bool,
    },
    TruncateSuffix(i64),
    TruncatePrefix(i64),
    Reset(i64),
    /// The keys, with the lengths of their values in the bytes of the message.
    MetaPut(Vec<(String, Option<usize>)>),
}

#[derive(Serialize, Deserialize)]
pub struct Request {
    pub number: u64,
    pub partition: i32,
    pub topic: [u8; 16],
    pub call: Call,
}

#[derive(Serialize, Deserialize)]
pub enum Failure {
    OutOfRange(i64, i64),
    Corrupt(i64),
    Other(String),
}

impl From<WalError> for Failure {
    fn from(why: WalError) -> Self {
        match why {
            WalError::OutOfRange { start, end } => Self::OutOfRange(start.0, end.0),
            WalError::Corrupt { offset } => Self::Corrupt(offset.0),
            _ => Self::Other(with_causes(&why)),
        }
    }
}

impl From<Failure> for WalError {
    fn from(why: Failure) -> Self {
        match why {
            Failure::OutOfRange(start, end) => Self::OutOfRange { start: Offset(start), end: Offset(end) },
            Failure::Corrupt(offset) => Self::Corrupt { offset: Offset(offset) },
            Failure::Other(why) => Self::Io(Cause::new(why)),
        }
    }
}

/// A [`LogState`].
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct State([i64; 4], u64, i32, i64);

impl From<LogState> for State {
    fn from(state: LogState) -> Self {
        let LogState { start, end, written_end, durable_end, bytes, last_epoch, max_timestamp } = state;
        Self([start.0, end.0, written_end.0, durable_end.0], bytes, last_epoch.0, max_timestamp.0)
    }
}

impl From<State> for LogState {
    fn from(State(offsets, bytes, epoch, time): State) -> Self {
        let [start, end, written_end, durable_end] = offsets.map(Offset);
        let (last_epoch, max_timestamp) = (LeaderEpoch(epoch), Timestamp(time));
        Self { start, end, written_end, durable_end, bytes, last_epoch, max_timestamp }
    }
}

#[derive(Serialize, Deserialize)]
pub struct Response {
    pub number: u64,
    /// An end; or the base and the next offset of a read; or whether the engine's data survives its process.
    pub result: Result<[i64; 2], Failure>,
    /// The state of the log when the response was sent.
    pub state: Option<State>,
}

pub fn write(to: &mut impl Write, header: &impl Serialize, bytes: &Payload) -> io::Result<()> {
    let header = serde_json::to_vec(header)?;
    for length in [header.len(), bytes.len()] {
        to.write_all(&u32::try_from(length).map_err(io::Error::other)?.to_be_bytes())?;
    }
    to.write_all(&header)?;
    bytes.slices().try_for_each(|slice| to.write_all(slice))
}

pub fn read<T: DeserializeOwned>(from: &mut impl Read) -> io::Result<(T, Bytes)> {
    let mut lengths = [[0; 4]; 2];
    from.read_exact(lengths.as_flattened_mut())?;
    let mut part = |length: [u8; 4]| {
        let length = u32::from_be_bytes(length) as usize;
        if length > PART_BYTES_MAX {
            return Err(io::Error::other(format!("it has sent a message of {length} bytes")));
        }
        let mut bytes = vec![0; length];
        from.read_exact(&mut bytes).map(|()| bytes)
    };
    Ok((serde_json::from_slice(&part(lengths[0])?)?, part(lengths[1])?.into()))
}

/// Writes the messages of a queue until it is closed. Messages that are ready go out together.
pub fn write_all<M>(
    to: impl Write,
    queue: &std::sync::mpsc::Receiver<M>,
    mut write_one: impl FnMut(&mut dyn Write, M) -> io::Result<()>,
) -> io::Result<()> {
    let mut to = io::BufWriter::with_capacity(64 << 10, to);
    while let Ok(first) = queue.recv() {
        std::iter::once(first).chain(queue.try_iter()).try_for_each(|message| write_one(&mut to, message))?;
        to.flush()?;
    }
    Ok(())
}
