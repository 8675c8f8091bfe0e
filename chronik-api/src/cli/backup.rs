//! `chronik backup create|list|verify|restore|restore-topic`.

mod topic;

use super::{ConfigArgs, runtime};
use chronik_admin::failure::{Failure, note};
use chronik_admin::hints::explained;
use chronik_admin::text::{counted, date, size};
use chronik_admin::values;
use chronik_backup::create::{self, Created, Settings};
use chronik_backup::expiry::Expiry;
use chronik_backup::location::Location;
use chronik_backup::manifest::{LogCopy, Manifest};
use chronik_backup::reading::{Backup, RestoredBroker, States, Verified};
use chronik_backup::target::Target;
use chronik_backup::topic::selection;
use chronik_backup::{BackupError, Progress, some_of};
use chronik_commands::ClientArgs;
use chronik_commands::output::{Table, print_json};
use chronik_core::ids::NodeId;
use chronik_core::metadata::ConfigResource;
use chronik_core::text::scheme_of;
use chronik_node::assemble;
use clap::{Args, Subcommand, ValueHint};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::io::{self, Write};
use std::path::PathBuf;
use std::time::{Duration, Instant};

pub(super) const PRINT_EVERY: Duration = Duration::from_secs(2);
pub(super) const LEFT_OUT: &str = "Left out, because they are about other nodes or storage engines";
const REPAIR: &str = "While the cluster runs, move each such file away, and run `chronik backup create` again.";
const REPAIR_BUCKET: &str = "An object also has files of other topics and states, which are lost with it. So first restore what you \
                             need. Then, while the cluster runs, delete each such object and run `chronik backup create` again.";
const OTHER_TOPICS: &str = "`chronik backup restore-topic` can restore the topics whose files are intact.";
const REPAIR_STORE: &str = "All other records can be restored. Put the objects back and run `chronik backup create` again, or give \
                            these records up with `chronik topic delete-records`.";

