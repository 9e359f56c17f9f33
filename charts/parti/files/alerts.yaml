# Alerts, by group. The template adds runbook_url: the section of docs/runbooks.md with the alert's
# name. Series of sidecars carry the labels namespace, pod and parti_dev_cluster, from the PodMonitor
# that the operator makes; series of the operator about a cluster carry namespace and cluster.
# An alert that waits on a long window also needs failures in a short one. Otherwise an outage
# that has ended would stay in the longer window, and the alert would begin after it.
parti-clusters:
  - alert: PartiSidecarsDown
    # The value of `up` is not enough, because entity hosts are targets too. A deleted cluster has no
    # targets, and a new one has had no metrics yet.
    expr: >-
      count by (namespace, parti_dev_cluster) (up{parti_dev_cluster!=""})
      and count by (namespace, parti_dev_cluster) (max_over_time(parti_raft_leader[1d]))
      unless count by (namespace, parti_dev_cluster) (parti_raft_leader)
    for: 2m
    labels: {severity: critical}
    annotations:
      summary: "No sidecar of {{ $labels.namespace }}/{{ $labels.parti_dev_cluster }} answers"
      description: The cluster is down, or Prometheus cannot reach it. Its other alerts cannot fire meanwhile.
  - alert: PartiNoLeader
    expr: sum by (namespace, parti_dev_cluster) (parti_raft_leader) == 0
    for: 30s
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.namespace }}/{{ $labels.parti_dev_cluster }} has no leader"
      description: Pods stop serving within one lease, and nothing moves. A majority of the voters is missing or cannot talk to each other.
  - alert: PartiPartitionsUnowned
    expr: max by (namespace, parti_dev_cluster) (parti_partitions_free and on (namespace, pod) parti_raft_leader == 1) > 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: "{{ $value }} partitions of {{ $labels.namespace }}/{{ $labels.parti_dev_cluster }} have no owner"
      description: Messages for them wait and then fail. Mostly no pod has a worker attached.
  - alert: PartiHandoverStuck
    expr: min_over_time(parti_partitions_revoking[5m]) > 0 and on (namespace, pod) parti_raft_leader == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "Partitions of {{ $labels.namespace }}/{{ $labels.parti_dev_cluster }} have been on their way for minutes"
      description: Handovers do not end, moves wait for a long timeouts.patience, or a long rebalance is running.
  - alert: PartiHandoversCutOff
    expr: increase(parti_handovers_cut_off_total[10m]) > 0
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.namespace }}/{{ $labels.pod }} was cut off from partitions that it did not let go"
      description: The worker did not release them within timeouts.handover. What it had not answered became unknown.
  - alert: PartiPartitionsGivenBack
    expr: increase(parti_partitions_given_back_total[10m]) > 3
    labels: {severity: critical}
    annotations:
      summary: "The worker of {{ $labels.namespace }}/{{ $labels.pod }} cannot take partitions"
      description: Messages for them wait and then fail. Its on_assigned raises again and again.
  - alert: PartiTwoOwnersPossible
    expr: increase(parti_gate_overtime_admitted_total[5m]) > 0
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.namespace }}/{{ $labels.pod }} serves without a lease"
      description: Mode Available is at work, so a partition may have two owners. Something has cut the pod off from the majority.
  - alert: PartiMessagesFailing
    expr: >-
      sum by (namespace, parti_dev_cluster) (rate(parti_messages_failed_total{reason!="cancelled"}[5m]))
      / sum by (namespace, parti_dev_cluster) (rate(parti_messages_accepted_total[5m])) > 0.01
      and sum by (namespace, parti_dev_cluster) (rate(parti_messages_failed_total{reason!="cancelled"}[2m]))
      / sum by (namespace, parti_dev_cluster) (rate(parti_messages_accepted_total[2m])) > 0.01
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: "{{ $value | humanizePercentage }} of the messages of {{ $labels.namespace }}/{{ $labels.parti_dev_cluster }} fail"
      description: Senders get errors. The label reason of parti_messages_failed_total says which.
  - alert: PartiDatabaseFailing
    expr: parti_entity_database_failing > 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.namespace }}/{{ $labels.pod }} cannot use the database of entities"
      description: Calls of entities fail, or a new pod cannot start. The condition Degraded of the PartiCluster names the cause.
  - alert: PartiDatabaseLostCommits
    expr: sum by (namespace, parti_dev_cluster) (increase(parti_entity_lost_commits_total[1h])) > 0
    labels: {severity: critical}
    annotations:
      summary: "The database of {{ $labels.namespace }}/{{ $labels.parti_dev_cluster }} has lost turns that were answered"
      description: It was restored, or failed over to a standby that lagged. The entities continue from the older state.
  - alert: PartiCallsFailing
    expr: >-
      sum by (namespace, parti_dev_cluster) (rate(parti_entity_call_failures_total[5m]))
      / sum by (namespace, parti_dev_cluster) (rate(parti_entity_call_failures_total[5m]) + rate(parti_entity_turns_total[5m])) > 0.05
      and sum by (namespace, parti_dev_cluster) (rate(parti_entity_call_failures_total[2m]))
      / sum by (namespace, parti_dev_cluster) (rate(parti_entity_call_failures_total[2m]) + rate(parti_entity_turns_total[2m])) > 0.05
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: "{{ $value | humanizePercentage }} of the entity calls of {{ $labels.namespace }}/{{ $labels.parti_dev_cluster }} fail"
      description: Methods raise unexpected errors or time out. The application's log names them.
  - alert: PartiRemindersFailing
    expr: sum by (namespace, parti_dev_cluster, kind) (parti_entity_due_failing) > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "{{ $value }} reminders or tells of {{ $labels.kind }} in {{ $labels.namespace }}/{{ $labels.parti_dev_cluster }} keep failing"
      description: They are retried until they succeed or are cancelled, and no caller sees their errors. A tell holds back its sender's later tells to that entity.
  - alert: PartiRemindersLate
    expr: max by (namespace, parti_dev_cluster) (parti_entity_due_late_seconds) > 60
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "Reminders of {{ $labels.namespace }}/{{ $labels.parti_dev_cluster }} are {{ $value | humanizeDuration }} late"
      description: Reminders and tells become due faster than they run, or their entities are busy.
  - alert: PartiTellsBlocked
    expr: max by (namespace, parti_dev_cluster) (parti_entity_blocked_seconds) > 3600
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "Tells of {{ $labels.namespace }}/{{ $labels.parti_dev_cluster }} have waited {{ $value | humanizeDuration }} behind an earlier one"
      description: Tells keep failing or raising RetryAfter, and their sender's later tells to that entity wait for them.
  - alert: PartiCallKillsApplication
    expr: >-
      sum by (namespace, parti_dev_cluster) (increase(parti_entity_crashes_total[15m])) > 0
      or sum by (namespace, parti_dev_cluster) (increase(parti_calls_crashing_total[15m])) > 0
    labels: {severity: critical}
    annotations:
      summary: "A call keeps killing the application of {{ $labels.namespace }}/{{ $labels.parti_dev_cluster }}"
      description: The application died more than once during the same call, reminder or tell. Each death interrupts all calls of its pod.
  - alert: PartiRequestsFailing
    expr: >-
      sum by (namespace, parti_dev_cluster) (rate(parti_gateway_responses_total{code=~"5..|UNKNOWN|INTERNAL|UNAVAILABLE|DATA_LOSS"}[5m]))
      / sum by (namespace, parti_dev_cluster) (rate(parti_gateway_responses_total[5m])) > 0.01
      and sum by (namespace, parti_dev_cluster) (rate(parti_gateway_responses_total{code=~"5..|UNKNOWN|INTERNAL|UNAVAILABLE|DATA_LOSS"}[2m]))
      / sum by (namespace, parti_dev_cluster) (rate(parti_gateway_responses_total[2m])) > 0.01
    for: 5m
    labels: {severity: critical}
    annotations:
      summary: "{{ $value | humanizePercentage }} of the requests to {{ $labels.namespace }}/{{ $labels.parti_dev_cluster }} fail"
      description: Clients get server errors, from the application or from the gateway itself.
  - alert: PartiOutcomesUnknown
    expr: sum by (namespace, parti_dev_cluster) (increase(parti_messages_failed_total{reason=~"owner_lost|worker_lost|connection_lost"}[5m])) > 0
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: "Senders of {{ $labels.namespace }}/{{ $labels.parti_dev_cluster }} do not know whether their messages ran"
      description: Owners go away again and again while messages are under way. After one crash some are expected.
  - alert: PartiParkingFull
    expr: increase(parti_parking_dropped_total[5m]) > 0
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.namespace }}/{{ $labels.pod }} refuses messages because its waiting room is full"
      description: Partitions are between owners for long, or the limits on parked messages are low for this load.
  - alert: PartiStoreNearlyFull
    expr: max by (namespace, parti_dev_cluster) (parti_kv_bytes / parti_kv_bytes_max) > 0.9
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "The key-value store of {{ $labels.namespace }}/{{ $labels.parti_dev_cluster }} is {{ $value | humanizePercentage }} full"
      description: Once it is full, writes that would let it grow are refused, and so are new locks and client sessions.
  - alert: PartiFeedStalled
    expr: sum by (namespace, parti_dev_cluster, feed) (parti_feed_stalled_partitions) > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "Feed {{ $labels.feed }} of {{ $labels.namespace }}/{{ $labels.parti_dev_cluster }} stands still in {{ $value }} partitions"
      description: Their records wait at the broker, which deletes them when its retention ends.
  - alert: PartiFeedStopped
    expr: sum by (namespace, parti_dev_cluster, feed) (parti_feed_stopped_partitions) > 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: "Feed {{ $labels.feed }} of {{ $labels.namespace }}/{{ $labels.parti_dev_cluster }} has stopped in {{ $value }} partitions"
      description: The broker has deleted or lost records. The partitions wait until you set their position.
  - alert: PartiLeaderUnstable
    # Every roll changes the leader too, so changes without a takeover have a higher limit.
    expr: >-
      sum by (namespace, parti_dev_cluster) (increase(parti_raft_takeovers_total[30m])) > 2.5
      or max by (namespace, parti_dev_cluster) (increase(parti_raft_leader_changes_total[30m])) > 20
    labels: {severity: warning}
    annotations:
      summary: "The leader of {{ $labels.namespace }}/{{ $labels.parti_dev_cluster }} changes again and again"
      description: Elections without cause come from slow disks, busy nodes or a bad network.
  - alert: PartiLeaseMarginLow
    expr: max_over_time(parti_lease_margin_seconds[2m]) == 0
    for: 1m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.namespace }}/{{ $labels.pod }} has had no lease for minutes"
      description: The pod serves nothing. It cannot reach the leader, or the leader has no majority.
  - alert: PartiLinkFailing
    expr: parti_link_failing > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "The link from {{ $labels.namespace }}/{{ $labels.pod }} to {{ $labels.peer }} fails"
      description: The peer is down, or the network between the two drops packets. Unless the link has a detour, this pod's messages for the peer's partitions fail.
  - alert: PartiMemberLags
    expr: min_over_time(parti_raft_apply_lag_entries[5m]) > 1000
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.namespace }}/{{ $labels.pod }} is {{ $value }} entries behind"
      description: The member cannot follow the log, so it routes by an old table.
  - alert: PartiStorageSlow
    expr: histogram_quantile(0.99, sum by (namespace, pod, le) (rate(parti_storage_commit_seconds_bucket[5m]))) > 0.05
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "The disk of {{ $labels.namespace }}/{{ $labels.pod }} takes {{ $value | humanizeDuration }} for a sync"
      description: Everything durable waits for it, elections too.
  - alert: PartiStorageStalled
    expr: parti_storage_stalled_seconds > 5
    for: 30s
    labels: {severity: warning}
    annotations:
      summary: "The disk of {{ $labels.namespace }}/{{ $labels.pod }} has finished no write for {{ $value | humanizeDuration }}"
      description: The other pods take over its partitions, as after a crash. Another fault may then cost the quorum.
  - alert: PartiLoopBlocked
    expr: min_over_time(parti_loop_lag_worst_seconds[2m]) > 0.1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "The sidecar of {{ $labels.namespace }}/{{ $labels.pod }} does not get enough processor time"
      description: Its timers run {{ $value | humanizeDuration }} late, which puts its lease in danger.
  - alert: PartiWorkerMissing
    expr: parti_worker_missing > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "The application of {{ $labels.namespace }}/{{ $labels.pod }} has gone and is not back"
      description: The pod serves nothing. Its partitions have moved if another pod has a worker.
  - alert: PartiWorkerUnhealthy
    expr: parti_worker_unhealthy > 0
    for: 1m
    labels: {severity: warning}
    annotations:
      summary: "The application of {{ $labels.namespace }}/{{ $labels.pod }} is unhealthy: {{ $labels.check }}"
      description: Its health check fails. The pod has given up its partitions if most other pods are healthy.
  - alert: PartiPartitionConfined
    expr: parti_partition_confined > 0
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: "Partition {{ $labels.partition }} keeps killing the application of {{ $labels.namespace }}/{{ $labels.pod }}"
      description: Its calls fail. It is tried again at each restart of that application, after a release, or after `parti move`.
  - alert: PartiWorkersCrash
    expr: increase(parti_workers_lost_total[30m]) > 2
    labels: {severity: warning}
    annotations:
      summary: "The application of {{ $labels.namespace }}/{{ $labels.pod }} goes away again and again"
      description: It crashes, or it is killed without being asked to end first.
  - alert: PartiMemberOverloaded
    expr: sum by (namespace, parti_dev_cluster, owner) (rate(parti_messages_shed_total[2m])) > 0.1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "The application of {{ $labels.namespace }}/{{ $labels.owner }} does not keep up"
      description: Messages for it are refused, because they would not end before their deadline.
  - alert: PartiCallsExpiring
    expr: >-
      (sum by (namespace, parti_dev_cluster) (rate(parti_messages_abandoned_total[2m]))
      + (sum by (namespace, parti_dev_cluster) (rate(parti_messages_failed_total{reason="deadline_exceeded"}[2m]))
      or 0 * sum by (namespace, parti_dev_cluster) (rate(parti_messages_abandoned_total[2m]))))
      / (sum by (namespace, parti_dev_cluster) (rate(parti_messages_accepted_total[2m])) > 1) > 0.5
      or sum by (namespace, parti_dev_cluster) (rate(parti_gateway_requests_total{outcome=~"abandoned|timed_out"}[2m]))
      / (sum by (namespace, parti_dev_cluster) (rate(parti_gateway_requests_total[2m])) > 1) > 0.5
    for: 3m
    labels: {severity: critical}
    annotations:
      summary: "{{ $value | humanizePercentage }} of the calls of {{ $labels.namespace }}/{{ $labels.parti_dev_cluster }} get no answer in time"
      description: They reach their deadline, or their callers give up first. Often the handlers wait in a queue that parti cannot see, such as a database pool.
  - alert: PartiHandlerStuck
    expr: parti_handlers_overdue > 0
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "A handler of {{ $labels.namespace }}/{{ $labels.pod }} runs long after its deadline"
      description: The messages that must wait for it fail.
  - alert: PartiLoadUneven
    expr: max by (namespace, parti_dev_cluster) (parti_load_imbalance_ratio) > 1.5
    for: 30m
    labels: {severity: info}
    annotations:
      summary: "One pod of {{ $labels.namespace }}/{{ $labels.parti_dev_cluster }} owns {{ $value }} times the mean number of partitions"
      description: Placement cannot or may not even it out.
  - alert: PartiBug
    expr: increase(parti_rpc_bugs_total[15m]) > 0
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.namespace }}/{{ $labels.pod }} met an unexpected error"
      description: A call ended with an exception. The log has the traceback.
  - alert: PartiCertificateExpires
    expr: min by (namespace, parti_dev_cluster) (parti_tls_certificate_expires_timestamp_seconds) - time() < 7 * 86400
    for: 10m
    labels: {severity: critical}
    annotations:
      summary: "A certificate of {{ $labels.namespace }}/{{ $labels.parti_dev_cluster }} runs out in {{ $value | humanizeDuration }}"
      description: Then a pod that restarts cannot connect to the others. The certificate was not renewed, or the pods have not received the new one.
  - alert: PartiCertificateRefused
    expr: parti_tls_files_refused == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.namespace }}/{{ $labels.pod }} cannot use its new certificate"
      description: The files do not fit together, so the old ones go on serving until they run out.
  - alert: PartiCallersRefused
    expr: >-
      sum by (namespace, pod, parti_dev_cluster, reason) (increase(parti_connections_refused_total{reason=~"handshake|role|plain|outdated"}[10m])) > 20
      and sum by (namespace, pod, parti_dev_cluster, reason) (increase(parti_connections_refused_total{reason=~"handshake|role|plain|outdated"}[5m])) > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.namespace }}/{{ $labels.pod }} refuses callers again and again: {{ $labels.reason }}"
      description: A member or a program has a wrong certificate or none, or an unknown client probes the ports.
