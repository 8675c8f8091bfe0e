//! The kinds of problems, with their names and alert rules.

/// What is wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    NoController,
    NotReady,
    NoLeader,
    TooFewInSync,
    NotInSync,
    NodeDown,
    NodeSilent,
    NotConnected,
    OtherTransport,
    ReplicationCut,
    LogsFailed,
    StrayLogs,
    DiskFull,
    DiskNearlyFull,
    NoVoterToSpare,
    NewDiskWithoutVote,
    GroupFallsBehind,
    TransactionStaysOpen,
    CompactionBlocked,
    CompactionLate,
    RemoteFails,
    UploadsLate,
    FewDescriptorsLeft,
    CertificateExpires,
    CertificateForOtherHost,
    LoginsWait,
    NotFinalized,
    MirrorStopped,
    MirrorBehind,
    CopierSilent,
    MirrorWritesPaused,
    SourceWrittenAfterSwitch,
    GroupOnBothSides,
    MaintenanceFails,
    TooManyProducers,
    #[doc(hidden)]
    WrongClock,
    #[doc(hidden)]
    SlowStorage,
    #[doc(hidden)]
    LargePacketsLost,
    #[doc(hidden)]
    ClientPortUnreachable,
    #[doc(hidden)]
    ReadErrors,
    #[doc(hidden)]
    RecordsDamaged,
    #[doc(hidden)]
    MarkerNotWritten,
    QueueAtLimit,
    #[doc(hidden)]
    FileDamaged,
    #[doc(hidden)]
    RecordsRemoved,
}

impl Kind {
    pub const ALL: [Self; 45] = [
        Self::NoController,
        Self::NotReady,
        Self::NoLeader,
        Self::TooFewInSync,
        Self::NotInSync,
        Self::NodeDown,
        Self::NodeSilent,
        Self::NotConnected,
        Self::OtherTransport,
        Self::ReplicationCut,
        Self::LogsFailed,
        Self::StrayLogs,
        Self::DiskFull,
        Self::DiskNearlyFull,
        Self::NoVoterToSpare,
        Self::NewDiskWithoutVote,
        Self::GroupFallsBehind,
        Self::TransactionStaysOpen,
        Self::CompactionBlocked,
        Self::CompactionLate,
        Self::RemoteFails,
        Self::UploadsLate,
        Self::FewDescriptorsLeft,
        Self::CertificateExpires,
        Self::CertificateForOtherHost,
        Self::LoginsWait,
        Self::NotFinalized,
        Self::MirrorStopped,
        Self::MirrorBehind,
        Self::CopierSilent,
        Self::MirrorWritesPaused,
        Self::SourceWrittenAfterSwitch,
        Self::GroupOnBothSides,
        Self::MaintenanceFails,
        Self::TooManyProducers,
        Self::WrongClock,
        Self::SlowStorage,
        Self::LargePacketsLost,
        Self::ClientPortUnreachable,
        Self::ReadErrors,
        Self::RecordsDamaged,
        Self::MarkerNotWritten,
        Self::QueueAtLimit,
        Self::FileDamaged,
        Self::RecordsRemoved,
    ];

