//! Prints frames with their record batches and records: as text with one line each, or as one JSON object per batch.

use super::segment::{End, Frame, Segment};
use chronik_core::batch::{Batch, EndMarker, Header};
use chronik_core::ids::{LeaderEpoch, LogId};
use chronik_wire::compression::records::{StampedRecord, inflate_batch, stamped_records};
use chronik_wire::printable;
use serde_json::{Value, json};
use std::io::{self, Write};

/// The maximum decompressed size of a batch, much larger than usual batches.
const INFLATED_BYTES_MAX: usize = 256 << 20;

pub(super) struct Show<W> {
    pub out: W,
    pub records: bool,
    pub json: bool,
}

impl<W: Write> Show<W> {
    pub fn segment(&mut self, log: LogId, segment: &Segment) -> io::Result<()> {
        if self.json {
            return Ok(());
        }
        let (topic, partition) = (super::kafka_id(log.topic), log.partition);
        let (path, bytes) = (segment.path.display(), segment.bytes);
        writeln!(self.out, "{path}: topic id {topic}, partition {partition}, bytes {bytes}")
    }

    pub fn frame(&mut self, frame: &Frame) -> io::Result<()> {
        let header = &frame.header;
        if !frame.intact {
            if self.json {
                let shown = json!({ "position": frame.position, "base_offset": header.base.0, "damaged": true });
                return writeln!(self.out, "{shown}");
            }
            let (base, next) = (header.base, header.next_offset);
            return writeln!(self.out, "  DAMAGED at byte {}: offsets {base} up to {next}", frame.position);
        }
        let mut rest = frame.payload.clone();
        let mut batches = 0;
        while let Ok(batch) = Batch::split_from(&mut rest) {
            self.batch(frame.position, header.epoch, &batch)?;
            batches += 1;
        }
        if batches > 0 && rest.is_empty() {
            return Ok(());
        }
        // Some logs, such as the metadata log, contain other data.
        let (base, last, bytes) = (header.base.0, header.next_offset.0 - 1, rest.len());
        if self.json {
            let shown = json!({
                "position": frame.position,
                "base_offset": base,
                "last_offset": last,
                "epoch": header.epoch.0,
                "other_bytes": bytes,
            });
            return writeln!(self.out, "{shown}");
        }
        writeln!(self.out, "  {base}–{last}  epoch {}  {bytes} bytes that are no record batch", header.epoch)
    }

    pub fn batch(&mut self, position: u64, epoch: LeaderEpoch, batch: &Batch) -> io::Result<()> {
        let header = &batch.header;
        let codec = header.attributes.compression();
        let codec_name = codec.map_or("unknown codec", |codec| codec.name());
        let marker = EndMarker::of(batch).map(|marker| if marker.commits { "commit" } else { "abort" });
        if self.json {
            let mut shown = json!({
                "position": position,
                "base_offset": header.base_offset.0,
                "last_offset": header.last_offset().0,
                "records_count": header.records_count,
                "epoch": epoch.0,
                "compression": codec_name,
                "bytes": header.size_bytes(),
                "base_timestamp_ms": header.base_timestamp.0,
                "max_timestamp_ms": header.max_timestamp.0,
                "log_append_time": header.attributes.is_log_append_time(),
                "transactional": header.attributes.is_transactional(),
                "control": header.attributes.is_control(),
                "checksum_ok": batch.is_intact(),
            });
            if header.is_idempotent() {
                shown["producer"] = producer_json(header);
            }
            if let Some(marker) = marker {
                shown["marker"] = marker.into();
            }
            match self.records.then(|| records(batch, record_json)) {
                Some(Ok(records)) => shown["records"] = records.into(),
                Some(Err(why)) => shown["unreadable"] = why.into(),
                None => {}
            }
            return writeln!(self.out, "{shown}");
        }
        write!(
            self.out,
            "  {}–{}  records {}  epoch {}  {codec_name}  bytes {}  time {}",
            header.base_offset,
            header.last_offset(),
            header.records_count,
            epoch,
            header.size_bytes(),
            header.max_timestamp,
        )?;
        if header.is_idempotent() {
            let (id, epoch, sequence) = (header.producer_id, header.producer_epoch, header.base_sequence);
            write!(self.out, "  producer {id} epoch {epoch} sequence {sequence}")?;
        }
        let flags = [
            (header.attributes.is_log_append_time(), "log-append-time"),
            (header.attributes.is_transactional(), "transactional"),
            (header.attributes.is_control(), "control"),
            (!batch.is_intact(), "WRONG CHECKSUM"),
        ];
        for (_, flag) in flags.iter().filter(|(is_set, _)| *is_set) {
            write!(self.out, "  {flag}")?;
        }
        if let Some(marker) = marker {
            write!(self.out, "  {marker} marker")?;
        }
        writeln!(self.out)?;
        match self.records.then(|| records(batch, record_line)) {
            Some(Ok(lines)) => lines.iter().try_for_each(|line| writeln!(self.out, "{line}")),
            Some(Err(why)) => writeln!(self.out, "      cannot be read: {why}"),
            None => Ok(()),
        }
    }

