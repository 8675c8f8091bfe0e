//! `chronik consume TOPIC…`: prints records, alone, as a member of a consumer group, or as a worker of a share group.
//!
//! [`mod@format`] is the output format, and [`span`] says where reading begins and ends. [`decode`] turns records with a
//! schema into JSON, and [`typed`] reads the numbers of Java. `filter` selects records, [`search`] prints its hints, and
//! [`progress`] shows how far it is. [`transactions`] says where open transactions keep records back.
//!
//! In a group, a record is committed or accepted only after it has been written to standard output. After a crash, records
//! may be printed twice, but none is skipped.

mod decode;
mod format;
mod progress;
mod search;
mod span;
mod transactions;
mod typed;

use super::ClientArgs;
use super::schema::address::{AddressArgs, REGISTRY};
use super::signals::stop_when_asked;
use super::topic_patterns::TopicPatterns;
use chronik_admin::failure::Failure;
use chronik_admin::filter::{self, Filter};
use chronik_admin::hints::explained;
use chronik_admin::java_types::JavaType;
use chronik_admin::offsets::OffsetSpec;
use chronik_admin::record_json::Readable;
use chronik_admin::values;
use chronik_client::leaders::{Led, partitions_in};
use chronik_client::member::Member;
use chronik_client::reader::Reader;
use chronik_client::uncommitted::Uncommitted;
use chronik_client::worker::Worker;
use chronik_client::{Client, Isolation, Topic};
use chronik_wire::compression::records::StampedRecord;
use clap::Args;
use decode::{Decoding, Parts};
use format::Format;
use progress::Progress;
use search::Search;
use span::Span;
use std::collections::BTreeSet;
use std::io::{self, BufWriter, IsTerminal, Write};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use transactions::Waiting;
use typed::Typing;

#[derive(Args, Debug)]
pub struct ConsumeArgs {
    /// The topics to read
    #[arg(required_unless_present = "topic", value_name = "TOPIC")]
    topics: Vec<String>,
    /// Another way to name a topic, as in Kafka's console consumer; repeatable
    #[arg(long, value_name = "TOPIC")]
    topic: Vec<String>,
    /// The names are regular expressions, like 'orders.*': read the topics that match when the command starts
    #[arg(long, short)]
    regex: bool,
    /// Begin with the oldest record
    #[arg(long, conflicts_with_all = ["offset", "timestamp"])]
    from_beginning: bool,
    /// Begin at this offset of each partition, or at its `beginning` or `end`. -N begins with its last N records
    #[arg(long, short, allow_negative_numbers = true, conflicts_with = "timestamp", value_parser = OffsetSpec::parse)]
    offset: Option<OffsetSpec>,
    /// Begin with the first record at or after this time: how long ago, like 10m, a date like 2026-05-01T08:00:00Z, or
    /// milliseconds since 1970
    #[arg(long, short, value_name = "TIME")]
    timestamp: Option<String>,
    /// Stop before this offset of each partition, or at its current end. By default, begin with the oldest record
    #[arg(long, value_name = "OFFSET", value_parser = clap::value_parser!(i64).range(0..))]
    until_offset: Option<i64>,
    /// Only records before this time, up to the current end. By default, begin with the oldest record. A group stops before the
    /// first later record of each partition
    #[arg(long, value_name = "TIME")]
    until_time: Option<String>,
    /// Only this partition of each topic
    #[arg(long, short, conflicts_with = "group")]
    partition: Option<i32>,
    /// Read as a member of this group, which shares the partitions, and commit what was printed
    #[arg(long, short)]
    group: Option<String>,
    /// Work for this share group, and accept what was printed. The group's configuration says where it begins
    #[arg(long, value_name = "GROUP", conflicts_with_all = [
        "from_beginning", "offset", "timestamp", "until_offset", "until_time", "partition", "group", "exit_at_end", "isolation_level",
    ])]
    share_group: Option<String>,
    /// Only records with this key, header or field, like key=order-17, header.trace!=abc or 'value.items.*.price>=9.5'. It
    /// compares with =, !=, <, <=, > or >=; repeatable
    #[arg(long = "where", value_name = "CONDITION")]
    conditions: Vec<String>,
    /// Only records with a match of this regular expression in the key, the value or a header; repeatable
    #[arg(long, value_name = "REGEX")]
    grep: Vec<String>,
    /// Stop after so many printed records
    #[arg(long, short = 'n')]
    max_messages: Option<u64>,
    /// Stop at the current end instead of waiting for new records
    #[arg(long, short)]
    exit_at_end: bool,
    /// Which records of transactions to print
    #[arg(long, value_name = "LEVEL", value_enum, ignore_case = true, default_value_t = Level::ReadCommitted)]
    isolation_level: Level,
    /// How to print a record: %t topic, %p partition, %o offset, %T timestamp, %k key, %v value, %h headers, \n, \t
    #[arg(long, short, default_value = "%v\\n", conflicts_with = "json")]
    format: String,
    /// What --format prints for a key, value or header that is null; nothing if not given. JSON has null
    #[arg(long, value_name = "TEXT", conflicts_with = "json")]
    null_marker: Option<String>,
    /// Print keys and values that name a schema as JSON, or only one of the two, like --decode=values
    #[arg(long, value_name = "PARTS", value_enum, ignore_case = true, num_args = 0..=1, require_equals = true, default_missing_value = "all")]
    decode: Option<Parts>,
    /// Print and search keys as this type of Java's serializers
    #[arg(long, value_name = "TYPE", ignore_case = true, value_parser = crate::java_type())]
    key_type: Option<JavaType>,
    /// The same for values
    #[arg(long, value_name = "TYPE", ignore_case = true, value_parser = crate::java_type())]
    value_type: Option<JavaType>,
    /// Look for the ids in this context of the registry [default: that of the topic]
    #[arg(long, value_name = "NAME")]
    context: Option<String>,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    registry: AddressArgs<REGISTRY>,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Level {
    /// All, also of open and aborted transactions. --json marks these with the field transaction
    #[value(name = "read_uncommitted", alias = "read-uncommitted")]
    ReadUncommitted,
    /// Those of committed transactions, up to the first open transaction of each partition
    #[value(name = "read_committed", alias = "read-committed")]
    ReadCommitted,
}

