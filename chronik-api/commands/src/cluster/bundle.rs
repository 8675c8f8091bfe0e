//! `chronik cluster bundle`: writes the parts of all nodes into one archive. The nodes leave out their secrets themselves.

use super::source::{LookArgs, Source};
use super::status::joined;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use chronik_admin::failure::{self, Failure};
use chronik_admin::text::{rfc3339, size};
use chronik_core::RELEASE;
use chronik_core::batch::Compression;
use chronik_wire::compression::{deflate, inflate};
use chronik_wire::operations::reports::NodeFiles;
use chronik_wire::operations::{DescribeNode, Operation};
use chronik_wire::printable;
use clap::Args;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

/// The directory in the archive.
const ROOT: &str = "chronik-bundle";
/// The limits for a file of a node.
const FILE_BYTES_MAX: usize = 32 << 20;
const NAME_BYTES_MAX: usize = 60;
/// The size of a header of tar, and the unit of its files.
const BLOCK: usize = 512;

#[derive(Args, Debug)]
pub struct BundleArgs {
    /// The archive to create [default: chronik-bundle-TIME.tar.gz]
    file: Option<PathBuf>,
    /// Also ask these admin ports, of nodes that have not joined the cluster or cannot reach the others
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',')]
    also: Vec<String>,
    #[command(flatten)]
    look: LookArgs,
}

/// What the nodes have answered.
#[derive(Default)]
struct Parts {
    /// The files of each node, by their names.
    nodes: BTreeMap<i32, Vec<(String, Vec<u8>)>>,
    known: BTreeSet<i32>,
    /// Why nodes and admin ports have given nothing.
    missing: Vec<String>,
}

impl Parts {
    fn add(&mut self, asked: &str, answer: Result<NodeFiles, Failure>) {
        let unpacked = answer.map_err(|why| why.text().to_owned()).and_then(|part| {
            part.missing.map_or(Ok(()), Err)?;
            self.known.extend(part.others);
            let files = part.files.into_iter().map(|(name, packed)| unpack(name, &packed));
            let files = files.collect::<Option<_>>().ok_or("its answer cannot be read")?;
            self.nodes.insert(part.node, files);
            Ok(())
        });
        self.missing.extend(unpacked.err().map(|why| format!("{asked}: {why}")));
    }
}

/// `None` also for a name that could leave the node's directory.
fn unpack(name: String, packed: &str) -> Option<(String, Vec<u8>)> {
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b".-_".contains(&byte));
    let content = inflate(Compression::Gzip, &BASE64_STANDARD.decode(packed).ok()?.into(), FILE_BYTES_MAX).ok()?;
    (is_plain && (1..=NAME_BYTES_MAX).contains(&name.len()) && !name.starts_with('.')).then(|| (name, content.into()))
}

fn ask(source: &mut Source<'_>, node: Option<i32>) -> Result<NodeFiles, Failure> {
    let path = node.map_or("/bundle".to_owned(), |node| format!("/bundle/{node}"));
    source.ask(&DescribeNode { node }, &path, "asking for a bundle")
}

pub(super) fn run(args: &BundleArgs) -> Result<(), Failure> {
    let now = chronik_wire::now();
    let digits: String = rfc3339(now).chars().take_while(|c| *c != '.').filter(char::is_ascii_alphanumeric).collect();
    let file = args.file.clone().unwrap_or_else(|| format!("{ROOT}-{digits}.tar.gz").into());
    if file.exists() {
        return Err(Failure::failed(format!("{} exists already: name another file", file.display())));
    }
    let (mut source, mut parts) = (args.look.open()?, Parts::default());
    for address in &args.also {
        parts.add(address, source.admin_at(address).get("/bundle", DescribeNode::TAKES));
    }
    match ask(&mut source, None) {
        Err(why) if parts.nodes.is_empty() => return Err(why),
        answer => parts.add("the first node", answer),
    }
    for node in parts.known.clone() {
        if !parts.nodes.contains_key(&node) {
            parts.add(&format!("node {node}"), ask(&mut source, Some(node)));
        }
    }
    if parts.nodes.is_empty() {
        return Err(Failure::failed(format!("no node has answered:\n  {}", parts.missing.join("\n  "))));
    }
    let nodes: Vec<i32> = parts.nodes.keys().copied().collect();
    let mut summary =
        json!({ "time": rfc3339(now), "command_release": RELEASE, "nodes": nodes, "missing": parts.missing });
    let (mut archive, seconds) = (Vec::new(), u64::try_from(now.0 / 1_000).unwrap_or(0));
    append(&mut archive, &format!("{ROOT}/summary.json"), format!("{summary:#}\n").as_bytes(), seconds);
    for (node, files) in &parts.nodes {
        for (name, content) in files {
            append(&mut archive, &format!("{ROOT}/node-{node}/{name}"), content, seconds);
        }
    }
    let bytes =
        write(&file, archive).map_err(|why| Failure::failed(format!("cannot write {}: {why}", file.display())))?;
    if !parts.missing.is_empty() {
        let causes: String = parts.missing.iter().map(|why| format!("\n  {}", printable(why))).collect();
        failure::note(&format!(
            "Warning: parts are missing. If such a node runs, name its admin port with --also HOST:PORT.{causes}"
        ));
    }
    summary["file"] = json!(file.to_string_lossy());
    let text = format!(
        "Wrote {} ({}) with the nodes {}. It has no records and no secrets, but names of hosts, topics, groups and users.",
        file.display(),
        size(bytes),
        joined(&nodes, ", ")
    );
    args.look.source.client.say(summary, &text)
}

/// Adds a file to an archive in the format ustar of POSIX.
fn append(archive: &mut Vec<u8>, path: &str, content: &[u8], seconds: u64) {
    fn put(header: &mut [u8; BLOCK], at: usize, text: &str) {
        header[at..at + text.len()].copy_from_slice(text.as_bytes());
    }
    let mut header = [0; BLOCK];
    put(&mut header, 0, path);
    // The mode, the owner, the group, the size, the time, blanks for the checksum, and the type.
    put(&mut header, 100, &format!("0000600\0{0:07o}\0{0:07o}\0{1:011o}\0{seconds:011o}\0        0", 0, content.len()));
    put(&mut header, 257, "ustar\x0000");
    let checksum: u32 = header.iter().copied().map(u32::from).sum();
    put(&mut header, 148, &format!("{checksum:06o}\0"));
    archive.extend(header);
    archive.extend(content);
    archive.resize(archive.len().next_multiple_of(BLOCK), 0);
}

/// Ends and compresses the archive. Returns the size of the file, which only its owner may read.
fn write(path: &Path, mut archive: Vec<u8>) -> io::Result<u64> {
    archive.extend([0; 2 * BLOCK]);
    let compressed = deflate(Compression::Gzip, &archive.into(), None)?;
    let mut file = std::fs::OpenOptions::new().write(true).create_new(true).mode(0o600).open(path)?;
    file.write_all(&compressed).inspect_err(|_| drop(std::fs::remove_file(path)))?;
    Ok(compressed.len() as u64)
}
