//! Turns the questions of [`chronik_core::mirror::copying`] into requests, and the responses into answers.
//!
//! Each function takes partitions of one leader at the source, and returns a result for those that have one.

use super::super::ends;
use super::super::source::Sides;
use super::{Route, Trouble};
use chronik_client::fetcher::{Fetcher, Position, batches};
use chronik_client::leaders::{Led, by_leader};
use chronik_client::{Client, ClientError, EARLIEST, Isolation, LATEST, check};
use chronik_core::batch::Batch;
use chronik_core::ids::{LeaderEpoch, LogId, Offset};
use chronik_core::mirror::copying::{Answer, Question};
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::fetch::PartitionData;
use std::collections::BTreeMap;

/// The size of a response with last batches. Partitions that do not fit are asked for again.
const LAST_BATCHES_BYTES_MAX: i32 = 4 << 20;

/// By the partition's id here.
pub type Answers = Vec<(LogId, Result<Answer, Trouble>)>;

/// Asks all questions but those for records.
pub fn checks(sides: &mut Sides, questions: &[(&Route, Question)]) -> Answers {
    let (mut epochs, mut last, mut ranges) = (Vec::new(), Vec::new(), Vec::new());
    for &(route, question) in questions {
        match question {
            Question::EpochEnd(epoch) => epochs.push((route, epoch)),
            Question::LastBatches(offset) => last.push((route, offset)),
            Question::Range => ranges.push(route),
            Question::Records { .. } => {}
        }
    }
    let mut answers = epoch_ends(&mut sides.source, &epochs);
    answers.extend(last_batches(sides, &last));
    answers.extend(range(&mut sides.source, &ranges));
    answers
}

fn epoch_ends(source: &mut Client, asked: &[(&Route, LeaderEpoch)]) -> Answers {
    let partitions = Vec::from_iter(asked.iter().map(|(route, _)| route.source.clone()));
    let epochs = asked.iter().map(|(route, epoch)| ((&*route.source.topic, route.source.id.partition), epoch.0));
    let epochs: BTreeMap<(&str, i32), i32> = epochs.collect();
    let found = ends::epoch_ends(source, &partitions, |led| epochs[&(&*led.topic, led.id.partition)]);
    let answer = |(epoch, end)| Answer::EpochEnd { epoch: LeaderEpoch(epoch), end: Offset(end) };
    let found = found.into_iter().map(|found| found.map(answer).map_err(|why| Trouble::there(&why)));
    asked.iter().map(|(route, _)| route.target.id).zip(found).collect()
}

fn range(source: &mut Client, routes: &[&Route]) -> Answers {
    let partitions = Vec::from_iter(routes.iter().map(|route| route.source.clone()));
    let [starts, ends] = [EARLIEST, LATEST].map(|end| source.offsets_of(&partitions, end, Isolation::ReadUncommitted));
    let found = starts.into_iter().zip(ends).map(|both| match both {
        (Ok(start), Ok(end)) => Ok(Answer::Range { start: Offset(start), end: Offset(end) }),
        (Err(why), _) | (_, Err(why)) => Err(Trouble::there(&why)),
    });
    routes.iter().map(|route| route.target.id).zip(found).collect()
}

/// The first batch of a partition's response; `Ok(None)` if the offset is outside the log, and `None` if there is no batch yet.
fn first_batch(led: &Led, data: &PartitionData) -> Option<Result<Option<Batch>, ClientError>> {
    if ErrorCode(data.error_code) == ErrorCode::OFFSET_OUT_OF_RANGE {
        return Some(Ok(None));
    }
    if let Err(why) = check(data.error_code, None, || format!("reading {led}")) {
        return Some(Err(why));
    }
    let batch = batches(data.records.as_ref()).next()?;
    Some(batch.map(Some).map_err(|why| chronik_client::fetcher::not_now(format!("reading {led}"), why)))
}

