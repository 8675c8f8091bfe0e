//! `chronik mirror verify`: compares the committed records at all offsets that both clusters have, and the starts and ends.

use super::compare::{Pair, Tally};
use super::comparison::{Comparison, Part, Verdict};
use super::schemas::SchemaArgs;
use super::source::{Sides, SourceArgs};
use super::{choice, group_settings, quotas, security, states};
use crate::ClientArgs;
use crate::output::{self, Table};
use chronik_admin::failure::{self, Failure};
use chronik_admin::schema::named::NamedSchemas;
use chronik_core::metadata::mirror::Mirrored;
use chronik_core::mirror::comparison::Difference;
use clap::Args;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const PRINT_EVERY: Duration = Duration::from_secs(5);
/// The clock is read once for this many records.
const RECORDS_PER_TICK: u64 = 4_096;

#[derive(Args, Debug)]
pub struct VerifyArgs {
    /// Names of mirrored topics, or patterns like 'orders*' [default: all]
    #[arg(value_name = "TOPIC", value_parser = choice::pattern)]
    topics: Vec<String>,
    #[command(flatten)]
    client: ClientArgs,
    #[command(flatten)]
    source: SourceArgs,
    #[command(flatten)]
    schemas: SchemaArgs,
}

/// For a difference in the records, its partition, its first offset, and what it means.
fn in_records(topic: &Mirrored, difference: &Difference) -> Option<(i32, i64, &'static str)> {
    match difference {
        // Afterwards, each cluster applies its own retention.
        Difference::StartsLater(at) if topic.mirror.state.is_before_switch() => {
            Some((at.partition, at.source, "the source has old records that this cluster lacks"))
        }
        Difference::SourceIsShort(at) => {
            Some((at.partition, at.source, "the source ends, and has lost records that were copied"))
        }
        Difference::SourceIsLong(at) => {
            Some((at.partition, at.here, "the source has further records, which may be missing here"))
        }
        _ => None,
    }
}

/// The results of a topic's partitions, or why it cannot be compared.
fn verify(
    sides: &mut Sides,
    topic: &Mirrored,
    comparison: &Comparison<'_>,
    named: &mut NamedSchemas,
) -> Result<Result<Vec<Value>, &'static str>, Failure> {
    let mirror = &topic.mirror;
    let (here, there) =
        match (comparison.why_gone(topic), [&comparison.here, &comparison.source].map(|it| it.topics.get(&topic.name)))
        {
            (None, [Some(here), Some(there)]) => (here, there),
            (why, _) => return Ok(Err(why.unwrap_or("the topic was deleted here"))),
        };
    let [compacts_here, compacts_there] =
        [here, there].map(|it| it.side.limits.is_some_and(|limits| limits.is_compacted()));
    // A switch copies the source's policy.
    let is_compacted = compacts_there || (compacts_here && !mirror.state.accepts_copies());
    let differences = Vec::from_iter(comparison.differences(topic).iter().filter_map(|it| in_records(topic, it)));
    // A switch or a return since the command began may explain them.
    if !differences.is_empty()
        && states::again(&mut sides.target, std::slice::from_ref(topic))?[0].mirror.version != mirror.version
    {
        return Err(Failure::failed(format!(
            "the state of topic {} has changed meanwhile. Repeat the command",
            topic.name
        )));
    }
    let (mut results, mut printed_at, mut records) = (Vec::new(), Instant::now(), 0);
    for (led, (&partition, source)) in there.partitions.iter().zip(&there.side.logs) {
        let (mut tally, mut range, mut offsets_here) = (Tally::default(), 0..0, 0);
        // The source may have added partitions.
        if let Some((local, mirrored)) = here.side.logs.get(&partition).zip(mirror.partition(partition))
            && let Some(own) = here.partitions.iter().find(|it| it.id.partition == partition)
        {
            let switch_offset = mirrored.switch_offset.map(|offset| offset.0);
            // Without a way back, both clusters may go on with records of their own.
            let last = switch_offset.filter(|_| mirror.state.is_final()).unwrap_or(i64::MAX);
            let start = source.start.max(local.start);
            (range, offsets_here) =
                (start..source.stable.min(local.stable).min(last).max(start), local.end - local.start);
            let mut tick = |offset| {
                records += 1;
                if records % RECORDS_PER_TICK == 0 && printed_at.elapsed() >= PRINT_EVERY {
                    printed_at = Instant::now();
                    failure::note(&format!("{led}: at offset {offset} of {}", range.end));
                }
            };
            let pair = Pair { source: led, here: own, is_compacted };
            tally = pair.compare(sides, range.clone(), true, &mut tick)?;
            named.add_all(std::mem::take(&mut tally.schemas));
        }
        differences.iter().filter(|it| it.0 == partition).for_each(|(_, offset, what)| tally.differs(*offset, what));
        let compared = range.end - range.start;
        results.push(json!({
            "partition": partition,
            "from": range.start,
            "to": range.end,
            "equal": tally.equal,
            "compacted": tally.compacted,
            "unchecked": tally.unchecked,
            "different": tally.different,
            "first_difference": tally.first.map(|(offset, what)| json!({ "offset": offset, "what": what })),
            "other_offsets_at_source": source.end - source.start - compared,
            "other_offsets_here": offsets_here - compared,
        }));
    }
    Ok(Ok(results))
}