impl ConsumeArgs {
    fn filter(&self) -> Result<Filter, Failure> {
        let filter =
            Filter::new(&self.conditions, &self.grep, [self.key_type, self.value_type]).map_err(Failure::usage)?;
        match self.group.as_ref().or(self.share_group.as_ref()) {
            Some(group) if !filter.is_empty() => Err(Failure::usage(format!(
                "--where and --grep cannot be used with group {group}: it would commit records that were not printed. \
                 Search without the group, for example with --from-beginning"
            ))),
            _ => Ok(filter),
        }
    }

    /// The sorted names of the topics to read.
    fn topic_names(&self, client: &mut Client) -> Result<Vec<String>, Failure> {
        let given: BTreeSet<&String> = self.topics.iter().chain(&self.topic).collect();
        let given: Vec<String> = given.into_iter().cloned().collect();
        if self.regex { TopicPatterns::new(&given)?.find(client) } else { Ok(given) }
    }

    /// What to read of a partition without a committed offset.
    fn span(&self, now_ms: i64) -> Result<Span, Failure> {
        let time = |text| values::any_time(text, now_ms).map_err(|why| Failure::usage(format!("--until-time: {why}")));
        let until_ms = self.until_time.as_deref().map(time).transpose()?;
        // A group must not commit records that were not printed.
        let (until, before_ms) = match (&self.group, until_ms, self.until_offset) {
            (Some(_), Some(_), Some(_)) => {
                return Err(Failure::usage("a group stops at one offset: leave out --until-offset or --until-time"));
            }
            (Some(_), Some(time), None) => (Some(OffsetSpec::Time(time)), None),
            _ => (self.until_offset.map(OffsetSpec::At), until_ms),
        };
        let is_search = self.exit_at_end && !(self.conditions.is_empty() && self.grep.is_empty());
        let begin = match (self.offset, &self.timestamp) {
            (Some(spec), _) => spec,
            (None, Some(text)) => OffsetSpec::at_time("--timestamp", text, now_ms)?,
            (None, None) if self.from_beginning || until.is_some() || until_ms.is_some() || is_search => {
                OffsetSpec::Earliest
            }
            (None, None) => OffsetSpec::Latest,
        };
        if let (OffsetSpec::At(first), Some(last), _) | (OffsetSpec::Time(first), _, Some(last)) =
            (begin, self.until_offset, until_ms)
            && first > last
        {
            return Err(Failure::usage(
                "the beginning is after the end that --until-offset or --until-time gives: swap them",
            ));
        }
        let isolation = match self.isolation_level {
            Level::ReadUncommitted => Isolation::ReadUncommitted,
            Level::ReadCommitted => Isolation::ReadCommitted,
        };
        Ok(Span { begin, until: until.unwrap_or(OffsetSpec::Latest), before_ms, isolation })
    }
}

