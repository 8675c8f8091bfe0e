//! Prints and deletes the removed records that replicas have saved ([`chronik_core::partition::removed`]). Also deletes
//! quarantined logs.

use super::show::Show;
use super::{DumpArgs, cannot, kafka_id, parse_log};
use bytes::Bytes;
use chronik_admin::failure::Failure;
use chronik_commands::output;
use chronik_core::batch::Batch;
use chronik_core::partition::removed::{self, DIRECTORY, HEADER_BYTES, InvalidFile, RemovedRange};
use chronik_core::repair::in_words;
use chronik_core::wal::quarantine::{Name, Summary};
use chronik_node::assemble::LOGS_DIRECTORY;
use chronik_storage_segment::summarize_quarantined;
use clap::Args;
use serde_json::json;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

#[derive(Args, Debug)]
pub(in crate::cli) struct DiscardArgs {
    /// A quarantined log (*.damaged), the folder logs of a disk for all of them, the directory removed-records, or one of its files
    pub path: PathBuf,
    /// Only the records of this log, as TOPICID-PARTITION
    #[arg(long, value_name = "LOG")]
    pub log: Option<String>,
    /// List the files, and delete nothing
    #[arg(long)]
    pub dry_run: bool,
    /// Print JSON
    #[arg(long)]
    pub json: bool,
}

type Files = Vec<(RemovedRange, PathBuf)>;

/// The files at this path in order, of all logs or of one. `None` if the path is something else.
pub(super) fn files_at(path: &Path, log: Option<&str>) -> Result<Option<Files>, Failure> {
    let named = |path: PathBuf| Some((RemovedRange::of_file(path.file_name()?.to_str()?)?, path));
    let mut files = Vec::new();
    if path.is_file() {
        files.extend(named(path.to_owned()));
    } else {
        for entry in fs::read_dir(path).map_err(cannot("read", path))? {
            files.extend(named(entry.map_err(cannot("read", path))?.path()));
        }
    }
    if files.is_empty() && !path.ends_with(DIRECTORY) {
        return Ok(None);
    }
    if let Some(log) = log.map(parse_log).transpose()? {
        files.retain(|(range, _)| range.log == log);
    }
    if files.is_empty() {
        writeln!(io::stderr(), "{} has no such records.", path.display())?;
    }
    files.sort();
    Ok(Some(files))
}

pub(super) fn dump(args: &DumpArgs, files: &Files, out: impl Write) -> Result<(), Failure> {
    let mut show = Show { out, records: args.records, json: args.json };
    let mut left = args.max_batches.unwrap_or(u64::MAX);
    let mut invalid = Vec::new();
    for (range, path) in files.iter().filter(|(range, _)| range.upto.0 > args.from) {
        if left == 0 {
            break;
        }
        heading(&mut show, range, path)?;
        if !range.is_kept {
            continue;
        }
        let content = Bytes::from(fs::read(path).map_err(cannot("read", path))?);
        if let Err(why) = removed::check(&content) {
            invalid.push(format!("{}: {why}", path.display()));
            // A damaged file is still printed, since each batch has its own checksum.
            if why != InvalidFile::Damaged {
                continue;
            }
        }
        let mut rest = content.slice(HEADER_BYTES.min(content.len())..);
        while left > 0 {
            let position = (content.len() - rest.len()) as u64;
            let Ok(batch) = Batch::split_from(&mut rest) else { break };
            if batch.header.next_offset().0 > args.from {
                show.batch(position, batch.header.leader_epoch, &batch)?;
                left -= 1;
            }
        }
    }
    show.out.flush()?;
    if invalid.is_empty() {
        return Ok(());
    }
    Err(Failure::failed(format!("some files cannot be read completely:\n  {}", invalid.join("\n  "))))
}