    /// The name in `/cluster`, and the alert rule in `alerts.yml` that fires for the same problem.
    fn names(self) -> (&'static str, Option<&'static str>) {
        match self {
            Self::NoController => ("no_controller", Some("ChronikNoController")),
            Self::NotReady => ("not_ready", Some("ChronikNotReady")),
            Self::NoLeader => ("no_leader", Some("ChronikPartitionsWithoutLeader")),
            Self::TooFewInSync => ("too_few_in_sync", Some("ChronikPartitionsUnwritable")),
            Self::NotInSync => ("not_in_sync", Some("ChronikReplicasBehind")),
            Self::NodeDown => ("node_down", Some("ChronikBrokerFenced")),
            Self::NodeSilent => ("node_silent", None),
            Self::NotConnected => ("not_connected", Some("ChronikNodesNotConnected")),
            Self::OtherTransport => ("other_transport", Some("ChronikLinkOnOtherTransport")),
            Self::ReplicationCut => ("replication_cut", Some("ChronikReplicationCut")),
            Self::LogsFailed => ("logs_failed", Some("ChronikLogsFailed")),
            Self::StrayLogs => ("stray_logs", Some("ChronikStrayLogs")),
            Self::DiskFull => ("disk_full", Some("ChronikDiskFull")),
            Self::DiskNearlyFull => ("disk_nearly_full", Some("ChronikDiskNearlyFull")),
            Self::NoVoterToSpare => ("no_voter_to_spare", Some("ChronikNoVoterToSpare")),
            Self::NewDiskWithoutVote => ("new_disk_without_vote", None),
            Self::GroupFallsBehind => ("group_falls_behind", None),
            Self::TransactionStaysOpen => ("transaction_stays_open", Some("ChronikTransactionStaysOpen")),
            Self::CompactionBlocked => ("compaction_blocked", Some("ChronikCompactionBlocked")),
            Self::CompactionLate => ("compaction_late", Some("ChronikCompactionLate")),
            Self::RemoteFails => ("remote_fails", Some("ChronikRemoteFails")),
            Self::UploadsLate => ("uploads_late", Some("ChronikUploadsLate")),
            Self::FewDescriptorsLeft => ("few_descriptors_left", Some("ChronikFewDescriptorsLeft")),
            Self::CertificateExpires => ("certificate_expires", Some("ChronikCertificateExpires")),
            Self::CertificateForOtherHost => ("certificate_for_other_host", Some("ChronikCertificateForOtherHost")),
            Self::LoginsWait => ("logins_wait", None),
            Self::NotFinalized => ("upgrade_not_finalized", Some("ChronikUpgradeNotFinalized")),
            Self::MirrorStopped => ("mirror_stopped", Some("ChronikMirrorStopped")),
            Self::MirrorBehind => ("mirror_behind", Some("ChronikMirrorBehind")),
            Self::CopierSilent => ("copier_silent", Some("ChronikMirrorCopierSilent")),
            Self::MirrorWritesPaused => ("mirror_writes_paused", Some("ChronikMirrorWritesPaused")),
            Self::SourceWrittenAfterSwitch => ("source_written_after_switch", Some("ChronikMirrorSourceWritten")),
            Self::GroupOnBothSides => ("group_on_both_sides", Some("ChronikMirrorGroupOnBothSides")),
            Self::MaintenanceFails => ("maintenance_fails", Some("ChronikMaintenanceFails")),
            Self::TooManyProducers => ("too_many_producers", Some("ChronikTooManyProducers")),
            Self::WrongClock => ("wrong_clock", Some("ChronikWrongClock")),
            Self::SlowStorage => ("slow_storage", Some("ChronikSlowStorage")),
            Self::LargePacketsLost => ("large_packets_lost", Some("ChronikLargePacketsLost")),
            Self::ClientPortUnreachable => ("client_port_unreachable", Some("ChronikClientPortUnreachable")),
            Self::ReadErrors => ("read_errors", Some("ChronikReadErrors")),
            Self::RecordsDamaged => ("records_damaged", Some("ChronikRecordsDamaged")),
            Self::FileDamaged => ("file_damaged", Some("ChronikFileDamaged")),
            Self::RecordsRemoved => ("records_removed", Some("ChronikRecordsRemoved")),
            Self::MarkerNotWritten => ("marker_not_written", Some("ChronikMarkerNotWritten")),
            Self::QueueAtLimit => ("queue_at_limit", Some("ChronikQueueStandsStill")),
        }
    }

    /// The name in `/cluster`.
    pub fn name(self) -> &'static str {
        self.names().0
    }

    /// The alert rule that fires for the same problem. `None` if no metric shows it.
    pub fn alert(self) -> Option<&'static str> {
        self.names().1
    }
}
