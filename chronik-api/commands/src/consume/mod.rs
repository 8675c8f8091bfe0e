//! `chronik consume TOPIC`: prints records, as a single consumer or as a member of a consumer group.
//!
//! - [`format`](self::format): the output format.
//! - [`reader`]: fetches batches from the leaders. [`span`]: where it begins and ends. [`troubles`]: the partitions that
//!   cannot be read. [`aborted`]: the records of aborted transactions.
//! - [`member`]: joins a group and commits offsets.
//!
//! In a group, an offset is committed only after its record has been written to standard output. After a crash, records
//! may be printed twice, but none is skipped.

mod aborted;
mod format;
mod member;
mod reader;
mod span;
mod troubles;

use super::ClientArgs;
use super::offsets::Place;
use super::output::Failure;
use super::signals::Asked;
use chronik_client::{Client, Isolation, Topic};
use clap::Args;
use format::Format;
use member::Member;
use reader::Reader;
use std::io::{self, BufWriter, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Args, Debug)]
pub struct ConsumeArgs {
    topic: String,
    /// Begin with the oldest record
    #[arg(long, conflicts_with_all = ["offset", "timestamp"])]
    from_beginning: bool,
    /// Begin at this offset of each partition; a negative one counts from the end. Also: beginning, end
    #[arg(long, short, value_parser = Place::parse, allow_negative_numbers = true, conflicts_with = "timestamp")]
    offset: Option<Place>,
    /// Begin with the first record at or after this time: how long ago, like 10m, a date like 2026-05-01T08:00:00Z, or
    /// milliseconds since 1970
    #[arg(long, short, value_name = "TIME")]
    timestamp: Option<String>,
    /// Only this partition
    #[arg(long, short, conflicts_with = "group")]
    partition: Option<i32>,
    /// Read as a member of this group, which shares the partitions, and commit what was printed
    #[arg(long, short)]
    group: Option<String>,
    /// Stop after so many records
    #[arg(long, short = 'n')]
    max_messages: Option<u64>,
    /// Stop at the current end instead of waiting for new records
    #[arg(long, short)]
    exit_at_end: bool,
    /// Which records of transactions to print. As in Kafka's console consumer, the default is all
    #[arg(long, value_name = "LEVEL", value_enum, ignore_case = true, default_value_t = Level::ReadUncommitted)]
    isolation_level: Level,
    /// How to print a record: %t topic, %p partition, %o offset, %T timestamp, %k key, %v value, %h headers, \n, \t
    #[arg(long, short, default_value = "%v\\n", conflicts_with = "json")]
    format: String,
    /// What --format prints for a key, value or header that is null; nothing if not given. JSON has null
    #[arg(long, value_name = "TEXT", conflicts_with = "json")]
    null_marker: Option<String>,
    #[command(flatten)]
    client: ClientArgs,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Level {
    /// All, also of open and aborted transactions
    #[value(name = "read_uncommitted", alias = "read-uncommitted")]
    ReadUncommitted,
    /// Those of committed transactions, up to the first open transaction of each partition
    #[value(name = "read_committed", alias = "read-committed")]
    ReadCommitted,
}

impl ConsumeArgs {
    /// The start position in a partition without a committed offset.
    fn begin(&self, now_ms: i64) -> Result<Place, Failure> {
        if self.from_beginning {
            return Ok(Place::Earliest);
        }
        match (self.offset, &self.timestamp) {
            (Some(place), _) => Ok(place),
            (None, None) => Ok(Place::Latest),
            (None, Some(text)) => Place::at_time("--timestamp", text, now_ms),
        }
    }
}

pub fn run(args: ConsumeArgs) -> Result<(), Failure> {
    let null = args.null_marker.as_deref().unwrap_or_default();
    let format = if args.client.json { Format::Json } else { Format::template(&args.format, null)? };
    let begin = args.begin(chronik_client::now().0)?;
    let stop = stop_when_asked()?;
    let mut client = args.client.connect()?;
    client.isolation = match args.isolation_level {
        Level::ReadUncommitted => Isolation::ReadUncommitted,
        Level::ReadCommitted => Isolation::ReadCommitted,
    };
    let mut topic = Topic::new(&args.topic, &client.describe_topic(&args.topic, false)?);
    topic.keep(args.partition.as_slice()).map_err(Failure::usage)?;
    let out = Output { out: BufWriter::with_capacity(64 << 10, io::stdout().lock()), format, left: args.max_messages };
    let mut reader = Reader::new(topic.clone(), begin, args.exit_at_end, args.client.timeout);
    match args.group {
        None => {
            reader.assign(topic.leaders.keys().map(|partition| (*partition, None)));
            alone(client, reader, out, &stop)
        }
        Some(group) => in_group(client, &topic, reader, out, &stop, &group),
    }
}

/// Becomes true at the first signal, so that a member can leave its group. The second signal ends the process
/// immediately.
fn stop_when_asked() -> Result<Arc<AtomicBool>, Failure> {
    let stop = Arc::new(AtomicBool::new(false));
    let seen = stop.clone();
    let failed = |why: io::Error| Failure::failed(format!("cannot listen for signals: {why}"));
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(failed)?;
    let mut asked = {
        let _entered = runtime.enter();
        Asked::listen().map_err(failed)?
    };
    std::thread::spawn(move || {
        runtime.block_on(async move {
            asked.once().await;
            seen.store(true, Ordering::Relaxed);
            let (_, code) = asked.again().await;
            std::process::exit(code);
        });
    });
    Ok(stop)
}

/// Standard output, with a limit on the number of records.
struct Output<'o> {
    out: BufWriter<io::StdoutLock<'o>>,
    format: Format,
    /// Records until the limit; `None` without a limit.
    left: Option<u64>,
}

