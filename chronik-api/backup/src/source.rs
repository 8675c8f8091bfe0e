//! The requests of a backup to its cluster. Each names the leader epoch that it expects, so that no other leader answers it.

use crate::BackupError;
use crate::manifest::Missing;
use crate::topic::selection;
use bytes::Bytes;
use chronik_client::fetcher::{Fetcher, Position, millis, not_now};
use chronik_client::leaders::{Led, by_leader, partitions_of};
use chronik_client::{Client, ClientError, Isolation, To, check};
use chronik_core::ids::LogId;
use chronik_core::metadata::Image;
use chronik_core::metadata::history::{History, MetadataPosition};
use chronik_proto_kafka::api::chronik_backup::{ChronikBackupRequest, ChronikBackupResponse};
use chronik_proto_kafka::api::fetch::PartitionData;
use chronik_proto_kafka::{ErrorCode, Request};
use chronik_wire::operations::WhyUnreadable;
use chronik_wire::operations::reports::Unreadable;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// The limits of a fetch: large enough that round trips matter little, and small beside a broker's memory for responses.
const FETCH_BYTES: i32 = 16 << 20;
const FETCH_PARTITIONS: usize = 256;

/// An offset of each partition.
pub type Offsets = BTreeMap<LogId, i64>;

/// The metadata of the cluster at one moment.
pub struct View {
    /// As it is stored in the backup.
    pub metadata: Bytes,
    pub image: Image,
    /// `None` from a broker of an earlier release.
    pub metadata_position: Option<MetadataPosition>,
    /// No other node has later metadata.
    pub is_latest: bool,
    /// All partitions, by topic.
    pub partitions: Vec<Led>,
    /// The fields above have only these topics, and the internal ones. See [`selection`].
    pub selection: Vec<String>,
}

fn ask_for_backup(
    client: &mut Client,
    to: To,
    request: &ChronikBackupRequest,
) -> Result<ChronikBackupResponse, ClientError> {
    // The client has tried a second connection. If that was closed at this request, too, the broker does not know it.
    let answer = client.ask(to, request).map_err(|why| match why {
        ClientError::Closed { address, api } if api == ChronikBackupRequest::NAME => {
            ClientError::NotServed { address, api }
        }
        why => why,
    })?;
    let why = (ErrorCode(answer.error_code) == ErrorCode::CLUSTER_AUTHORIZATION_FAILED)
        .then(|| "only super users may make backups, which contain the hashes of passwords".into());
    check(answer.error_code, why.as_ref(), || "reading the metadata".into())?;
    Ok(answer)
}

/// Lets a node delay commits of transactions for this time. Zero ends the delay.
pub(crate) fn hold_commits(client: &mut Client, node: i32, span: Duration) -> Result<(), ClientError> {
    let hold_commits_ms = millis(span);
    ask_for_backup(client, To::Node(node), &ChronikBackupRequest { hold_commits_ms, ..Default::default() }).map(drop)
}

/// The records from `offset` on that are lost with a missing or damaged object, if there are any. Fails if the store does.
pub fn missing(client: &mut Client, led: &Led, offset: i64) -> Result<Option<Missing>, ClientError> {
    let request = WhyUnreadable { topic_id: led.id.topic.0, partition: led.id.partition, offset };
    let doing = format!("reading {led} at offset {offset}");
    match client.operate_at(To::Node(led.leader), &request, &doing) {
        Ok(Some(Unreadable { why, lost_until: Some(end) })) if end > offset => {
            Ok(Some(Missing { base: offset, end, why }))
        }
        Ok(Some(Unreadable { why, .. })) => {
            Err(not_now(doing, format!("the object store fails: {why}. `chronik remote status` shows its failures")))
        }
        // Earlier releases do not tell.
        Err(why) if why.code() != Some(ErrorCode::UNSUPPORTED_VERSION) => Err(why),
        _ => Ok(None),
    }
}

