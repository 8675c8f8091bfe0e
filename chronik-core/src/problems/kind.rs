//! The table of all kinds of problems. The manual's table is generated from it.

/// A row has the variant, the name, the alert rule, the meaning and the remedy.
macro_rules! kinds {
    ($($(#[$attribute:meta])* $kind:ident: $name:literal, $alert:expr, $meaning:literal, $remedy:literal;)*) => {
        /// What is wrong.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub enum Kind {
            $(#[doc = $meaning] $(#[$attribute])* $kind,)*
        }

        impl Kind {
            pub const ALL: [Self; [$($name),*].len()] = [$(Self::$kind),*];

            /// The name in `/cluster`.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)*
                }
            }

            /// The alert rule that fires for the same problem. `None` if no metric shows it.
            pub fn alert(self) -> Option<&'static str> {
                match self {
                    $(Self::$kind => $alert,)*
                }
            }

            /// When the problem is reported.
            pub fn meaning(self) -> &'static str {
                match self {
                    $(Self::$kind => $meaning,)*
                }
            }

            /// What to do. A problem whose cause is known in more detail has a more exact text.
            pub fn remedy(self) -> &'static str {
                match self {
                    $(Self::$kind => $remedy,)*
                }
            }
        }
    };
}

// The status lists problems of the same urgency in this order. New kinds are added at the end.
kinds! {
    NoController: "no_controller", Some("ChronikNoController"),
        "A node hears no controller, so no topic, configuration or leader changes.",
        "Start the voters that are not reachable, or repair the network to them.";
    NotReady: "not_ready", Some("ChronikNotReady"),
        "A node runs, and does not serve clients.",
        "Wait if the broker is starting or stopping. Otherwise its log says more.";
    NoLeader: "no_leader", Some("ChronikPartitionsWithoutLeader"),
        "Partitions have no leader.",
        "Start the node that the status names. If it runs, look at its disk and its log.";
    TooFewInSync: "too_few_in_sync", Some("ChronikPartitionsUnwritable"),
        "Partitions have fewer in-sync replicas than `min.insync.replicas`, and refuse `acks=all`.",
        "Start the nodes of the missing replicas, or solve their other problems.";
    NotInSync: "not_in_sync", Some("ChronikReplicasBehind"),
        "Replicas are not in sync, and no other problem explains it.",
        "Wait: the replicas are catching up. If the number does not fall, `not_following` in `chronik cluster status --json` of \
         their node says why.";
    NodeDown: "node_down", Some("ChronikBrokerFenced"),
        "The controller receives no heartbeats of a node.",
        "Start it. If it runs, its log contains the reason. If its disk is lost, start it with a new one. If it \
         will not return, `chronik cluster drain` replaces its replicas.";
    NodeSilent: "node_silent", None,
        "A node that counts as running does not answer the node that was asked.",
        "Check that node, its load, and the network to it. Until it answers, its own problems and the data of its partitions \
         are missing.";
    NotConnected: "not_connected", Some("ChronikNodesNotConnected"),
        "A node has no Raft or replication connection to another one.",
        "Check the network and the firewalls between these nodes.";
    OtherTransport: "other_transport", Some("ChronikLinkOnOtherTransport"),
        "A link works, but not with the transport or the encryption that it should use.",
        "Clients are not affected. The link changes by itself when the cause is removed. `chronik cluster check-links` tests all \
         transports.";
    ReplicationCut: "replication_cut", Some("ChronikReplicationCut"),
        "Running nodes have no replication connection, so other replicas take over.",
        "Open the port of `replication.listen` in the firewall: for UDP with QUIC, otherwise for TCP.";
    LogsFailed: "logs_failed", Some("ChronikLogsFailed"),
        "Logs of a node are offline: they have failed or are missing, or their storage plug-in is.",
        "The node's log has the reason for each partition. See the manual's page on recovery.";
    StrayLogs: "stray_logs", Some("ChronikStrayLogs"),
        "A node keeps logs that the metadata does not name.",
        "The node's log lists them. Check that the node has the right data directory. Move a log that does not belong \
         there away. Only if its records are not needed, start the node with --delete-log ID.";
    DiskFull: "disk_full", Some("ChronikDiskFull"),
        "A node refuses writes for lack of space.",
        "Free up space: lower retention.bytes of large topics, run `chronik topic delete-records`, delete topics, or enlarge the disk.";
    DiskNearlyFull: "disk_nearly_full", Some("ChronikDiskNearlyFull"),
        "Less than a tenth of a node's disk is free.",
        "Free up space, as for a full disk.";
    NoVoterToSpare: "no_voter_to_spare", Some("ChronikNoVoterToSpare"),
        "A voter is missing, and the cluster stops if one more fails.",
        "Do not stop another node before the missing one is back.";
    NewDiskWithoutVote: "new_disk_without_vote", None,
        "A voter has a new data directory, which has not taken over the vote yet.",
        "Wait until that node is a follower before you stop another node. If it does not join, its own status says why.";
    GroupFallsBehind: "group_falls_behind", None,
        "The lag of a group is at least 1,000, and has more than doubled over at least five minutes.",
        "Look at what its consumers wait for, or start more of them. A consumer group uses up to one for each partition.";
    TransactionStaysOpen: "transaction_stays_open", Some("ChronikTransactionStaysOpen"),
        "A transaction has been open for longer than `transactions.max_timeout_ms`.",
        "See which one it is, and abort it if its producer is gone.";
    CompactionBlocked: "compaction_blocked", Some("ChronikCompactionBlocked"),
        "A log cannot be compacted, and grows.",
        "The node's log names the reason. See the manual's page on compaction.";
    CompactionLate: "compaction_late", Some("ChronikCompactionLate"),
        "A log has been due for compaction for more than an hour.",
        "Raise limits.compaction_bytes_per_second and limits.compaction_memory_bytes, or look at the load of its disk.";
    RemoteFails: "remote_fails", Some("ChronikRemoteFails"),
        "Requests of a node to the object store have failed for more than a minute.",
        "Check the object store, and [remote] in the node's configuration. Meanwhile consumers of uploaded records wait, and \
         new records stay on the local disks.";
    UploadsLate: "uploads_late", Some("ChronikUploadsLate"),
        "Segments have waited for their upload for more than 15 minutes.",
        "Raise remote.upload_bytes_per_second or remote.memory_bytes, or check the network to the object store.";
    FewDescriptorsLeft: "few_descriptors_left", Some("ChronikFewDescriptorsLeft"),
        "A node uses more than 80% of its file descriptors.",
        "Raise the hard limit (LimitNOFILE in a systemd unit), and restart the node.";
    CertificateExpires: "certificate_expires", Some("ChronikCertificateExpires"),
        "A certificate of a node expires within 30 days, or has expired.",
        "Install a new certificate. It is used without a restart.";
    CertificateForOtherHost: "certificate_for_other_host", Some("ChronikCertificateForOtherHost"),
        "The certificate of a listener is not valid for the host that it advertises.",
        "Install a certificate for the advertised host, or correct kafka.advertise. A new certificate is used without a restart.";
    LoginsWait: "logins_wait", None,
        "A node delays logins from an address, because many passwords were wrong.",
        "Find the clients at this address that use a wrong password. The node's log names them.";
    NotFinalized: "upgrade_not_finalized", Some("ChronikUpgradeNotFinalized"),
        "An upgrade has not been finalized for more than a week.",
        "When no node will return to an earlier release, run `chronik cluster upgrade --finalize`.";
    MirrorStopped: "mirror_stopped", Some("ChronikMirrorStopped"),
        "A mirrored topic no longer follows its source.",
        "Continue with `chronik mirror resume` when the cause is gone. To keep the records here and accept writes, run `chronik \
         mirror failover`. To give them up and copy the topic again, delete it here.";
    MirrorBehind: "mirror_behind", Some("ChronikMirrorBehind"),
        "A mirrored topic is more than 15 minutes behind its source.",
        "Wait if this is the first copy and the lag falls. Otherwise raise --rate of `chronik mirror run`, or check the network \
         and the source's quotas.";
    CopierSilent: "copier_silent", Some("ChronikMirrorCopierSilent"),
        "No copier has reported on a mirrored topic for two minutes.",
        "Start `chronik mirror run`. If it runs, read its output, and check the source.";
    MirrorWritesPaused: "mirror_writes_paused", Some("ChronikMirrorWritesPaused"),
        "A switch or a return has paused the writes on both sides for more than five minutes.",
        "Repeat `chronik mirror switch` or `chronik mirror return`, or take it back with --cancel.";
    SourceWrittenAfterSwitch: "source_written_after_switch", Some("ChronikMirrorSourceWritten"),
        "The source of a switched topic has got records that are missing here.",
        "Stop the producers that still write to the source; its lock does not hold for super users. Read their records there \
         from the switch offset on, and write them here. A return is refused. `chronik mirror finish` ends the report.";
    GroupOnBothSides: "group_on_both_sides", Some("ChronikMirrorGroupOnBothSides"),
        "Groups of a mirrored topic have members here and at the source.",
        "Stop their consumers on one side.";
    MaintenanceFails: "maintenance_fails", Some("ChronikMaintenanceFails"),
        "Replicas keep failing to delete old records, to save a checkpoint, or to move to their storage engine.",
        "Remove the cause before the disk is full. The node retries, and its log has the reason for each partition.";
    TooManyProducers: "too_many_producers", Some("ChronikTooManyProducers"),
        "A node refuses new producers, because `limits.producers_memory_bytes` is used up.",
        "Look for an application that creates a producer for each record. Lower producer.id.expiration.ms with `chronik broker \
         configure`, or raise the limit and restart the node.";
    WrongClock: "wrong_clock", Some("ChronikWrongClock"),
        "The clock of a node has jumped, or differs from those of other nodes. Or a single broker has not run for a day or more.",
        "If the clock of that machine is wrong, correct it, and check its time service. Until then the node uses the time of the voters.";
    SlowStorage: "slow_storage", Some("ChronikSlowStorage"),
        "The storage of a node takes seconds, unlike that of its peers. Or a write has waited for 20 s.",
        "Check that disk or plug-in, and the kernel's log. The partitions return when it has recovered.";
    SlowDisk: "slow_disk", Some("ChronikSlowDisk"),
        "The writes and syncs of a node take much longer than those of its peers.",
        "Check that disk, and what else uses it. The partitions return when it has recovered. To accept the difference, raise \
         cluster.slow_disk_ms on that node.";
    LargePacketsLost: "large_packets_lost", Some("ChronikLargePacketsLost"),
        "Small packets of a node reach its peers, and large ones do not.",
        "Check the MTU of that machine and of the path to it. `chronik cluster check-links` tests all links.";
    ClientPortUnreachable: "client_port_unreachable", Some("ChronikClientPortUnreachable"),
        "A node has no clients, and its peers cannot reach it at an address that it advertises.",
        "Check the firewall of that machine, and the address that the listener advertises.";
    ReadErrors: "read_errors", Some("ChronikReadErrors"),
        "The storage of a node keeps returning errors for reads.",
        "Check the kernel's log. If the disk is failing, exchange it, and keep the old one. Then start the node, or run \
         `chronik disk replace` for a further disk.";
    RecordsDamaged: "records_damaged", Some("ChronikRecordsDamaged"),
        "Records of a replica are damaged or missing, and not repaired yet.",
        "The repair is automatic if an intact copy is online. Otherwise `chronik cluster scrub` names the remedy.";
    MarkerNotWritten: "marker_not_written", Some("ChronikMarkerNotWritten"),
        "A transaction cannot end, because its coordinator cannot write a marker.",
        "Solve the other problems of that partition. The coordinator retries.";
    QueueAtLimit: "queue_at_limit", Some("ChronikQueueStandsStill"),
        "A share group gets no new records of a partition, because too many wait for a retry.",
        "Find out why its workers fail. The partition continues when records are finished. The limit is \
         share.partition.max.record.locks.";
    FileDamaged: "file_damaged", Some("ChronikFileDamaged"),
        "A small file of a data directory was damaged or missing at the start.",
        "Check the disk, and then all records with `chronik cluster scrub`, which ends the report.";
    RecordsRemoved: "records_removed", Some("ChronikRecordsRemoved"),
        "A replica has removed records that may have been acknowledged, because its leader lacks them.",
        "Read them with `chronik log dump --records`, produce again what is needed, and run `chronik log discard`.";
    LogQuarantined: "remains_kept", Some("ChronikRemainsKept"),
        "A node has quarantined a log that may have the last copy of records.",
        "Read it with `chronik log dump --records`, produce again what is needed, and run `chronik log discard`.";
    TaskFails: "task_fails", Some("ChronikTaskFails"),
        "A background task has panicked, which is a bug. If the node repeats its work, the report ends after 10 minutes without a \
         panic.",
        "Save the node's log, and report the bug with it and with `chronik cluster bundle`. If the problem stays, restart the \
         node.";
    InternalTopicMissing: "internal_topic_missing", Some("ChronikInternalTopicMissing"),
        "An internal topic was deleted or is needed for the first time, and cannot be created. Its groups or transactions have no coordinator.",
        "Start the nodes that are missing, or delete topics to get below limits.partitions. The nodes then create the \
         topic.";
    TransactionHangs: "transaction_hangs", Some("ChronikTransactionHangs"),
        "A partition has a transaction that is open for longer than any time-out, as after a deletion of `__transaction_state`.",
        "Solve all other problems first: a transaction that is being committed must not be aborted. If it stays, and `chronik \
         transaction list` shows none that is so old, no coordinator will end it: abort it in this partition.";
    QueueStateMissing: "queue_state_missing", Some("ChronikQueueStateMissing"),
        "Workers of a share group fetch a topic for which the group has no stored progress, and get no records.",
        "Stop its workers, set its start offsets with `chronik group reset-offsets`, and start them again. `--to-start` also \
         repeats finished jobs, and `--to-time` repeats fewer.";
    QueueJobsDeleted: "queue_jobs_deleted", Some("ChronikQueueJobsDeleted"),
        "Records were deleted while they waited for a retry in a share group. The report ends after an hour without another one.",
        "Raise the topic's retention above all back-offs together, or lower the group's chronik.retry.backoff.ms. Either ends \
         the report. The node's log names the partitions. Produce again what is needed.";
    DeadLettersWait: "dead_letters_wait", Some("ChronikDeadLettersWait"),
        "Failed jobs of a share group stay unfinished, because its dead-letter topic is missing, is not enabled, lacks the \
         prefix or is mirrored. Their partitions stop at the limit of record locks.",
        "Create or enable the topic, or give the group another one. The letters are then written. To drop the jobs instead, \
         remove the group's errors.deadletterqueue.topic.name.";
    DeadLettersLost: "dead_letters_lost", Some("ChronikDeadLettersLost"),
        "Failed jobs were finished without a dead letter, or with an incomplete one. The report has their offsets. It ends \
         after seven days without another one, or when the node restarts.",
        "First read these jobs from their topic, and produce again what is needed. Then correct cleanup.policy or \
         max.message.bytes of the dead-letter topic, or the retention of the jobs. Either ends the report.";
    DiskOffline: "disk_offline", Some("ChronikDiskOffline"),
        "A node cannot use one of its disks: it is absent, has failed, or is not the expected one.",
        "Mount or repair the disk. If it is lost, run `chronik disk replace` or `chronik disk forget`.";
    DiskDrainWaits: "disk_drain_waits", Some("ChronikDiskDrainWaits"),
        "The replicas of a disk that is being drained cannot move to the node's other disks.",
        "Remove the cause: make room on another disk, end its cordon, or add a disk. `chronik disk drain` with --cancel ends the \
         drain.";
    DiskTakesNoReplicas: "disk_takes_no_replicas", Some("ChronikDiskTakesNoReplicas"),
        "A disk lacks inodes or has failed to create a log, or a node has no disk that takes new replicas. Those go to other \
         disks and nodes.",
        "Remove the cause that `chronik disk list` names: delete files of other programs, enlarge the file system or its quota, \
         or let the broker's user write there. A failed creation is reported for a minute.";
    TopicBeingRestored: "topic_being_restored", None,
        "The restore of a topic from a backup is not complete, so clients cannot use the topic.",
        "Wait if `chronik backup restore-topic` still runs. Otherwise repeat it, or delete the topic.";
    ReplicationStoreFails: "replication_store_fails", Some("ChronikReplicationStoreFails"),
        "Records that should replicate through the object store use the links: the store fails or is slow, or memory or \
         racks are missing. That costs money.",
        "Run `chronik remote status`. Check [remote], node.rack and replication.store.memory_bytes on all nodes. No \
         record is at risk, and the store is tried again. To stay on the links, set chronik.replication.via=link.";
    LeaderRacksEmpty: "leader_racks_empty", Some("ChronikLeaderRacksEmpty"),
        "No node is in the racks that a topic prefers for its leaders, or all nodes there are drained. Other racks lead, \
         which may cost money.",
        "Correct node.rack of the nodes, add a node in one of these racks, or change chronik.leader.racks of the topic or of \
         all brokers.";
    SecurityFilesUnusable: "security_files_unusable", Some("ChronikSecurityFilesUnusable"),
        "A node cannot reload its TLS files, or cannot use its keytab or its replay cache.",
        "Repair the file that is named. The node checks it every few seconds. Until then, Kerberos logins fail, or the former \
         certificates apply: a client that was removed from a list is still accepted.";
    DataDirectoryUnwritable: "data_directory_unwritable", Some("ChronikDataDirectoryUnwritable"),
        "A test write to the data directory of a node fails, or finds no space.",
        "Free up space on its disk, or repair the disk. After errors for 30 s, the node stops.";
    RecordsLost: "records_lost", Some("ChronikRecordsLost"),
        "The storage of a partition's only copy has lost acknowledged records, or a transaction was aborted because its outcome \
         was lost.",
        "Check the disk, and produce again what is needed. Then check all records with `chronik cluster scrub`, which ends the report.";
    KeytabOutdated: "keytab_outdated", Some("ChronikKeytabOutdated"),
        "A node has refused a ticket for its own principal, because its keytab lacks the key. The report ends when the keytab \
         changes, or after 10 minutes without such a ticket.",
        "Anybody can send such tickets, so test the keytab with `kinit` and `kvno -k KEYTAB PRINCIPAL`. If the KDC has another \
         key, give the node a keytab with it. No restart is needed.";
    FilesNotPrivate: "files_not_private", None,
        "Other users of a node's machine can read records: in a directory that the node does not own, or in a store of files.",
        "Run `chmod o-rwx` for the directory that is named.";
    MirrorAclsDiffer: "mirror_acls_differ", None,
        "A mirrored topic is open here, although ACLs protect it at its source. Or a rule stays that the source has removed, \
         because its removal would open a resource here.",
        "Set `authorization.enabled`, or run the copier with `--skip acls`. For a rule that stays, add the rules that the resource \
         needs, or remove it with `chronik acl remove`.";
}
