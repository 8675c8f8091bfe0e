//! Batches of topics that validate schemas. See [`crate::validation`].
//!
//! A batch whose schemas are cached is validated together with its other checks, and a compressed one is decompressed only once.
//! If the check of payloads must continue in the blocking pool, it gets a **copy** of the decompressed records. Their size is
//! limited by [`recode::AT_ONCE_BYTES`]. A batch that needs the pool or the registry's leader makes the connection's next request
//! wait for its append.

use super::{Entry, PartitionError, Slot, Stored, check_duplicate, refused};
use crate::handler::Call;
use crate::recode::{self, BatchCheck, BatchRequirements, Recode};
use crate::validation::{self, Questions, Scan, Sources, Verdict};
use bytes::Bytes;
use chronik_core::batch::{CheckedBatch, Header, Rejection, Validation};
use chronik_core::metadata::topic_config::SchemaRules;
use chronik_core::outlier::clock::Leeway;
use chronik_core::partition::leader::Acks;
use chronik_core::time::Now;
use chronik_proto_kafka::ErrorCode;
use chronik_replicas::partitions::Partition;
use std::sync::Arc;

/// How many invalid records of a batch the response names, in how many batches of a request. It names one of each further batch,
/// since a message is much longer than the smallest record.
const NAMED_RECORDS_MAX: usize = 100;
const NAMING_BATCHES_MAX: usize = 32;

/// What the batches of a request share while they are checked.
pub struct Checking {
    /// The rest of [`recode::AT_ONCE_BYTES`].
    pub at_once_bytes: usize,
    pub now: Now,
    pub leeway: Leeway,
    pub acks: Acks,
    /// The batches that were not found valid at once.
    pub doubtful_batches: usize,
}

/// A batch whose validation is not complete.
pub struct Unvalidated {
    partition: Arc<Partition>,
    header: Header,
    stage: Stage,
    scan: Scan,
    /// All records, if the task of the connection has decompressed and kept them.
    decompressed: Option<Vec<u8>>,
    needs_pass: bool,
}

enum Stage {
    Recode(Recode),
    Checked(CheckedBatch),
    Rejected(Rejection),
}

impl Unvalidated {
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// Completes the batch's other checks, and reads its records. It may take long.
    fn pass(mut self, sources: &Sources<'_>) -> Self {
        if !std::mem::take(&mut self.needs_pass) {
            return self;
        }
        self.scan.restart();
        if let Stage::Recode(recode) = self.stage {
            let checked =
                recode.run_reading(sources.broker.runtime.wall(), &mut |piece| self.scan.read(piece, sources));
            self.stage = checked.map_or_else(Stage::Rejected, Stage::Checked);
        }
        if let Stage::Checked(batch) = &self.stage
            && !self.scan.has_read_all()
            && !(self.scan.has_begun() && sources.is_late())
        {
            match &self.decompressed {
                Some(records) => self.scan.read(records, sources),
                None => self.scan.read_again(&batch.clone().into_batch(), sources),
            }
        }
        self
    }
}

/// Checks and validates a batch, as far as that is possible at once.
pub fn check(
    (topic, rules): (&Arc<str>, &Arc<SchemaRules>),
    partition: Arc<Partition>,
    sent: &Bytes,
    mut requirements: BatchRequirements,
    call: &Call,
    checking: &mut Checking,
) -> Result<Slot, PartitionError> {
    if requirements.rules.validation == Validation::Header && !rules.only_counts {
        // Records that cannot be read are not valid.
        requirements.rules.validation = Validation::Records;
    }
    let sources = Sources::at_once(&call.broker, checking.now.monotonic);
    let records = Header::parse_beginning(sent).map_or(0, |header| header.records_count.max(0) as usize);
    let named_max = if checking.doubtful_batches < NAMING_BATCHES_MAX { NAMED_RECORDS_MAX } else { 1 };
    let mut scan = Scan::new(topic.clone(), rules.clone(), records, named_max);
    let (at_once_bytes, now) = (&mut checking.at_once_bytes, checking.now.wall);
    let mut decompressed = Vec::new();
    let checked = recode::check_reading(sent, &requirements, at_once_bytes, now, &mut |piece| {
        if scan.checks_payloads() {
            decompressed.extend_from_slice(piece);
        }
        scan.read(piece, &sources);
    });
    let (header, stage) = match checked? {
        BatchCheck::Recode(recode) => (*recode.header(), Stage::Recode(recode)),
        BatchCheck::Good(batch) => {
            let batch = batch.into_batch();
            if !scan.has_begun() {
                scan.read_at_once(&batch, at_once_bytes, &sources);
            }
            let batch = CheckedBatch::trusted(batch);
            if scan.is_complete() {
                checking.doubtful_batches += usize::from(scan.counts().invalid > 0);
                return conclude(partition, batch, &scan, checking.acks, call);
            }
            (*batch.header(), Stage::Checked(batch))
        }
    };
    checking.doubtful_batches += 1;
    let needs_pass = matches!(stage, Stage::Recode(_)) || !scan.has_read_all();
    let is_whole = matches!(stage, Stage::Checked(_)) && !decompressed.is_empty();
    let decompressed = is_whole.then_some(decompressed);
    Ok(Slot::Unvalidated(Box::new(Unvalidated { partition, header, stage, scan, decompressed, needs_pass })))
}

