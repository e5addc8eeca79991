# Writ's alerts. docs/operate/alerts.md has a runbook entry for each.
#
# A cluster is identified by the target labels job, namespace and cluster; those that your targets
# lack are ignored. Clusters that share a job and a namespace need different "cluster" labels.
# Every "by" and "on" must begin with these three labels.
#
# Tests: promtool test rules deploy/prometheus/*_test.yml
groups:
  - name: writ-guarantee
    interval: 2s
    rules:
      - alert: WritEffectPerKeyAboveOne
        expr: max by (job, namespace, cluster, instance, shard) (writ_effect_per_key_ratio) > 1.001
        for: 5m
        labels: {severity: page}
        annotations:
          runbook: docs/operate/alerts.md#writeffectperkeyaboveone
          summary: Shard {{ $labels.shard }} has more effects than keys ({{ $value }} per key)
          description: A command has taken effect more than once, or a shard is inconsistent. Writ does not repair this. Run "writ audit --deep".
      - alert: WritPhantomEffect
        expr: >-
          increase(writ_idempotency_phantom_effect_total[10m]) > 0
          or writ_audit_findings{finding=~"phantom|lost|recount|replicas"} > 0
        labels: {severity: page}
        annotations:
          runbook: docs/operate/alerts.md#writphantomeffect
          summary: The audit on {{ $labels.instance }} has found an inconsistency
          description: An event was applied but never sent, or acknowledged but never applied, or replicas differ. Run "writ audit --deep".
      # Only a violated guarantee pages at once. Reduced redundancy usually ends by itself, as in
      # a rolling restart. WritDegradedForLong pages if it does not.
      - alert: WritPreconditionUnmet
        expr: min by (job, namespace, cluster, precondition) (writ_guarantee_precondition_met) == 0
        for: 4s
        labels: {severity: '{{ if match "^(effects_match_keys|replicas_equal|lanes_agree|window_covers_retries)$" $labels.precondition }}page{{ else }}info{{ end }}'}
        annotations:
          runbook: docs/operate/alerts.md#writpreconditionunmet
          summary: Precondition {{ $labels.precondition }} of the guarantee is not met
          description: Run "writ contract show"; it names the node and the reason.
      - alert: WritDegradedForLong
        expr: min by (job, namespace, cluster, precondition) (writ_guarantee_precondition_met{precondition!~"effects_match_keys|replicas_equal|lanes_agree|window_covers_retries"}) == 0
        for: 15m
        labels: {severity: page}
        annotations:
          runbook: docs/operate/alerts.md#writdegradedforlong
          summary: Precondition {{ $labels.precondition }} has not been met for a quarter of an hour
          description: The cluster has not fixed it by itself. Run "writ contract show"; it names the node and the reason.
      - alert: WritKeyPendingTooLong
        expr: max by (job, namespace, cluster, instance) (writ_commit_oldest_age_seconds) > 120
        labels: {severity: page}
        annotations:
          runbook: docs/operate/alerts.md#writkeypendingtoolong
          summary: A command on {{ $labels.instance }} has waited for its commit for {{ $value }} s
          description: Its caller waits. Look for a shard without a majority, or a disk that hangs.
      - alert: WritRepliesTimeOut
        expr: >-
          sum by (job, namespace, cluster, instance) (increase(writ_replies_completed_total{by="deadline"}[10m])) * 20
          > sum by (job, namespace, cluster, instance) (increase(writ_replies_completed_total[10m]))
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writrepliestimeout
          summary: Deferred replies on {{ $labels.instance }} reach their deadlines
          description: The entity or sink that they wait for is slow or stopped. Run "writ lanes list" and "writ sinks list".
      - alert: WritOutboxOld
        expr: max by (job, namespace, cluster, shard) (writ_outbox_oldest_age_seconds) > 60
        for: 1m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writoutboxold
          summary: An event of shard {{ $labels.shard }} has waited for {{ $value }} s
          description: Run "writ lanes list", and "writ explain --entity KIND/ID" for its source.
      - alert: WritLaneParked
        expr: max by (job, namespace, cluster, shard) (writ_lanes_parked) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writlaneparked
          summary: "Parked lanes of shard {{ $labels.shard }}: {{ $value }}"
          description: A destination refuses an event. It and all events after it in its lane wait until an operator acts. Run "writ lanes list --parked".
      - alert: WritSagaStuck
        expr: sum by (job, namespace, cluster, kind) (writ_sagas_open{state="stuck"}) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writsagastuck
          summary: "Stuck sagas of kind {{ $labels.kind }}: {{ $value }}"
          description: They are neither completed nor undone until an operator acts. Run "writ sagas list --state stuck".
      - alert: WritSagaOverdue
        expr: sum by (job, namespace, cluster, kind) (writ_sagas_overdue) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writsagaoverdue
          summary: "Sagas of kind {{ $labels.kind }} that still wait after their deadline: {{ $value }}"
      - alert: WritSagasHeld
        expr: sum by (job, namespace, cluster, kind) (writ_sagas_open{state="held"}) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writsagasheld
          summary: "Sagas of kind {{ $labels.kind }} that are held after a restore: {{ $value }}"
      - alert: WritSagaUndoSlow
        # The age grows by the time that passes only while the same saga is the oldest.
        expr: >
          abs(max by (job, namespace, cluster, kind) (writ_sagas_oldest_age_seconds{state="undoing"})
          - max by (job, namespace, cluster, kind) (writ_sagas_oldest_age_seconds{state="undoing"} offset 30m) - 1800) < 300
        for: 5m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writsagaundoslow
          summary: A saga of kind {{ $labels.kind }} has been undoing for over 30 minutes
      - alert: WritTimersParked
        expr: max by (job, namespace, cluster, shard) (writ_timer_problems{problem="parked"}) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writtimersparked
          summary: "Parked timers of shard {{ $labels.shard }}: {{ $value }}"
          description: They do not fire until an operator retries them. Run "writ timers list --parked".
      - alert: WritTimersLate
        expr: max by (job, namespace, cluster, shard) (writ_timer_problems{problem="late"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writtimerslate
          summary: "Late timers of shard {{ $labels.shard }}: {{ $value }}"
          description: Run "writ timers list --problems" for the reasons.
      - alert: WritTimersAhead
        expr: max by (job, namespace, cluster, shard) (writ_timer_problems{problem="ahead"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writtimersahead
          summary: "Timers of shard {{ $labels.shard }} that a wrong clock has moved into the future: {{ $value }}"
          description: Run "writ timers list --problems".
      - alert: WritTimersRejected
        expr: sum by (job, namespace, cluster, instance) (increase(writ_timers_rejected_total[1h])) > 0
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writtimersrejected
          summary: Commands of timers were rejected on node {{ $labels.instance }}
          description: The node's log names the entities and the reasons.
      - alert: WritWindowShrunk
        expr: >-
          min by (job, namespace, cluster, kind) (writ_idempotency_configured_ttl_seconds)
          < on (job, namespace, cluster) group_left () max by (job, namespace, cluster) (writ_idempotency_retry_horizon_seconds)
        labels: {severity: page}
        annotations:
          runbook: docs/operate/alerts.md#writwindowshrunk
          summary: Keys of kind {{ $labels.kind }} are remembered for {{ $value }} s, clients may retry for longer
  - name: writ-cluster
    interval: 5s
    rules:
      - alert: WritShardWithoutLeader
        expr: max by (job, namespace, cluster) (writ_shards_without_leader) > 0
        for: 10s
        labels: {severity: page}
        annotations:
          runbook: docs/operate/alerts.md#writshardwithoutleader
          summary: "Shards without a leader, whose commands are refused: {{ $value }}"
          description: Run "writ cluster shards". A majority of the shard's nodes is needed.
      # The "up" of Writ's nodes only. In a job with another name, a target counts as a node once it
      # has exported a metric of Writ, and for as long as it stays a target.
      - record: writ:node_up
        expr: >-
          up{job="writ"}
          or (up and on (job, namespace, cluster, instance) last_over_time(writ_disk_total_bytes[1d]))
          or (up and on (job, namespace, cluster, instance) last_over_time(writ:node_up[1d]))
      - alert: WritNodeRefusesKinds
        expr: writ_guarantee_precondition_met{precondition="kinds_compatible"} == 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writnoderefuseskinds
          summary: The binary of {{ $labels.instance }} would misread stored data
          description: The node does not serve. Run "writ cluster status", and roll the node back.
      - alert: WritClockWrong
        expr: writ_guarantee_precondition_met{precondition="clocks_agree"} == 0
        for: 2m
        labels: {severity: page}
        annotations:
          runbook: docs/operate/alerts.md#writclockwrong
          summary: The clock of {{ $labels.instance }} is wrong
          description: The node fires no timers and removes nothing by age. Run "writ cluster status", and correct the clock.
      - alert: WritClockJumped
        expr: increase(writ_clock_incidents_total[15m]) > 0
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writclockjumped
          summary: The clock of {{ $labels.instance }} has jumped, or was far from the others
          description: The node's log says by how much. Check its time synchronization.
      - alert: WritClockOffset
        expr: abs(writ_clock_offset_seconds) > 0.1
        for: 15m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writclockoffset
          summary: The clock of {{ $labels.instance }} is more than 100 ms from the others
          description: Timers can fire early or late by that much. Check the node's time synchronization.
      - alert: WritZoneAtRisk
        expr: max by (job, namespace, cluster) (writ_zones_at_risk) == 1
        for: 30m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writzoneatrisk
          summary: Losing one zone could cost shards their majority
          description: Run "writ cluster status"; it names the zone, or the nodes that have none.
      - alert: WritSeedsStale
        expr: max by (job, namespace, cluster, subject) (writ_problem{code="seeds_stale"}) > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writseedsstale
          summary: A node would not find its cluster after a power failure ({{ $labels.subject }})
      - alert: WritCopyRunning
        expr: max by (job, namespace, cluster, subject) (max_over_time(writ_problem{code=~"name_conflict|history_forked"}[10m])) > 0
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writcopyrunning
          summary: A copy of a node has contacted the cluster ({{ $labels.subject }})
      - alert: WritCommandsMayBeLost
        expr: max by (job, namespace, cluster) (writ_problem{code="commands_may_be_lost"}) > 0
        labels: {severity: page}
        annotations:
          runbook: docs/operate/alerts.md#writcommandsmaybelost
          summary: An older copy of a disk has voted, so acknowledged commands may be lost
      - alert: WritNodeDown
        expr: writ:node_up == 0
        for: 10s
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writnodedown
          summary: Node {{ $labels.instance }} does not answer
      - alert: WritMajorityDown
        # The second line covers nodes that service discovery has dropped: the others then have no meta leader.
        expr: >-
          2 * sum by (job, namespace, cluster) (writ:node_up) <= count by (job, namespace, cluster) (writ:node_up)
          or (count by (job, namespace, cluster) (writ:node_up)
          unless max by (job, namespace, cluster) (writ_guarantee_precondition_met{precondition="meta_group"}) == 1)
        for: 30s
        labels: {severity: page}
        annotations:
          runbook: docs/operate/alerts.md#writmajoritydown
          summary: The cluster has lost the majority of its nodes
          description: Start the nodes that are down, on their own data directories.
      - alert: WritClusterAbsent
        expr: >-
          (count by (job, namespace, cluster) (last_over_time(writ:node_up[1d])) unless on (job, namespace, cluster) writ:node_up)
          or absent_over_time(writ:node_up[1d])
        for: 1m
        labels: {severity: page}
        annotations:
          runbook: docs/operate/alerts.md#writclusterabsent
          summary: Prometheus has no targets for the cluster
          description: All nodes are gone, or service discovery does not find them. No other alert can fire for this cluster.
      - alert: WritDiskNearlyFull
        expr: writ_disk_free_bytes / writ_disk_total_bytes < 0.1 or writ_disk_free_bytes < 1e9
        for: 1m
        labels: {severity: page}
        annotations:
          runbook: docs/operate/alerts.md#writdisknearlyfull
          summary: The data disk of {{ $labels.instance }} is nearly full
          description: It has less than 10 % or 1 GB left. A node stops taking commands before its disk is full.
      - alert: WritUpkeepBlocked
        expr: max by (job, namespace, cluster, instance) (writ_store_upkeep_blocked) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writupkeepblocked
          summary: Node {{ $labels.instance }} cannot merge or convert a shard file
      - alert: WritCapNear
        expr: writ_cap_used_bytes / (writ_cap_bytes > 0) > 0.8
        for: 1m
        labels: {severity: page}
        annotations:
          runbook: docs/operate/alerts.md#writcapnear
          summary: Node {{ $labels.instance }} uses over 80 % of its {{ $labels.cap }} cap
      - alert: WritMemoryPressure
        expr: avg_over_time(writ_memory_pressure[10m]) > 0.8
        for: 5m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writmemorypressure
          summary: Node {{ $labels.instance }} has given up most of its caches to stay within its memory budget
      - alert: WritCommitSlow
        expr: histogram_quantile(0.99, sum by (job, namespace, cluster, instance, le) (rate(writ_commit_seconds_bucket[5m]))) > 0.5
        for: 5m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writcommitslow
          summary: The 99th percentile of commit latency on {{ $labels.instance }} is {{ $value }} s
      - alert: WritDiskSaturated
        expr: avg_over_time(writ_disk_saturated[10m]) > 0.5
        for: 5m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writdisksaturated
          summary: Calls on {{ $labels.instance }} wait for its disk
      - alert: WritNodeOverloaded
        expr: >-
          sum by (job, namespace, cluster, instance) (rate(writ_gate_refused_total[2m])) > 0
          or max by (job, namespace, cluster, instance) (writ_gate_delay_seconds) > 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writnodeoverloaded
          summary: Node {{ $labels.instance }} gets more calls than it can answer
      - alert: WritNodeSlow
        expr: avg_over_time(writ_node_slow[5m]) > 0.5
        for: 2m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writnodeslow
          summary: The {{ $labels.cause }} of {{ $labels.instance }} is far slower than that of its peers
      - alert: WritReplicaBehind
        expr: max by (job, namespace, cluster, instance) (writ_replica_lag_seconds) >= 5
        for: 10m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writreplicabehind
          summary: A replica on {{ $labels.instance }} is {{ $value | humanizeDuration }} behind its leader
      - alert: WritTransfersFailing
        expr: increase(writ_leadership_transfers_total{result="failed"}[10m]) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writtransfersfailing
          summary: Transfers of leadership from {{ $labels.instance }} keep failing
      - alert: WritFlushSlow
        expr: histogram_quantile(0.99, sum by (job, namespace, cluster, instance, le) (rate(writ_flush_seconds_bucket[5m]))) > 5
        for: 5m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writflushslow
          summary: Flushes of shard files on {{ $labels.instance }} take more than {{ $value }} s
      - alert: WritAuditorBehind
        expr: time() - min by (job, namespace, cluster, shard) (writ_audit_finished_timestamp_seconds) > 3600
        for: 5m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writauditorbehind
          summary: Shard {{ $labels.shard }} has not been audited for {{ $value }} s
      - alert: WritEntityUnreadable
        expr: rate(writ_entity_load_failures_total[2m]) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writentityunreadable
          summary: Node {{ $labels.instance }} cannot read some entities
      - alert: WritPurgeFailing
        expr: rate(writ_purge_failures_total[2m]) > 0
        for: 15m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writpurgefailing
          summary: Node {{ $labels.instance }} cannot finish removing deleted entities
      - alert: WritTaskFailing
        expr: writ_background_failing_seconds > 900
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writtaskfailing
          summary: Background work ({{ $labels.task }}) on {{ $labels.instance }} keeps failing
      - alert: WritCleanupBehind
        expr: writ_cleanup_falling_behind == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writcleanupbehind
          summary: Cleanup ({{ $labels.task }}) on {{ $labels.instance }} keeps falling behind
      - alert: WritJobStuck
        expr: max by (job, namespace, cluster) (writ_job_stalled_seconds) > 600
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writjobstuck
          summary: A batch job has made no progress for ten minutes
          description: Run "writ jobs list", and "writ jobs show NAME" for what the job is waiting for.
      - alert: WritProjectionFailing
        expr: max by (job, namespace, cluster, kind, state) (writ_projection_tenants{state=~"stuck|incomplete"}) > 0
        for: 2m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writprojectionfailing
          summary: The read model or journal of kind {{ $labels.kind }} is {{ $labels.state }}
          description: Run "writ projections status". The node's log names the tenant.
      - alert: WritProjectionStalled
        expr: >-
          max by (job, namespace, cluster, kind) (writ_projection_tenants{state=~"deploying|rebuilding|switching"}) > 0
          unless sum by (job, namespace, cluster, kind) (resets(writ_projection_entities_behind[10m])) > 0
        for: 30m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writprojectionstalled
          summary: The rebuild of read model {{ $labels.kind }} does not advance
      - alert: WritScrubBehind
        expr: >-
          time() - writ_shard_scrubbed_timestamp_seconds > 86400
          and on (job, namespace, cluster, instance) time() - process_start_time_seconds > 86400
          unless time() - writ_shard_scrubbed_timestamp_seconds
            < on (job, namespace, cluster, instance) group_left 2 * writ_scrub_period_seconds
          unless (writ_shard_scrubbed_timestamp_seconds == 0
            and on (job, namespace, cluster, instance) time() - process_start_time_seconds < 2 * writ_scrub_period_seconds)
        for: 5m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writscrubbehind
          summary: The file of shard {{ $labels.shard }} on {{ $labels.instance }} is overdue for its scrub
  - name: writ-sinks
    interval: 5s
    rules:
      - alert: WritSinkCallUnknown
        expr: sum by (job, namespace, cluster, sink) (writ_sink_parked_lanes{cause="unknown"}) > 0
        labels: {severity: page}
        annotations:
          runbook: docs/operate/alerts.md#writsinkcallunknown
          summary: Sink {{ $labels.sink }} has calls that may or may not have taken effect
          description: Their lanes wait until somebody has asked the receiver. Run "writ sinks settle {{ $labels.sink }}".
      - alert: WritSinkReplyContradicts
        expr: max by (job, namespace, cluster, subject) (writ_problem{code="reply_contradicts"}) > 0
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writsinkreplycontradicts
          summary: A late reply contradicts the verdict on its call ({{ $labels.subject }})
      - alert: WritSinkFunctionsHung
        expr: max by (job, namespace, cluster, subject) (writ_problem{code="functions_hung"}) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writsinkfunctionshung
          summary: Functions keep places of their limit long after their timeout ({{ $labels.subject }})
      - alert: WritSinkRefuses
        expr: sum by (job, namespace, cluster, sink) (writ_sink_parked_lanes{cause="refused"}) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writsinkrefuses
          summary: Sink {{ $labels.sink }} has given up on some events
          description: Fix the cause, then replay or skip them. Run "writ lanes list --parked --destination {{ $labels.sink }}".
      - alert: WritSinkDeclines
        expr: >-
          sum by (job, namespace, cluster, sink) (increase(writ_sink_calls_total{outcome="refused"}[15m])) >= 10
          > sum by (job, namespace, cluster, sink) (increase(writ_sink_calls_total{outcome=~"taken|replayed"}[15m]))
        for: 1m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writsinkdeclines
          summary: The receiver of sink {{ $labels.sink }} declines most events
          description: Declined events are not retried. If the setup is at fault, run "writ sinks pause {{ $labels.sink }}".
      - alert: WritSinkFailing
        expr: >-
          sum by (job, namespace, cluster, sink) (increase(writ_sink_calls_total{outcome=~"trouble|unknown"}[10m]))
          > sum by (job, namespace, cluster, sink) (increase(writ_sink_calls_total{outcome!~"trouble|unknown"}[10m]))
        for: 15m
        labels: {severity: page}
        annotations:
          runbook: docs/operate/alerts.md#writsinkfailing
          summary: Most calls of sink {{ $labels.sink }} fail
          description: Its events wait, and an entity whose outbox is full refuses commands. Run "writ sinks show {{ $labels.sink }}".
      - alert: WritSinkNotReady
        expr: min by (job, namespace, cluster, sink) (writ_sink_ready) == 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writsinknotready
          summary: Sink {{ $labels.sink }} is not ready
          description: Its calls or its check fail, a node lacks its connector or a secret, or it is declared but not defined. Run "writ sinks check {{ $labels.sink }}"; it names the node and the cause.
      - alert: WritSinkRequestsExpire
        expr: sum by (job, namespace, cluster, sink) (increase(writ_sink_expired_total[10m])) > 0
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writsinkrequestsexpire
          summary: Requests to sink {{ $labels.sink }} have reached their deadlines without being sent
      - alert: WritSinkPaused
        expr: max by (job, namespace, cluster, sink) (writ_sink_paused) == 1
        for: 1h
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writsinkpaused
          summary: Sink {{ $labels.sink }} has been paused for an hour
          description: Its events wait, and an entity whose outbox is full refuses commands. Run "writ sinks resume {{ $labels.sink }}".
  - name: writ-security
    rules:
      - alert: WritCertificateExpires
        expr: (writ_tls_expiry_timestamp_seconds > 0) - time() < 14 * 86400
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writcertificateexpires
          summary: The certificate of {{ $labels.instance }}, or its authority, expires within 14 days
      - alert: WritKeyFileRefused
        expr: writ_security_files_refused > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writkeyfilerefused
          summary: Node {{ $labels.instance }} cannot use a file of certificates, keys or tokens, and may not start with it
      - alert: WritHalfChanged
        expr: max by (job, namespace, cluster) (writ_security_half_changed) == 1
        for: 1h
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writhalfchanged
          summary: A change of certificates, keys or tokens is unfinished
      - alert: WritTokenExpires
        expr: min by (job, namespace, cluster) (writ_token_expiry_timestamp_seconds > 0) - time() < 7 * 86400
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writtokenexpires
          summary: A token expires within 7 days
      - alert: WritIssuerKeysStale
        expr: writ_issuer_refresh_failing == 1
        for: 5m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writissuerkeysstale
          summary: Node {{ $labels.instance }} cannot refresh the keys of the issuer {{ $labels.issuer }}
      - alert: WritCredentialsExposed
        expr: max by (job, namespace, cluster, subject) (writ_problem{code="credentials_exposed"}) > 0
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writcredentialsexposed
          summary: The {{ $labels.subject }} sends credentials without verified TLS
      - alert: WritNodeExposed
        expr: writ_security_exposed == 1
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writnodeexposed
          summary: Node {{ $labels.instance }} listens beyond loopback without tokens or without TLS
      - alert: WritCallersRefused
        # Not for a few: people mistype, and scanners try any open port.
        expr: sum by (job, namespace, cluster, reason) (increase(writ_auth_refusals_total[10m])) > 20
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writcallersrefused
          summary: Many calls are refused as {{ $labels.reason }}
      - alert: WritConnectionsRefused
        expr: sum by (job, namespace, cluster, instance, protocol) (increase(writ_connections_dropped_total{reason!="timed_out"}[10m])) > 0
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writconnectionsrefused
          summary: Node {{ $labels.instance }} has too many {{ $labels.protocol }} connections
      - alert: WritTenantRefused
        expr: sum by (job, namespace, cluster, tenant) (rate(writ_tenant_refused_total[5m])) > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writtenantrefused
          summary: Calls of {{ with $labels.tenant }}tenant {{ . }}{{ else }}a tenant{{ end }} keep being refused as overloaded
  - name: writ-sources
    rules:
      - alert: WritSourceStopped
        expr: max by (job, namespace, cluster, source) (writ_source_stopped) == 1
        labels: {severity: page}
        annotations:
          runbook: docs/operate/alerts.md#writsourcestopped
          summary: Source {{ $labels.source }} has stopped, because reading further could skip or repeat records
      - alert: WritSourceFailing
        expr: >-
          max by (job, namespace, cluster, source) (writ_source_failing) == 1
          unless on (job, namespace, cluster, source) writ_source_stopped == 1
        for: 5m
        labels: {severity: page}
        annotations:
          runbook: docs/operate/alerts.md#writsourcefailing
          summary: Source {{ $labels.source }} cannot be read
      - alert: WritSourceLagging
        expr: >-
          max by (job, namespace, cluster, source) (writ_source_lag_seconds) > 300
          unless on (job, namespace, cluster, source) writ_source_failing == 1
        for: 1m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writsourcelagging
          summary: Source {{ $labels.source }} has not caught up for more than five minutes
      - alert: WritSourceProblems
        # For a source that has no list of problems yet, only those of the last hour count.
        expr: >-
          max by (job, namespace, cluster, source) (writ_source_open_problems) > 0
          or (time() - max by (job, namespace, cluster, source) (writ_source_last_problem_timestamp_seconds > 0) < 3600 unless on (job, namespace, cluster, source) writ_source_open_problems)
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writsourceproblems
          summary: Records of source {{ $labels.source }} were unreadable or rejected
      - alert: WritWebhooksRefused
        # Senders retry, and scanners try any open port. A single one counts only if no retry will bring it.
        expr: >-
          sum by (job, namespace, cluster, source, outcome) (increase(writ_source_webhooks_total{outcome=~"unsigned|failed"}[1h])) > 3
          or sum by (job, namespace, cluster, source, outcome) (increase(writ_source_webhooks_total{outcome=~"too_large|unrecorded",source!=""}[1h])) > 0
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writwebhooksrefused
          summary: Webhooks for source {{ $labels.source }} are refused as {{ $labels.outcome }}
  - name: writ-splits
    rules:
      - alert: WritSplitStuck
        # A shard that is sealing may be unavailable. The minimum ignores a node that has fallen behind.
        expr: >-
          min by (job, namespace, cluster, phase) (writ_split_oldest_age_seconds{phase="sealing"}) > 300
          or min by (job, namespace, cluster, phase) (writ_split_oldest_age_seconds) > 3600
        labels: {severity: '{{ if eq $labels.phase "sealing" }}page{{ else }}ticket{{ end }}'}
        annotations:
          runbook: docs/operate/alerts.md#writsplitstuck
          summary: The split of a shard has been {{ $labels.phase }} for too long
          description: Run "writ cluster status"; it says what the split is waiting for.
      - alert: WritSplitsWithheld
        expr: max by (job, namespace, cluster) (writ_splits_withheld) > 0
        for: 1h
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writsplitswithheld
          summary: A limit keeps large or busy shards from splitting
  - name: writ-workers
    rules:
      - alert: WritWorkersUnavailable
        expr: sum by (job, namespace, cluster, app, reason) (rate(writ_worker_failures_total{reason=~"no_worker|overloaded"}[2m])) > 0
        for: 3m
        labels: {severity: page}
        annotations:
          runbook: docs/operate/alerts.md#writworkersunavailable
          summary: Messages of app {{ $labels.app }} wait for workers ({{ $labels.reason }})
      - alert: WritWorkersFailing
        expr: sum by (job, namespace, cluster, app, reason) (increase(writ_worker_failures_total{reason=~"lost|poison|malformed|exception"}[15m])) > 0
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writworkersfailing
          summary: Workers of app {{ $labels.app }} have failed ({{ $labels.reason }})
  - name: writ-handlers
    rules:
      - alert: WritEntityBusy
        expr: max by (job, namespace, cluster, subject) (writ_problem{code="entity_busy"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writentitybusy
          summary: An entity cannot keep up ({{ $labels.subject }})
      - alert: WritSagasRefused
        expr: max by (job, namespace, cluster, subject) (writ_problem{code="sagas_refused"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writsagasrefused
          summary: New sagas are refused, so that the open ones can finish ({{ $labels.subject }})
      - alert: WritLimitReached
        expr: max by (job, namespace, cluster) (writ_problem{code="limit_reached"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writlimitreached
          summary: A limit of the cluster refuses workers, apps, sinks or sources
      - alert: WritWorkersBusy
        expr: max by (job, namespace, cluster, subject) (writ_problem{code="workers_busy"}) > 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writworkersbusy
          summary: Workers cannot keep up ({{ $labels.subject }})
      - alert: WritHandlersFailing
        expr: max by (job, namespace, cluster, subject) (writ_problem{code="handlers_failing"}) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writhandlersfailing
          summary: Handlers keep failing ({{ $labels.subject }})
      - alert: WritHandlersHung
        expr: max by (job, namespace, cluster, subject) (writ_problem{code="handlers_hung"}) > 0
        for: 1m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writhandlershung
          summary: Handlers hang ({{ $labels.subject }})
  - name: writ-mirrors
    rules:
      # The "up" of mirrors only, as writ:node_up is that of nodes.
      - record: writ:mirror_up
        expr: >-
          up{job="writ-mirror"}
          or (up and on (job, namespace, cluster, instance) last_over_time(writ_mirror_connected[1d]))
          or (up and on (job, namespace, cluster, instance) last_over_time(writ_mirror_lag_seconds[1d]))
          or (up and on (job, namespace, cluster, instance) last_over_time(writ:mirror_up[1d]))
      - alert: WritMirrorDown
        # The second line covers a job whose mirrors service discovery has all dropped.
        expr: >-
          writ:mirror_up == 0
          or (count by (job, namespace, cluster) (last_over_time(writ:mirror_up[1d])) unless on (job, namespace, cluster) writ:mirror_up)
        for: 5m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writmirrordown
          summary: A mirror of the job {{ $labels.job }} does not answer
      - alert: WritMirrorDisconnected
        expr: writ_mirror_connected == 0
        for: 5m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writmirrordisconnected
          summary: The mirror {{ $labels.instance }} cannot reach its cluster or its database
      - alert: WritMirrorBehind
        expr: writ_mirror_lag_seconds > 300
        for: 10m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writmirrorbehind
          summary: The mirror of kind {{ $labels.kind }} is more than 5 minutes behind
      - alert: WritMirrorLacksValues
        expr: writ_mirror_problems > 0
        for: 10m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writmirrorlacksvalues
          summary: The mirror of kind {{ $labels.kind }} lacks values of {{ $value }} entities
  - name: writ-backups
    rules:
      - alert: WritBackupOld
        # If there never was a backup, the age is the time since 1970, and the alert is only a ticket.
        expr: time() - max by (job, namespace, cluster) (writ_backup_timestamp_seconds) > 25 * 3600
        for: 1h
        labels: {severity: '{{ if gt $value 1e9 }}ticket{{ else }}page{{ end }}'}
        annotations:
          runbook: docs/operate/alerts.md#writbackupold
          summary: The cluster has no backup from the last 26 hours
      - alert: WritTimersHeld
        expr: max by (job, namespace, cluster) (writ_restore_timers_held) == 1
        for: 15m
        labels: {severity: ticket}
        annotations:
          runbook: docs/operate/alerts.md#writtimersheld
          summary: The timers of a restored cluster have been held for 15 minutes
      - alert: WritBackupLogBehind
        expr: time() - max by (job, namespace, cluster) (writ_backup_log_timestamp_seconds > 0) > 300
        labels: {severity: page}
        annotations:
          runbook: docs/operate/alerts.md#writbackuplogbehind
          summary: The log has not been archived for 5 minutes
