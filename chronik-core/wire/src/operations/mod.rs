//! Commands and reports for which Kafka has no API. They are sent as JSON in the API ChronikOperation.
//!
//! A new operation needs a row in the table below, the type of its report in [`reports`], and a handler in
//! `chronik_kafka::operations`. Its name is part of the protocol, and stands for the API in the audit log.

pub mod connections;
pub mod disks;
pub mod mirrors;
pub mod racks;
pub mod repair;
pub mod reports;
pub mod store_test;

use crate::error::{ClientError, check};
use crate::schemas;
use chronik_core::copies::inventory::Holding;
use chronik_core::copies::loss::Loss;
use chronik_core::ids::TopicId;
use chronik_core::metadata::controller::forecast::Order;
use chronik_core::metadata::controller::users::Revoked;
use chronik_core::metadata::mirror::settings::{MirroredSettingRecord, SettingKind};
use chronik_core::metadata::mirror::{MirrorChange, Mirrored, NewMirror, NewSourceEpochs, Seen};
use chronik_core::metadata::undo::Command;
use chronik_core::security::Operation::{self as Access, *};
use chronik_core::txn::resolution::OpenTransaction;
use chronik_proto_kafka::ErrorCode;
use chronik_proto_kafka::api::chronik_operation::{ChronikOperationRequest, ChronikOperationResponse};
use mirrors::Packed;
use reports::*;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A row has the name and the fields of the request, the report, the [`Route`], and the [`Right`]s, which are all needed.
macro_rules! operations {
    ($($(#[$doc:meta])* $name:ident { $($field:ident: $kind:ty),* } => $report:ty, $route:ident, $rights:expr $(, takes $seconds:literal)?;)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Debug, Serialize, Deserialize)]
        #[serde(deny_unknown_fields)]
        pub struct $name { $(pub $field: $kind),* }

        impl Operation for $name {
            type Report = $report;
            const NAME: &str = stringify!($name);
            const ROUTE: Route = Route::$route;
            $(const TAKES: Duration = Duration::from_secs($seconds);)?

            #[allow(unused_variables, unused_imports)]
            fn rights(&self) -> Vec<Right<'_>> {
                use Right::*;
                let Self { $($field),* } = self;
                Vec::from_iter($rights)
            }
        }
    )*};
}

