//! `chronik mirror return`: carries out the steps of [`chronik_core::mirror::returning`].

use super::Sites;
use super::edge::{Edge, Effect};
use super::source::{BROKERS, MIRROR};
use super::switch::LOOK_MS;
use chronik_client::records::Unread;
use chronik_core::batch::{Compression, EndMarker};
use chronik_core::ids::{LeaderEpoch, Offset};
use chronik_core::metadata::mirror::{Ends, Mirrored, SourceChange};
use chronik_core::mirror::groups::{self, Decision, Way};
use chronik_core::mirror::lock;
use chronik_core::mirror::returning::{
    Answer, Goal, LEASE, Last, Local, Look, Need, Partition, Reading, Refusal, Return, Step, Survey, Write,
};
use chronik_core::partition::mirrored::State;
use chronik_core::security::Operation;
use chronik_core::security::acl::Acl;
use chronik_core::time::Timestamp;
use chronik_proto_kafka::api::fetch::FetchPartition;
use std::collections::BTreeMap;

/// Small, so that consecutive records need several batches.
const BATCH_BYTES: usize = 400;

/// One run of the command.
struct Command<'a> {
    edge: &'a Edge,
    rules: Return,
    /// By partition, the epoch of the source's leader that has answered the last look.
    leaders: BTreeMap<usize, LeaderEpoch>,
}

impl Edge {
    pub async fn go_back(&self, goal: Goal) -> Result<(), Refusal> {
        let topic = self.sites.until(async || self.describe().await).await;
        if goal.is_reached_in(topic.mirror.state) {
            return Ok(());
        }
        let survey = |sites: &Sites| {
            let source = sites.source();
            let may_write = source.allows(sites.roll(|rng| rng.index(BROKERS)), MIRROR, Operation::Write);
            Survey { settings: source.settings(), may_write, local_batch_bytes_max: 0 }
        };
        let survey = self.sites.until(async || self.at_source(Effect::None, survey).await).await;
        let rules = Return::new(goal, vec![(topic, survey)])?;
        Command { edge: self, rules, leaders: BTreeMap::new() }.run().await
    }
}