fn last_batches(sides: &mut Sides, asked: &[(&Route, Offset)]) -> Answers {
    let (mut answers, mut owns) = (Answers::new(), Vec::new());
    let by_id: BTreeMap<LogId, (&Route, Offset)> = asked.iter().map(|it| (it.0.target.id, *it)).collect();
    let fetcher = Fetcher::up_to(LAST_BATCHES_BYTES_MAX);
    for partitions in by_leader(asked.iter().map(|(route, _)| &route.target)).into_values() {
        let positions = Vec::from_iter(partitions.iter().map(|led| at(led, by_id[&led.id].1, None)));
        match fetcher.fetch(&mut sides.target, &positions) {
            Err(why) => answers.extend(partitions.iter().map(|led| (led.id, Err(Trouble::here(&why))))),
            Ok(fetched) => {
                for (led, data) in partitions.iter().zip(&fetched) {
                    match first_batch(led, data) {
                        Some(Ok(own)) => owns.push((by_id[&led.id], own)),
                        Some(Err(why)) => answers.push((led.id, Err(Trouble::here(&why)))),
                        None => {}
                    }
                }
            }
        }
    }
    // The source would also send the batches after the last one. A larger batch is sent when it is the first of a
    // response.
    let largest = owns.iter().filter_map(|(_, own)| i32::try_from(own.as_ref()?.header.size_bytes()).ok()).max();
    let fetcher = Fetcher { partition_bytes_max: largest.unwrap_or(1), ..fetcher };
    let positions = Vec::from_iter(owns.iter().map(|((route, offset), _)| at(&route.source, *offset, None)));
    match fetcher.fetch(&mut sides.source, &positions) {
        Err(why) => answers.extend(owns.iter().map(|((route, _), _)| (route.target.id, Err(Trouble::there(&why))))),
        Ok(fetched) => answers.extend(owns.into_iter().zip(&fetched).filter_map(|(((route, _), own), data)| {
            let source = first_batch(&route.source, data)?.map_err(|why| Trouble::there(&why));
            Some((route.target.id, source.map(|source| Answer::LastBatches { own, source })))
        })),
    }
    answers
}

fn at(partition: &Led, offset: Offset, last_epoch: Option<LeaderEpoch>) -> Position<'_> {
    Position { partition, offset: offset.0, last_epoch: last_epoch.map_or(-1, |epoch| epoch.0) }
}

/// Asks the questions for records, in their order.
pub fn records(source: &mut Client, questions: &[(&Route, Question)], fetcher: Fetcher) -> Answers {
    let wanted = questions.iter().filter_map(|&(route, question)| match question {
        Question::Records { offset, last_epoch } => Some((route, at(&route.source, offset, last_epoch))),
        _ => None,
    });
    let (routes, positions): (Vec<&Route>, Vec<Position<'_>>) = wanted.unzip();
    let answer = |(route, data): (&&Route, PartitionData)| (route.target.id, of_fetch(&route.source, data));
    match fetcher.fetch(source, &positions) {
        Ok(fetched) => routes.iter().zip(fetched).map(answer).collect(),
        Err(why) => routes.iter().map(|route| (route.target.id, Err(Trouble::there(&why)))).collect(),
    }
}

fn of_fetch(led: &Led, data: PartitionData) -> Result<Answer, Trouble> {
    if ErrorCode(data.error_code) == ErrorCode::OFFSET_OUT_OF_RANGE {
        return Ok(Answer::OutOfRange);
    }
    check(data.error_code, None, || format!("reading {led}")).map_err(|why| Trouble::there(&why))?;
    let common = data.diverging_epoch;
    Ok(match common.end_offset {
        0.. => Answer::EpochEnd { epoch: LeaderEpoch(common.epoch), end: Offset(common.end_offset) },
        _ => Answer::Records {
            start: Offset(data.log_start_offset),
            high_watermark: Offset(data.high_watermark),
            records: data.records.map(|records| records.to_bytes()).unwrap_or_default(),
        },
    })
}