pub fn run(args: ConsumeArgs) -> Result<(), Failure> {
    let null = args.null_marker.as_deref().unwrap_or_default();
    let format = if args.client.json { Format::Json } else { Format::template(&args.format, null)? };
    let span = args.span(values::now_ms())?;
    let filter = args.filter()?;
    let doubts = args.conditions.iter().map(String::as_str).filter_map(filter::doubt);
    say(doubts.map(|doubt| format!("warning: {doubt}")).collect());
    let typing = Typing::new(&format, &filter)?;
    let is_finite = args.exit_at_end || span.until != OffsetSpec::Latest || span.before_ms.is_some();
    let job = Job { format, span, filter, typing, is_finite };
    // A node that is cut off would name ends that its partitions have passed.
    if is_finite {
        args.client.read(|client| print(client, &args, job))
    } else {
        print(args.client.connect_current_or_any()?, &args, job)
    }
}

/// What the checked arguments ask for.
struct Job {
    format: Format,
    span: Span,
    filter: Filter,
    typing: Typing,
    is_finite: bool,
}

fn print(mut client: Client, args: &ConsumeArgs, job: Job) -> Result<(), Failure> {
    let Job { format, span, filter, typing, is_finite } = job;
    let names = args.topic_names(&mut client)?;
    let decoding = Decoding::new(args, &names, &format, &filter)?;
    let stop = stop_when_asked()?;
    let topics = Vec::from_iter(names.iter().map(String::as_str));
    let mut partitions = Vec::new();
    for name in &topics {
        let described = client.describe_topic(name, false)?;
        Topic::new(name, &described).keep(args.partition.as_slice()).map_err(Failure::usage)?;
        partitions.extend(partitions_in(name, &described));
    }
    partitions.retain(|led| args.partition.is_none_or(|only| only == led.id.partition));
    let out = BufWriter::with_capacity(64 << 10, io::stdout().lock());
    let greps_without_decode = !args.grep.is_empty() && args.decode.is_none();
    let search = (!filter.is_empty()).then(|| Search::new(filter, greps_without_decode));
    // The progress would overwrite an unfinished line.
    let progress = Progress::new(search.is_some() && (format.ends_lines() || !io::stdout().is_terminal()));
    let mut out =
        Output { out, format, span, search, progress, decoding, typing, left: args.max_messages, failure: None, stop };
    // Workers and members also leave after a failure, so that the others do not wait for their session timeout.
    let (done, left) = if let Some(group) = &args.share_group {
        crate::group::waits::warn_of_pause(&mut client, group);
        let worker = Worker::new(group, partitions, explained);
        let mut worker =
            worker.map_err(|why| Failure::failed(format!("cannot choose a random id for the worker: {why}")))?;
        (work(&mut client, &mut worker, group, &mut out), worker.leave(&mut client))
    } else {
        let locate = Box::new(move |client: &mut Client, all: &[Led]| span.look_up(client, all));
        let mut reader = Reader::new(partitions, span.isolation, is_finite, locate, explained);
        if let Some(only) = args.partition {
            reader.assign(topics.iter().map(|topic| ((topic.to_string(), only), None)).collect());
        }
        let mut member = args.group.as_ref().map(|group| Member::new(group, &topics));
        let done = read(&mut client, reader, member.as_mut(), &mut out, is_finite);
        (done, member.map_or(Ok(()), |mut member| member.leave(&mut client)))
    };
    out.progress.finish();
    out.decoding.iter().for_each(Decoding::report);
    out.typing.report();
    if let Some(search) = &out.search {
        search.print_hints();
    }
    // A search that has found enough is complete.
    let searched = out.decoding.as_ref().filter(|_| out.left != Some(0)).map_or(Ok(()), Decoding::check_search);
    done.and(left.map_err(Failure::from)).and(searched)
}