#[derive(Debug, Subcommand)]
pub(super) enum BackupCommand {
    /// Copy topics, schemas, configurations, users, rights and the offsets of groups to a directory or a bucket, while the cluster runs
    ///
    /// A backup that is already there is brought up to date: only new records are copied, and deleted topics and
    /// records are removed from it. Its previous state is kept, and can be restored: see `chronik backup list`.
    ///
    /// The backup contains all records and the hashes of passwords. Only a super user may create it.
    Create {
        #[command(flatten)]
        backup: LocationArgs,
        /// Back up only this topic, and no users or rights. * stands for any characters, and ? for one; repeatable. The backup
        /// remembers its topics
        #[arg(long = "topic", value_name = "TOPIC", value_parser = chronik_commands::mirror::pattern)]
        topics: Vec<String>,
        /// How many earlier states are kept; 0 erases them. The backup remembers the number, which is 7 at first
        #[arg(long, value_name = "NUMBER")]
        keep: Option<usize>,
        /// How long a bucket keeps objects that are no longer needed, for restores that have begun. The backup remembers the time,
        /// which is 2d at first
        #[arg(long, value_name = "TIME", value_parser = values::span)]
        delete_after: Option<Duration>,
        #[command(flatten)]
        client: Box<ClientArgs>,
    },
    /// List the states of a backup: the latest one, and the earlier ones that it keeps
    List {
        #[command(flatten)]
        backup: LocationArgs,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Read a backup with its earlier states, and check every batch
    Verify {
        #[command(flatten)]
        backup: LocationArgs,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Write the data directory of a single broker from a backup
    ///
    /// Offsets stay as they were. Transactions that were open are aborted. The broker can then grow into a cluster.
    Restore {
        #[command(flatten)]
        backup: LocationArgs,
        /// The new or empty directory that becomes the broker's node.data_dir
        #[arg(long, value_name = "DIRECTORY")]
        data_dir: PathBuf,
        /// Restore this earlier state instead of the latest one; `chronik backup list` shows them
        #[arg(long, value_name = "NUMBER")]
        state: Option<u64>,
        /// The node.id of the broker
        #[arg(long, value_name = "ID", default_value_t = 1, value_parser = clap::value_parser!(i32).range(0..))]
        node: i32,
        #[command(flatten)]
        expiry: ExpiryArgs,
        /// Print JSON
        #[arg(long)]
        json: bool,
    },
    /// Restore one topic from a backup into a running cluster
    ///
    /// Offsets stay as they were. Transactions that were open are aborted. An existing topic is never overwritten, and clients cannot
    /// use the new one before it is complete. After a failure, the same command continues. Only a super user may run it.
    RestoreTopic(Box<topic::RestoreTopicArgs>),
}

/// The options that say what becomes of records that are older than their retention.
#[derive(Args, Debug)]
pub(super) struct ExpiryArgs {
    /// Keep old records: set retention.ms and retention.bytes of each restored topic to -1
    #[arg(long)]
    no_retention: bool,
    /// Restore although records are older than their retention, and are deleted at once
    #[arg(long, conflicts_with = "no_retention")]
    allow_expiry: bool,
}

impl ExpiryArgs {
    pub fn chosen(&self) -> Expiry {
        match (self.no_retention, self.allow_expiry) {
            (true, _) => Expiry::Disabled,
            (false, true) => Expiry::Allowed,
            (false, false) => Expiry::Refused,
        }
    }
}

/// Names the topics with records that expire at once, with --allow-expiry.
pub(super) fn report_expired(out: &mut impl Write, topics: &[String]) -> io::Result<()> {
    if topics.is_empty() {
        return Ok(());
    }
    writeln!(out, "Records that are older than their retention will be deleted, in: {}.", some_of(topics, ", "))
}

/// The options that say where a backup is.
#[derive(Args, Debug)]
pub(super) struct LocationArgs {
    /// The directory of the backup, or s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX. A bucket takes its
    /// credentials and the other keys of the section `remote` from the configuration
    #[arg(value_name = "DIRECTORY|URL", value_hint = ValueHint::AnyPath)]
    directory: OsString,
    #[command(flatten)]
    pub source: ConfigArgs,
}

impl LocationArgs {
    /// Sends no request.
    pub fn location(self) -> Result<Location, Failure> {
        let Self { directory, mut source } = self;
        let url = directory.to_string_lossy().into_owned();
        let path = match scheme_of(&url) {
            _ if url.is_empty() => return Err(Failure::usage("the name of the backup is empty")),
            None if ["s3:/", "gs:/", "az:/"].iter().any(|beginning| url.starts_with(beginning)) => {
                return Err(Failure::usage(format!(
                    "{url} is no URL: write :// for a bucket, or ./{url} for a directory"
                )));
            }
            None => PathBuf::from(directory),
            Some("file") if url.starts_with("file:///") => PathBuf::from(&url["file://".len()..]),
            Some(scheme) if !["s3", "gs", "az"].contains(&scheme) => {
                return Err(Failure::usage(format!(
                    "{scheme}://… is not the address of a bucket: write s3://, gs:// or az:// in lower case, or name a \
                     directory. A backup in a local folder `{scheme}:` opens as ./{scheme}:/…"
                )));
            }
            Some(scheme) => {
                let unusable = |why: String| {
                    Failure::usage(format!(
                        "the bucket cannot be used: {why}\n\n  It takes the keys of [remote] from --config, --set and variables \
                         like CHRONIK_REMOTE__REGION. A backup in a local folder `{scheme}:` opens as ./{scheme}:/…"
                    ))
                };
                source.set.push(format!("remote.url={url}"));
                let config = source.load().map_err(|why| unusable(why.text().into()))?.config;
                let bucket =
                    assemble::remote::for_backups(url.clone(), &config).map_err(|why| unusable(why.to_string()))?;
                return Ok(Location::Bucket { url: url.clone(), bucket });
            }
        };
        if !source.set.is_empty() {
            return Err(Failure::usage("--set has no effect for a backup in a directory: remove it, or name a bucket"));
        }
        Ok(Location::Directory(path))
    }
}

impl BackupCommand {
    /// The options that name the configuration.
    pub fn source(&mut self) -> &mut ConfigArgs {
        match self {
            Self::Create { backup, .. } | Self::List { backup, .. } => &mut backup.source,
            Self::Verify { backup, .. } | Self::Restore { backup, .. } => &mut backup.source,
            Self::RestoreTopic(args) => &mut args.location.source,
        }
    }
}

pub(super) fn run(command: BackupCommand) -> Result<(), Failure> {
    match command {
        BackupCommand::Create { backup, topics, keep, delete_after, client } => {
            create(&backup.location()?, Settings { keep, delete_after, topics }, &client)
        }
        BackupCommand::List { backup, json } => list(&backup.location()?, json),
        BackupCommand::Verify { backup, json } => verify(&backup.location()?, json),
        BackupCommand::Restore { backup, data_dir, state, node, expiry, json } => {
            let target = Target { data_directory: data_dir, node: NodeId(node), expiry: expiry.chosen() };
            restore(&backup.location()?, state, &target, json)
        }
        BackupCommand::RestoreTopic(args) => topic::restore(*args),
    }
}

/// Prints progress now and then. `total_bytes` is unknown while a backup is created.
pub(super) fn reporter(done: &'static str, total_bytes: Option<u64>) -> impl FnMut(Progress<'_>) {
    let mut printed_at = Instant::now();
    move |progress| {
        if printed_at.elapsed() < PRINT_EVERY {
            return;
        }
        printed_at = Instant::now();
        let line = match progress {
            Progress::Working { bytes, partitions_left } => {
                let total = total_bytes.map(|total| format!(" of {}", size(total))).unwrap_or_default();
                format!("{}{total} {done}, {} left", size(bytes), counted(partitions_left, "partition"))
            }
            Progress::Retrying(BackupError::Client(why)) => format!("Trying again: {}", explained(why)),
            Progress::Retrying(why) => format!("Trying again: {why}"),
        };
        // The work goes on without a reader.
        let _ = writeln!(io::stderr(), "{line}");
    }
}

/// What a backup contains, as a sentence and as JSON.
fn summary(manifest: &Manifest) -> (String, Value) {
    let logs = || manifest.logs.iter().filter(|log| !log.is_internal());
    let (topics, partitions) = (logs().map(|log| log.topic_id).collect::<BTreeSet<_>>().len(), logs().count());
    let (bytes, taken) = (size(manifest.bytes()), date(manifest.taken_ms));
    let text = format!("{}, {}, {bytes}, as of {taken}", counted(topics, "topic"), counted(partitions, "partition"));
    let json = json!({
        "cluster_id": manifest.cluster_id,
        "taken_ms": manifest.taken_ms,
        "topics": topics,
        "partitions": partitions,
        "bytes": manifest.bytes(),
        "state": manifest.state,
        "missing": manifest.missing(),
        "selection": manifest.selection,
    });
    (text, json)
}

/// What to do about damaged files.
fn repair(location: &Location) -> &'static str {
    if location.is_bucket() { REPAIR_BUCKET } else { REPAIR }
}

/// What the backup lacks because the object store has lost it, if anything.
fn missing(manifest: &Manifest) -> Option<String> {
    let missing = Some(manifest.missing()).filter(|missing| !missing.is_empty())?;
    Some(format!("the backup lacks records that the object store has lost:\n  {}", some_of(&missing, "\n  ")))
}

pub(super) fn left_out(configs: &[(ConfigResource, String)]) -> Vec<String> {
    let named = configs.iter().map(|(resource, name)| match resource {
        ConfigResource::Topic(topic) => format!("{name} of topic {topic}"),
        ConfigResource::Group(group) => format!("{name} of group {group}"),
        ConfigResource::Broker(node) => format!("{name} of broker {node}"),
        ConfigResource::AllBrokers => format!("{name} of all brokers"),
    });
    named.collect()
}

/// What a restore or a recovery says about the ids of schemas.
pub(super) fn skipped_schema_ids(count: i32) -> String {
    format!("The schema registry skips {count} ids in every context, so that no new schema gets the id of a lost one.")
}

fn create(location: &Location, settings: Settings, args: &ClientArgs) -> Result<(), Failure> {
    if settings.delete_after.is_some() && !location.is_bucket() {
        return Err(Failure::usage(
            "--delete-after is for buckets. A directory has a lock, and needs no delay: remove it",
        ));
    }
    let mut client = args.connect()?;
    let created = create::create(&mut client, location, settings, &mut reporter("copied", None));
    let Created { manifest, written_bytes, kept, being_restored, damage } = created.map_err(|why| {
        let hint = match &why {
            BackupError::Client(why) if why.is_transient() => "Run the command again, or with a longer --timeout. `chronik cluster status` names offline partitions and damaged records.",
            BackupError::Io { .. } => "Run the command again when the directory can be written.",
            BackupError::Damaged { path, .. } if path.extension().is_some() => {
                return Failure::failed(format!("{why}\n  {}", repair(location)));
            }
            _ => return why.into(),
        };
        Failure::failed(format!(
            "{}\n  If {location} had a backup, that is still complete. {hint}",
            Failure::from(why).text()
        ))
    })?;
    let damage: Vec<String> = damage.iter().map(ToString::to_string).collect();
    if damage.is_empty()
        && manifest.missing().is_empty()
        && manifest.selection.is_empty()
        && let Err(why) = create::record(&mut client, &manifest)
    {
        let why = explained(&why);
        note(&format!("Warning: the backup is complete, but chronik_backup_age_seconds does not show it: {why}"));
    }
    if matches!(location, Location::Bucket { bucket, .. } if bucket.keeps_versions()) {
        note(
            "Warning: the bucket keeps versions, so erased states and deleted records stay there. Add a lifecycle rule that \
             deletes noncurrent versions.",
        );
    }
    if !being_restored.is_empty() {
        note(&format!("Warning: left out, because their restore is not complete: {}.", some_of(&being_restored, ", ")));
    }
    if !manifest.selection.is_empty() && manifest.logs.iter().all(LogCopy::is_internal) {
        let topics = some_of(&manifest.selection, ", ");
        note(&format!(
            "Warning: the selection of this backup ({topics}) matches no topic, so its latest state has none."
        ));
    }
    let (text, mut json) = summary(&manifest);
    let printed = (|| {
        if args.json {
            (json["copied_bytes"], json["kept_state"]) = (written_bytes.into(), kept.map(|it| it.state).into());
            return print_json(&mut io::stdout(), &json);
        }
        writeln!(io::stdout(), "{location} has {text}. {} were copied.", size(written_bytes))?;
        if let Some(kept) = kept.filter(|kept| !kept.dropped.is_empty()) {
            let topics = some_of(&Vec::from_iter(kept.dropped), ", ");
            writeln!(io::stdout(), "State {} is kept, with what was removed or replaced in: {topics}.", kept.state)?;
        }
        if !manifest.selection.is_empty() {
            let topics = selection::described(&manifest.selection);
            return writeln!(
                io::stderr(),
                "It contains {topics}, unencrypted. It does not count as a backup of the cluster."
            );
        }
        writeln!(io::stderr(), "It contains all records and the hashes of passwords, unencrypted. Keep it private.")
    })();
    let mut problems = Vec::new();
    if !damage.is_empty() {
        let files = some_of(&damage, "\n  ");
        problems.push(format!(
            "the new records are copied, but the backup has files that cannot be read:\n  {files}\n  {}",
            repair(location)
        ));
    }
    problems.extend(missing(&manifest).map(|missing| format!("{missing}\n  {REPAIR_STORE}")));
    if problems.is_empty() { Ok(printed?) } else { Err(Failure::failed(problems.join("\n"))) }
}

fn list(location: &Location, as_json: bool) -> Result<(), Failure> {
    let States { latest, earlier } = States::read(location)?;
    let (mut table, mut states) = (Table::new(&["#STATE", "CONTENT", "NOTE"]), Vec::new());
    let earlier = earlier.iter().map(|(it, manifest)| (it.state, manifest.as_ref(), Some(it)));
    for (state, manifest, earlier) in earlier.chain([(latest.state, Ok(&latest), None)]) {
        let (text, mut json) = manifest.map_or_else(|why| (why.to_string(), json!({ "state": state })), summary);
        let dropped: Vec<String> = earlier.iter().flat_map(|it| it.dropped.iter().cloned()).collect();
        let has_files = manifest.is_ok() && !earlier.is_some_and(|it| it.lacks_files);
        let notes = [
            earlier.is_none().then(|| "latest".to_owned()),
            (!latest.selection.is_empty()).then(|| selection::described(&latest.selection)),
            (!has_files).then(|| {
                "cannot be restored as a whole: files are missing or damaged; restore-topic may work".to_owned()
            }),
            manifest.ok().and_then(missing).map(|_| "lacks records that the object store has lost".to_owned()),
            (!dropped.is_empty()).then(|| format!("later removed or replaced in: {}", some_of(&dropped, ", "))),
        ];
        table.row([&state, &text, &notes.into_iter().flatten().collect::<Vec<_>>().join("; ")]);
        (json["has_files"], json["dropped_topics"]) = (has_files.into(), dropped.into());
        states.push(json);
    }
    Ok(if as_json { print_json(&mut io::stdout(), &states.into()) } else { table.print(&mut io::stdout()) }?)
}

fn verify(location: &Location, as_json: bool) -> Result<(), Failure> {
    let backup = Backup::open(location, None)?;
    let manifest = &backup.manifest;
    let total_bytes = manifest.earlier.is_empty().then(|| manifest.bytes());
    let Verified { batches, damage, damaged_topics, earlier_damage } =
        backup.verify(&mut reporter("checked", total_bytes))?;
    let damage: Vec<String> = damage.iter().map(ToString::to_string).collect();
    let earlier_damage: Vec<_> = earlier_damage.iter().map(|(state, why)| format!("state {state}: {why}")).collect();
    let (incomplete, complete): (Vec<_>, Vec<_>) = manifest.earlier.iter().partition(|it| it.lacks_files);
    let mut problems = Vec::new();
    for (what, damage) in [("this backup", &damage), ("an earlier state", &earlier_damage)] {
        let problem =
            || format!("{what} cannot be restored as a whole:\n  {}\n  {}", some_of(damage, "\n  "), repair(location));
        problems.extend((!damage.is_empty()).then(problem));
    }
    let damaged_topics = Vec::from_iter(damaged_topics);
    if !damaged_topics.is_empty() {
        problems.push(format!("  Damaged topics in the latest state: {}.", some_of(&damaged_topics, ", ")));
    }
    if !problems.is_empty() {
        problems.push(format!("  {OTHER_TOPICS}"));
    }
    problems.extend(missing(manifest).map(|missing| format!("{missing}\n  {REPAIR_STORE}")));
    let (text, mut json) = summary(manifest);
    let printed = if as_json {
        (json["batches"], json["damage"]) = (batches.into(), damage.into());
        (json["earlier_states"], json["earlier_damage"]) = (complete.len().into(), earlier_damage.into());
        json["incomplete_states"] = incomplete.iter().map(|it| it.state).collect();
        print_json(&mut io::stdout(), &json)
    } else if problems.is_empty() {
        let mut more = format!(" Earlier states checked: {}.", complete.len());
        more.extend(
            incomplete.iter().map(|it| format!(" State {} lacks files, and cannot be restored as a whole.", it.state)),
        );
        more.extend((!incomplete.is_empty()).then(|| format!(" {OTHER_TOPICS}")));
        writeln!(io::stdout(), "{location} is intact: {text}. Batches checked: {batches}.{more}")
    } else {
        Ok(())
    };
    if problems.is_empty() { Ok(printed?) } else { Err(Failure::failed(problems.join("\n"))) }
}

fn restore(location: &Location, state: Option<u64>, target: &Target, as_json: bool) -> Result<(), Failure> {
    let backup = Backup::open(location, state)?;
    if !backup.manifest.selection.is_empty() {
        let topics = selection::described(&backup.manifest.selection);
        note(&format!(
            "Warning: {location} has {topics}. The broker gets no other topics, and no users, ACLs or quotas."
        ));
    }
    let restored =
        runtime()?.block_on(backup.restore(target, &mut reporter("restored", Some(backup.manifest.bytes()))));
    let data = target.data_directory.display();
    let restored = restored.map_err(|why| match &why {
        BackupError::Damaged { path, .. } | BackupError::Io { path, .. } if path.starts_with(location.root()) => {
            Failure::failed(format!(
                "{why}\n  No broker starts from {data} until a restore to it has finished. Restore another copy of the backup. \
                 `chronik backup verify` lists all damaged files."
            ))
        }
        _ => why.into(),
    })?;
    let RestoredBroker { cluster_id, abort_markers, configs_left_out, expired, schema_ids_skipped } = restored;
    let left_out = left_out(&configs_left_out);
    let (text, mut json) = summary(&backup.manifest);
    let mut out = io::stdout();
    if as_json {
        (json["new_cluster_id"], json["abort_markers"]) = (cluster_id.into(), abort_markers.into());
        (json["configs_left_out"], json["topics_with_expired_records"]) = (left_out.into(), expired.into());
        json["schema_ids_skipped"] = schema_ids_skipped.into();
        return Ok(print_json(&mut out, &json)?);
    }
    writeln!(out, "Restored {text}.")?;
    if let Some(missing) = missing(&backup.manifest) {
        writeln!(out, "Warning: {missing}")?;
    }
    if abort_markers > 0 {
        writeln!(out, "Transactions that were open are aborted, with {}.", counted(abort_markers, "marker"))?;
    }
    writeln!(out, "{}", skipped_schema_ids(schema_ids_skipped))?;
    if !left_out.is_empty() {
        writeln!(out, "{LEFT_OUT}: {}.", some_of(&left_out, ", "))?;
    }
    report_expired(&mut out, &expired)?;
    Ok(writeln!(
        out,
        "Start the broker with node.id = {} and node.data_dir = \"{data}\". Listeners, TLS, logins and [authorization] come from \
         its configuration file, not from the backup.",
        target.node
    )?)
}