    pub fn end(&mut self, segment: &Segment, end: &End) -> io::Result<()> {
        if self.json {
            let shown = match end {
                End::Clean => json!({ "segment": segment.base.0, "end": "clean" }),
                End::Reserved { bytes } => json!({ "segment": segment.base.0, "end": "reserved", "bytes": bytes }),
                End::Unfinished { position, bytes } => {
                    json!({ "segment": segment.base.0, "end": "unfinished", "position": position, "bytes": bytes })
                }
                End::Damaged { position, witness } => {
                    json!({ "segment": segment.base.0, "end": "damaged", "position": position, "witness": witness })
                }
            };
            return writeln!(self.out, "{shown}");
        }
        match end {
            End::Clean => Ok(()),
            End::Reserved { bytes } => writeln!(self.out, "  then {bytes} bytes of reserved space"),
            End::Unfinished { position, bytes } => writeln!(
                self.out,
                "  then {bytes} bytes from byte {position} on that are no whole frame: a write under way or cut off"
            ),
            End::Damaged { position, witness } => writeln!(
                self.out,
                "  DAMAGED at byte {position}: the frame at byte {witness} shows that more had been durable here"
            ),
        }
    }
}

fn producer_json(header: &Header) -> Value {
    json!({ "id": header.producer_id.0, "epoch": header.producer_epoch, "base_sequence": header.base_sequence })
}

/// Each record of a batch, as `show` converts it.
fn records<T>(batch: &Batch, show: fn(StampedRecord<'_>) -> T) -> Result<Vec<T>, String> {
    let body = inflate_batch(batch, INFLATED_BYTES_MAX)?;
    stamped_records(&batch.header, &body).map(|record| record.map(show)).collect()
}

/// Bytes as text, or else as hexadecimal digits.
fn decoded(bytes: &[u8]) -> Result<&str, String> {
    std::str::from_utf8(bytes).map_err(|_| chronik_core::text::hex(bytes))
}

fn record_json(StampedRecord { offset, timestamp_ms, record }: StampedRecord<'_>) -> Value {
    let value = |bytes: Option<&[u8]>| match bytes.map(decoded) {
        None => Value::Null,
        Some(Ok(text)) => text.into(),
        Some(Err(digits)) => json!({ "hex": digits }),
    };
    let mut shown = json!({
        "offset": offset,
        "timestamp_ms": timestamp_ms,
        "key": value(record.key),
        "value": value(record.value),
    });
    let headers =
        record.headers().map(|it| json!({ "key": String::from_utf8_lossy(it.key), "value": value(it.value) }));
    let headers: Vec<_> = headers.collect();
    if !headers.is_empty() {
        shown["headers"] = headers.into();
    }
    shown
}

fn record_line(StampedRecord { offset, timestamp_ms, record }: StampedRecord<'_>) -> String {
    let text = |bytes: Option<&[u8]>| match bytes.map(decoded) {
        None => "null".to_owned(),
        Some(Ok(text)) => format!("{text:?}"),
        Some(Err(digits)) => format!("0x{digits}"),
    };
    let mut line =
        format!("      {offset}  time {timestamp_ms}  key {}  value {}", text(record.key), text(record.value));
    for header in record.headers() {
        line += &format!("  {}={}", printable(&String::from_utf8_lossy(header.key)), text(header.value));
    }
    line
}