operations! {
    /// Makes each replica of a topic compact its committed records once.
    CompactTopic { topic: String } => (), Controller, [Topic(AlterConfigs, topic)];
    /// Lists this node's replicas of a topic that have not carried out the last [`CompactTopic`].
    DescribeCompaction { topic: String } => Compaction, Node, [Topic(DescribeConfigs, topic)];
    /// Closes the engine of a topic's shadow, or kills its process. It is then started again and checked.
    RestartShadow { topic: String, kills: bool } => (), Controller, [Topic(AlterConfigs, topic)];
    /// Describes this node's part of a topic's shadow or move.
    DescribeSecondLogs { topic: String } => SecondLogs, Node, [Topic(DescribeConfigs, topic)];
    /// Says whether this node is the controller, or follows one that the client cannot connect to. Metadata cannot say that: a node
    /// without a controller names itself there.
    IsController {} => bool, Node, [];
    /// Lists what can be restored of the topics that the client may describe.
    ListKept {} => Vec<SoftDeleted>, Controller, [];
    /// Restores, erases or hides the soft-deleted data of the topics with these names. Fails with the first refusal.
    Undo { commands: Vec<(String, Text<Command>)>, dry_run: bool } => (), Controller, commands.iter().flat_map(to_undo);
    /// Stores the retention in the configuration file of a node. Returns the number of topics whose retention falls.
    StoreRetention { node: i32, ms: Option<i64>, bytes: Option<u64>, deletes: bool, compacts: bool, offsets_ms: i64 } => usize, Controller, [Cluster(ClusterAction)];
    /// Describes drains, rebalances, and topics that get more replicas.
    DescribeMoves {} => Moves, Controller, [Cluster(DescribeConfigs)];
    /// Measures the cluster and proposes a rebalance.
    ProposeRebalance {} => Proposal, Controller, [Cluster(DescribeConfigs)];
    /// Begins the plan of a [`Proposal`]. Without a plan, stops the running rebalance.
    Rebalance { plan: Option<String> } => (), Controller, [Cluster(AlterConfigs), Cluster(Alter)];
    /// Takes a drain back, also one whose node has left the cluster.
    CancelDrain { node: i32 } => (), Controller, [Cluster(AlterConfigs), Cluster(Alter)];
    /// Removes the replicas of a topic above this number. With `is_for_all`, an internal topic keeps those that it needs.
    ReduceReplicas { topic: String, replicas: usize, is_for_all: bool, dry_run: bool } => Reduced, Controller, [Cluster(Alter), Topic(AlterConfigs, topic)];
    /// Describes the tiered storage of this node, and of the partitions that it leads.
    DescribeRemote {} => Remote, Node, [Cluster(DescribeConfigs)];
    /// Lets this node test its object store. Returns the number of the test.
    BeginStoreTest {} => u64, Node, [Cluster(DescribeConfigs)];
    /// Waits for the end of that test.
    AwaitStoreTest { number: u64, wait_ms: u64 } => store_test::StoreTest, Node, [Cluster(DescribeConfigs)], takes 10;
    /// Lets this node write a small object, or look for that of another node. `None` if it is missing.
    ProbeStore { of_other: Option<store_test::Probe> } => Result<Option<store_test::Probe>, String>, Node, [Cluster(DescribeConfigs)], takes 2;
    /// Stores that a backup is complete, and how old its state is. The age does not depend on the client's clock.
    RecordBackup { age_ms: u32 } => (), Controller, [Cluster(Alter)];
    /// Asks the leader why the object store does not return a record. `None` if it does, or if the record is not read from there.
    WhyUnreadable { topic_id: [u8; 16], partition: i32, offset: i64 } => Option<Unreadable>, Node, [Cluster(ClusterAction)];
    /// Describes the cluster as one node sees it, like `/cluster`. The crate `chronik` has the handler.
    ClusterStatus {} => crate::status::Status, Any, [Cluster(Alter)];
    /// Lets the nodes test all transports to each other, like `/cluster/links`. It takes long if one is blocked.
    CheckLinks {} => Vec<crate::status::Probes>, Any, [Cluster(Alter)], takes 5;
    /// Says whether the cluster is healthy, or whether a node can stop, like `/cluster/health`.
    ClusterHealth { can_stop: Option<i32> } => crate::health::Health, Any, [Cluster(Describe)], takes 6;
    /// Describes this node for [`ClusterHealth`].
    DescribeHealth {} => crate::health::NodeHealth, Node, [Cluster(ClusterAction)];
    /// Tests who answers at the advertised addresses of another node. A listener without a clear result is left out.
    ProbeListeners { node: i32 } => Vec<(String, Reach)>, Node, [Cluster(ClusterAction)];
    /// Returns the token that this node's listeners send back for the next seconds.
    ExpectProbe {} => String, Node, [Cluster(ClusterAction)];
    /// Lists the problems that only this node can find.
    DescribeFindings {} => repair::NodeFindings, Node, [Cluster(ClusterAction)];
    /// Checks this node's stored records for about a second, from a position on.
    Scrub { topic: Option<String>, from: Option<repair::Position> } => repair::Step, Node, [Cluster(Alter)], takes 30;
    /// Lists this node's damaged replicas. With `retries`, their repair is attempted now.
    DescribeDamage { topic: Option<String>, retries: bool } => Vec<repair::Damaged>, Node, [Cluster(Alter)];
    /// Lets this node give up the known damaged records of a topic, as far as no replica has a usable copy.
    GiveUpDamage { topic: String } => (), Node, [Cluster(Alter), Topic(Delete, topic)];
    /// Like [`GiveUpDamage`], also if a node with a replica has an offline disk.
    GiveUpDamageNow { topic: String } => (), Node, [Cluster(Alter), Topic(Delete, topic)];
    /// Says what an order would lose, after asking the nodes of all replicas. For a disk, ask its node. It changes nothing.
    DescribeLoss { order: Order } => Loss, Any, [Cluster(Alter)], takes 10;
    /// Lists this node's copies of these partitions, in their order.
    ListCopies { logs: Vec<repair::Position> } => Vec<Holding>, Node, [Cluster(ClusterAction)], takes 5;
    /// Like [`ReadCopy`], for one of the stale copies of this node's replica. They are numbered from 0.
    ReadSpare { from: repair::Position, upto: i64, number: usize } => repair::StaleCopyOffer, Node, [Cluster(ClusterAction)];
    /// Checks the records of this node's replica from a position on. With `upto`, also returns them.
    ReadCopy { from: repair::Position, upto: Option<i64> } => repair::Offer, Node, [Cluster(ClusterAction)];
    /// Moves the leadership of a node's damaged replicas to intact ones. For some seconds, no leadership returns to the node.
    HandOverDamaged { node: i32, successors: Vec<repair::Successor> } => (), Controller, [Cluster(ClusterAction)];
    /// Lets the coordinator write the markers that partitions refuse because of its epoch. False if there are none.
    CompleteTransaction { id: String } => bool, Node, [Cluster(ClusterAction)];
    /// Asks this node's coordinators for the outcomes of transactions that a loss may have left open.
    ResolveTransactions { open: Vec<OpenTransaction> } => repair::Outcomes, Node, [Cluster(ClusterAction)];
    /// Describes a node for a bug report, like `/bundle`: the one that is asked, or another one. The crate `chronik` has the handler.
    DescribeNode { node: Option<i32> } => NodeFiles, Any, [Cluster(Alter)], takes 20;
    /// Describes this node's disk, and the sizes and the traffic of its replicas.
    DescribeLoad {} => Load, Node, [Cluster(ClusterAction)];
    /// Lists the connections of this node's clients.
    ListConnections { query: connections::Query } => connections::Listing, Node, [Cluster(Describe)];
    /// Describes the disks of this node.
    DescribeDisks {} => disks::NodeDisks, Node, [Cluster(Describe)];
    /// Moves all replicas from a disk of this node to its other ones, or takes that back.
    DrainDisk { path: String, drains: bool } => (), Node, [Cluster(Alter)], takes 10;
    /// Takes what is at the path of an offline disk as a new disk. Returns the partitions whose only copy was there.
    ReplaceDisk { path: String, gives_up: bool, dry_run: bool } => Vec<String>, Node, [Cluster(Alter)], takes 20;
    /// Continues without an offline or drained disk. Returns the partitions whose only copy was there.
    ForgetDisk { path: String, gives_up: bool, dry_run: bool } => Vec<String>, Node, [Cluster(Alter)], takes 20;
    /// Lets this node promote its best log of each of these partitions that has no leader. The offsets are the highest known starts.
    /// Returns those that this node knows. With `dry_run`, it promotes nothing.
    PromoteLogs { logs: Vec<repair::Position>, dry_run: bool } => Vec<repair::Position>, Node, [Cluster(ClusterAction)], takes 7;
    /// Describes the work of share groups in the partitions that this node leads.
    DescribeShares {} => Vec<Shares>, Node, [Cluster(ClusterAction)];
    /// Describes what waits for a share group in the partitions that this node leads, of topics that the client may describe.
    DescribeWaits { group: String } => GroupWaits, Node, [Group(Describe, group)];
    /// Pauses the deliveries to a share group, or resumes them.
    PauseGroup { group: String, pauses: bool } => (), Controller, [Group(AlterConfigs, group)];
    /// Lists the mirrored topics that the client may describe.
    DescribeMirrors {} => Vec<Packed<Mirrored>>, Controller, [];
    /// Creates mirrored topics, or adds partitions to them. This and the next three are only for super users.
    CreateMirrors { topics: Vec<Packed<NewMirror>> } => Vec<Result<Packed<Mirrored>, String>>, Controller, [];
    /// Changes the states of mirrored topics: all of them, or none.
    ChangeMirrors { changes: Vec<Packed<MirrorChange>> } => Vec<Packed<Mirrored>>, Controller, [];
    /// Stores the leader epochs that copied batches had at the source.
    StoreSourceEpochs { topics: Vec<Packed<NewSourceEpochs>> } => Vec<Result<Packed<Mirrored>, String>>, Controller, [];
    /// Stores what the copier sees at the source.
    ReportMirrors { topics: Vec<Packed<(TopicId, Seen)>> } => (), Controller, [];
    /// Lists the settings of one kind that copiers have written. `None` if the cluster cannot store them yet.
    DescribeMirroredSettings { kind: SettingKind } => Option<Vec<MirroredSettingRecord>>, Controller, [];
    /// Stores which settings a copier has written.
    StoreMirroredSettings { entries: Vec<MirroredSettingRecord> } => (), Controller, [];
    /// Creates a topic that is restored from a backup, or finds it again. Returns its id. This and the next one are only for super users.
    BeginRestore { topic: Packed<NewMirror>, defaults: Vec<(String, String)> } => [u8; 16], Controller, [];
    /// Opens that topic for clients. False if it was open already.
    EndRestore { topic_id: [u8; 16], dry_run: bool } => bool, Controller, [];
    /// Ends a user's sessions of the console. Returns their number.
    LogOutUser { user: String } => usize, Controller, [Cluster(Alter)], takes 20;
    /// Removes users from `super.users`. With `deletes`, also removes their passwords, delegation tokens and sessions.
    RevokeUsers { users: Vec<String>, deletes: bool, dry_run: bool } => Revoked, Controller, [Cluster(Alter)], takes 20;
    /// Opens a session, unless the digest of the user's passwords has changed. This and the next one are only for nodes.
    OpenSession { id: [u8; 32], user: String, method: String, expires_ms: i64, passwords: Option<Vec<u8>> } => i64, Controller, [];
    /// Ends a session. False if it does not exist.
    EndSession { id: [u8; 32], dry_run: bool } => bool, Controller, [];
    /// Asks the schema registry, which checks the rights on its subjects. Only nodes may name a `client`.
    Schemas { request: schemas::Request, client: Option<schemas::Forwarded> } => Result<schemas::Answer, schemas::Error>, Any, [], takes 15;
}

