//! `chronik log dump`: prints the frames of a data directory, a log or a segment file.
//!
//! It only reads, without locks and repairs, so it can be used while a broker runs. A write in progress is shown as an
//! unfinished end, which is normal and distinguished from damage.
//!
//! [`removed`] prints the removed records that replicas have saved, and has `chronik log discard`.

mod removed;
mod segment;
mod show;

use super::cannot;
use chronik_admin::failure::Failure;
use chronik_commands::output::{self, Table};
use chronik_core::ids::{LogId, Offset, TopicId};
use chronik_proto_kafka::Uuid;
use chronik_wire::printable;
use clap::{Args, Subcommand};
use segment::{End, Segment};
use serde_json::json;
use show::Show;
use std::fs::DirEntry;
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

#[derive(Debug, Subcommand)]
pub(super) enum LogCommand {
    /// Print the batches of a log directory or a segment file, or the list of logs in a data directory
    Dump(DumpArgs),
    /// Delete removed records or quarantined logs, which ends the problems records_removed and remains_kept
    Discard(removed::DiscardArgs),
}

#[derive(Args, Debug)]
pub(super) struct DumpArgs {
    /// A data directory, a log's directory, a .log file, or the directory removed-records or one of its files
    path: PathBuf,
    /// Print the records too
    #[arg(long, short)]
    records: bool,
    /// Begin with the batch that holds this offset
    #[arg(long, value_name = "OFFSET", default_value_t = 0, hide_default_value = true)]
    from: i64,
    /// Stop after so many batches
    #[arg(long, short = 'n')]
    max_batches: Option<u64>,
    /// The log that the files belong to, as TOPICID-PARTITION, if the directory has another name or several logs
    #[arg(long, value_name = "LOG")]
    log: Option<String>,
    /// Print JSON, an object for each batch
    #[arg(long)]
    json: bool,
}

pub(super) fn run(command: LogCommand) -> Result<(), Failure> {
    let args = match command {
        LogCommand::Dump(args) => args,
        LogCommand::Discard(args) => return removed::discard(&args),
    };
    let unreadable = cannot("read", &args.path);
    let path = std::fs::canonicalize(&args.path).map_err(unreadable)?;
    if let Some(files) = removed::files_at(&path, args.log.as_deref())? {
        return removed::dump(&args, &files, BufWriter::new(io::stdout().lock()));
    }
    if path.is_file() {
        let segment = Segment::at(&path).ok_or_else(|| {
            Failure::usage(format!("{} is no segment: its name is not an offset and .log", path.display()))
        })?;
        let log = log_of(&args, path.parent())?;
        return dump(&args, log, vec![segment]);
    }
    let segments = Segment::of_log(&path).map_err(unreadable)?;
    let is_log = path.file_name().is_some_and(|name| log_named(&name.to_string_lossy()).is_some());
    if is_log || !segments.is_empty() {
        let log = log_of(&args, Some(&path))?;
        return dump(&args, log, segments);
    }
    let logs = logs_in(&path).map_err(unreadable)?;
    if logs.is_empty() {
        let what = "holds neither segments nor logs; the data directory is what node.data_dir says";
        return Err(Failure::failed(format!("{} {what}", path.display())));
    }
    list(&args, &logs)
}

/// The id of the log, which is needed to verify the checksums.
fn log_of(args: &DumpArgs, dir: Option<&Path>) -> Result<LogId, Failure> {
    let name = match &args.log {
        Some(name) => name.clone(),
        None => dir.and_then(Path::file_name).map(|name| name.to_string_lossy().into_owned()).unwrap_or_default(),
    };
    chronik_core::wal::quarantine::Name::parse(&name).map_or_else(|| parse_log(&name), |quarantine| Ok(quarantine.log))
}

fn parse_log(name: &str) -> Result<LogId, Failure> {
    log_named(name).ok_or_else(|| {
        let name = printable(name);
        Failure::usage(format!("{name:?} is no log (32 hexadecimal digits, -, partition). Say which with --log."))
    })
}

