//! `chronik group export-offsets`: saves the offsets of a group, as the CSV that Kafka's tools read.

use crate::{ClientArgs, acl};
use chronik_admin::failure::{self, Failure};
use chronik_admin::files;
use chronik_admin::text::counted;
use chronik_client::offsets::Offsets;
use chronik_client::{Client, groups};
use clap::Args;
use serde_json::json;
use std::fs;
use std::io::{self, Write};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

#[derive(Args, Debug)]
pub struct ExportArgs {
    /// The group. Its consumers may run
    name: String,
    /// Only this topic; repeatable
    #[arg(long, short, value_name = "TOPIC")]
    topic: Vec<String>,
    /// Write to this file instead of standard output. An existing file is replaced
    #[arg(long, short, value_name = "FILE")]
    file: Option<PathBuf>,
    #[command(flatten)]
    client: ClientArgs,
}

pub(super) fn run(args: &ExportArgs) -> Result<(), Failure> {
    args.client.read(|client| export(client, args))
}

fn export(mut client: Client, args: &ExportArgs) -> Result<(), Failure> {
    let group = &args.name;
    let offsets = Offsets::of(groups::find(&mut client, group)?.kind);
    let mut all = offsets.read(&mut client, group)?;
    let shows = format!("`chronik group describe {group}` shows its topics");
    if let Some(missing) = args.topic.iter().find(|name| !all.keys().any(|(topic, _)| topic == *name)) {
        return Err(Failure::failed(format!("group {group} has no offsets of topic {missing}. {shows}")));
    }
    if args.topic.is_empty() {
        acl::warn_of_hidden_topics(&mut client);
    } else {
        all.retain(|(topic, _), _| args.topic.contains(topic));
    }
    if all.is_empty() {
        return Err(Failure::failed(format!("group {group} has no {} offsets. {shows}", offsets.name())));
    }
    let entries = all.iter().map(|((topic, partition), progress)| (topic, partition, progress.offset));
    let text: String = if args.client.json {
        let rows = entries.map(
            |(topic, partition, offset)| json!({ "topic": topic, "partition": partition, offsets.name(): offset }),
        );
        format!("{:#}\n", json!({ "group": group, "partitions": Vec::from_iter(rows) }))
    } else {
        entries
            .map(|(topic, partition, offset)| format!("{},{partition},{offset}\n", chronik_wire::printable(topic)))
            .collect()
    };
    let Some(path) = args.file.as_deref().filter(|path| !is_standard_output(path)) else {
        return Ok(io::stdout().write_all(text.as_bytes())?);
    };
    replace(path, &text).map_err(|why| Failure::failed(format!("cannot write {}: {why}", path.display())))?;
    failure::note(&format!(
        "Saved the offsets of group {group} in {} to {}.",
        counted(all.len(), "partition"),
        path.display()
    ));
    Ok(())
}

/// Standard output may be redirected to a file, which must not be replaced.
fn is_standard_output(path: &Path) -> bool {
    let identity = |path: &Path| fs::metadata(path).ok().map(|file| (file.dev(), file.ino()));
    path == Path::new("-") || identity(path).is_some_and(|file| Some(file) == identity(Path::new("/dev/stdout")))
}

/// Keeps the earlier file until the new one is complete. A line that is cut off would be read as a lower offset.
fn replace(path: &Path, text: &str) -> io::Result<()> {
    let is_pipe_or_device = fs::metadata(path).is_ok_and(|it| !it.is_file());
    let extension = format!("{}.new", std::process::id());
    if is_pipe_or_device { fs::write(path, text) } else { files::replace(path, &extension, text.as_bytes(), 0o666) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_earlier_file_is_replaced_and_never_written_to() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("offsets.csv");
        replace(&path, "a,0,1\n").expect("written");
        let earlier = fs::File::open(&path).expect("it exists");
        replace(&path, "a,0,2\n").expect("written");
        assert_eq!(io::read_to_string(earlier).expect("text"), "a,0,1\n");
        assert_eq!(fs::read_to_string(&path).expect("text"), "a,0,2\n");
        assert_eq!(fs::read_dir(directory.path()).expect("it exists").count(), 1);
    }
}