impl Output<'_> {
    fn is_full(&self) -> bool {
        self.left == Some(0)
    }

    /// Prints a record, unless the limit is reached. Then it returns false.
    fn take(&mut self, record: &reader::Read<'_>) -> Result<bool, Failure> {
        if self.is_full() {
            return Ok(false);
        }
        self.format.print(&mut self.out, record)?;
        self.left = self.left.map(|left| left.saturating_sub(1));
        Ok(true)
    }
}

fn alone(mut client: Client, mut reader: Reader, mut out: Output<'_>, stop: &AtomicBool) -> Result<(), Failure> {
    while !stop.load(Ordering::Relaxed) && !out.is_full() && !reader.is_done() {
        let read = reader.poll(&mut client, |record| out.take(record));
        out.out.flush()?;
        read?;
    }
    reader.result()
}

/// Reads as a member of a group, and leaves it after success or failure, so that the other members do not wait for the
/// session timeout.
fn in_group(
    mut client: Client,
    topic: &Topic,
    mut reader: Reader,
    mut out: Output<'_>,
    stop: &AtomicBool,
    group: &str,
) -> Result<(), Failure> {
    let mut member = Member::new(group, topic);
    let over = |out: &Output<'_>| stop.load(Ordering::Relaxed) || out.is_full();
    let mut read_as_member = || -> Result<(), Failure> {
        'joined: while !over(&out) {
            let assigned = member.join(&mut client)?;
            let committed = chronik_client::offsets::committed(&mut client, group, Some(topic))?;
            let committed = |partition| committed.get(&(topic.name.clone(), partition)).copied();
            reader.assign(assigned.into_iter().map(|partition| (partition, committed(partition))));
            while !over(&out) && !reader.is_done() {
                let read = reader.poll(&mut client, |record| out.take(record));
                out.out.flush()?;
                read?;
                if !member.commit(&mut client, &reader.take_moved())? || !member.heartbeat(&mut client)? {
                    continue 'joined;
                }
            }
            break;
        }
        reader.result()
    };
    let done = read_as_member();
    let left = member.leave(&mut client);
    // Report the first error.
    done.and(left.map_err(Failure::from))
}