fn heading(show: &mut Show<impl Write>, range: &RemovedRange, path: &Path) -> io::Result<()> {
    let topic = kafka_id(range.log.topic);
    let partition = range.log.partition;
    if show.json {
        let shown = json!({
            "file": path.to_string_lossy(),
            "topic_id": topic.to_string(),
            "partition": partition,
            "first_removed": range.from.0,
            "last_removed": range.upto.0 - 1,
            "kept": range.is_kept,
        });
        return writeln!(show.out, "{shown}");
    }
    let offsets = in_words(&[range.offsets()]);
    let remark = if range.is_kept { "" } else { ", NOT KEPT" };
    writeln!(show.out, "{}: topic id {topic}, partition {partition}, removed {offsets}{remark}", path.display())
}

/// A link is none, also with a slash at its end: it may lead to a log that serves.
fn is_folder(path: &Path) -> bool {
    fs::symlink_metadata(path.components().as_path()).is_ok_and(|found| found.is_dir())
}

/// The folders of quarantined logs at this path in order, of all logs or of one. `None` if the path is something else.
fn quarantined_at(path: &Path, log: Option<&str>) -> Result<Option<Vec<PathBuf>>, Failure> {
    let named = |path: PathBuf| Some((Name::parse(path.file_name()?.to_str()?)?, path)).filter(|(_, it)| is_folder(it));
    let mut folders = Vec::from_iter(named(path.to_owned()));
    if path.ends_with(LOGS_DIRECTORY) {
        for entry in fs::read_dir(path).map_err(cannot("read", path))? {
            folders.extend(named(entry.map_err(cannot("read", path))?.path()));
        }
    } else if folders.is_empty() {
        return Ok(None);
    }
    if let Some(log) = log.map(parse_log).transpose()? {
        folders.retain(|(name, _)| name.log == log);
    }
    if folders.is_empty() {
        writeln!(io::stderr(), "{} has no such quarantined log.", path.display())?;
    }
    folders.sort();
    for (name, folder) in &folders {
        let offsets = match summarize_quarantined(folder.parent().unwrap_or(path), *name) {
            Ok(Summary { last_epoch: None, has_unknown_end: false, .. }) => "no records".to_owned(),
            Ok(Summary { last_epoch: None, .. }) | Err(_) => "unknown offsets".to_owned(),
            Ok(Summary { offsets, has_unknown_end: true, .. }) => in_words(&[offsets]) + ", and an unknown end",
            Ok(Summary { offsets, .. }) => in_words(&[offsets]),
        };
        writeln!(io::stderr(), "{name} has {offsets}.")?;
    }
    Ok(Some(folders.into_iter().map(|(_, folder)| folder).collect()))
}

/// It needs no free space, and the node may run.
pub(super) fn discard(args: &DiscardArgs) -> Result<(), Failure> {
    let paths = match quarantined_at(&args.path, args.log.as_deref())? {
        Some(folders) => Some(folders),
        None => files_at(&args.path, args.log.as_deref())?.map(|files| files.into_iter().map(|(_, it)| it).collect()),
    };
    let Some(paths) = paths else {
        return Err(Failure::usage(format!(
            "{} has no removed records and no quarantined logs: name a folder {DIRECTORY}, or a folder *.damaged. A stale copy \
             becomes such a folder when its disk is needed",
            args.path.display()
        )));
    };
    let action = if args.dry_run { "Would delete" } else { "Deleted" };
    for path in &paths {
        if !args.dry_run {
            let removed = if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
            removed.map_err(cannot("delete", path))?;
        }
        if !args.json {
            writeln!(io::stdout(), "{action} {}", path.display())?;
        }
    }
    if args.json {
        let paths = Vec::from_iter(paths.iter().map(|path| path.to_string_lossy()));
        output::json(json!({ "deleted": paths, "dry_run": args.dry_run }))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_link_with_the_name_of_a_quarantined_log_is_not_followed() {
        let directory = tempfile::tempdir().expect("a directory");
        let segment = directory.path().join("serving/0.log");
        fs::create_dir(directory.path().join("serving")).expect("created");
        fs::write(&segment, "records").expect("written");
        let link = directory.path().join(format!("{}-0.damaged", "ab".repeat(16)));
        std::os::unix::fs::symlink("serving", &link).expect("linked");
        let path = PathBuf::from(format!("{}/", link.display()));
        assert!(discard(&DiscardArgs { path, log: None, dry_run: false, json: true }).is_err());
        assert!(segment.exists());
    }
}