/// Whether consumers of committed records get the batch of this producer at `offset`, which is below the last stable offset.
/// `None` if the batch is lost.
pub fn is_committed(
    client: &mut Client,
    partition: &Led,
    producer: i64,
    offset: i64,
) -> Result<Option<bool>, ClientError> {
    let (began, doing) = (Instant::now(), || format!("reading {partition} at offset {offset}"));
    // A response has no records while they are being downloaded.
    while began.elapsed() < client.timeout() {
        let fetcher = Fetcher { isolation: Isolation::ReadCommitted, ..Fetcher::up_to(1) };
        let Some(data) = fetcher.fetch(client, &[Position { partition, offset, last_epoch: -1 }])?.pop() else {
            continue;
        };
        match ErrorCode(data.error_code) {
            ErrorCode::KAFKA_STORAGE_ERROR if missing(client, partition, offset)?.is_some() => return Ok(None),
            ErrorCode::OFFSET_OUT_OF_RANGE => return Err(not_now(doing(), "it was deleted meanwhile")),
            _ => check(data.error_code, None, doing)?,
        }
        if data.last_stable_offset <= offset {
            break;
        }
        if data.records.is_some_and(|records| !records.is_empty()) {
            let mut aborted = data.aborted_transactions.into_iter().flatten();
            return Ok(Some(!aborted.any(|it| it.producer_id == producer && it.first_offset <= offset)));
        }
    }
    Err(not_now(doing(), "the broker sends no records"))
}

impl View {
    /// Asks the controller, which has the latest metadata.
    pub fn read(client: &mut Client, selection: &[String]) -> Result<Self, BackupError> {
        let controller = client.controller()?;
        let request = ChronikBackupRequest { include_metadata: true, ..Default::default() };
        let answer = ask_for_backup(client, controller, &request)?;
        let (metadata_position, is_latest) =
            (MetadataPosition::from_bytes(&answer.metadata_position), answer.is_latest);
        let metadata = selection::metadata(answer.metadata.0, selection)?;
        let image = Image::from_backup(&metadata)?;
        let partitions = Vec::from_iter(partitions_of(&image));
        Ok(Self { metadata, image, metadata_position, is_latest, partitions, selection: selection.to_vec() })
    }

    /// Like [`View::read`]. Fails if a partition has no leader.
    pub fn take(client: &mut Client, selection: &[String]) -> Result<Self, BackupError> {
        let view = Self::read(client, selection)?;
        if let Some(led) = view.partitions.iter().find(|led| led.leader < 0) {
            let why = "it has no leader. `chronik cluster status` shows which nodes are missing";
            return Err(not_now(format!("reading {led}"), why).into());
        }
        Ok(view)
    }

    pub fn history(&self) -> History {
        self.metadata_position.as_ref().map_or(History::default(), |metadata_position| metadata_position.history)
    }

    /// The partitions of the topics with such a name.
    pub fn of(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<&Led> {
        self.partitions.iter().filter(|partition| is_wanted(&partition.topic)).collect()
    }
}

/// The starts or the high watermarks of partitions, with one request to each leader.
pub fn offsets(client: &mut Client, partitions: &[&Led], timestamp: i64) -> Result<Offsets, ClientError> {
    offsets_in(client, partitions, timestamp, Isolation::ReadUncommitted)
}

/// Like [`offsets`]. The ends of committed records are the last stable offsets.
pub fn offsets_in(
    client: &mut Client,
    partitions: &[&Led],
    timestamp: i64,
    isolation: Isolation,
) -> Result<Offsets, ClientError> {
    let mut offsets = Offsets::new();
    for partitions in by_leader(partitions.iter().copied()).into_values() {
        for (led, offset) in partitions.iter().zip(client.offsets_at(&partitions, timestamp, isolation)?) {
            offsets.insert(led.id, offset?);
        }
    }
    Ok(offsets)
}

/// Fetches from the first of these partitions of one leader. Returns nothing if a quota is used up.
pub fn fetch<'a>(
    client: &mut Client,
    positions: impl Iterator<Item = Position<'a>>,
) -> Result<Vec<(&'a Led, PartitionData)>, ClientError> {
    let positions: Vec<Position<'_>> = positions.take(FETCH_PARTITIONS).collect();
    let fetched = Fetcher::up_to(FETCH_BYTES).fetch_awaiting_downloads(client, &positions)?;
    Ok(positions.iter().map(|position| position.partition).zip(fetched).collect())
}
