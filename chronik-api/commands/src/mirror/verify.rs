//! `chronik mirror verify`: compares the committed records at all offsets that both clusters have.

use super::compare::{Pair, Tally};
use super::source::{Sides, SourceArgs, at_source};
use super::{choice, ends, settings, states};
use crate::ClientArgs;
use crate::output::{self, Failure, Table};
use chronik_client::leaders::Led;
use chronik_client::{Client, ClientError, EARLIEST, Isolation, LATEST};
use chronik_core::metadata::mirror::{Mirrored, State};
use clap::Args;
use serde_json::{Value, json};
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
}

/// A partition in one cluster.
struct Extent {
    led: Led,
    start: i64,
    stable: i64,
    high_watermark: i64,
}

/// The partitions of a topic. None if it does not exist.
fn extents(client: &mut Client, name: &str) -> Result<Vec<Extent>, ClientError> {
    client.retry_anywhere(|client| {
        let partitions = ends::look_up(client, &[name])?.topics.remove(name).unwrap_or_default();
        let mut offsets = |at, isolation| ends::all(client.offsets_of(&partitions, at, isolation));
        let (starts, stable) = (offsets(EARLIEST, Isolation::default())?, offsets(LATEST, Isolation::ReadCommitted)?);
        let all = starts.into_iter().zip(stable).zip(offsets(LATEST, Isolation::default())?).zip(partitions);
        Ok(all.map(|(((start, stable), high_watermark), led)| Extent { led, start, stable, high_watermark }).collect())
    })
}

/// The offset from which one log has records that the other one should have, too, and what that means.
fn surplus(state: State, switch_offset: i64, source_end: i64, local_end: i64) -> Option<(i64, &'static str)> {
    let is_short = if state.is_before_switch() { source_end < local_end } else { source_end < switch_offset };
    if is_short {
        Some((source_end, "the source ends, and has lost records that were copied"))
    } else if state == State::Switched && source_end > local_end.max(switch_offset) {
        Some((local_end, "this cluster ends, and the source has been written after the switch"))
    } else {
        None
    }
}

/// The results of a topic's partitions, or why it cannot be compared.
fn verify(
    sides: &mut Sides,
    topic: &Mirrored,
    is_compacted: bool,
) -> Result<Result<Vec<Value>, &'static str>, Failure> {
    let (name, mirror) = (&topic.name, &topic.mirror);
    // The source is read later, so that a copy is never seen ahead of it.
    let (local, source) = (extents(&mut sides.target, name)?, extents(&mut sides.source, name).map_err(at_source)?);
    match source.first() {
        None => return Ok(Err("the source has no such topic")),
        Some(first) if first.led.id.topic != mirror.source.topic_id => {
            return Ok(Err("the topic was deleted and created again at the source"));
        }
        Some(_) => {}
    }
    let is_compacted =
        is_compacted || settings::is_compacted(&settings::of_topics(&mut sides.source, &[name]).map_err(at_source)?[0]);
    let (mut results, mut printed_at, mut records) = (Vec::new(), Instant::now(), 0);
    for (partition, source) in (0..).zip(&source) {
        let (mut tally, mut range, mut offsets_here) = (Tally::default(), 0..0, 0);
        // The source may have added partitions.
        if let Some((local, mirrored)) =
            local.iter().find(|it| it.led.id.partition == partition).zip(mirror.partition(partition))
        {
            let switch_offset = mirrored.switch_offset.map(|offset| offset.0);
            // Without a way back, both clusters may go on with records of their own.
            let last = switch_offset.filter(|_| mirror.state.is_final()).unwrap_or(i64::MAX);
            let start = source.start.max(local.start);
            (range, offsets_here) =
                (start..source.stable.min(local.stable).min(last).max(start), local.high_watermark - local.start);
            let mut tick = |offset| {
                records += 1;
                if records % RECORDS_PER_TICK == 0 && printed_at.elapsed() >= PRINT_EVERY {
                    printed_at = Instant::now();
                    output::note(&format!("{}: at offset {offset} of {}", source.led, range.end));
                }
            };
            let pair = Pair { source: &source.led, here: &local.led, is_compacted };
            tally = pair.compare(sides, range.clone(), true, &mut tick)?;
            let surplus =
                surplus(mirror.state, switch_offset.unwrap_or(0), source.high_watermark, local.high_watermark);
            // A switch or a return since the command began explains it.
            if let Some((offset, what)) = surplus
                && states::again(&mut sides.target, std::slice::from_ref(topic))?[0].mirror.version == mirror.version
            {
                tally.differs(offset, what);
            }
        }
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
            "other_offsets_at_source": source.high_watermark - source.start - compared,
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
    let configs = settings::of_topics(&mut target, &ends::names(&topics))?;
    let mut sides = Sides::connect(&args.source, &args.client, target, &topics)?;
    let (mut results, mut findings) = (Vec::new(), Vec::new());
    for (topic, configs) in topics.iter().zip(configs) {
        let (name, verified) = (&topic.name, verify(&mut sides, topic, settings::is_compacted(&configs))?);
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
    if findings.is_empty() { Ok(()) } else { Err(Failure::No) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lag_is_no_difference_but_a_short_source_and_one_that_was_written_after_the_switch_are() {
        let at = |state, source_end, local_end| surplus(state, 10, source_end, local_end).map(|(offset, _)| offset);
        assert_eq!([at(State::Following, 20, 5), at(State::Stopped, 5, 20)], [None, Some(5)]);
        assert_eq!([10, 9, 21].map(|source_end| at(State::Switched, source_end, 20)), [None, Some(9), Some(20)]);
        assert_eq!(at(State::FailedOver, 21, 20), None);
    }
}