/// Restoring a topic needs the rights to create and to delete it: the next owner of a name usually has only the first. Restoring
/// records needs the right to change the retention. Erasing needs the right to delete the topic.
fn to_undo((topic, Text(command)): &(String, Text<Command>)) -> Vec<Right<'_>> {
    let to = |access| Right::TopicOrCluster(access, topic);
    match command {
        Command::Restore(..) => vec![to(Create), to(Delete)],
        Command::RestoreRecords(_) => vec![Right::Topic(AlterConfigs, topic)],
        Command::Erase(_) | Command::EraseRecords(_) => vec![to(Delete)],
        Command::Hide(..) | Command::StoreOutcomes(..) => vec![Right::Cluster(ClusterAction)],
    }
}

/// Where an operation runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    Any,
    /// On the node that the caller names.
    Node,
    /// Other nodes forward it.
    Controller,
}

/// A right that the client needs.
#[derive(Clone, Copy, Debug)]
pub enum Right<'a> {
    Cluster(Access),
    Topic(Access, &'a str),
    TopicOrCluster(Access, &'a str),
    Group(Access, &'a str),
}

/// The request of an operation. A node refuses a field that it does not know.
pub trait Operation: Serialize + DeserializeOwned + Send + Sync + 'static {
    type Report: Serialize + DeserializeOwned + Send;
    const NAME: &str;
    const ROUTE: Route;
    /// How long a node may work on it, in addition to the client's time-out.
    const TAKES: Duration = Duration::ZERO;

    fn rights(&self) -> Vec<Right<'_>>;

    fn encode(&self) -> ChronikOperationRequest {
        // All requests can be written as JSON.
        ChronikOperationRequest {
            name: Self::NAME.into(),
            request: serde_json::to_vec(self).unwrap_or_default().into(),
        }
    }

    /// `doing` describes the request in errors.
    fn decode(response: &ChronikOperationResponse, doing: &str) -> Result<Self::Report, ClientError> {
        check(response.error_code, response.error_message.as_ref(), || doing.to_owned())?;
        let message = |why| format!("the node's report cannot be read: {why}. Use the command line of its release");
        serde_json::from_slice(&response.report)
            .map_err(|why| ClientError::refused(doing, ErrorCode::UNKNOWN_SERVER_ERROR, message(why)))
    }
}

/// The error for a node that lacks an operation.
pub fn unsupported(doing: &str) -> ClientError {
    let message = "the node runs an older release, which cannot do this. Upgrade all nodes first";
    ClientError::refused(doing, ErrorCode::UNSUPPORTED_VERSION, message)
}