pub(super) fn run(args: &VerifyArgs) -> Result<(), Failure> {
    let mut target = args.client.connect()?;
    let topics = super::mirrored(&mut target, &args.topics)?;
    if topics.is_empty() {
        return Err(Failure::failed("no topic is mirrored: `chronik mirror run` copies the topics of another cluster"));
    }

    let mut sides = Sides::connect(&args.source, &args.client, target, &topics)?;
    let mut schemas = args.schemas.open(&args.client, &sides.link)?;
    let (mut results, mut findings) = (Vec::new(), Vec::new());
    let comparison = Comparison::of(&mut sides, &topics).with(&[Part::Logs, Part::Limits])?;
    let mut named = BTreeMap::new();
    for topic in &topics {
        let name = &topic.name;
        let verified = verify(&mut sides, topic, &comparison, named.entry(name.clone()).or_default())?;
        let (problem, partitions) = (verified.as_ref().err().copied(), verified.unwrap_or_default());
        let found = findings.len();
        findings.extend(problem.map(|problem| format!("{name}: {problem}")));
        for it in &partitions {
            if let Some(what) = it["first_difference"]["what"].as_str() {
                let offset = &it["first_difference"]["offset"];
                findings.push(format!("{name} partition {}, offset {offset}: {what}", it["partition"]));
            }
        }
        let mut result = json!({ "topic": name, "state": topic.mirror.state.name(), "problem": problem });
        result["result"] = if findings.len() == found { "equal" } else { "different" }.into();
        for field in ["equal", "compacted", "unchecked", "different", "other_offsets_at_source", "other_offsets_here"] {
            result[field] = partitions.iter().filter_map(|it| it[field].as_i64()).sum::<i64>().into();
        }
        result["partitions"] = partitions.into();
        results.push(result);
    }
    let columns = [
        ("TOPIC", "topic"),
        ("STATE", "state"),
        ("#EQUAL", "equal"),
        ("#COMPACTED", "compacted"),
        ("#DIFFERENT", "different"),
        ("RESULT", "result"),
    ];
    args.client.show(json!(results), &Table::of(&results, &columns))?;
    if !args.client.json {
        let sum = |field: &str| results.iter().filter_map(|it| it[field].as_i64()).sum::<i64>();
        let (at_source, here, unchecked) =
            (sum("other_offsets_at_source"), sum("other_offsets_here"), sum("unchecked"));
        if at_source + here > 0 {
            output::line(&format!(
                "Not compared: {at_source} offsets at the source and {here} here. The other side lacks them, or their \
                 transactions are open."
            ))?;
        }
        if unchecked > 0 {
            output::line(&format!(
                "Not checked: whether a compaction explains {unchecked} more records that one side lacks."
            ))?;
        }
        findings.iter().try_for_each(|finding| output::line(finding))?;
    }
    let choice = choice::Choice { topics: args.topics.clone(), exclude: Vec::new() };
    let left = super::topics::not_mirrored(&mut sides.source, &choice, &topics)?;
    if !left.is_empty() {
        failure::note(&format!("Not mirrored, and so not compared: {} of the source.", states::named("topic", &left)));
    }
    comparison.findings(|_| Verdict::Warn).warnings.iter().for_each(|line| failure::note(line));
    for (what, differences) in [
        ("ACLs", security::differences(&mut sides, &topics)),
        ("quotas", quotas::differences(&mut sides)),
        ("configurations of groups", group_settings::differences(&mut sides)),
    ] {
        match differences {
            Ok(lines) => {
                lines.iter().for_each(|line| failure::note(&chronik_wire::printable(&format!("Differs: {line}."))))
            }
            Err(why) => failure::note(&format!("Not compared: the {what}: {}", why.text())),
        }
    }
    if schemas.verify(&named)? && findings.is_empty() { Ok(()) } else { Err(Failure::No) }
}
