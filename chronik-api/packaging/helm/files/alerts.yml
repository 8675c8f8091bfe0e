# Alert rules for Prometheus: name this file in `rule_files`. Each alert names the page or command to go on with.
groups:
  - name: chronik
    rules:
      - alert: ChronikDown
        # Change the name of the job if yours is another one.
        expr: up{job="chronik"} == 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not answer Prometheus: it is down, or its admin endpoint cannot be reached"
          action: "start it, or read its log; `chronik cluster status --admin` of another node shows the cluster"
      - alert: ChronikPartitionsWithoutLeader
        expr: chronik_partitions_without_leader > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} partitions have no leader: nobody can write to or read from them"
          action: "`chronik cluster status` names the partitions and the nodes to start"
      - alert: ChronikNoController
        expr: chronik_controller_known == 0
        for: 30s
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} hears no controller: no topic, configuration or leader changes"
          action: "`chronik cluster status` names the voters that are missing"
      - alert: ChronikPartitionsUnwritable
        expr: chronik_under_min_isr_partitions > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} refuses acks=all for {{ $value }} partitions: too few replicas are in sync"
          action: "`chronik cluster status` lists the partitions and their replicas"
      - alert: ChronikLogsFailed
        expr: chronik_offline_partitions > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} logs have failed on {{ $labels.instance }}"
          action: "the broker's log names them and the reason; look at the disk"
      - alert: ChronikStrayLogs
        expr: chronik_stray_logs > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} keeps {{ $value }} logs that the metadata does not name"
          action: "the broker's log names them and the reason; see the manual's page on recovery"
      - alert: ChronikMaintenanceFails
        expr: chronik_maintenance_failing_partitions > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} partitions cannot delete old records, save a checkpoint or move to their storage engine on {{ $labels.instance }}"
          action: "the broker's status and log name them and the reason; remove it before the disk is full"
      - alert: ChronikTooManyProducers
        expr: chronik_producers_memory_bytes / chronik_producers_memory_limit_bytes > 0.95
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} has almost no memory left for new producers"
          action: "look for an application that creates a producer for each record, or raise limits.producers_memory_bytes"
      - alert: ChronikUncleanElection
        expr: increase(chronik_unclean_leader_elections_total[10m]) > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} partitions have lost records: no replica with all of them was left"
          action: "the log of {{ $labels.instance }} names the partitions, with `unclean election`"
      - alert: ChronikNotReady
        expr: chronik_ready == 0
        for: 2m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} does not serve clients"
          action: "/readyz says why"
      - alert: ChronikDiskNearlyFull
        expr: chronik_disk_free_bytes / chronik_disk_bytes < 0.1 or ignoring (disk) chronik_storage_device_free_bytes / chronik_storage_device_bytes < 0.1
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "less than a tenth of the disk {{ with $labels.disk }}{{ . }} {{ end }}of {{ $labels.instance }} is free"
          action: "shorten the retention of large topics (with a remote tier: local.retention.bytes), or delete topics: writes are refused when the disk is full"
      - alert: ChronikDiskFull
        expr: chronik_disk_full > 0 or ignoring (disk, reason) chronik_leadership_obstacle{reason="no_room"} > 0
        labels: { severity: critical }
        annotations:
          summary: "the disk {{ with $labels.disk }}{{ . }} {{ end }}of {{ $labels.instance }} is full: other brokers take over its partitions, and its replicas fall behind"
          action: "add space, shorten the retention of large topics (with a remote tier: local.retention.bytes), or delete topics; `chronik cluster status` names the disk"
      - alert: ChronikDiskOffline
        expr: chronik_disk_offline > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} cannot use its disk {{ $labels.disk }}"
          action: "`chronik disk list` says why; mount or repair the disk, or run `chronik disk replace` or `chronik disk forget`"
      - alert: ChronikDiskDrainWaits
        expr: chronik_disk_drain_waits > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "the drain of the disk {{ $labels.disk }} of {{ $labels.instance }} does not advance"
          action: "`chronik disk list` says why; free up space on another disk of that node, or add one"
      - alert: ChronikDiskTakesNoReplicas
        expr: chronik_disk_takes_no_replicas > 0 or ignoring (disk, reason) chronik_leadership_obstacle{reason="no_disk"} > 0
        for: 30s
        labels: { severity: warning }
        annotations:
          summary: "{{ with $labels.disk }}the disk {{ . }} of {{ end }}{{ $labels.instance }} takes no new replicas"
          action: "`chronik disk list` says why; free inodes, raise the quota, or let the broker's user write there"
      - alert: ChronikReplicationCut
        expr: chronik_leadership_obstacle{reason="replication_links"} > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} runs, but most brokers have no replication connection to it"
          action: "check the network and firewalls for the port of replication.listen (UDP with QUIC); `chronik cluster status` names the links"
      - alert: ChronikWrongClock
        expr: chronik_clock_in_doubt > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "the clock of {{ $labels.instance }} has jumped, or differs from those of other nodes; or this single broker has not run for a day or more"
          action: "correct the clock if it is wrong; `chronik cluster status` names the difference"
      - alert: ChronikSlowStorage
        expr: chronik_leadership_obstacle{reason="slow_storage"} > 0 or chronik_storage_wait_seconds > 20
        labels: { severity: critical }
        annotations:
          summary: "the storage of {{ $labels.instance }} hangs or takes seconds, unlike that of other nodes"
          action: "check the disk or plug-in that `chronik cluster status` names, and the kernel's log"
      - alert: ChronikSlowDisk
        expr: chronik_leadership_obstacle{reason="slow_disk"} > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the writes and syncs of {{ $labels.instance }} take much longer than those of other nodes"
          action: "check the disk that `chronik cluster status` names, and what else uses it"
      - alert: ChronikLargePacketsLost
        expr: chronik_leadership_obstacle{reason="large_packets"} > 0
        labels: { severity: critical }
        annotations:
          summary: "{{ $labels.instance }} loses large network packets"
          action: "compare the MTU of its interface with that of the network; run `chronik cluster check-links`"
      - alert: ChronikClientPortUnreachable
        expr: chronik_leadership_obstacle{reason="client_port"} > 0
        labels: { severity: critical }
        annotations:
          summary: "other nodes cannot reach a listener for clients of {{ $labels.instance }}"
          action: "check firewalls and the advertised address that `chronik cluster status` names"
      - alert: ChronikReadErrors
        expr: chronik_leadership_obstacle{reason="read_errors"} > 0
        labels: { severity: critical }
        annotations:
          summary: "the storage of {{ $labels.instance }} returns errors for reads"
          action: "repair or replace the disk or plug-in"
      - alert: ChronikDataDirectoryUnwritable
        expr: chronik_data_directory_unwritable > 0
        labels: { severity: critical }
        annotations:
          summary: "the data directory of {{ $labels.instance }} has failed or is full"
          action: "`chronik cluster status` says why; free up space on its disk, or repair the disk"
      - alert: ChronikFileDamaged
        expr: chronik_damaged_files > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has found {{ $value }} damaged files in its data directory"
          action: "`chronik cluster status` names them; check the disk, and run `chronik cluster scrub`"
      - alert: ChronikRecordsLost
        expr: chronik_partitions_with_lost_records > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} partitions have lost acknowledged records or the outcome of a transaction on {{ $labels.instance }}"
          action: "`chronik cluster status` names the offsets; check the disk, and run `chronik cluster scrub`"
      - alert: ChronikRecordsRemoved
        expr: chronik_partitions_with_removed_records > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} replicas on {{ $labels.instance }} have removed records that may have been acknowledged"
          action: "run `chronik cluster status`, which names the offsets and the commands that read and discard the copies"
      - alert: ChronikRemainsKept
        expr: chronik_remains_kept > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has {{ $value }} quarantined logs that may have the last copy of records"
          action: "run `chronik cluster status`, which names the offsets and the commands that read and discard them"
      - alert: ChronikRecordsDamaged
        expr: chronik_damaged_partitions > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} replicas on {{ $labels.instance }} have damaged records that are not repaired"
          action: "run `chronik cluster scrub`, which names the offsets and the remedy"
      - alert: ChronikMarkerNotWritten
        expr: chronik_transactions_stuck > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "{{ $value }} transactions of the coordinator on {{ $labels.instance }} cannot end"
          action: "`chronik cluster status` names the partition and the remedy"
      - alert: ChronikDamageFound
        expr: increase(chronik_damage_found_total[1h]) > 0
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has found damaged records in the last hour"
          action: "check its disk and memory, even if the records were repaired; the broker's log names them"
      - alert: ChronikCertificateForOtherHost
        expr: chronik_leadership_obstacle{reason="certificate"} > 0
        labels: { severity: critical }
        annotations:
          summary: "a certificate of {{ $labels.instance }} is not valid for the name that a listener advertises: clients refuse it"
          action: "install a certificate for that name; `chronik cluster status` names both"
      - alert: ChronikBrokerFenced
        expr: chronik_brokers_fenced > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} brokers lead nothing, because the controller does not hear them"
          action: "start them, or read their logs"
      - alert: ChronikNoVoterToSpare
        expr: chronik_voters_to_spare == 0 and chronik_voters_reachable < chronik_voters
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} reaches just a majority of the voters: if one more fails, the cluster decides nothing"
          action: "start the missing voter, or add one with `chronik cluster add-voter`"
      - alert: ChronikNodesNotConnected
        expr: chronik_sessions_down > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has no {{ $labels.plane }} connection to {{ $value }} nodes"
          action: "`chronik cluster status` shows the reason under TROUBLE"
      - alert: ChronikLinkOnOtherTransport
        expr: chronik_links_on_other_transport > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} {{ $labels.plane }} links of {{ $labels.instance }} cannot use the transport that they should"
          action: "`chronik cluster transport` shows the reason, and `chronik cluster check-links` tests all transports"
      - alert: ChronikReplicasBehind
        expr: chronik_under_replicated_partitions > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} partitions led by {{ $labels.instance }} have replicas that are not in sync"
          action: "`chronik cluster status` lists them"
      - alert: ChronikFewDescriptorsLeft
        # Other programs have these metrics, too.
        expr: process_open_fds / process_max_fds > 0.8 and chronik_ready
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has most of its file descriptors open"
          action: "raise the hard limit (LimitNOFILE=)"
      - alert: ChronikCertificateExpires
        expr: chronik_certificate_days_left < 30
        labels: { severity: warning }
        annotations:
          summary: "the certificate in tls.{{ $labels.file }} of {{ $labels.instance }}{{ with $labels.listener }}, listener {{ . }},{{ end }} expires in {{ $value }} days"
          action: "renew it, see the manual's page on security for listeners, and on clusters for connections between nodes"
      - alert: ChronikSecurityFilesUnusable
        expr: chronik_security_files_unusable > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} cannot reload its TLS files, or cannot use its keytab or its replay cache"
          action: "repair the file that `chronik cluster status` names"
      - alert: ChronikSeriesWithheld
        expr: chronik_series_withheld > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} withholds the series of topics and groups, so their alerts cannot fire"
          action: "set admin.metrics_token_file, and let Prometheus send that token"
      - alert: ChronikKeytabOutdated
        expr: chronik_keytab_lacking_keys > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} refuses Kerberos tickets, because its keytab lacks their key"
          action: "`chronik cluster status` names the keytab and the principal; test the keytab with `kvno -k`, and renew it"
      - alert: ChronikUpgradeNotFinalized
        expr: chronik_upgrade_unfinalized_seconds > 604800
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} has run for more than a week with features that are not finalized, so clients cannot use them"
          action: "`chronik cluster upgrade` shows them, and finalizes them with --finalize"
      - alert: ChronikCompactionBlocked
        expr: chronik_compaction_blocked > 0
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "partition {{ $labels.partition }} of {{ $labels.topic }} is not compacted on {{ $labels.instance }} ({{ $labels.reason }}), and grows"
          action: "the broker's log names the cause; see the manual's page on compaction"
      - alert: ChronikCompactionLate
        expr: chronik_compaction_due_seconds > 3600
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "partition {{ $labels.partition }} of {{ $labels.topic }} has waited for its compaction on {{ $labels.instance }} for {{ $value }} seconds"
          action: "raise limits.compaction_bytes_per_second, or look at the load of the disk; see the manual's page on compaction"
      - alert: ChronikRemoteFails
        expr: chronik_remote_failing_seconds > 60
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "tiered storage has failed on {{ $labels.instance }} for {{ $value }} seconds: consumers of old records wait, and the disk fills"
          action: "`chronik remote status` shows the cause; see the manual's page on tiered storage"
      - alert: ChronikUploadsLate
        expr: chronik_remote_copy_lag_seconds > 900
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "segments on {{ $labels.instance }} have waited {{ $value }} seconds for their upload"
          action: "raise remote.upload_bytes_per_second or remote.memory_bytes, or check the network to the object store"
      - alert: ChronikReplicationStoreFails
        expr: chronik_replication_store_failing > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $labels.instance }} replicates over the links instead of through the object store, which costs money"
          action: "`chronik cluster status` shows the cause; see the manual's page on replication through the store"
      - alert: ChronikLeaderRacksEmpty
        expr: max without (instance, pod) (chronik_topics_with_empty_racks) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} topics prefer racks without a node, so other racks lead them"
          action: "`chronik cluster status` names the racks; correct node.rack or chronik.leader.racks"
      - alert: ChronikTransactionStaysOpen
        # The default of transactions.max_timeout_ms: if you have changed that, change this number, too.
        expr: chronik_open_transaction_age_max_seconds > 900
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "a transaction has been open for {{ $value }} seconds: consumers of committed records stand still in its partitions"
          action: "`chronik transaction list` shows it; see the manual's page on troubleshooting"
      - alert: ChronikTransactionalIdsRefused
        expr: increase(chronik_transactional_ids_refused_total[10m]) > 0
        labels: { severity: warning }
        annotations:
          summary: "producers with new transactional ids wait: {{ $labels.instance }} coordinates as many as transactions.max_ids allows"
          action: "raise transactions.max_ids, or lower transactions.id_expiration_ms"
      - alert: ChronikDeadLettersLost
        # The second part is for a series that is above 0 from its first scrape.
        expr: >
          increase(chronik_share_records_total{event="dead_letter_lost"}[10m]) > 0
          or (chronik_share_records_total{event="dead_letter_lost"} > 0 unless chronik_share_records_total offset 10m)
        labels: { severity: critical }
        annotations:
          summary: "failed records of {{ $labels.topic }} in share group {{ $labels.group }} have no dead letter, or one without their value"
          action: "chronik cluster status names the offsets and the reason; see the manual's page on queues"
      - alert: ChronikQueueJobsDeleted
        expr: >
          increase(chronik_share_records_total{event="deleted_before_retry"}[10m]) > 0
          or (chronik_share_records_total{event="deleted_before_retry"} > 0 unless chronik_share_records_total offset 10m)
        labels: { severity: critical }
        annotations:
          summary: "records of {{ $labels.topic }} were deleted while they waited for a retry in share group {{ $labels.group }}"
          action: "raise the topic's retention above all back-offs together, or lower the group's chronik.retry.backoff.ms"
      - alert: ChronikQueueStateMissing
        expr: chronik_share_states_missing > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "a share group gets no records from {{ $labels.instance }}, because its progress is not stored"
          action: "chronik cluster status names the group; stop its workers and run chronik group reset-offsets"
      - alert: ChronikInternalTopicMissing
        expr: chronik_internal_topics_missing > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "an internal topic is missing, and {{ $labels.instance }} cannot create it"
          action: "chronik cluster status names the topic and the reason"
      - alert: ChronikTransactionHangs
        expr: chronik_transactions_hanging > 0
        for: 5m
        labels: { severity: critical }
        annotations:
          summary: "a partition on {{ $labels.instance }} has a transaction that is open for longer than any time-out"
          action: "chronik cluster status names the partition, and the command that aborts the transaction"
      - alert: ChronikTaskFails
        expr: chronik_tasks_failing > 0
        labels: { severity: warning }
        annotations:
          summary: "a background task of {{ $labels.instance }} has panicked"
          action: "chronik cluster status names it; report the bug with the node's log, and restart the node if the problem stays"
      - alert: ChronikDeadLettersWait
        expr: >
          chronik_share_dead_letters_waiting > 0
          unless ignoring (event) increase(chronik_share_records_total{event="dead_letter_written"}[5m]) > 0
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} dead letters of share group {{ $labels.group }} cannot be written: its partitions of {{ $labels.topic }} will stand still"
          action: "chronik cluster status shows why the dead-letter topic takes no letters; otherwise see the log of {{ $labels.instance }}"
      - alert: ChronikQueueStandsStill
        # A pause, a delay and a back-off are intended, unless so many records wait that no new ones are delivered.
        # For a group whose workers run only at certain times, exclude it by its label or raise `for`.
        expr: >
          chronik_share_lag > 0
          and changes(chronik_share_start_offset[5m]) == 0
          unless on (job, namespace, group) chronik_share_paused == 1
          unless on (job, namespace, group, topic, partition)
          (chronik_share_oldest_waits == 1 unless max_over_time(chronik_share_at_limit[5m]) == 1)
        for: 10m
        labels: { severity: warning }
        annotations:
          summary: "{{ $value }} records wait for share group {{ $labels.group }} in partition {{ $labels.partition }} of {{ $labels.topic }}, and the oldest one does not get finished"
          action: "`chronik group describe {{ $labels.group }}` shows whether the group has workers, and what waits; see the manual's page on queues"
      - alert: ChronikMovesBlocked
        # The nodes report on the whole cluster, so one alert is enough.
        expr: max without (instance, pod) (chronik_moves_blocked) > 0
        for: 15m
        labels: { severity: warning }
        annotations:
          summary: "a drain, a rebalance or a request for more replicas cannot continue"
          action: "the page of the controller in a browser names the cause and the remedy, under Moves"
      - alert: ChronikBackupOld
        # 26 hours, for daily backups. Change the number for another schedule. The rule is silent until the first backup.
        expr: min without (instance, pod) (chronik_backup_age_seconds) > 93600
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the last complete backup is {{ $value | humanizeDuration }} old"
          action: "read the output of the job that makes the backups; see the manual's page on backups"
      - alert: ChronikMirrorStopped
        expr: max without (instance, pod) (chronik_mirror_state{state="stopped"}) > 0
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "the mirrored topic {{ $labels.topic }} no longer follows its source"
          action: "`chronik mirror status` names the reason and the remedy"
      - alert: ChronikMirrorBehind
        # It also fires during a long first copy.
        expr: min without (instance, pod) (chronik_mirror_lag_seconds) > 900
        for: 5m
        labels: { severity: warning }
        annotations:
          summary: "the copy of {{ $labels.topic }} is {{ $value | humanizeDuration }} behind its source"
          action: "raise --rate of `chronik mirror run`, or check the network and the source's quotas"
      - alert: ChronikMirrorCopierSilent
        expr: min without (instance, pod) (chronik_mirror_silent_seconds) > 120
        for: 1m
        labels: { severity: warning }
        annotations:
          summary: "no copier has reported on {{ $labels.topic }} for {{ $value | humanizeDuration }}"
          action: "start `chronik mirror run`, or read its output"
      - alert: ChronikMirrorWritesPaused
        expr: min without (instance, pod) (chronik_mirror_paused_seconds) > 300
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "a switch or a return of {{ $labels.topic }} is not complete, and no cluster accepts its writes"
          action: "repeat `chronik mirror switch` or `chronik mirror return`, or take it back with --cancel"
      - alert: ChronikMirrorSourceWritten
        expr: max without (instance, pod) (chronik_mirror_written_at_source) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "the source of {{ $labels.topic }} has got {{ $value }} offsets after the switch, which are missing here"
          action: "stop the producers that still write to the source; `chronik mirror status --partitions` shows the offsets"
      - alert: ChronikMirrorGroupOnBothSides
        expr: max without (instance, pod) (chronik_mirror_groups_on_both_sides) > 0
        for: 1m
        labels: { severity: critical }
        annotations:
          summary: "groups of {{ $labels.topic }} have members here and at the source, and may process records twice"
          action: "`chronik mirror status` names them; stop their consumers on one side"
