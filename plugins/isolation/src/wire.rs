//! The messages between the broker and the process of an engine. Both run the same executable, so the format has no version.
//!
//! A message is a head of twelve numbers, and bytes. Each request gets one answer with its number, in any order. Each direction
//! has a socket of its own: on a shared one, the kernel would wake the reader whenever there is room to write.
//!
//! The kernel **copies** the bytes into and out of the socket. The receiver copies only those of short messages, and the part of
//! a message that reaches the end of its buffer.

use bytes::{Buf, Bytes, BytesMut};
use chronik_base::ids::{LeaderEpoch, LogId, Offset, TopicId};
use chronik_base::payload::Payload;
use chronik_base::time::Timestamp;
use chronik_base::wal::{LogState, Run, SegmentInfo, Usage};
use std::collections::VecDeque;
use std::io::{self, IoSlice, Write};
use std::os::unix::net::UnixStream;

/// The limit for a run and for a read.
pub const RECORD_BYTES_MAX: usize = 1 << 29;
/// The limit for the bytes of a message, which a faulty process cannot exceed.
const BYTES_MAX: usize = 2 * RECORD_BYTES_MAX;
const HEAD_BYTES: usize = 12 * 8;
/// The slices that one system call writes.
const SLICES_MAX: usize = 192;
/// One read takes about all that a socket holds.
const BUFFER_BYTES: usize = 256 << 10;
/// Fewer bytes are copied, so that they do not keep a whole buffer allocated.
const SHARED_BYTES_MIN: usize = 4 << 10;