fn log_named(name: &str) -> Option<LogId> {
    let (topic, partition) = name.rsplit_once('-')?;
    Some(LogId { topic: topic.parse().ok()?, partition: partition.parse().ok()? })
}

/// All logs in a data directory, or in its subdirectory that contains them.
fn logs_in(dir: &Path) -> io::Result<Vec<(LogId, PathBuf)>> {
    let entries = |dir: &Path| std::fs::read_dir(dir)?.collect::<io::Result<Vec<_>>>();
    let log = |entry: &DirEntry| Some((log_named(&entry.file_name().to_string_lossy())?, entry.path()));
    let top = entries(dir)?;
    let mut logs: Vec<_> = top.iter().filter_map(log).collect();
    if logs.is_empty() {
        for entry in top {
            if entry.file_type()?.is_dir() {
                logs.extend(entries(&entry.path())?.iter().filter_map(log));
            }
        }
    }
    logs.sort();
    Ok(logs)
}

/// The topic id in the format of Kafka's tools, which differs from the names of the directories.
fn kafka_id(topic: TopicId) -> Uuid {
    Uuid(topic.0)
}

fn list(args: &DumpArgs, logs: &[(LogId, PathBuf)]) -> Result<(), Failure> {
    let mut shown = Vec::new();
    for (log, dir) in logs {
        let segments = Segment::of_log(dir).map_err(cannot("read", dir))?;
        shown.push(json!({
            "topic_id": kafka_id(log.topic).to_string(),
            "partition": log.partition,
            "segments": segments.len(),
            "bytes": segments.iter().map(|segment| segment.bytes).sum::<u64>(),
            "first_segment": segments.first().map_or(Offset::ZERO, |segment| segment.base).0,
            "directory": dir.to_string_lossy(),
        }));
    }
    let columns = [
        ("TOPIC ID", "topic_id"),
        ("#PARTITION", "partition"),
        ("#SEGMENTS", "segments"),
        ("#BYTES", "bytes"),
        ("#FROM", "first_segment"),
        ("DIRECTORY", "directory"),
    ];
    if args.json { output::json(shown) } else { Table::of(&shown, &columns).show() }
}

fn dump(args: &DumpArgs, log: LogId, segments: Vec<Segment>) -> Result<(), Failure> {
    let out = BufWriter::new(io::stdout().lock());
    let mut show = Show { out, records: args.records, json: args.json };
    let mut left = args.max_batches.unwrap_or(u64::MAX);
    let mut damaged = Vec::new();
    let last = segments.len().saturating_sub(1);
    if segments.is_empty() {
        writeln!(io::stderr(), "The log is empty: it has no segments.")?;
    }
    for (index, segment) in segments.iter().enumerate() {
        let next_base = segments.get(index + 1).map(|next| next.base.0);
        if next_base.is_some_and(|base| base <= args.from) {
            continue;
        }
        show.segment(log, segment)?;
        let unreadable = cannot("read", &segment.path);
        let mut frames = segment.frames(log).map_err(unreadable)?;
        while left > 0 {
            let Some(frame) = frames.next().map_err(unreadable)? else { break };
            if frame.header.next_offset.0 > args.from {
                show.frame(&frame)?;
                left -= 1;
            }
            if !frame.intact {
                damaged.push(format!("{} byte {}", segment.path.display(), frame.position));
            }
        }
        if left == 0 {
            break;
        }
        let end = frames.end().map_err(unreadable)?;
        show.end(segment, &end)?;
        // Only the last segment is written to, so only it may have an unfinished end.
        if let (End::Unfinished { position, .. }, true) | (End::Damaged { position, .. }, _) = (&end, index < last) {
            damaged.push(format!("{} byte {position}", segment.path.display()));
        }
    }
    show.out.flush()?;
    if damaged.is_empty() {
        return Ok(());
    }
    Err(Failure::failed(format!("the log is damaged:\n  {}", damaged.join("\n  "))))
}

#[cfg(test)]
mod tests;
