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
          action: 'Start the node. If it runs, check millrace.http.listener, millrace.http.token and the network.'
      - alert: MillraceBrokerFenced
        expr: max by (cluster) (millrace_fenced_brokers) > 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} brokers are fenced.'
          action: '`millrace doctor` names them. Start them, or remove a lost one with `millrace broker drain ID`.'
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
          action: 'Start a broker that holds them; `millrace doctor` names it.'
      - alert: MillracePartitionsUnderMinIsr
        expr: sum by (cluster) (millrace_under_min_isr_partitions) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value }} partitions refuse producers with acks=all.'
          action: 'Bring back their replicas; `millrace doctor` says which are missing and why.'
      - alert: MillracePartitionsUnderReplicated
        expr: sum by (cluster) (millrace_under_replicated_partitions) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} partitions lack a replica.'
          action: '`millrace doctor` says which broker is down or behind. Restart no other broker meanwhile.'
      - alert: MillraceUncleanElection
        expr: max by (cluster) (increase(millrace_leader_elections_total{kind="unclean"}[30m])) > 0
        labels: {severity: critical}
        annotations:
          summary: 'A replica that may lack acknowledged records became a leader.'
          action: 'Tell the owners of the topic, and check unclean.leader.election.enable.'
      - alert: MillraceThreadsBusy
        expr: rate(millrace_thread_busy_seconds_total[5m]) / millrace_threads > 0.8
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'The {{ $labels.pool }} threads of {{ $labels.instance }} are over 80 % busy.'
          action: 'Even out the load with `millrace rebalance`, or add cores or brokers.'
      - alert: MillraceMemoryBudgetShort
        # The coordinators of a lost broker move to the others, so they need more room.
        expr: >-
          millrace_budget_used_bytes{budget!~"requests|records|transactions"} / millrace_budget_limit_bytes > 0.7
          or millrace_budget_used_bytes{budget="coordinators"} / millrace_budget_limit_bytes > 0.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Clients hold most of the budget {{ $labels.budget }} of {{ $labels.instance }}.'
          action: '`millrace doctor` says what holds it. Stop that client, or give the node more memory.'
      - alert: MillraceFileBudgetShort
        expr: millrace_budget_used_files{budget!="answer_files"} / millrace_budget_limit_files > 0.7
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Connections take over 70 % of the budget {{ $labels.budget }} of {{ $labels.instance }}.'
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
          summary: '{{ $labels.instance }} reaches no majority of the controllers, so leaders cannot change.'
          action: 'Its log names the silent controllers. Start them, or repair the network.'
      - alert: MillraceVoterMissing
        expr: count by (cluster) (millrace_quorum_state{state=~"leader|follower"}) < max by (cluster) (millrace_quorum_voters)
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'Only {{ $value }} voters take part in the quorum.'
          action: 'Find the missing one with `millrace quorum describe --replication`, and start or replace it.'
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
          summary: '{{ $labels.instance }} does not catch up with the metadata.'
          action: 'Read its log, and check the disk under its metadata.log.dir.'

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
          summary: '{{ $labels.instance }} refuses records for lack of space.'
          action: 'Free space, or lower retention.ms or retention.bytes. The broker then goes on by itself.'
      - alert: MillraceDiskSlow
        expr: millrace_log_directories_slow > 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'A disk of {{ $labels.instance }} syncs slowly, so other brokers lead.'
          action: 'Check the disk; millrace_log_sync_seconds shows which one.'
      - alert: MillraceDiskFailed
        expr: millrace_log_directory_offline > 0
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.directory }} on {{ $labels.instance }} has failed.'
          action: 'Replace the disk and restart the broker. It copies its replicas again.'
      - alert: MillraceReplicasDamaged
        expr: millrace_damaged_replicas > 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value }} replicas on {{ $labels.instance }} are damaged and not repaired.'
          action: 'Its log names them. Bring their other replicas in sync, and replace the disk.'
      - alert: MillraceCompactionStopped
        expr: millrace_uncleanable_replicas > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} logs on {{ $labels.instance }} cannot be compacted, and grow.'
          action: 'Search its log for "cannot compact a log", remove the cause, and restart it.'

  - name: millrace-tiers
    rules:
      - alert: MillraceStoreFailing
        expr: millrace_tier_store_usable == 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} cannot use its store, so old records are unreadable or disks fill.'
          action: '`millrace doctor` says whether the bucket is wrong, a right is missing, or the store is down.'
      - alert: MillraceUploadsBehind
        expr: >-
          (millrace_tier_copy_lag_seconds > 900
          or millrace_tier_copy_lag_bytes > 10e9 and millrace_tier_copy_lag_bytes > millrace_tier_copy_lag_bytes offset 15m)
          unless millrace_tier_store_usable == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: 'The uploads of {{ $labels.instance }} stand still or fall behind, so disks fill.'
          action: 'Check the network to the store, and raise remote.log.manager.copy.max.bytes.per.second and the copier threads.'
      - alert: MillraceTierDamaged
        expr: millrace_tier_unreadable_objects > 0
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} has found {{ $value }} objects missing or damaged.'
          action: '`millrace doctor` names them. Restore them from the bucket''s versions, and remove lifecycle rules.'

  - name: millrace-security
    rules:
      - alert: MillraceErasureOpen
        expr: max by (cluster) (millrace_oldest_open_erasure_seconds) > 6 * 3600
        labels: {severity: warning}
        annotations:
          summary: 'An erasure has been open for over six hours, so some copies of its records remain.'
          action: '`millrace doctor` names it, and `millrace erase --status ID` says what it waits for.'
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
          summary: '{{ $labels.instance }} refused the new stores of {{ $labels.listener }}.'
          action: 'Correct them before the node restarts; its log has the reason.'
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
          summary: 'Group {{ $labels.group }} is {{ $value }} records behind in {{ $labels.topic }}, and the lag grows.'
          action: 'Find slow members with `millrace groups --describe --group NAME`, or add members.'
      - alert: MillraceGroupStalled
        expr: >-
          count by (cluster, group, topic) (millrace_group_lag_records > 100
          and millrace_group_committed_offset == millrace_group_committed_offset offset 10m)
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: 'Group {{ $labels.group }} commits nothing in {{ $value }} partitions of {{ $labels.topic }}, though records wait.'
          action: 'Check that its consumers run and no transaction holds them back. Delete the group if it is unused.'
      - record: group_topic:millrace_share_lag_records:sum
        expr: sum by (cluster, group, topic) (max by (cluster, group, topic, partition) (millrace_share_lag_records))
      - alert: MillraceQueueFallingBehind
        expr: >-
          group_topic:millrace_share_lag_records:sum > 10000
          and group_topic:millrace_share_lag_records:sum > group_topic:millrace_share_lag_records:sum offset 15m
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Queue {{ $labels.group }} has {{ $value }} unfinished records in {{ $labels.topic }}, and they grow.'
          action: 'Add workers before retention deletes the records. A group NAME.redrive counts the dead letters of NAME.'
      - alert: MillraceDeadLettersStuck
        expr: >-
          sum by (cluster) (millrace_share_pending_dead_letters) > 0
          unless sum by (cluster) (increase(millrace_share_dead_letters_total[10m])) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: '{{ $value }} records wait for their dead letters, and none is written.'
          action: '`millrace doctor` names the queue and what its dead-letter topic lacks.'
      - alert: MillraceGroupsRebalancing
        expr: sum by (cluster, instance) (millrace_groups{state=~".*rebalance|assigning|reconciling"}) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: 'Groups on {{ $labels.instance }} rebalance without end.'
          action: '`millrace doctor` names them. Look for members that restart or exceed max.poll.interval.ms.'
      - alert: MillraceGroupLagNotShown
        expr: millrace_left_out{of=~"group_lags|share_lags"} > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} leaves out {{ $value }} lags, which no alert watches.'
          action: 'Raise millrace.metrics.group.lags. A secured node also needs millrace.http.token.'
      - alert: MillraceCoordinatorUnavailable
        expr: millrace_coordinator_partitions{state!="active"} > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: '{{ $value }} partitions of the {{ $labels.coordinator }} coordinator on {{ $labels.instance }} are {{ $labels.state }}.'
          action: 'Read its log, and restart it so that another broker takes over.'
      - alert: MillraceTransactionOpenTooLong
        expr: millrace_oldest_open_transaction_seconds > 900
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: 'A transaction that {{ $labels.instance }} coordinates is open for over 15 minutes.'
          action: '`millrace doctor` names it, and `millrace txn explain ID` says what ends it.'
      - alert: MillraceTransactionHanging
        expr: millrace_partitions_with_late_transactions > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: 'Hanging transactions hold back consumers of {{ $value }} partitions on {{ $labels.instance }}.'
          action: '`millrace doctor` names them, and `millrace txn explain TOPIC-PARTITION` says what ends them.'