parti-operator:
  - alert: PartiOperatorAbsent
    expr: absent(parti_operator_leader == 1)
    for: 2m
    labels: {severity: warning}
    annotations:
      summary: No operator of parti acts
      description: Nothing is scaled, updated or replaced. Traffic, failover and moves go on.
  - alert: PartiReconcileFailing
    expr: time() - parti_operator_cluster_last_success_timestamp_seconds > 1800 and on (pod) parti_operator_leader == 1
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: "The operator has not got through with {{ $labels.namespace }}/{{ $labels.cluster }} for half an hour"
      description: Every pass over this cluster fails, or no pass is made.
  - alert: PartiReconcileHangs
    expr: parti_operator_longest_running_reconcile_seconds > 300
    for: 5m
    labels: {severity: warning}
    annotations:
      summary: A pass of the operator has not ended for {{ $value | humanizeDuration }}
      description: That cluster is not looked after meanwhile.
  - alert: PartiOperatorActionsFailing
    expr: >-
      sum by (action) (increase(parti_operator_actions_total{outcome="failed"}[15m])) > 5
      and sum by (action) (increase(parti_operator_actions_total{outcome="failed"}[5m])) > 0
    for: 10m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.action }} of the operator fails again and again"
      description: Kubernetes or a sidecar refuses what the operator wants to do.
  - alert: PartiOperatorWatchesLate
    expr: increase(parti_operator_missed_changes_total[1h]) > 5
    labels: {severity: info}
    annotations:
      summary: "The watches of the operator miss changes of {{ $labels.resource }}"
      description: Changes are found only by comparing everything from time to time.
  - alert: PartiClusterQuorumLost
    # A cluster that begins or is being deleted has no quorum, and has not lost one.
    expr: >-
      parti_operator_cluster_quorum_healthy == 0
      unless on (namespace, cluster) parti_operator_cluster_phase{phase=~"Pending|Bootstrapping|Deleting"}
    for: 1m
    labels: {severity: critical}
    annotations:
      summary: "{{ $labels.namespace }}/{{ $labels.cluster }} has lost its quorum, or is about to"
      description: The condition QuorumHealthy of the PartiCluster says what is missing.
  - alert: PartiMajorityOnOneNode
    expr: parti_operator_cluster_majority_on_one_node == 1
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: "The loss of one node would stop {{ $labels.namespace }}/{{ $labels.cluster }}"
      description: status.spread of the PartiCluster names the node, and says why no voter has left it.
  - alert: PartiClusterDegraded
    expr: parti_operator_cluster_degraded == 1
    for: 15m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.namespace }}/{{ $labels.cluster }} is degraded"
      description: The condition Degraded of the PartiCluster says why.
  - alert: PartiClusterNotReady
    expr: parti_operator_cluster_ready_replicas < parti_operator_cluster_replicas
    for: 30m
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.namespace }}/{{ $labels.cluster }} has had pods that are not ready for half an hour"
      description: A change of size or a rolling update does not come to its end, or pods fail.
  - alert: PartiBackupFailing
    expr: >-
      time() - (parti_operator_cluster_last_backup_timestamp_seconds > 0)
      and on (namespace, cluster) parti_operator_cluster_backup_due == 1
    for: 1h
    labels: {severity: warning}
    annotations:
      summary: "The last good backup of {{ $labels.namespace }}/{{ $labels.cluster }} is {{ $value | humanizeDuration }} old"
      description: A scheduled backup has not succeeded for an hour.
  - alert: PartiBackupMissing
    # Long enough for the first run of a daily schedule.
    expr: parti_operator_cluster_last_backup_timestamp_seconds == 0
    for: 25h
    labels: {severity: warning}
    annotations:
      summary: "{{ $labels.namespace }}/{{ $labels.cluster }} has never saved a backup"
      description: The cluster has had spec.backup for more than a day, and no run has succeeded.