/// Completes the validation of all batches of a request.
pub async fn finish(mut entries: Vec<Entry>, acks: Acks, call: &Call) -> Vec<Entry> {
    let (mut slots, mut batches) = (Vec::new(), Vec::new());
    for Entry { slot, .. } in &mut entries {
        match std::mem::replace(slot, Slot::Done(Err(PartitionError::bare(ErrorCode::UNKNOWN_SERVER_ERROR)))) {
            Slot::Unvalidated(batch) => {
                batches.push(*batch);
                slots.push(slot);
            }
            other => *slot = other,
        }
    }
    let mut questions = None;
    // Each round learns something new, and the questions of a batch are bounded. A subject that is named after a record's type
    // can take two rounds: one for the schema, and one for the subject.
    loop {
        if batches.iter().any(|batch| batch.needs_pass) {
            let broker = call.broker.clone();
            let pass_all = move || {
                let now = broker.runtime.monotonic();
                let pass = |batch: Unvalidated| {
                    let sources = Sources::in_pool(&broker, now, &batch.scan);
                    batch.pass(&sources)
                };
                batches.into_iter().map(pass).collect()
            };
            batches = recode::in_pool(&call.broker, pass_all).await;
        }
        let questions = questions.get_or_insert_with(|| Questions::new(call.broker.runtime.monotonic()));
        for batch in batches.iter_mut().filter(|batch| matches!(batch.stage, Stage::Checked(_))) {
            batch.needs_pass = questions.ask(&call.broker, &mut batch.scan).await;
        }
        if !batches.iter().any(|batch| batch.needs_pass) {
            break;
        }
    }
    for (slot, Unvalidated { partition, header, stage, scan, .. }) in slots.into_iter().zip(batches) {
        let concluded = match stage {
            Stage::Checked(batch) => conclude(partition.clone(), batch, &scan, acks, call),
            Stage::Rejected(rejection) => Err(rejection.into()),
            // The first pass has ended this stage.
            Stage::Recode(_) => continue,
        };
        *slot = concluded.unwrap_or_else(|error| Slot::Done(Err(refused(&call.broker, &partition, &header, error))));
    }
    entries
}

/// Applies the verdict.
fn conclude(
    partition: Arc<Partition>,
    batch: CheckedBatch,
    scan: &Scan,
    acks: Acks,
    call: &Call,
) -> Result<Slot, PartitionError> {
    let error = match scan.verdict() {
        Verdict::Accepted => {
            validation::report(call, &partition, scan);
            return Ok(Slot::Ready(partition, batch));
        }
        Verdict::Refused(rejection) => rejection.into(),
        // All clients retry after this error, and know that nothing was stored.
        Verdict::Undecided(why) => PartitionError::new(ErrorCode::NOT_ENOUGH_REPLICAS, why),
    };
    // A retry of a stored batch must succeed, even if its schema was deleted since.
    let header = *batch.header();
    if let Some((info, ack)) = partition.find_duplicate(batch, acks, call.broker.runtime.now())? {
        check_duplicate(&call.broker, &partition, &header, info.found)?;
        return Ok(Slot::Done(Ok(Stored::new(&partition, &header, info, ack))));
    }
    validation::report(call, &partition, scan);
    Err(error)
}
