# Alerts for Millrace. They expect the job and the label `cluster` of prometheus.yml.
groups:
  - name: millrace-availability
    rules:
      - alert: MillraceNodeDown
        expr: up{job="millrace"} == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} does not answer Prometheus.'
          action: 'Start the node. If it is running, check millrace.http.listener, millrace.http.token and the network.'
      - alert: MillraceBrokerFenced
        expr: max by (cluster) (millrace_fenced_brokers) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} brokers are fenced.'
          action: '`millrace doctor` lists the brokers. Start them, or remove a lost broker with `millrace broker drain ID`.'
      - alert: MillraceBrokersFlapping
        expr: max by (cluster) (increase(millrace_lost_brokers_total[15m])) > 3
        labels: {severity: warning}
        annotations:
          summary: 'Brokers keep losing their sessions.'
          action: 'Look for restarts, CPU limits and packet loss, or raise broker.session.timeout.ms.'
      - alert: MillracePartitionsOffline
        expr: max by (cluster) (millrace_offline_partitions) > 0
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: '{{ $value }} partitions have no leader, so clients cannot use them.'
          action: 'Start a broker that has a replica of these partitions. `millrace doctor` shows which broker.'
      - alert: MillracePartitionsUnderMinIsr
        expr: sum by (cluster) (millrace_under_min_isr_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value }} partitions refuse producers with acks=all.'
          action: 'Bring the replicas back in sync. `millrace doctor` shows which replicas are missing and why.'
      - alert: MillracePartitionsUnderReplicated
        expr: sum by (cluster) (millrace_under_replicated_partitions) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} partitions are under-replicated.'
          action: '`millrace doctor` shows which broker is down or lagging. Do not restart another broker until this is fixed.'
      - alert: MillraceUncleanElection
        expr: max by (cluster) (increase(millrace_leader_elections_total{kind="unclean"}[30m])) > 0
        labels: {severity: critical}
        annotations:
          summary: 'An unclean leader election took place, so acknowledged records may be lost.'
          action: 'Tell the owners of the topic, and check unclean.leader.election.enable.'
      - alert: MillraceThreadsBusy
        expr: rate(millrace_thread_busy_seconds_total[5m]) / millrace_threads > 0.8
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'The {{ $labels.pool }} threads of {{ $labels.instance }} are over 80 % busy.'
          action: 'Balance the load with `millrace rebalance`, or add cores or brokers.'
      - alert: MillraceMemoryBudgetShort
        # The coordinators of a lost broker move to the others, so they need more room.
        expr: >-
          millrace_budget_used_bytes{budget!~"requests|records|transactions"} / millrace_budget_limit_bytes > 0.7
          or millrace_budget_used_bytes{budget="coordinators"} / millrace_budget_limit_bytes > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Clients use most of the memory budget {{ $labels.budget }} on {{ $labels.instance }}.'
          action: '`millrace doctor` shows what uses the budget. Stop the responsible client, or give the node more memory.'
      - alert: MillraceFileBudgetShort
        expr: millrace_budget_used_files{budget!="answer_files"} / millrace_budget_limit_files > 0.7
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Connections use more than 70 % of the file budget {{ $labels.budget }} on {{ $labels.instance }}.'
          action: 'Find the client that leaks connections, or raise the limit of open files.'

  - name: millrace-quorum
    rules:
      - alert: MillraceNoActiveController
        expr: sum by (cluster) (millrace_active_controller) != 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: 'The cluster has {{ $value }} active controllers.'
          action: 'Start the missing controllers, and check that Prometheus scrapes all of them.'
      - alert: MillraceControllerUnreachable
        expr: millrace_controller_silence_seconds > 5
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} cannot reach a majority of the controllers, so leaders cannot change.'
          action: 'The node''s log lists the unreachable controllers. Start them, or fix the network.'
      - alert: MillraceVoterMissing
        expr: count by (cluster) (millrace_quorum_state{state=~"leader|follower"}) < max by (cluster) (millrace_quorum_voters)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Only {{ $value }} voters take part in the quorum.'
          action: 'Find the missing voter with `millrace quorum describe --replication`, and start or replace it.'
      - alert: MillraceQuorumUnstable
        expr: max by (cluster) (changes(millrace_quorum_epoch[15m])) > 5
        labels: {severity: warning}
        annotations:
          summary: 'The quorum keeps electing leaders.'
          action: 'Check the network between the controllers, and the disks under metadata.log.dir.'
      - alert: MillraceMetadataStale
        expr: millrace_metadata_age_seconds > 30 and millrace_controller_silence_seconds <= 5
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} is not catching up with the cluster metadata.'
          action: 'Check the node''s log, and the disk of its metadata.log.dir.'

  - name: millrace-disks
    rules:
      - alert: MillraceDiskFilling
        expr: millrace_log_directory_free_bytes / millrace_log_directory_size_bytes < 0.15
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.directory }} on {{ $labels.instance }} is over 85 % full.'
          action: 'Add space, lower the retention of large topics, or run `millrace rebalance`.'
      - alert: MillraceDiskFull
        expr: millrace_log_directories_full > 0
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} refuses records because a disk is full.'
          action: 'Free space, or lower retention.ms or retention.bytes. The broker then resumes automatically.'
      - alert: MillraceDiskSlow
        expr: millrace_log_directories_slow > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'A disk of {{ $labels.instance }} syncs slowly, so leadership has moved to other brokers.'
          action: 'Check the disk; millrace_log_sync_seconds shows which one. `millrace doctor` compares it with the disks of the other brokers.'
      - alert: MillraceNetworkSlow
        expr: millrace_slowness_seconds{part="network"} > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'Round trips to {{ $labels.instance }} take {{ $value }} s, so leadership has moved to other brokers.'
          action: 'Check the network of that broker. If the longer round trip is intended, restart the broker.'
      - alert: MillraceFollowerHangs
        expr: max by (cluster, follower) (increase(millrace_follower_hangs_total[30m])) >= 3
        labels: {severity: warning}
        annotations:
          summary: 'Broker {{ $labels.follower }} keeps pausing, so it stays out of the ISRs for longer each time.'
          action: 'Check its machine for swapping, CPU limits and packet loss.'
      - alert: MillraceDiskFailed
        expr: millrace_log_directory_offline > 0
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.directory }} on {{ $labels.instance }} has failed.'
          action: 'Replace the disk and restart the broker. The broker then copies its replicas again.'
      - alert: MillraceReplicasDamaged
        expr: millrace_damaged_replicas > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value }} replicas on {{ $labels.instance }} are damaged and not repaired.'
          action: 'The broker''s log lists the partitions. Bring their other replicas in sync, and replace the disk.'
      - alert: MillraceCompactionStopped
        expr: millrace_uncleanable_replicas > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} logs on {{ $labels.instance }} cannot be compacted, so they keep growing.'
          action: 'Search the broker''s log for "cannot compact a log", fix the cause, and restart the broker.'

  - name: millrace-tiers
    rules:
      - alert: MillraceStoreFailing
        expr: millrace_tier_store_usable == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} cannot use its object store, so old records are unreadable or disks fill up.'
          action: '`millrace doctor` shows whether the bucket is wrong, a permission is missing, or the object store is down.'
      - alert: MillraceUploadsBehind
        expr: >-
          (millrace_tier_copy_lag_seconds > 900
          or millrace_tier_copy_lag_bytes > 10e9 and millrace_tier_copy_lag_bytes > millrace_tier_copy_lag_bytes offset 15m)
          unless millrace_tier_store_usable == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Uploads from {{ $labels.instance }} to the object store have stalled or are falling behind, so disks fill up.'
          action: 'Check the network to the object store, and raise remote.log.manager.copy.max.bytes.per.second and the copier threads.'
      - alert: MillraceTierDamaged
        expr: millrace_tier_unreadable_objects > 0
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} has found {{ $value }} missing or damaged objects in the object store.'
          action: '`millrace doctor` lists the objects. Restore them from the bucket''s earlier object versions, and remove lifecycle rules.'

  - name: millrace-security
    rules:
      - alert: MillraceErasureOpen
        expr: max by (cluster) (millrace_oldest_open_erasure_seconds) > 6 * 3600
        labels: {severity: warning}
        annotations:
          summary: 'An erasure has been open for over six hours, so some copies of its records remain.'
          action: '`millrace doctor` shows the id of the erasure, and `millrace erase --status ID` shows what it is waiting for.'
      - alert: MillraceCertificateExpiring
        expr: millrace_certificate_remaining_seconds < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: 'The certificate of {{ $labels.listener }} on {{ $labels.instance }} expires within 30 days.'
          action: 'Replace the key store. The node loads it without a restart.'
      - alert: MillraceCertificateAboutToExpire
        expr: millrace_certificate_remaining_seconds < 3 * 86400
        labels: {severity: critical}
        annotations:
          summary: 'The certificate of {{ $labels.listener }} on {{ $labels.instance }} has less than three days left.'
          action: 'Replace the key store now. Clients refuse an expired certificate.'
      - alert: MillraceCertificateRefused
        expr: millrace_tls_stores_refused > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} refused the new key store or trust store of {{ $labels.listener }}.'
          action: 'Fix the files before the node restarts. The node''s log gives the reason.'
      - alert: MillraceLoginsFailing
        expr: rate(millrace_authentication_failures_total[5m]) > 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Logins keep failing at {{ $labels.listener }} of {{ $labels.instance }}.'
          action: 'Find the clients in the node''s log, and correct their credentials or block them.'

  - name: millrace-consumers
    rules:
      - record: group_topic:millrace_group_lag_records:sum
        expr: sum by (cluster, group, topic) (max by (cluster, group, topic, partition) (millrace_group_lag_records))
      - alert: MillraceGroupFallingBehind
        expr: >-
          group_topic:millrace_group_lag_records:sum > 10000
          and group_topic:millrace_group_lag_records:sum > group_topic:millrace_group_lag_records:sum offset 15m
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Group {{ $labels.group }} is {{ $value }} records behind in {{ $labels.topic }}, and the lag is growing.'
          action: 'Find slow members with `millrace groups --describe --group NAME`, or add members.'
      - alert: MillraceGroupStalled
        expr: >-
          count by (cluster, group, topic) (millrace_group_lag_records > 100
          and millrace_group_committed_offset == millrace_group_committed_offset offset 10m)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Group {{ $labels.group }} is not committing offsets in {{ $value }} partitions of {{ $labels.topic }}, although records are waiting.'
          action: 'Check that the group''s consumers are running and that no open transaction blocks them. Delete the group if it is unused.'
      - record: group_topic:millrace_share_lag_records:sum
        expr: sum by (cluster, group, topic) (max by (cluster, group, topic, partition) (millrace_share_lag_records))
      - alert: MillraceQueueFallingBehind
        expr: >-
          group_topic:millrace_share_lag_records:sum > 10000
          and group_topic:millrace_share_lag_records:sum > group_topic:millrace_share_lag_records:sum offset 15m
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Queue {{ $labels.group }} has {{ $value }} unfinished records in {{ $labels.topic }}, and the number is growing.'
          action: 'Add workers before retention deletes the records. For a group NAME.redrive, the number counts the dead letters of the queue NAME.'
      - alert: MillraceDeadLettersStuck
        expr: >-
          sum by (cluster) (millrace_share_pending_dead_letters) > 0
          unless sum by (cluster) (increase(millrace_share_dead_letters_total[10m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} records are waiting to be written to a dead-letter topic, and none has been written.'
          action: '`millrace doctor` shows the queue, and what is wrong with its dead-letter topic.'
      - alert: MillraceGroupsRebalancing
        expr: sum by (cluster, instance) (millrace_groups{state=~".*rebalance|assigning|reconciling"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Groups on {{ $labels.instance }} keep rebalancing.'
          action: '`millrace doctor` lists the groups. Look for members that restart or exceed max.poll.interval.ms.'
      - alert: MillraceGroupLagNotShown
        expr: millrace_left_out{of=~"group_lags|share_lags"} > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} omits {{ $value }} lag series from its metrics, so no alert covers them.'
          action: 'Raise millrace.metrics.group.lags. A secured node also needs millrace.http.token.'
      - alert: MillraceCoordinatorUnavailable
        expr: millrace_coordinator_partitions{state!="active"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value }} partitions of the {{ $labels.coordinator }} coordinator on {{ $labels.instance }} are {{ $labels.state }}.'
          action: 'Check the broker''s log, and restart the broker so that another broker takes over.'
      - alert: MillraceTransactionOpenTooLong
        expr: millrace_oldest_open_transaction_seconds > 900
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'A transaction that {{ $labels.instance }} coordinates has been open for over 15 minutes.'
          action: '`millrace doctor` shows the transactional id, and `millrace txn explain ID` shows how to end the transaction.'
      - alert: MillraceTransactionHanging
        expr: millrace_partitions_with_late_transactions > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'Hanging transactions block consumers of {{ $value }} partitions on {{ $labels.instance }}.'
          action: '`millrace doctor` lists the partitions, and `millrace txn explain TOPIC-PARTITION` shows how to abort the transactions.'
      - alert: MillraceMqttMessagesRejected
        expr: sum by (cluster) (increase(millrace_gateway_rejected_messages_total[15m])) > 0
        labels: {severity: warning}
        annotations:
          summary: 'MQTT messages were stored in the topic millrace-mqtt-rejected, because they have no route, or are invalid or too large.'
          action: 'Read the reasons with `millrace consume millrace-mqtt-rejected --from-beginning --property print.headers=true`. Correct the route or the device before retention deletes the messages.'
