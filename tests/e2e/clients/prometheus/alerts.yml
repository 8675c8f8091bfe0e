# Cases for `promtool test rules`. Each series has one sample a minute.
rule_files: [../../../../chronik-api/packaging/helm/files/alerts.yml]
tests:
  - name: all causes last for half an hour
    interval: 1m
    input_series:
      - { series: 'up{job="chronik",instance="a"}', values: 0+0x30 }
      - { series: 'chronik_partitions_without_leader{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'chronik_controller_known{job="chronik",instance="a"}', values: 0+0x30 }
      - { series: 'chronik_under_min_isr_partitions{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'chronik_offline_partitions{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'chronik_stray_logs{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'chronik_maintenance_failing_partitions{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'chronik_clock_in_doubt{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'chronik_data_directory_unwritable{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'chronik_damaged_files{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'chronik_partitions_with_lost_records{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'chronik_partitions_with_removed_records{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'chronik_remains_kept{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'chronik_damaged_partitions{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'chronik_transactions_stuck{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'chronik_tasks_failing{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'chronik_internal_topics_missing{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'chronik_transactions_hanging{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'chronik_share_states_missing{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'chronik_share_records_total{job="chronik",instance="a",group="g",event="deleted_before_retry"}', values: 0+1x30 }
      - { series: 'chronik_leadership_obstacle{job="chronik",instance="a",reason="slow_storage"}', values: 1+0x30 }
      - { series: 'chronik_leadership_obstacle{job="chronik",instance="a",reason="slow_disk"}', values: 1+0x30 }
      - { series: 'chronik_leadership_obstacle{job="chronik",instance="a",reason="large_packets"}', values: 1+0x30 }
      - { series: 'chronik_leadership_obstacle{job="chronik",instance="a",reason="client_port"}', values: 1+0x30 }
      - { series: 'chronik_leadership_obstacle{job="chronik",instance="a",reason="read_errors"}', values: 1+0x30 }
      - { series: 'chronik_damage_found_total{job="chronik",instance="a"}', values: 0+1x30 }
      - { series: 'chronik_storage_wait_seconds{job="chronik",instance="a"}', values: 5+0x30 }
      - { series: 'chronik_producers_memory_bytes{job="chronik",instance="a"}', values: 96+0x30 }
      - { series: 'chronik_producers_memory_limit_bytes{job="chronik",instance="a"}', values: 100+0x30 }
      - { series: 'chronik_unclean_leader_elections_total{job="chronik",instance="a"}', values: 0+1x30 }
      - { series: 'chronik_ready{job="chronik",instance="a"}', values: 0+0x30 }
      - { series: 'chronik_storage_device_free_bytes{job="chronik",instance="a"}', values: 9+0x30 }
      - { series: 'chronik_storage_device_bytes{job="chronik",instance="a"}', values: 100+0x30 }
      - { series: 'chronik_leadership_obstacle{job="chronik",instance="a",reason="no_room"}', values: 1+0x30 }
      - { series: 'chronik_leadership_obstacle{job="chronik",instance="a",reason="replication_links"}', values: 1+0x30 }
      - { series: 'chronik_leadership_obstacle{job="chronik",instance="a",reason="certificate"}', values: 1+0x30 }
      - { series: 'chronik_disk_offline{job="chronik",instance="a",disk="/b"}', values: 1+0x30 }
      - { series: 'chronik_disk_drain_waits{job="chronik",instance="a",disk="/b"}', values: 1+0x30 }
      - { series: 'chronik_disk_takes_no_replicas{job="chronik",instance="a",disk="/b"}', values: 1+0x30 }
      - { series: 'chronik_brokers_fenced{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'chronik_voters_to_spare{job="chronik",instance="a"}', values: 0+0x30 }
      - { series: 'chronik_voters_reachable{job="chronik",instance="a"}', values: 2+0x30 }
      - { series: 'chronik_voters{job="chronik",instance="a"}', values: 3+0x30 }
      - { series: 'chronik_sessions_down{job="chronik",instance="a",plane="raft"}', values: 1+0x30 }
      - { series: 'chronik_links_on_other_transport{job="chronik",instance="a",plane="raft"}', values: 1+0x30 }
      - { series: 'chronik_under_replicated_partitions{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'process_open_fds{job="chronik",instance="a"}', values: 81+0x30 }
      - { series: 'process_max_fds{job="chronik",instance="a"}', values: 100+0x30 }
      - { series: 'chronik_certificate_days_left{job="chronik",instance="a",file="cert"}', values: 29+0x30 }
      - { series: 'chronik_security_files_unusable{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'chronik_series_withheld{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'chronik_keytab_lacking_keys{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'chronik_upgrade_unfinalized_seconds{job="chronik",instance="a"}', values: 604801+0x30 }
      - { series: 'chronik_compaction_blocked{job="chronik",instance="a",topic="t"}', values: 1+0x30 }
      - { series: 'chronik_compaction_due_seconds{job="chronik",instance="a",topic="t"}', values: 3601+0x30 }
      - { series: 'chronik_remote_failing_seconds{job="chronik",instance="a"}', values: 61+0x30 }
      - { series: 'chronik_remote_copy_lag_seconds{job="chronik",instance="a"}', values: 901+0x30 }
      - { series: 'chronik_open_transaction_age_max_seconds{job="chronik",instance="a"}', values: 901+0x30 }
      - { series: 'chronik_replication_store_failing{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'chronik_topics_with_empty_racks{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'chronik_transactional_ids_refused_total{job="chronik",instance="a"}', values: 0+1x30 }
      - { series: 'chronik_share_records_total{job="chronik",instance="a",group="g",event="dead_letter_lost"}', values: 0+1x30 }
      - { series: 'chronik_share_dead_letters_waiting{job="chronik",instance="a",group="g"}', values: 1+0x30 }
      - { series: 'chronik_share_records_total{job="chronik",instance="a",group="g",event="dead_letter_written"}', values: 5+0x30 }
      - { series: 'chronik_share_lag{job="chronik",instance="a",group="g"}', values: 1+0x30 }
      - { series: 'chronik_share_start_offset{job="chronik",instance="a",group="g"}', values: 5+0x30 }
      - { series: 'chronik_moves_blocked{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'chronik_backup_age_seconds{job="chronik",instance="a"}', values: 93601+0x30 }
      - { series: 'chronik_mirror_state{job="chronik",instance="a",topic="t",state="stopped"}', values: 1+0x30 }
      - { series: 'chronik_mirror_lag_seconds{job="chronik",instance="a",topic="t"}', values: 901+0x30 }
      - { series: 'chronik_mirror_silent_seconds{job="chronik",instance="a",topic="t"}', values: 121+0x30 }
      - { series: 'chronik_mirror_paused_seconds{job="chronik",instance="a",topic="t"}', values: 301+0x30 }
      - { series: 'chronik_mirror_written_at_source{job="chronik",instance="a",topic="t"}', values: 1+0x30 }
      - { series: 'chronik_mirror_groups_on_both_sides{job="chronik",instance="a",topic="t"}', values: 1+0x30 }
      # Another node reports the same about the cluster, which gives no second alert.
      - { series: 'chronik_moves_blocked{job="chronik",instance="b"}', values: 1+0x30 }
      - { series: 'chronik_backup_age_seconds{job="chronik",instance="b"}', values: 93601+0x30 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="ChronikDown"}', value: 1 }
          - { labels: '{alertname="ChronikPartitionsWithoutLeader"}', value: 1 }
          - { labels: '{alertname="ChronikNoController"}', value: 1 }
          - { labels: '{alertname="ChronikPartitionsUnwritable"}', value: 1 }
          - { labels: '{alertname="ChronikLogsFailed"}', value: 1 }
          - { labels: '{alertname="ChronikStrayLogs"}', value: 1 }
          - { labels: '{alertname="ChronikMaintenanceFails"}', value: 1 }
          - { labels: '{alertname="ChronikWrongClock"}', value: 1 }
          - { labels: '{alertname="ChronikSlowStorage"}', value: 1 }
          - { labels: '{alertname="ChronikSlowDisk"}', value: 1 }
          - { labels: '{alertname="ChronikLargePacketsLost"}', value: 1 }
          - { labels: '{alertname="ChronikClientPortUnreachable"}', value: 1 }
          - { labels: '{alertname="ChronikReadErrors"}', value: 1 }
          - { labels: '{alertname="ChronikDataDirectoryUnwritable"}', value: 1 }
          - { labels: '{alertname="ChronikFileDamaged"}', value: 1 }
          - { labels: '{alertname="ChronikRecordsLost"}', value: 1 }
          - { labels: '{alertname="ChronikRecordsRemoved"}', value: 1 }
          - { labels: '{alertname="ChronikRemainsKept"}', value: 1 }
          - { labels: '{alertname="ChronikRecordsDamaged"}', value: 1 }
          - { labels: '{alertname="ChronikMarkerNotWritten"}', value: 1 }
          - { labels: '{alertname="ChronikTaskFails"}', value: 1 }
          - { labels: '{alertname="ChronikInternalTopicMissing"}', value: 1 }
          - { labels: '{alertname="ChronikTransactionHangs"}', value: 1 }
          - { labels: '{alertname="ChronikQueueStateMissing"}', value: 1 }
          - { labels: '{alertname="ChronikQueueJobsDeleted"}', value: 1 }
          - { labels: '{alertname="ChronikDamageFound"}', value: 1 }
          - { labels: '{alertname="ChronikTooManyProducers"}', value: 1 }
          - { labels: '{alertname="ChronikUncleanElection"}', value: 1 }
          - { labels: '{alertname="ChronikNotReady"}', value: 1 }
          - { labels: '{alertname="ChronikDiskNearlyFull"}', value: 1 }
          - { labels: '{alertname="ChronikDiskFull"}', value: 1 }
          - { labels: '{alertname="ChronikDiskOffline"}', value: 1 }
          - { labels: '{alertname="ChronikDiskDrainWaits"}', value: 1 }
          - { labels: '{alertname="ChronikDiskTakesNoReplicas"}', value: 1 }
          - { labels: '{alertname="ChronikReplicationCut"}', value: 1 }
          - { labels: '{alertname="ChronikCertificateForOtherHost"}', value: 1 }
          - { labels: '{alertname="ChronikBrokerFenced"}', value: 1 }
          - { labels: '{alertname="ChronikNoVoterToSpare"}', value: 1 }
          - { labels: '{alertname="ChronikNodesNotConnected"}', value: 1 }
          - { labels: '{alertname="ChronikLinkOnOtherTransport"}', value: 1 }
          - { labels: '{alertname="ChronikReplicasBehind"}', value: 1 }
          - { labels: '{alertname="ChronikFewDescriptorsLeft"}', value: 1 }
          - { labels: '{alertname="ChronikCertificateExpires"}', value: 1 }
          - { labels: '{alertname="ChronikSecurityFilesUnusable"}', value: 1 }
          - { labels: '{alertname="ChronikSeriesWithheld"}', value: 1 }
          - { labels: '{alertname="ChronikKeytabOutdated"}', value: 1 }
          - { labels: '{alertname="ChronikUpgradeNotFinalized"}', value: 1 }
          - { labels: '{alertname="ChronikCompactionBlocked"}', value: 1 }
          - { labels: '{alertname="ChronikCompactionLate"}', value: 1 }
          - { labels: '{alertname="ChronikRemoteFails"}', value: 1 }
          - { labels: '{alertname="ChronikUploadsLate"}', value: 1 }
          - { labels: '{alertname="ChronikReplicationStoreFails"}', value: 1 }
          - { labels: '{alertname="ChronikLeaderRacksEmpty"}', value: 1 }
          - { labels: '{alertname="ChronikTransactionStaysOpen"}', value: 1 }
          - { labels: '{alertname="ChronikTransactionalIdsRefused"}', value: 1 }
          - { labels: '{alertname="ChronikDeadLettersLost"}', value: 1 }
          - { labels: '{alertname="ChronikDeadLettersWait"}', value: 1 }
          - { labels: '{alertname="ChronikQueueStandsStill"}', value: 1 }
          - { labels: '{alertname="ChronikMovesBlocked"}', value: 1 }
          - { labels: '{alertname="ChronikBackupOld"}', value: 1 }
          - { labels: '{alertname="ChronikMirrorStopped"}', value: 1 }
          - { labels: '{alertname="ChronikMirrorBehind"}', value: 1 }
          - { labels: '{alertname="ChronikMirrorCopierSilent"}', value: 1 }
          - { labels: '{alertname="ChronikMirrorWritesPaused"}', value: 1 }
          - { labels: '{alertname="ChronikMirrorSourceWritten"}', value: 1 }
          - { labels: '{alertname="ChronikMirrorGroupOnBothSides"}', value: 1 }

  - name: values at their limits, old events, a single voter, and queues that advance
    interval: 1m
    input_series:
      - { series: 'up{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'chronik_partitions_without_leader{job="chronik",instance="a"}', values: 0+0x30 }
      - { series: 'chronik_controller_known{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'chronik_under_min_isr_partitions{job="chronik",instance="a"}', values: 0+0x30 }
      - { series: 'chronik_offline_partitions{job="chronik",instance="a"}', values: 0+0x30 }
      - { series: 'chronik_stray_logs{job="chronik",instance="a"}', values: 0+0x30 }
      - { series: 'chronik_maintenance_failing_partitions{job="chronik",instance="a"}', values: 0+0x30 }
      - { series: 'chronik_clock_in_doubt{job="chronik",instance="a"}', values: 0+0x30 }
      - { series: 'chronik_data_directory_unwritable{job="chronik",instance="a"}', values: 0+0x30 }
      - { series: 'chronik_damaged_files{job="chronik",instance="a"}', values: 0+0x30 }
      - { series: 'chronik_partitions_with_lost_records{job="chronik",instance="a"}', values: 0+0x30 }
      - { series: 'chronik_partitions_with_removed_records{job="chronik",instance="a"}', values: 0+0x30 }
      - { series: 'chronik_remains_kept{job="chronik",instance="a"}', values: 0+0x30 }
      - { series: 'chronik_damaged_partitions{job="chronik",instance="a"}', values: 0+0x30 }
      - { series: 'chronik_transactions_stuck{job="chronik",instance="a"}', values: 0+0x30 }
      - { series: 'chronik_leadership_obstacle{job="chronik",instance="a",reason="slow_storage"}', values: 0+0x30 }
      - { series: 'chronik_leadership_obstacle{job="chronik",instance="a",reason="slow_disk"}', values: 0+0x30 }
      - { series: 'chronik_leadership_obstacle{job="chronik",instance="a",reason="large_packets"}', values: 0+0x30 }
      - { series: 'chronik_leadership_obstacle{job="chronik",instance="a",reason="client_port"}', values: 0+0x30 }
      - { series: 'chronik_leadership_obstacle{job="chronik",instance="a",reason="read_errors"}', values: 0+0x30 }
      - { series: 'chronik_damage_found_total{job="chronik",instance="a"}', values: 3+0x30 }
      - { series: 'chronik_storage_wait_seconds{job="chronik",instance="a"}', values: 5+0x30 }
      - { series: 'chronik_producers_memory_bytes{job="chronik",instance="a"}', values: 91+0x30 }
      - { series: 'chronik_producers_memory_limit_bytes{job="chronik",instance="a"}', values: 100+0x30 }
      - { series: 'chronik_unclean_leader_elections_total{job="chronik",instance="a"}', values: 3+0x30 }
      - { series: 'chronik_ready{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'chronik_storage_device_free_bytes{job="chronik",instance="a"}', values: 10+0x30 }
      - { series: 'chronik_storage_device_bytes{job="chronik",instance="a"}', values: 100+0x30 }
      - { series: 'chronik_leadership_obstacle{job="chronik",instance="a",reason="no_room"}', values: 0+0x30 }
      - { series: 'chronik_leadership_obstacle{job="chronik",instance="a",reason="replication_links"}', values: 0+0x30 }
      - { series: 'chronik_leadership_obstacle{job="chronik",instance="a",reason="certificate"}', values: 0+0x30 }
      - { series: 'chronik_disk_offline{job="chronik",instance="a",disk="/b"}', values: 0+0x30 }
      - { series: 'chronik_disk_drain_waits{job="chronik",instance="a",disk="/b"}', values: 0+0x30 }
      - { series: 'chronik_disk_takes_no_replicas{job="chronik",instance="a",disk="/b"}', values: 0+0x30 }
      - { series: 'chronik_disk_full{job="chronik",instance="a",disk="/b"}', values: 0+0x30 }
      - { series: 'chronik_disk_free_bytes{job="chronik",instance="a",disk="/b"}', values: 10+0x30 }
      - { series: 'chronik_disk_bytes{job="chronik",instance="a",disk="/b"}', values: 100+0x30 }
      - { series: 'chronik_brokers_fenced{job="chronik",instance="a"}', values: 0+0x30 }
      - { series: 'chronik_voters_to_spare{job="chronik",instance="a"}', values: 0+0x30 }
      - { series: 'chronik_voters_reachable{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'chronik_voters{job="chronik",instance="a"}', values: 1+0x30 }
      - { series: 'chronik_sessions_down{job="chronik",instance="a",plane="raft"}', values: 0+0x30 }
      - { series: 'chronik_links_on_other_transport{job="chronik",instance="a",plane="raft"}', values: 0+0x30 }
      - { series: 'chronik_under_replicated_partitions{job="chronik",instance="a"}', values: 0+0x30 }
      - { series: 'process_open_fds{job="chronik",instance="a"}', values: 80+0x30 }
      - { series: 'process_max_fds{job="chronik",instance="a"}', values: 100+0x30 }
      - { series: 'chronik_certificate_days_left{job="chronik",instance="a",file="cert"}', values: 30+0x30 }
      - { series: 'chronik_security_files_unusable{job="chronik",instance="a"}', values: 0+0x30 }
      - { series: 'chronik_series_withheld{job="chronik",instance="a"}', values: 0+0x30 }
      - { series: 'chronik_keytab_lacking_keys{job="chronik",instance="a"}', values: 0+0x30 }
      - { series: 'chronik_upgrade_unfinalized_seconds{job="chronik",instance="a"}', values: 604800+0x30 }
      - { series: 'chronik_compaction_due_seconds{job="chronik",instance="a",topic="t"}', values: 3600+0x30 }
      - { series: 'chronik_remote_failing_seconds{job="chronik",instance="a"}', values: 60+0x30 }
      - { series: 'chronik_remote_copy_lag_seconds{job="chronik",instance="a"}', values: 900+0x30 }
      - { series: 'chronik_open_transaction_age_max_seconds{job="chronik",instance="a"}', values: 900+0x30 }
      - { series: 'chronik_transactional_ids_refused_total{job="chronik",instance="a"}', values: 3+0x30 }
      - { series: 'chronik_share_records_total{job="chronik",instance="a",group="g",event="dead_letter_lost"}', values: 3+0x30 }
      - { series: 'chronik_share_dead_letters_waiting{job="chronik",instance="a",group="g"}', values: 1+0x30 }
      - { series: 'chronik_share_records_total{job="chronik",instance="a",group="g",event="dead_letter_written"}', values: 0+1x30 }
      - { series: 'chronik_share_lag{job="chronik",instance="a",group="g"}', values: 1+0x30 }
      - { series: 'chronik_share_start_offset{job="chronik",instance="a",group="g"}', values: 0+1x30 }
      - { series: 'chronik_moves_blocked{job="chronik",instance="a"}', values: 0+0x30 }
      - { series: 'chronik_backup_age_seconds{job="chronik",instance="a"}', values: 93600+0x30 }
      - { series: 'chronik_mirror_state{job="chronik",instance="a",topic="t",state="following"}', values: 1+0x30 }
      - { series: 'chronik_mirror_lag_seconds{job="chronik",instance="a",topic="t"}', values: 900+0x30 }
      - { series: 'chronik_mirror_silent_seconds{job="chronik",instance="a",topic="t"}', values: 120+0x30 }
      - { series: 'chronik_mirror_paused_seconds{job="chronik",instance="a",topic="t"}', values: 300+0x30 }
      - { series: 'chronik_mirror_written_at_source{job="chronik",instance="a",topic="t"}', values: 0+0x30 }
      - { series: 'chronik_mirror_groups_on_both_sides{job="chronik",instance="a",topic="t"}', values: 0+0x30 }
      # Other programs are not reported.
      - { series: 'up{job="other",instance="a"}', values: 0+0x30 }
      - { series: 'process_open_fds{job="other",instance="a"}', values: 99+0x30 }
      - { series: 'process_max_fds{job="other",instance="a"}', values: 100+0x30 }
      # A node with old metadata does not know the last backup.
      - { series: 'chronik_backup_age_seconds{job="chronik",instance="b"}', values: 999999+0x30 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: []

  - name: a restart of three minutes blocks moves, and a lost dead letter is in the first sample of its series
    interval: 1m
    input_series:
      - { series: 'chronik_moves_blocked{job="chronik",instance="a"}', values: 1+0x3 0+0x26 }
      - { series: 'chronik_brokers_fenced{job="chronik",instance="a"}', values: 1+0x3 0+0x26 }
      - { series: 'chronik_under_replicated_partitions{job="chronik",instance="a"}', values: 1+0x3 0+0x26 }
      - { series: 'chronik_share_records_total{job="chronik",instance="a",group="g",event="dead_letter_lost"}', values: 1+0x30 }
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3m
        exp_samples:
          - { labels: '{alertname="ChronikDeadLettersLost"}', value: 1 }
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples: []

  - name: a queue may be paused, and its oldest record may wait, unless the partition is at its limit
    interval: 1m
    input_series:
      - { series: 'chronik_share_lag{job="chronik",instance="a",group="paused",topic="t",partition="0"}', values: 9+0x30 }
      - { series: 'chronik_share_start_offset{job="chronik",instance="a",group="paused",topic="t",partition="0"}', values: 5+0x30 }
      - { series: 'chronik_share_lag{job="chronik",instance="a",group="waits",topic="t",partition="0"}', values: 9+0x30 }
      - { series: 'chronik_share_start_offset{job="chronik",instance="a",group="waits",topic="t",partition="0"}', values: 5+0x30 }
      - { series: 'chronik_share_lag{job="chronik",instance="a",group="waits",topic="t",partition="1"}', values: 9+0x30 }
      - { series: 'chronik_share_start_offset{job="chronik",instance="a",group="waits",topic="t",partition="1"}', values: 5+0x30 }
      - { series: 'chronik_share_lag{job="chronik",instance="a",group="full",topic="t",partition="0"}', values: 9+0x30 }
      - { series: 'chronik_share_start_offset{job="chronik",instance="a",group="full",topic="t",partition="0"}', values: 5+0x30 }
      - { series: 'chronik_share_paused{job="chronik",instance="a",group="paused"}', values: 1+0x30 }
      - { series: 'chronik_share_oldest_waits{job="chronik",instance="b",group="waits",topic="t",partition="0"}', values: 1+0x30 }
      - { series: 'chronik_share_at_limit{job="chronik",instance="b",group="waits",topic="t",partition="0"}', values: 0+0x30 }
      - { series: 'chronik_share_oldest_waits{job="chronik",instance="b",group="full",topic="t",partition="0"}', values: 1+0x30 }
      - { series: 'chronik_share_at_limit{job="chronik",instance="b",group="full",topic="t",partition="0"}', values: 1+0x30 }
    promql_expr_test:
      - expr: count by (group, partition) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{group="waits",partition="1"}', value: 1 }
          - { labels: '{group="full",partition="0"}', value: 1 }

  - name: a disk that takes no replicas is named, or else its node
    interval: 1m
    input_series:
      - { series: 'chronik_disk_takes_no_replicas{job="chronik",instance="a",disk="/b"}', values: 1+0x30 }
      - { series: 'chronik_leadership_obstacle{job="chronik",instance="a",reason="no_disk"}', values: 1+0x30 }
      - { series: 'chronik_disk_takes_no_replicas{job="chronik",instance="b",disk="/b"}', values: 0+0x30 }
      - { series: 'chronik_leadership_obstacle{job="chronik",instance="b",reason="no_disk"}', values: 1+0x30 }
      - { series: 'chronik_leadership_obstacle{job="chronik",instance="c",reason="no_disk"}', values: 0+0x30 }
    promql_expr_test:
      - expr: count by (alertname, instance, disk) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="ChronikDiskTakesNoReplicas",instance="a",disk="/b"}', value: 1 }
          - { labels: '{alertname="ChronikDiskTakesNoReplicas",instance="b"}', value: 1 }

  - name: a full disk is named, and the sums of its node give no second alert
    interval: 1m
    input_series:
      - { series: 'chronik_disk_full{job="chronik",instance="a",disk="/b"}', values: 1+0x30 }
      - { series: 'chronik_disk_free_bytes{job="chronik",instance="a",disk="/b"}', values: 0+0x30 }
      - { series: 'chronik_disk_bytes{job="chronik",instance="a",disk="/b"}', values: 100+0x30 }
      - { series: 'chronik_storage_device_free_bytes{job="chronik",instance="a"}', values: 9+0x30 }
      - { series: 'chronik_storage_device_bytes{job="chronik",instance="a"}', values: 200+0x30 }
      - { series: 'chronik_leadership_obstacle{job="chronik",instance="a",reason="no_room"}', values: 1+0x30 }
    promql_expr_test:
      - expr: count by (alertname, disk) (ALERTS{alertstate="firing"})
        eval_time: 30m
        exp_samples:
          - { labels: '{alertname="ChronikDiskNearlyFull",disk="/b"}', value: 1 }
          - { labels: '{alertname="ChronikDiskFull",disk="/b"}', value: 1 }