fn work(client: &mut Client, worker: &mut Worker, group: &str, out: &mut Output) -> Result<(), Failure> {
    let mut has_warned = false;
    while !out.is_over() {
        let notices = worker.poll(client, out.left, |led, record, state| {
            let is_taken = out.take(led, record, state);
            if let Some(state) = state.filter(|_| is_taken && !std::mem::replace(&mut has_warned, true)) {
                transactions::warn_of_delivery(group, state);
            }
            is_taken
        });
        if let Err(why) = out.flush() {
            worker.release(client);
            let why = if matches!(why, Failure::OutputClosed) { Failure::failed(why.text()) } else { why };
            return Err(why.with_hint(
                "The records of the last fetch were not accepted. Each has used one delivery, and is given up at the group's \
                 share.delivery.count.limit. To take only some records, use -n.",
));
        }
        say(worker.acknowledge(client)?);
        say(notices?);
    }
    Ok(())
}

fn read(
    client: &mut Client,
    mut reader: Reader,
    mut member: Option<&mut Member>,
    out: &mut Output,
    is_finite: bool,
) -> Result<(), Failure> {
    let mut waiting = Waiting::default();
    while !out.is_over() {
        if let Some(member) = &mut member
            && let Some(assigned) = member.join(client)?
        {
            reader.assign(assigned);
        }
        if reader.is_done() {
            break;
        }
        let searched_before = out.progress.read;
        let notices = reader.poll(client, |led, record, state| out.take(led, record, state));
        out.flush()?;
        let mut notices = notices?;
        if !is_finite {
            notices.extend(waiting.news(&reader));
        }
        if !notices.is_empty() {
            out.progress.clear();
        }
        say(notices);
        let is_waiting = !is_finite && searched_before > 0 && out.progress.read == searched_before;
        if is_waiting && let Some(search) = &mut out.search {
            search.hint_while_waiting(|| out.progress.clear());
        }
        out.progress.show(|| reader.percent());
        if let Some(member) = &mut member {
            member.stay(client, &reader.take_moved())?;
        }
    }
    if let Some(warning) = transactions::ended_early(&reader).filter(|_| is_finite) {
        out.progress.clear();
        say(vec![warning]);
    }
    let given_up = reader.given_up();
    if given_up.is_empty() { Ok(()) } else { Err(Failure::failed(given_up.join("\n"))) }
}

fn say(notices: Vec<String>) {
    notices.into_iter().for_each(|notice| chronik_admin::failure::note(&format!("chronik: {notice}")));
}

/// Standard output, with a limit on the number of records.
struct Output {
    out: BufWriter<io::StdoutLock<'static>>,
    format: Format,
    span: Span,
    search: Option<Search>,
    progress: Progress,
    decoding: Option<Decoding>,
    typing: Typing,
    /// Records until the limit; `None` without a limit.
    left: Option<u64>,
    /// Why a record could not be written.
    failure: Option<Failure>,
    stop: Arc<AtomicBool>,
}

impl Output {
    fn is_over(&self) -> bool {
        self.left == Some(0) || self.stop.load(Ordering::Relaxed)
    }

    /// Prints a record if it matches. Returns false if the limit is reached, or after a failure.
    fn take(&mut self, led: &Led, record: &StampedRecord<'_>, state: Option<Uncommitted>) -> bool {
        if self.left == Some(0) || self.failure.is_some() {
            return false;
        }
        if !self.span.includes(record) {
            return true;
        }
        self.typing.check(led, record);
        if let Some(search) = &mut self.search {
            self.progress.read += 1;
            if !search.matches(led, record, self.decoding.as_mut()) {
                return true;
            }
            self.progress.found += 1;
            self.progress.clear();
        }
        self.failure = self.print(led, record, state).err();
        self.left = self.left.map(|left| left - 1);
        self.failure.is_none()
    }

    fn print(&mut self, led: &Led, record: &StampedRecord<'_>, state: Option<Uncommitted>) -> Result<(), Failure> {
        let mut readable = match &mut self.decoding {
            Some(decoding) => decoding.decode(led, record)?.map(Readable::BySchema),
            None => Readable::PLAIN,
        };
        self.typing.apply(record, &mut readable);
        Ok(self.format.print(&mut self.out, led, record, state, &readable)?)
    }

    /// Succeeds if all records that were taken are written.
    fn flush(&mut self) -> Result<(), Failure> {
        let flushed = self.out.flush();
        self.failure.take().map_or_else(|| Ok(flushed?), Err)
    }
}