impl Command<'_> {
    async fn run(mut self) -> Result<(), Refusal> {
        let (edge, sites, mut known) = (self.edge, &self.edge.sites, None);
        loop {
            let asked_at = sites.now();
            if known.as_ref().is_none_or(|(_, at)| asked_at >= *at + LEASE / 4) {
                known = edge.describe_all().await.map(|described| (described, asked_at));
            }
            let Some((described, at)) = &known else {
                sites.sleep(LOOK_MS).await;
                continue;
            };
            let step = self.rules.next(sites.now(), described, *at)?;
            match step {
                Step::Done => return Ok(()),
                Step::Change(_) => known = None,
                _ => {}
            }
            match self.carry_out(step).await {
                Some(()) => self.rules.completed(sites.now()),
                None => sites.sleep(LOOK_MS).await,
            }
        }
    }

    fn topic(&self) -> Mirrored {
        self.rules.topics().map(|(topic, _)| topic.clone()).next().expect("there is one")
    }

    async fn carry_out(&mut self, step: Step) -> Option<()> {
        let edge = self.edge;
        match step {
            // The operator has stopped the group, and this cluster loses no committed records.
            Step::CheckGroups | Step::Compare | Step::Done => {}
            Step::ReadEnds => {
                edge.sites.pause(LOOK_MS / 2).await;
                for (partition, it) in edge.all_ends(&self.topic()).await?.into_iter().enumerate() {
                    let [start, stable, end] =
                        [it.log_start_offset, it.last_stable_offset, it.log_end_offset].map(Offset);
                    self.rules.read((0, partition), Local { start, stable, end });
                }
            }
            Step::Work => {
                let mut done = None;
                for partition in 0..edge.sites.plan.partitions {
                    if self.rules.need((0, partition)) == Need::Write {
                        done = self.write(partition).await.or(done);
                    }
                    if self.rules.need((0, partition)) == Need::Look {
                        done = self.look(partition).await.or(done);
                    }
                    if let Need::Fetch { from, to } = self.rules.need((0, partition)) {
                        done = self.fetch(partition, from, to).await.or(done);
                    }
                }
                done?;
            }
            Step::Change(changes) => {
                let topic = edge.change(changes).await?;
                if topic.mirror.state == State::Following {
                    let ends = |it: &Partition| {
                        let end = it.equal_below().unwrap_or_default();
                        Ends { source: end, copied: end, caught_up: it.is_level().then_some(edge.sites.wall()) }
                    };
                    edge.report(&topic, self.rules.topics().flat_map(|(_, all)| all).map(ends).collect()).await;
                }
            }
            Step::AtSource { take_back, make } => {
                let acls = |changes: &[(String, SourceChange)]| -> Vec<Acl> {
                    lock::acls(changes.iter().map(|it| &it.1)).cloned().collect()
                };
                self.configure(&take_back, true).await?;
                edge.remove_acls(&acls(&take_back)).await?;
                edge.add_acls(&acls(&make)).await?;
                self.configure(&make, false).await?;
            }
            Step::CopyGroups => self.copy_group().await?,
            Step::StoreEpochs(epochs) => edge.store_epochs(epochs).await?,
        }
        Some(())
    }

    async fn configure(&self, changes: &[(String, SourceChange)], is_back: bool) -> Option<()> {
        for (_, change) in changes {
            let SourceChange::Config { name, value, earlier } = change.clone() else { continue };
            let value = if is_back { earlier } else { Some(value) };
            self.edge.log(|| format!("sets {name} to {value:?} at the source"));
            let alter = |sites: &Sites| match value {
                Some(value) => sites.source().configs.insert(name, value),
                None => sites.source().configs.remove(&name),
            };
            self.edge.at_source(Effect::Changes, alter).await?;
        }
        Some(())
    }

    async fn look(&mut self, partition: usize) -> Option<()> {
        let end = move |sites: &Sites| {
            let log = &sites.source().logs[partition];
            (log.epoch(), log.end)
        };
        let (leader_epoch, source_end) = self.edge.at_source(Effect::None, end).await?;
        let local_end = Offset(self.edge.ends(&self.topic(), partition).await?.log_end_offset);
        let last = move |sites: &Sites| {
            let (log, offset) = (&sites.source().logs[partition], source_end.min(local_end) + -1);
            let found = log.readable(offset).next().map_or(Last::Unread, |batch| Last::Batch(batch.header));
            (log.epoch() == leader_epoch).then_some(if offset < log.start { Last::Deleted } else { found })
        };
        let look = Look { leader_epoch, source_end, local_end, last: self.edge.at_source(Effect::None, last).await?? };
        self.rules.partition((0, partition)).looked(self.edge.sites.now(), &look).then(|| {
            self.edge.log(|| format!("finds partition {partition} at {source_end} there, and at {local_end} here"));
            self.leaders.insert(partition, leader_epoch);
        })
    }

    async fn fetch(&mut self, partition: usize, from: Offset, to: Offset) -> Option<()> {
        let data =
            self.edge.fetch(partition, FetchPartition { fetch_offset: from.0, ..Default::default() }, true).await?;
        let (mut unread, mut reading) = (Unread::new(from.0, to.0), Reading::new(from, BATCH_BYTES));
        let read = unread.read(data.records.as_ref(), data.aborted_transactions.as_deref(), |it| {
            reading.push(Offset(it.offset), Timestamp(it.timestamp_ms), Compression::None, &it.record);
            true
        });
        read.expect("brokers send valid batches");
        self.rules.partition((0, partition)).fetched(reading.finish(Offset(unread.next)));
        (unread.next > from.0).then_some(())
    }

    async fn write(&mut self, partition: usize) -> Option<()> {
        let (edge, epoch) = (self.edge, self.leaders[&partition]);
        let (offset, batch) = match self.rules.write((0, partition), edge.sites.now())? {
            Write::Records { offset, batch, .. } => (offset, batch),
            Write::Marker { offset, producer, epoch } => (
                offset,
                EndMarker { commits: false, coordinator_epoch: 0 }.to_batch(producer, epoch, edge.sites.wall()),
            ),
        };
        let (is_marker, count) = (batch.header.attributes.is_control(), i64::from(batch.header.records_count));
        let append = move |sites: &Sites| sites.source().write(partition, epoch, batch, sites.wall());
        let answer = match edge.at_source(Effect::Appends, append).await {
            Some(Some(base)) if edge.is_replicated(partition, epoch, base + count).await => {
                edge.sites.count(if is_marker { "marker written back" } else { "records written back" });
                Answer::Written((!is_marker).then_some(base))
            }
            Some(_) => Answer::Failed,
            None => Answer::Lost,
        };
        let what = if is_marker { "marker" } else { "records" };
        edge.log(|| format!("writes {count} {what} back at {offset} of partition {partition}: {answer:?}"));
        self.rules.partition((0, partition)).answered(answer);
        matches!(answer, Answer::Written(_)).then_some(())
    }

    async fn copy_group(&self) -> Option<()> {
        for partition in 0..self.edge.sites.plan.partitions {
            let (Offset(source), _) = self.edge.group_offset(partition).await?;
            let read = move |sites: &Sites| {
                let there = sites.source();
                (there.group.offsets.get(&partition).map(|(offset, _)| offset.0), there.logs[partition].replicated.0)
            };
            let (local, local_end) = self.edge.at_source(Effect::None, read).await?;
            let seen = groups::Seen { source, is_stable: true, local, local_end, ..Default::default() };
            if let (0.., Decision::Commit { offset, leader_epoch }) = (source, groups::decide(Way::Back, &seen)) {
                let commit =
                    move |sites: &Sites| sites.source().group.offsets.insert(partition, (Offset(offset), leader_epoch));
                self.edge.at_source(Effect::Changes, commit).await?;
            }
        }
        Some(())
    }
}