/// Declares an enum whose variants pass as numbers.
macro_rules! numbered {
    ($name:ident { $($(#[$doc:meta])* $variant:ident,)* }) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum $name {
            $($(#[$doc])* $variant,)*
        }

        impl $name {
            fn of(number: i64) -> Option<Self> {
                [$(Self::$variant),*].get(usize::try_from(number).ok()?).copied()
            }
        }
    };
}
pub(crate) use numbered;

numbered! {
    Kind {
        /// The first request, with a [`crate::Setup`] in JSON.
        Start,
        /// Instead of `Start`: loads and checks the plug-in, without starting its engine.
        Inspect,
        CloseEngine,
        List,
        Open,
        Delete,
        SetAside,
        Append,
        Sync,
        Read,
        TruncateSuffix,
        TruncatePrefix,
        Reset,
        FindTime,
        PutValues,
        GetValue,
        Roll,
        SetSegmentBytes,
        Close,
        BeginReplacement,
        AppendToReplacement,
        CommitReplacement,
        DropReplacement,
        /// The answer to a request that has succeeded.
        Done,
        Failure,
        /// A log's state after the request with this number. It precedes the answers that it reflects.
        State,
        /// Follows a `State`: the number of segments that are unchanged, and the others.
        Segments,
        /// Also the sign of life.
        Usage,
    }
}

pub(crate) struct Message {
    pub kind: Kind,
    /// The number of the request.
    pub number: u64,
    /// The number that the broker has given to the open log.
    pub log: u64,
    pub words: [i64; 8],
    pub bytes: Payload,
}

fn encode_words(words: impl IntoIterator<Item = i64>) -> Bytes {
    words.into_iter().flat_map(i64::to_ne_bytes).collect()
}

fn decode_words(bytes: &[u8]) -> impl Iterator<Item = i64> {
    bytes.as_chunks::<8>().0.iter().map(|word| i64::from_ne_bytes(*word))
}

pub(crate) fn id_words(id: LogId) -> [i64; 3] {
    let topic = u128::from_be_bytes(id.topic.0);
    [(topic >> 64) as i64, topic as i64, id.partition.into()]
}

pub(crate) fn id_of([high, low, partition]: [i64; 3]) -> LogId {
    let topic = u128::from(high as u64) << 64 | u128::from(low as u64);
    LogId { topic: TopicId(topic.to_be_bytes()), partition: partition as i32 }
}

impl Message {
    pub fn new(kind: Kind, given: &[i64]) -> Self {
        let mut words = [0; 8];
        words[..given.len()].copy_from_slice(given);
        Self { kind, number: 0, log: 0, words, bytes: Payload::new() }
    }

    pub fn done(words: &[i64]) -> Self {
        Self::new(Kind::Done, words)
    }

    pub fn with(self, bytes: impl Into<Payload>) -> Self {
        Self { bytes: bytes.into(), ..self }
    }

    pub fn text(&self) -> String {
        String::from_utf8_lossy(&self.bytes.to_bytes()).into_owned()
    }

    /// The bytes, as rows of numbers.
    fn rows<const N: usize>(&self) -> Vec<[i64; N]> {
        decode_words(&self.bytes.to_bytes()).collect::<Vec<_>>().as_chunks::<N>().0.to_vec()
    }

    pub fn of_run(kind: Kind, run: Run) -> Self {
        Self::new(kind, &[run.base.0, run.next_offset.0, run.epoch.0.into(), run.max_timestamp.0]).with(run.bytes)
    }

    pub fn into_run(self) -> Run {
        let [base, next_offset, epoch, time, ..] = self.words;
        let (epoch, max_timestamp) = (LeaderEpoch(epoch as i32), Timestamp(time));
        Run { base: Offset(base), next_offset: Offset(next_offset), epoch, max_timestamp, bytes: self.bytes }
    }

    pub fn of_state(state: LogState) -> Self {
        let LogState { start, end, written_end, durable_end, bytes, last_epoch, max_timestamp } = state;
        let words = [start.0, end.0, written_end.0, durable_end.0, bytes as i64, last_epoch.0.into(), max_timestamp.0];
        Self::new(Kind::State, &words)
    }

    pub fn state(&self) -> LogState {
        let [start, end, written_end, durable_end, bytes, epoch, time, _] = self.words;
        let [start, end, written_end, durable_end] = [start, end, written_end, durable_end].map(Offset);
        let (bytes, last_epoch, max_timestamp) = (bytes as u64, LeaderEpoch(epoch as i32), Timestamp(time));
        LogState { start, end, written_end, durable_end, bytes, last_epoch, max_timestamp }
    }

    pub fn of_segments(unchanged: usize, others: &[SegmentInfo]) -> Self {
        let row = |it: &SegmentInfo| [it.base.0, it.end.0, it.bytes as i64, it.max_timestamp.0, it.sealed.into()];
        Self::new(Kind::Segments, &[unchanged as i64]).with(encode_words(others.iter().flat_map(row)))
    }

    pub fn segments(&self) -> (usize, Vec<SegmentInfo>) {
        let segment = |[base, end, bytes, time, sealed]: [i64; 5]| SegmentInfo {
            base: Offset(base),
            end: Offset(end),
            bytes: bytes as u64,
            max_timestamp: Timestamp(time),
            sealed: sealed != 0,
        };
        (self.words[0] as usize, self.rows().into_iter().map(segment).collect())
    }

    pub fn of_usage(usage: Usage) -> Self {
        let device = usage.device_total_bytes.zip(usage.device_free_bytes);
        let (total, free) = device.unwrap_or_default();
        let words = [usage.logs, usage.bytes, usage.memory_bytes, device.is_some().into(), total, free];
        Self::new(Kind::Usage, &words.map(u64::cast_signed))
    }

    pub fn usage(&self) -> Usage {
        let [logs, bytes, memory_bytes, has_device, total, free, ..] = self.words.map(i64::cast_unsigned);
        let [device_total_bytes, device_free_bytes] = [total, free].map(|bytes| (has_device != 0).then_some(bytes));
        Usage { logs, bytes, memory_bytes, device_total_bytes, device_free_bytes }
    }

    pub fn of_logs(logs: Vec<LogId>) -> Self {
        Self::done(&[]).with(encode_words(logs.into_iter().flat_map(id_words)))
    }

    pub fn logs(&self) -> Vec<LogId> {
        self.rows().into_iter().map(id_of).collect()
    }

    /// Each entry is the length of its key, that of its value or -1, the key and the value.
    pub fn of_values(entries: Vec<(String, Option<Bytes>)>) -> Self {
        let parts = |(key, value): (String, Option<Bytes>)| {
            let lengths = [key.len() as i64, value.as_ref().map_or(-1, |value| value.len() as i64)];
            [encode_words(lengths), Bytes::from(key), value.unwrap_or_default()]
        };
        Self::new(Kind::PutValues, &[]).with(entries.into_iter().flat_map(parts).collect::<Payload>())
    }

    /// Only the broker sends these, so the lengths are right.
    pub fn values(&self) -> Vec<(String, Option<Bytes>)> {
        let (mut bytes, mut entries) = (self.bytes.to_bytes(), Vec::new());
        while !bytes.is_empty() {
            let (key_length, value_length) = (bytes.get_i64_ne(), bytes.get_i64_ne());
            let key = String::from_utf8_lossy(&bytes.split_to(key_length as usize)).into_owned();
            // A copy, since the engine may keep the value for long.
            let value =
                usize::try_from(value_length).ok().map(|length| Bytes::copy_from_slice(&bytes.split_to(length)));
            entries.push((key, value));
        }
        entries
    }
}

/// Messages that wait to be written.
#[derive(Default)]
pub(crate) struct Outgoing {
    messages: VecDeque<([u8; HEAD_BYTES], Payload)>,
    /// The bytes of the first message that are written.
    written: usize,
}

impl Outgoing {
    pub fn push(&mut self, Message { kind, number, log, words, bytes }: Message) {
        let mut head = [0; HEAD_BYTES];
        let all = [kind as i64, number as i64, log as i64, bytes.len() as i64].into_iter().chain(words);
        head.as_chunks_mut::<8>().0.iter_mut().zip(all).for_each(|(slot, word)| *slot = word.to_ne_bytes());
        self.messages.push_back((head, bytes));
    }

    pub fn is_empty(&self) -> bool {
        self.messages.is_empty()
    }

    /// Takes the messages of a queue that is never written itself.
    pub fn take_from(&mut self, other: &mut Self) {
        self.messages.append(&mut other.messages);
    }

    /// Writes all messages, many with each system call. After an error, the next call continues where this one has stopped.
    pub fn write(&mut self, mut to: &UnixStream) -> io::Result<()> {
        while !self.is_empty() {
            let (mut slices, mut count, mut skip) = ([IoSlice::new(&[]); SLICES_MAX], 0, self.written);
            for part in self.messages.iter().flat_map(|(head, bytes)| std::iter::once(&head[..]).chain(bytes.slices()))
            {
                if count == SLICES_MAX {
                    break;
                } else if skip < part.len() {
                    slices[count] = IoSlice::new(&part[skip..]);
                    count += 1;
                }
                skip = skip.saturating_sub(part.len());
            }
            match to.write_vectored(&slices[..count]) {
                Ok(written) => self.written += written,
                Err(why) if why.kind() == io::ErrorKind::Interrupted => {}
                Err(why) => return Err(why),
            }
            while let Some(length) = self.messages.front().map(|(_, bytes)| HEAD_BYTES + bytes.len())
                && length <= self.written
            {
                self.messages.pop_front();
                self.written -= length;
            }
        }
        Ok(())
    }
}

/// Reads messages, many with each system call.
pub(crate) struct Incoming {
    socket: UnixStream,
    buffer: BytesMut,
    /// The bytes that the first message in the buffer lacks.
    lacking: usize,
}

impl Incoming {
    pub fn new(socket: UnixStream) -> Self {
        Self { socket, buffer: BytesMut::new(), lacking: HEAD_BYTES }
    }

    /// Waits for more bytes. Call it when [`Self::take`] has returned `None`.
    pub fn fill(&mut self) -> io::Result<()> {
        if self.buffer.capacity() - self.buffer.len() < self.lacking {
            self.buffer.reserve(self.lacking.max(BUFFER_BYTES));
        }
        let count = match rustix::io::read(&self.socket, self.buffer.spare_capacity_mut()) {
            Ok(([], _)) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok((read, _)) => read.len(),
            Err(rustix::io::Errno::INTR) => 0,
            Err(why) => return Err(why.into()),
        };
        // SAFETY: the read has initialised this many bytes of the spare capacity.
        unsafe { self.buffer.set_len(self.buffer.len() + count) };
        Ok(())
    }

    /// The next message, if all of it has arrived.
    pub fn take(&mut self) -> io::Result<Option<Message>> {
        let Some(head) = self.buffer.first_chunk::<HEAD_BYTES>() else {
            self.lacking = SHARED_BYTES_MIN;
            return Ok(None);
        };
        let mut all = [0; HEAD_BYTES / 8];
        all.iter_mut().zip(decode_words(head)).for_each(|(slot, word)| *slot = word);
        let [kind, number, log, length, words @ ..] = all;
        let known = Kind::of(kind).zip(usize::try_from(length).ok().filter(|length| *length <= BYTES_MAX));
        let invalid = || io::Error::other(format!("a message of kind {kind} with {length} bytes"));
        let (kind, length) = known.ok_or_else(invalid)?;
        self.lacking = (HEAD_BYTES + length).saturating_sub(self.buffer.len());
        if self.lacking > 0 {
            return Ok(None);
        }
        self.buffer.advance(HEAD_BYTES);
        let bytes = if length < SHARED_BYTES_MIN {
            let bytes = Bytes::copy_from_slice(&self.buffer[..length]);
            self.buffer.advance(length);
            bytes
        } else {
            self.buffer.split_to(length).freeze()
        };
        Ok(Some(Message { kind, number: number as u64, log: log as u64, words, bytes: bytes.into() }))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_arrive_whole_through_a_socket_that_is_often_full() {
        let (to, from) = UnixStream::pair().expect("a pair");
        to.set_nonblocking(true).expect("a socket");
        let content = |length: usize| (0..length).map(|at| (at % 251) as u8).collect::<Vec<_>>();
        let lengths = [0, 1, SHARED_BYTES_MIN, 3 * BUFFER_BYTES + 5, 17, BUFFER_BYTES - HEAD_BYTES, 0];
        let (mut outgoing, mut incoming, mut received) = (Outgoing::default(), Incoming::new(from), Vec::new());
        for length in lengths {
            let parts: Payload = content(length).chunks(777).map(Bytes::copy_from_slice).collect();
            outgoing.push(Message::new(Kind::Append, &[length as i64]).with(parts));
        }
        while received.len() < lengths.len() {
            assert!(outgoing.write(&to).err().is_none_or(|why| why.kind() == io::ErrorKind::WouldBlock));
            incoming.fill().expect("bytes have arrived");
            while let Some(message) = incoming.take().expect("valid") {
                assert!(message.bytes.to_bytes() == content(message.words[0] as usize));
                received.push(message.bytes.len());
            }
        }
        assert_eq!(received, lengths);
        (&to).write_all(&[0xff; HEAD_BYTES]).expect("written");
        assert!(incoming.fill().is_ok() && incoming.take().is_err(), "an invalid head is refused");
    }
}
