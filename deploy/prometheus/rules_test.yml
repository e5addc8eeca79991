rule_files: [rules.yml]
evaluation_interval: 5s
tests:
  - name: a ratio above 1.001 pages after five minutes, not before, and 1 never does
    interval: 5s
    input_series:
      - {series: 'writ_effect_per_key_ratio{instance="n1",shard="0"}', values: '1x100'}
      - {series: 'writ_effect_per_key_ratio{instance="n1",shard="1"}', values: '1.002x100'}
      - {series: 'writ_effect_per_key_ratio{instance="n1",shard="2"}', values: '1.001x100'}
    alert_rule_test:
      - {eval_time: 4m55s, alertname: WritEffectPerKeyAboveOne}
      - eval_time: 5m5s
        alertname: WritEffectPerKeyAboveOne
        exp_alerts:
          - exp_labels: {severity: page, instance: n1, shard: "1"}
            exp_annotations:
              runbook: docs/operate/alerts.md#writeffectperkeyaboveone
              summary: Shard 1 has more effects than keys (1.002 per key)
              description: A command has taken effect more than once, or a shard is inconsistent. Writ does not repair this. Run "writ audit --deep".
  - name: a node that refuses its kinds gets a ticket
    interval: 1m
    input_series:
      - {series: 'writ_guarantee_precondition_met{instance="n1",precondition="kinds_compatible"}', values: '0x5'}
      - {series: 'writ_guarantee_precondition_met{instance="n2",precondition="kinds_compatible"}', values: '1x5'}
    alert_rule_test:
      - eval_time: 2m
        alertname: WritNodeRefusesKinds
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1, precondition: kinds_compatible}
            exp_annotations:
              runbook: docs/operate/alerts.md#writnoderefuseskinds
              summary: The binary of n1 would misread stored data
              description: The node does not serve. Run "writ cluster status", and roll the node back.
  - name: a job without progress gets a ticket after ten minutes
    interval: 1m
    input_series:
      - {series: 'writ_job_stalled_seconds{instance="n1"}', values: '0+60x12'}
      - {series: 'writ_job_stalled_seconds{instance="n2"}', values: '0x12'}
    alert_rule_test:
      - {eval_time: 10m, alertname: WritJobStuck}
      - eval_time: 11m
        alertname: WritJobStuck
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations:
              runbook: docs/operate/alerts.md#writjobstuck
              summary: A batch job has made no progress for ten minutes
              description: Run "writ jobs list", and "writ jobs show NAME" for what the job is waiting for.
  - name: a clock that stays wrong pages, and a jump, an offset or a zone at risk gets a ticket
    interval: 1m
    input_series:
      - {series: 'writ_guarantee_precondition_met{instance="n1",precondition="clocks_agree"}', values: '0x32'}
      - {series: 'writ_guarantee_precondition_met{instance="n2",precondition="clocks_agree"}', values: '1 1 0 1x29'}
      - {series: 'writ_clock_incidents_total{instance="n2"}', values: '0 0 1x30'}
      - {series: 'writ_clock_offset_seconds{instance="n2"}', values: '0.01x32'}
      - {series: 'writ_clock_offset_seconds{instance="n3"}', values: '-0.5x32'}
      - {series: 'writ_zones_at_risk{instance="n1"}', values: '1x32'}
      - {series: 'writ_zones_at_risk{instance="n2"}', values: '1x32'}
    alert_rule_test:
      - {eval_time: 1m, alertname: WritClockWrong}
      - eval_time: 3m
        alertname: WritClockWrong
        exp_alerts:
          - exp_labels: {severity: page, instance: n1, precondition: clocks_agree}
            exp_annotations:
              runbook: docs/operate/alerts.md#writclockwrong
              summary: The clock of n1 is wrong
              description: The node fires no timers and removes nothing by age. Run "writ cluster status", and correct the clock.
      - eval_time: 3m
        alertname: WritClockJumped
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n2}
            exp_annotations:
              runbook: docs/operate/alerts.md#writclockjumped
              summary: The clock of n2 has jumped, or was far from the others
              description: The node's log says by how much. Check its time synchronization.
      - eval_time: 16m
        alertname: WritClockOffset
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n3}
            exp_annotations:
              runbook: docs/operate/alerts.md#writclockoffset
              summary: The clock of n3 is more than 100 ms from the others
              description: Timers can fire early or late by that much. Check the node's time synchronization.
      - {eval_time: 29m, alertname: WritZoneAtRisk}
      - eval_time: 31m
        alertname: WritZoneAtRisk
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations:
              runbook: docs/operate/alerts.md#writzoneatrisk
              summary: Losing one zone could cost shards their majority
              description: Run "writ cluster status"; it names the zone, or the nodes that have none.
  - name: reduced redundancy pages only if it lasts
    interval: 1m
    input_series:
      - {series: 'writ_guarantee_precondition_met{instance="n1",precondition="replicas_complete"}', values: '1 0x20'}
    alert_rule_test:
      - {eval_time: 15m, alertname: WritDegradedForLong}
      - eval_time: 17m
        alertname: WritDegradedForLong
        exp_alerts:
          - exp_labels: {severity: page, precondition: replicas_complete}
            exp_annotations:
              runbook: docs/operate/alerts.md#writdegradedforlong
              summary: Precondition replicas_complete has not been met for a quarter of an hour
              description: The cluster has not fixed it by itself. Run "writ contract show"; it names the node and the reason.
  - name: a precondition that one node finds unmet alerts within 15 s, until it is met
    interval: 5s
    input_series:
      - {series: 'writ_guarantee_precondition_met{instance="n1",precondition="leaders_known"}', values: '1 0 0 0 0 1 1 1'}
      - {series: 'writ_guarantee_precondition_met{instance="n2",precondition="leaders_known"}', values: '1x8'}
      - {series: 'writ_guarantee_precondition_met{instance="n2",precondition="disk_space"}', values: '1x8'}
    alert_rule_test:
      - {eval_time: 5s, alertname: WritPreconditionUnmet}
      - eval_time: 15s
        alertname: WritPreconditionUnmet
        exp_alerts:
          - exp_labels: {severity: info, precondition: leaders_known}
            exp_annotations:
              runbook: docs/operate/alerts.md#writpreconditionunmet
              summary: Precondition leaders_known of the guarantee is not met
              description: Run "writ contract show"; it names the node and the reason.
      - {eval_time: 30s, alertname: WritPreconditionUnmet}
  - name: each precondition alerts under its own name, and a violated guarantee pages
    interval: 5s
    input_series:
      - {series: 'writ_guarantee_precondition_met{instance="n1",precondition="effects_match_keys"}', values: '1 0 0 0'}
      - {series: 'writ_guarantee_precondition_met{instance="n1",precondition="window_agreed"}', values: '1 0 0 0'}
      - {series: 'writ_guarantee_precondition_met{instance="n1",precondition="window_covers_retries"}', values: '1 0 0 0'}
      - {series: 'writ_guarantee_precondition_met{instance="n1",precondition="replicas_equal"}', values: '1 0 0 0'}
      - {series: 'writ_guarantee_precondition_met{instance="n1",precondition="leaders_known"}', values: '1 0 0 0'}
      - {series: 'writ_guarantee_precondition_met{instance="n1",precondition="meta_group"}', values: '1 0 0 0'}
      - {series: 'writ_guarantee_precondition_met{instance="n1",precondition="replicas_complete"}', values: '1 0 0 0'}
      - {series: 'writ_guarantee_precondition_met{instance="n1",precondition="nodes_connected"}', values: '1 0 0 0'}
      - {series: 'writ_guarantee_precondition_met{instance="n1",precondition="storage_sound"}', values: '1 0 0 0'}
      - {series: 'writ_guarantee_precondition_met{instance="n1",precondition="disk_space"}', values: '1 0 0 0'}
      - {series: 'writ_guarantee_precondition_met{instance="n1",precondition="sinks_ready"}', values: '1 0 0 0'}
      - {series: 'writ_guarantee_precondition_met{instance="n1",precondition="lanes_agree"}', values: '1 0 0 0'}
      - {series: 'writ_guarantee_precondition_met{instance="n1",precondition="one_that_is_met"}', values: '1x3'}
    alert_rule_test:
      - {eval_time: 0s, alertname: WritPreconditionUnmet}
      - eval_time: 15s
        alertname: WritPreconditionUnmet
        exp_alerts:
          - exp_labels: {severity: info, precondition: sinks_ready}
            exp_annotations:
              runbook: docs/operate/alerts.md#writpreconditionunmet
              summary: Precondition sinks_ready of the guarantee is not met
              description: Run "writ contract show"; it names the node and the reason.
          - exp_labels: {severity: info, precondition: disk_space}
            exp_annotations:
              runbook: docs/operate/alerts.md#writpreconditionunmet
              summary: Precondition disk_space of the guarantee is not met
              description: Run "writ contract show"; it names the node and the reason.
          - exp_labels: {severity: page, precondition: effects_match_keys}
            exp_annotations:
              runbook: docs/operate/alerts.md#writpreconditionunmet
              summary: Precondition effects_match_keys of the guarantee is not met
              description: Run "writ contract show"; it names the node and the reason.
          - exp_labels: {severity: page, precondition: lanes_agree}
            exp_annotations:
              runbook: docs/operate/alerts.md#writpreconditionunmet
              summary: Precondition lanes_agree of the guarantee is not met
              description: Run "writ contract show"; it names the node and the reason.
          - exp_labels: {severity: info, precondition: leaders_known}
            exp_annotations:
              runbook: docs/operate/alerts.md#writpreconditionunmet
              summary: Precondition leaders_known of the guarantee is not met
              description: Run "writ contract show"; it names the node and the reason.
          - exp_labels: {severity: info, precondition: meta_group}
            exp_annotations:
              runbook: docs/operate/alerts.md#writpreconditionunmet
              summary: Precondition meta_group of the guarantee is not met
              description: Run "writ contract show"; it names the node and the reason.
          - exp_labels: {severity: info, precondition: nodes_connected}
            exp_annotations:
              runbook: docs/operate/alerts.md#writpreconditionunmet
              summary: Precondition nodes_connected of the guarantee is not met
              description: Run "writ contract show"; it names the node and the reason.
          - exp_labels: {severity: info, precondition: replicas_complete}
            exp_annotations:
              runbook: docs/operate/alerts.md#writpreconditionunmet
              summary: Precondition replicas_complete of the guarantee is not met
              description: Run "writ contract show"; it names the node and the reason.
          - exp_labels: {severity: page, precondition: replicas_equal}
            exp_annotations:
              runbook: docs/operate/alerts.md#writpreconditionunmet
              summary: Precondition replicas_equal of the guarantee is not met
              description: Run "writ contract show"; it names the node and the reason.
          - exp_labels: {severity: info, precondition: storage_sound}
            exp_annotations:
              runbook: docs/operate/alerts.md#writpreconditionunmet
              summary: Precondition storage_sound of the guarantee is not met
              description: Run "writ contract show"; it names the node and the reason.
          - exp_labels: {severity: info, precondition: window_agreed}
            exp_annotations:
              runbook: docs/operate/alerts.md#writpreconditionunmet
              summary: Precondition window_agreed of the guarantee is not met
              description: Run "writ contract show"; it names the node and the reason.
          - exp_labels: {severity: page, precondition: window_covers_retries}
            exp_annotations:
              runbook: docs/operate/alerts.md#writpreconditionunmet
              summary: Precondition window_covers_retries of the guarantee is not met
              description: Run "writ contract show"; it names the node and the reason.
  - name: a key in flight for more than two minutes
    interval: 5s
    input_series:
      - {series: 'writ_commit_oldest_age_seconds{instance="n1"}', values: '0 120 121'}
    alert_rule_test:
      - {eval_time: 5s, alertname: WritKeyPendingTooLong}
      - eval_time: 10s
        alertname: WritKeyPendingTooLong
        exp_alerts:
          - exp_labels: {severity: page, instance: n1}
            exp_annotations:
              runbook: docs/operate/alerts.md#writkeypendingtoolong
              summary: A command on n1 has waited for its commit for 121 s
              description: Its caller waits. Look for a shard without a majority, or a disk that hangs.
  - name: a reply that is pending for a long time
    interval: 1m
    input_series:
      - {series: 'writ_idempotency_oldest_pending_age_seconds{instance="n1"}', values: '0+60x30'}
      - {series: 'writ_commit_oldest_age_seconds{instance="n1"}', values: '0x30'}
    alert_rule_test:
      - {eval_time: 30m, alertname: WritKeyPendingTooLong}
  - name: replies that reach their deadlines
    interval: 1m
    input_series:
      - {series: 'writ_replies_completed_total{instance="n1",by="deadline"}', values: '0+1x10'}
      - {series: 'writ_replies_completed_total{instance="n1",by="handler"}', values: '0+10x10'}
      - {series: 'writ_replies_completed_total{instance="n2",by="deadline"}', values: '0+1x10'}
      - {series: 'writ_replies_completed_total{instance="n2",by="handler"}', values: '0+100x10'}
    alert_rule_test:
      - eval_time: 10m
        alertname: WritRepliesTimeOut
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1}
            exp_annotations:
              runbook: docs/operate/alerts.md#writrepliestimeout
              summary: Deferred replies on n1 reach their deadlines
              description: The entity or sink that they wait for is slow or stopped. Run "writ lanes list" and "writ sinks list".
  - name: an old event
    interval: 5s
    input_series:
      - {series: 'writ_outbox_oldest_age_seconds{instance="n1",shard="3"}', values: '61x30'}
      - {series: 'writ_outbox_oldest_age_seconds{instance="n1",shard="4"}', values: '59x30'}
    alert_rule_test:
      - {eval_time: 55s, alertname: WritOutboxOld}
      - eval_time: 65s
        alertname: WritOutboxOld
        exp_alerts:
          - exp_labels: {severity: ticket, shard: "3"}
            exp_annotations:
              runbook: docs/operate/alerts.md#writoutboxold
              summary: An event of shard 3 has waited for 61 s
              description: Run "writ lanes list", and "writ explain --entity KIND/ID" for its source.
  - name: no leader
    interval: 5s
    input_series:
      - {series: 'writ_shards_without_leader{instance="n1"}', values: '0 2 2 2 2'}
      - {series: 'writ_shards_without_leader{instance="n2"}', values: '0 0 0 0 0'}
    alert_rule_test:
      - {eval_time: 10s, alertname: WritShardWithoutLeader}
      - eval_time: 15s
        alertname: WritShardWithoutLeader
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations:
              runbook: docs/operate/alerts.md#writshardwithoutleader
              summary: "Shards without a leader, whose commands are refused: 2"
              description: Run "writ cluster shards". A majority of the shard's nodes is needed.
  - name: disk
    interval: 5s
    input_series:
      - {series: 'writ_disk_free_bytes{instance="n1"}', values: '9e9x30'}
      - {series: 'writ_disk_total_bytes{instance="n1"}', values: '100e9x30'}
      - {series: 'writ_disk_free_bytes{instance="n2"}', values: '50e9x30'}
      - {series: 'writ_disk_total_bytes{instance="n2"}', values: '100e9x30'}
    alert_rule_test:
      - eval_time: 65s
        alertname: WritDiskNearlyFull
        exp_alerts:
          - exp_labels: {severity: page, instance: n1}
            exp_annotations:
              runbook: docs/operate/alerts.md#writdisknearlyfull
              summary: The data disk of n1 is nearly full
              description: It has less than 10 % or 1 GB left. A node stops taking commands before its disk is full.
  - name: a shard file cannot be converted
    interval: 1m
    input_series:
      - {series: 'writ_store_upkeep_blocked{instance="n1",shard="0"}', values: '1x10'}
      - {series: 'writ_store_upkeep_blocked{instance="n1",shard="1"}', values: '1x10'}
      - {series: 'writ_store_upkeep_blocked{instance="n2",shard="0"}', values: '1 1 0x8'}
    alert_rule_test:
      - {eval_time: 2m, alertname: WritUpkeepBlocked}
      - eval_time: 6m
        alertname: WritUpkeepBlocked
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1}
            exp_annotations:
              runbook: docs/operate/alerts.md#writupkeepblocked
              summary: Node n1 cannot merge or convert a shard file
  - name: findings of the audit
    interval: 5s
    input_series:
      - {series: 'writ_audit_findings{instance="n1",finding="phantom"}', values: '0 1 1'}
      - {series: 'writ_audit_findings{instance="n1",finding="lost"}', values: '0 0 0'}
    alert_rule_test:
      - {eval_time: 0s, alertname: WritPhantomEffect}
      - eval_time: 5s
        alertname: WritPhantomEffect
        exp_alerts:
          - exp_labels: {severity: page, instance: n1, finding: phantom}
            exp_annotations:
              runbook: docs/operate/alerts.md#writphantomeffect
              summary: The audit on n1 has found an inconsistency
              description: An event was applied but never sent, or acknowledged but never applied, or replicas differ. Run "writ audit --deep".
  - name: leadership goes from n1 to n2 and back, 10 commands a second all the time
    interval: 5s
    input_series:
      - {series: 'writ_effects_total{instance="n1",shard="0",term="2"}', values: '1000 1050 1100 1150'}
      - {series: 'writ_effects_total{instance="n2",shard="0",term="3"}', values: '_ _ _ _ 1200 1250 1300 1350'}
      - {series: 'writ_effects_total{instance="n1",shard="0",term="4"}', values: '_ _ _ _ _ _ _ _ 1400 1450 1500 1550 1600'}
    promql_expr_test:
      - {expr: 'sum(rate(writ_effects_total[1m])) < bool 10.5', eval_time: 1m, exp_samples: [{labels: '{}', value: 1}]}
  - name: one sink needs attention in every way, the other in none
    interval: 1m
    input_series:
      - {series: 'writ_sink_parked_lanes{cause="unknown",sink="bad"}', values: '1x70'}
      - {series: 'writ_sink_parked_lanes{cause="unknown",sink="good"}', values: '0x70'}
      - {series: 'writ_sink_parked_lanes{cause="refused",sink="bad"}', values: '1x70'}
      - {series: 'writ_sink_parked_lanes{cause="refused",sink="good"}', values: '0x70'}
      - {series: 'writ_sink_calls_total{outcome="trouble",sink="bad"}', values: '0+1x70'}
      - {series: 'writ_sink_calls_total{outcome="trouble",sink="good"}', values: '0+1x70'}
      - {series: 'writ_sink_calls_total{outcome="taken",sink="bad"}', values: '9x70'}
      - {series: 'writ_sink_calls_total{outcome="taken",sink="good"}', values: '0+9x70'}
      - {series: 'writ_sink_calls_total{outcome="refused",sink="declining"}', values: '0+2x70'}
      - {series: 'writ_sink_calls_total{outcome="taken",sink="declining"}', values: '0x70'}
      - {series: 'writ_sink_calls_total{outcome="refused",sink="good"}', values: '0+2x70'}
      - {series: 'writ_sink_ready{sink="bad"}', values: '0x70'}
      - {series: 'writ_sink_ready{sink="good"}', values: '1x70'}
      - {series: 'writ_sink_paused{sink="bad"}', values: '1x70'}
      - {series: 'writ_sink_paused{sink="good"}', values: '0x70'}
    alert_rule_test:
      - eval_time: 61m
        alertname: WritSinkCallUnknown
        exp_alerts:
          - exp_labels: {severity: page, sink: bad}
            exp_annotations:
              runbook: docs/operate/alerts.md#writsinkcallunknown
              summary: Sink bad has calls that may or may not have taken effect
              description: Their lanes wait until somebody has asked the receiver. Run "writ sinks settle bad".
      - eval_time: 61m
        alertname: WritSinkRefuses
        exp_alerts:
          - exp_labels: {severity: ticket, sink: bad}
            exp_annotations:
              runbook: docs/operate/alerts.md#writsinkrefuses
              summary: Sink bad has given up on some events
              description: Fix the cause, then replay or skip them. Run "writ lanes list --parked --destination bad".
      - eval_time: 61m
        alertname: WritSinkDeclines
        exp_alerts:
          - exp_labels: {severity: ticket, sink: declining}
            exp_annotations:
              runbook: docs/operate/alerts.md#writsinkdeclines
              summary: The receiver of sink declining declines most events
              description: Declined events are not retried. If the setup is at fault, run "writ sinks pause declining".
      - eval_time: 61m
        alertname: WritSinkFailing
        exp_alerts:
          - exp_labels: {severity: page, sink: bad}
            exp_annotations:
              runbook: docs/operate/alerts.md#writsinkfailing
              summary: Most calls of sink bad fail
              description: Its events wait, and an entity whose outbox is full refuses commands. Run "writ sinks show bad".
      - eval_time: 61m
        alertname: WritSinkNotReady
        exp_alerts:
          - exp_labels: {severity: ticket, sink: bad}
            exp_annotations:
              runbook: docs/operate/alerts.md#writsinknotready
              summary: Sink bad is not ready
              description: Its calls or its check fail, a node lacks its connector or a secret, or it is declared but not defined. Run "writ sinks check bad"; it names the node and the cause.
      - eval_time: 61m
        alertname: WritSinkPaused
        exp_alerts:
          - exp_labels: {severity: ticket, sink: bad}
            exp_annotations:
              runbook: docs/operate/alerts.md#writsinkpaused
              summary: Sink bad has been paused for an hour
              description: Its events wait, and an entity whose outbox is full refuses commands. Run "writ sinks resume bad".
  - name: a stopped source, and problems that are resolved after two hours
    interval: 1m
    input_series:
      - {series: 'writ_source_failing{source="in"}', values: '0 1x10'}
      - {series: 'writ_source_stopped{source="in"}', values: '0 1x10'}
      - {series: 'writ_source_open_problems{source="in"}', values: '0 2x120 0x10'}
      - {series: 'writ_source_last_problem_timestamp_seconds{source="in"}', values: '0 60x120 7200x10'}
    alert_rule_test:
      - {eval_time: 0m, alertname: WritSourceStopped}
      - {eval_time: 7m, alertname: WritSourceFailing}
      - {eval_time: 125m, alertname: WritSourceProblems}
      - eval_time: 2m
        alertname: WritSourceStopped
        exp_alerts:
          - exp_labels: {severity: page, source: in}
            exp_annotations:
              runbook: docs/operate/alerts.md#writsourcestopped
              summary: "Source in has stopped, because reading further could skip or repeat records"
      - eval_time: 100m
        alertname: WritSourceProblems
        exp_alerts:
          - exp_labels: {severity: ticket, source: in}
            exp_annotations:
              runbook: docs/operate/alerts.md#writsourceproblems
              summary: Records of source in were unreadable or rejected
  - name: a source that falls behind
    interval: 1m
    input_series:
      - {series: 'writ_source_lag_seconds{source="in"}', values: '0+60x10'}
      - {series: 'writ_source_lag_seconds{source="down"}', values: '0+60x10'}
      - {series: 'writ_source_failing{source="down"}', values: '1x10'}
    alert_rule_test:
      - {eval_time: 5m, alertname: WritSourceLagging}
      - eval_time: 8m
        alertname: WritSourceLagging
        exp_alerts:
          - exp_labels: {severity: ticket, source: in}
            exp_annotations:
              runbook: docs/operate/alerts.md#writsourcelagging
              summary: Source in has not caught up for more than five minutes
  - name: sources that need attention
    interval: 1m
    input_series:
      - {series: 'writ_source_failing{source="in"}', values: '0 1x10'}
      - {series: 'writ_source_last_problem_timestamp_seconds{source="in"}', values: '0 60x70'}
      - {series: 'writ_source_webhooks_total{source="in",outcome="unsigned"}', values: '0+1x10'}
    alert_rule_test:
      - {eval_time: 3m, alertname: WritSourceFailing}
      - {eval_time: 0m, alertname: WritSourceProblems}
      - {eval_time: 65m, alertname: WritSourceProblems}
      - {eval_time: 1m, alertname: WritWebhooksRefused}
      - eval_time: 7m
        alertname: WritSourceFailing
        exp_alerts:
          - exp_labels: {severity: page, source: in}
            exp_annotations:
              runbook: docs/operate/alerts.md#writsourcefailing
              summary: Source in cannot be read
      - eval_time: 7m
        alertname: WritSourceProblems
        exp_alerts:
          - exp_labels: {severity: ticket, source: in}
            exp_annotations:
              runbook: docs/operate/alerts.md#writsourceproblems
              summary: Records of source in were unreadable or rejected
      - eval_time: 7m
        alertname: WritWebhooksRefused
        exp_alerts:
          - exp_labels: {severity: ticket, source: in, outcome: unsigned}
            exp_annotations:
              runbook: docs/operate/alerts.md#writwebhooksrefused
              summary: Webhooks for source in are refused as unsigned
  - name: one webhook that no retry will bring
    interval: 1m
    input_series:
      - {series: 'writ_source_webhooks_total{source="in",outcome="too_large"}', values: '0 0 1x10'}
      - {series: 'writ_source_webhooks_total{source="in",outcome="unsigned"}', values: '0 0 1x10'}
      - {series: 'writ_source_webhooks_total{source="",outcome="too_large"}', values: '0 0 1x10'}
    alert_rule_test:
      - {eval_time: 1m, alertname: WritWebhooksRefused}
      - eval_time: 3m
        alertname: WritWebhooksRefused
        exp_alerts:
          - exp_labels: {severity: ticket, source: in, outcome: too_large}
            exp_annotations:
              runbook: docs/operate/alerts.md#writwebhooksrefused
              summary: Webhooks for source in are refused as too_large
  - name: keys
    interval: 1m
    input_series:
      - {series: 'writ_tls_expiry_timestamp_seconds{instance="n1"}', values: 86400x70}
      - {series: 'writ_tls_expiry_timestamp_seconds{instance="n2"}', values: 8640000x70}
      - {series: 'writ_tls_expiry_timestamp_seconds{instance="plain"}', values: 0x70}
      - {series: 'writ_security_files_refused{instance="n1"}', values: 1x70}
      - {series: 'writ_security_half_changed{instance="n1"}', values: 1x70}
      - {series: 'writ_issuer_refresh_failing{instance="n1",issuer="corp"}', values: 1x70}
      - {series: 'writ_issuer_refresh_failing{instance="n2",issuer="corp"}', values: '1x3 0x66'}
      - {series: 'writ_problem{instance="n1",code="credentials_exposed",subject="sink out"}', values: 1x70}
    alert_rule_test:
      - eval_time: 1m
        alertname: WritCredentialsExposed
        exp_alerts:
          - exp_labels: {severity: ticket, subject: sink out}
            exp_annotations:
              runbook: docs/operate/alerts.md#writcredentialsexposed
              summary: The sink out sends credentials without verified TLS
      - eval_time: 6m
        alertname: WritIssuerKeysStale
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1, issuer: corp}
            exp_annotations:
              runbook: docs/operate/alerts.md#writissuerkeysstale
              summary: Node n1 cannot refresh the keys of the issuer corp
      - eval_time: 1m
        alertname: WritCertificateExpires
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1}
            exp_annotations:
              runbook: docs/operate/alerts.md#writcertificateexpires
              summary: "The certificate of n1, or its authority, expires within 14 days"
      - eval_time: 6m
        alertname: WritKeyFileRefused
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1}
            exp_annotations:
              runbook: docs/operate/alerts.md#writkeyfilerefused
              summary: "Node n1 cannot use a file of certificates, keys or tokens, and may not start with it"
      - {eval_time: 30m, alertname: WritHalfChanged}
      - eval_time: 61m
        alertname: WritHalfChanged
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations:
              runbook: docs/operate/alerts.md#writhalfchanged
              summary: "A change of certificates, keys or tokens is unfinished"
  - name: a node is down, whatever its job is called
    interval: 5s
    input_series:
      - {series: 'up{job="shop", instance="n1"}', values: 1 0x20}
      - {series: 'writ_disk_total_bytes{job="shop", instance="n1"}', values: 1 stale}
      - {series: 'up{job="printer", instance="p"}', values: 1 0x20}
    alert_rule_test:
      - eval_time: 90s
        alertname: WritNodeDown
        exp_alerts:
          - exp_labels: {severity: ticket, job: shop, instance: n1}
            exp_annotations:
              runbook: docs/operate/alerts.md#writnodedown
              summary: Node n1 does not answer
  - name: a cap is near, and another one is not set
    interval: 5s
    input_series:
      - {series: 'writ_cap_bytes{cap="disk", instance="n1"}', values: 100x20}
      - {series: 'writ_cap_used_bytes{cap="disk", instance="n1"}', values: 90x20}
      - {series: 'writ_cap_bytes{cap="memory", instance="n1"}', values: 0x20}
      - {series: 'writ_cap_used_bytes{cap="memory", instance="n1"}', values: 0x20}
    alert_rule_test:
      - eval_time: 90s
        alertname: WritCapNear
        exp_alerts:
          - exp_labels: {severity: page, cap: disk, instance: n1}
            exp_annotations:
              runbook: docs/operate/alerts.md#writcapnear
              summary: Node n1 uses over 80 % of its disk cap
  - name: memory pressure that lasts
    interval: 1m
    input_series:
      - {series: 'writ_memory_pressure{instance="n1"}', values: 1x20}
      - {series: 'writ_memory_pressure{instance="n2"}', values: 0x10 1x2 0x7}
    alert_rule_test:
      - eval_time: 14m
        alertname: WritMemoryPressure
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1}
            exp_annotations:
              runbook: docs/operate/alerts.md#writmemorypressure
              summary: Node n1 has given up most of its caches to stay within its memory budget
  - name: an entity that stays unreadable
    interval: 1m
    input_series:
      - {series: 'writ_entity_load_failures_total{instance="n1"}', values: 0+12x8}
      - {series: 'writ_entity_load_failures_total{instance="n2"}', values: 0 1x7}
    alert_rule_test:
      - eval_time: 7m
        alertname: WritEntityUnreadable
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1}
            exp_annotations:
              runbook: docs/operate/alerts.md#writentityunreadable
              summary: Node n1 cannot read some entities
  - name: purges that keep failing
    interval: 1m
    input_series:
      - {series: 'writ_purge_failures_total{instance="n1"}', values: 0+9x18}
      - {series: 'writ_purge_failures_total{instance="n2"}', values: 0 1x17}
    alert_rule_test:
      - eval_time: 17m
        alertname: WritPurgeFailing
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1}
            exp_annotations:
              runbook: docs/operate/alerts.md#writpurgefailing
              summary: Node n1 cannot finish removing deleted entities
  - name: background work keeps failing
    interval: 1m
    input_series:
      - {series: 'writ_background_failing_seconds{instance="n1", task="index"}', values: 0+60x20}
      - {series: 'writ_background_failing_seconds{instance="n2", task="index"}', values: 5x20}
    alert_rule_test:
      - eval_time: 17m
        alertname: WritTaskFailing
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1, task: index}
            exp_annotations:
              runbook: docs/operate/alerts.md#writtaskfailing
              summary: Background work (index) on n1 keeps failing
  - name: cleanup keeps falling behind
    interval: 1m
    input_series:
      - {series: 'writ_cleanup_falling_behind{instance="n1", task="timelines"}', values: 1x7}
      - {series: 'writ_cleanup_falling_behind{instance="n1", task="timers"}', values: 0x7}
    alert_rule_test:
      - eval_time: 6m
        alertname: WritCleanupBehind
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1, task: timelines}
            exp_annotations:
              runbook: docs/operate/alerts.md#writcleanupbehind
              summary: Cleanup (timelines) on n1 keeps falling behind
  - name: n1 stays slow, while n2 has one stall
    interval: 1m
    input_series:
      - {series: 'writ_node_slow{instance="n1", cause="disk"}', values: 1x20}
      - {series: 'writ_node_slow{instance="n2", cause="disk"}', values: 0x15 1 1 0x3}
      - {series: 'writ_disk_saturated{instance="n1"}', values: 1x20}
      - {series: 'writ_disk_saturated{instance="n2"}', values: 0x15 1 1 0x3}
      - {series: 'writ_replica_lag_seconds{instance="n1", shard="0"}', values: 90x20}
      - {series: 'writ_replica_lag_seconds{instance="n2", shard="0"}', values: 0x15 7x4}
      - {series: 'writ_leadership_transfers_total{instance="n1", result="failed"}', values: 0+1x20}
      - {series: 'writ_leadership_transfers_total{instance="n2", result="failed"}', values: 0 3x19}
    alert_rule_test:
      - eval_time: 19m
        alertname: WritNodeSlow
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1, cause: disk}
            exp_annotations:
              runbook: docs/operate/alerts.md#writnodeslow
              summary: The disk of n1 is far slower than that of its peers
      - eval_time: 19m
        alertname: WritDiskSaturated
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1}
            exp_annotations:
              runbook: docs/operate/alerts.md#writdisksaturated
              summary: Calls on n1 wait for its disk
      - eval_time: 19m
        alertname: WritReplicaBehind
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1}
            exp_annotations:
              runbook: docs/operate/alerts.md#writreplicabehind
              summary: A replica on n1 is 1m 30s behind its leader
      - eval_time: 19m
        alertname: WritTransfersFailing
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1, result: failed}
            exp_annotations:
              runbook: docs/operate/alerts.md#writtransfersfailing
              summary: Transfers of leadership from n1 keep failing
  - name: a scrub that does not finish
    interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{instance="n1"}', values: -200000x7}
      - {series: 'process_start_time_seconds{instance="n2"}', values: 0x7}
      - {series: 'writ_shard_scrubbed_timestamp_seconds{instance="n1", shard="0"}', values: -90000x7}
      - {series: 'writ_shard_scrubbed_timestamp_seconds{instance="n1", shard="1"}', values: 0x7}
      - {series: 'writ_shard_scrubbed_timestamp_seconds{instance="n2", shard="0"}', values: -90000x7}
      - {series: 'writ_scrub_period_seconds{instance="n1"}', values: 21600x7}
      - {series: 'process_start_time_seconds{instance="large"}', values: -200000x7}
      - {series: 'writ_scrub_period_seconds{instance="large"}', values: 345600x7}
      - {series: 'writ_shard_scrubbed_timestamp_seconds{instance="large", shard="0"}', values: -400000x7}
    alert_rule_test:
      - eval_time: 6m
        alertname: WritScrubBehind
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1, shard: "0"}
            exp_annotations:
              runbook: docs/operate/alerts.md#writscrubbehind
              summary: The file of shard 0 on n1 is overdue for its scrub
  - name: a restored cluster does not catch up
    interval: 1m
    input_series:
      - {series: 'writ_restore_timers_held{instance="n1"}', values: 1x20 0x5}
    alert_rule_test:
      - {eval_time: 14m, alertname: WritTimersHeld}
      - eval_time: 16m
        alertname: WritTimersHeld
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations:
              runbook: docs/operate/alerts.md#writtimersheld
              summary: The timers of a restored cluster have been held for 15 minutes
      - {eval_time: 22m, alertname: WritTimersHeld}
  - name: backups have stopped
    interval: 1m
    input_series:
      # A test's time begins at 0: this is 25 hours before.
      - {series: 'writ_backup_timestamp_seconds{instance="n1"}', values: -90000x62}
      - {series: 'writ_backup_log_timestamp_seconds{instance="n1"}', values: 0x9 600x52}
    alert_rule_test:
      - {eval_time: 9m, alertname: WritBackupLogBehind}
      - {eval_time: 59m, alertname: WritBackupOld}
      - eval_time: 16m
        alertname: WritBackupLogBehind
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations:
              runbook: docs/operate/alerts.md#writbackuplogbehind
              summary: The log has not been archived for 5 minutes
      - eval_time: 61m
        alertname: WritBackupOld
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations:
              runbook: docs/operate/alerts.md#writbackupold
              summary: The cluster has no backup from the last 26 hours
  - name: callers are refused
    interval: 1m
    input_series:
      - {series: 'writ_token_expiry_timestamp_seconds{job="shop", instance="n1"}', values: 0x9 86400x10}
      - {series: 'writ_security_exposed{instance="n1"}', values: 1x20}
      - {series: 'writ_security_exposed{instance="n2"}', values: 0x20}
      - {series: 'writ_auth_refusals_total{job="shop", reason="DENIED"}', values: 0+1x20}
      - {series: 'writ_auth_refusals_total{job="shop", reason="UNAUTHENTICATED"}', values: 0+5x20}
      - {series: 'writ_connections_dropped_total{instance="n1", protocol="http", reason="timed_out"}', values: 0+4x20}
      - {series: 'writ_connections_dropped_total{instance="n1", protocol="grpc", reason="refused"}', values: 0+1x20}
      - {series: 'writ_tenant_refused_total{job="shop", tenant="acme"}', values: 0+9x20}
      - {series: 'writ_tenant_refused_total{job="shop", tenant="beta"}', values: 0 3x19}
    alert_rule_test:
      - {eval_time: 5m, alertname: WritTokenExpires}
      - eval_time: 15m
        alertname: WritTokenExpires
        exp_alerts:
          - exp_labels: {severity: ticket, job: shop}
            exp_annotations:
              runbook: docs/operate/alerts.md#writtokenexpires
              summary: A token expires within 7 days
      - eval_time: 15m
        alertname: WritNodeExposed
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1}
            exp_annotations:
              runbook: docs/operate/alerts.md#writnodeexposed
              summary: Node n1 listens beyond loopback without tokens or without TLS
      - eval_time: 15m
        alertname: WritCallersRefused
        exp_alerts:
          - exp_labels: {severity: ticket, job: shop, reason: UNAUTHENTICATED}
            exp_annotations:
              runbook: docs/operate/alerts.md#writcallersrefused
              summary: Many calls are refused as UNAUTHENTICATED
      - eval_time: 15m
        alertname: WritConnectionsRefused
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1, protocol: grpc}
            exp_annotations:
              runbook: docs/operate/alerts.md#writconnectionsrefused
              summary: Node n1 has too many grpc connections
      - eval_time: 15m
        alertname: WritTenantRefused
        exp_alerts:
          - exp_labels: {severity: ticket, job: shop, tenant: acme}
            exp_annotations:
              runbook: docs/operate/alerts.md#writtenantrefused
              summary: Calls of tenant acme keep being refused as overloaded
  - name: overloaded nodes
    interval: 1m
    input_series:
      - {series: 'writ_gate_refused_total{instance="n1", callers="clients"}', values: 0+600x10}
      - {series: 'writ_gate_delay_seconds{instance="n2", callers="nodes"}', values: 4x10}
      - {series: 'writ_gate_refused_total{instance="n3", callers="clients"}', values: 0x5 900x5}
    alert_rule_test:
      - eval_time: 8m
        alertname: WritNodeOverloaded
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1}
            exp_annotations:
              runbook: docs/operate/alerts.md#writnodeoverloaded
              summary: Node n1 gets more calls than it can answer
          - exp_labels: {severity: ticket, instance: n2}
            exp_annotations:
              runbook: docs/operate/alerts.md#writnodeoverloaded
              summary: Node n2 gets more calls than it can answer
  - name: splits
    interval: 1m
    input_series:
      - {series: 'writ_split_oldest_age_seconds{instance="n1", phase="sealing"}', values: 0+60x70}
      - {series: 'writ_split_oldest_age_seconds{instance="n1", phase="preparing"}', values: 0+60x70}
      - {series: 'writ_splits_withheld{instance="n1"}', values: 2x70}
    alert_rule_test:
      - {eval_time: 4m, alertname: WritSplitStuck}
      - eval_time: 10m
        alertname: WritSplitStuck
        exp_alerts:
          - exp_labels: {severity: page, phase: sealing}
            exp_annotations:
              runbook: docs/operate/alerts.md#writsplitstuck
              summary: The split of a shard has been sealing for too long
              description: Run "writ cluster status"; it says what the split is waiting for.
      - eval_time: 65m
        alertname: WritSplitsWithheld
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations:
              runbook: docs/operate/alerts.md#writsplitswithheld
              summary: A limit keeps large or busy shards from splitting
  - name: sagas
    interval: 1m
    input_series:
      - {series: 'writ_sagas_open{instance="n1", kind="order", state="stuck"}', values: 2x40}
      - {series: 'writ_sagas_open{instance="n2", kind="order", state="stuck"}', values: 1x40}
      - {series: 'writ_sagas_open{instance="n2", kind="order", state="waiting"}', values: 9x40}
      - {series: 'writ_sagas_open{instance="n2", kind="trip", state="held"}', values: 4x40}
      - {series: 'writ_sagas_oldest_age_seconds{instance="n1", kind="order", state="undoing"}', values: 5+60x40}
      - {series: 'writ_sagas_oldest_age_seconds{instance="n1", kind="refund", state="undoing"}', values: 259200x40}
      - {series: 'writ_sagas_overdue{instance="n1", kind="order"}', values: 2x40}
      - {series: 'writ_sagas_overdue{instance="n1", kind="trip"}', values: 0x8 1 1 0x30}
    alert_rule_test:
      - eval_time: 10m
        alertname: WritSagaOverdue
        exp_alerts:
          - exp_labels: {severity: ticket, kind: order}
            exp_annotations:
              runbook: docs/operate/alerts.md#writsagaoverdue
              summary: "Sagas of kind order that still wait after their deadline: 2"
      - {eval_time: 10m, alertname: WritSagasHeld}
      - {eval_time: 30m, alertname: WritSagaUndoSlow}
      - eval_time: 10m
        alertname: WritSagaStuck
        exp_alerts:
          - exp_labels: {severity: ticket, kind: order}
            exp_annotations:
              runbook: docs/operate/alerts.md#writsagastuck
              summary: "Stuck sagas of kind order: 3"
              description: They are neither completed nor undone until an operator acts. Run "writ sagas list --state stuck".
      - eval_time: 20m
        alertname: WritSagasHeld
        exp_alerts:
          - exp_labels: {severity: ticket, kind: trip}
            exp_annotations:
              runbook: docs/operate/alerts.md#writsagasheld
              summary: "Sagas of kind trip that are held after a restore: 4"
      - eval_time: 40m
        alertname: WritSagaUndoSlow
        exp_alerts:
          - exp_labels: {severity: ticket, kind: order}
            exp_annotations:
              runbook: docs/operate/alerts.md#writsagaundoslow
              summary: A saga of kind order has been undoing for over 30 minutes
  - name: timers
    interval: 1m
    input_series:
      - {series: 'writ_timer_problems{shard="1", problem="parked"}', values: 2x20}
      - {series: 'writ_timer_problems{shard="1", problem="late"}', values: 3x20}
      - {series: 'writ_timer_problems{shard="2", problem="late"}', values: 1 1 0x18}
      - {series: 'writ_timer_problems{shard="2", problem="ahead"}', values: 4x20}
      - {series: 'writ_timers_rejected_total{instance="n1"}', values: 0 1x19}
      - {series: 'writ_timers_rejected_total{instance="n2"}', values: 0x20}
    alert_rule_test:
      - {eval_time: 3m, alertname: WritTimersLate}
      - eval_time: 10m
        alertname: WritTimersAhead
        exp_alerts:
          - exp_labels: {severity: ticket, shard: "2"}
            exp_annotations:
              runbook: docs/operate/alerts.md#writtimersahead
              summary: "Timers of shard 2 that a wrong clock has moved into the future: 4"
              description: Run "writ timers list --problems".
      - eval_time: 10m
        alertname: WritTimersParked
        exp_alerts:
          - exp_labels: {severity: ticket, shard: "1"}
            exp_annotations:
              runbook: docs/operate/alerts.md#writtimersparked
              summary: "Parked timers of shard 1: 2"
              description: They do not fire until an operator retries them. Run "writ timers list --parked".
      - eval_time: 10m
        alertname: WritTimersLate
        exp_alerts:
          - exp_labels: {severity: ticket, shard: "1"}
            exp_annotations:
              runbook: docs/operate/alerts.md#writtimerslate
              summary: "Late timers of shard 1: 3"
              description: Run "writ timers list --problems" for the reasons.
      - eval_time: 10m
        alertname: WritTimersRejected
        exp_alerts:
          - exp_labels: {severity: ticket, instance: n1}
            exp_annotations:
              runbook: docs/operate/alerts.md#writtimersrejected
              summary: Commands of timers were rejected on node n1
              description: The node's log names the entities and the reasons.
  - name: projections
    interval: 1m
    input_series:
      - {series: 'writ_projection_tenants{kind="a",state="incomplete"}', values: 1x60}
      - {series: 'writ_projection_tenants{kind="b",state="rebuilding"}', values: 1x60}
      - {series: 'writ_projection_entities_behind{kind="b"}', values: 500x60}
      - {series: 'writ_projection_tenants{kind="c",state="rebuilding"}', values: 1x60}
      - {series: 'writ_projection_entities_behind{kind="c"}', values: 500-1x60}
    alert_rule_test:
      - eval_time: 5m
        alertname: WritProjectionFailing
        exp_alerts:
          - exp_labels: {severity: ticket, kind: a, state: incomplete}
            exp_annotations:
              runbook: docs/operate/alerts.md#writprojectionfailing
              summary: The read model or journal of kind a is incomplete
              description: Run "writ projections status". The node's log names the tenant.
      - eval_time: 40m
        alertname: WritProjectionStalled
        exp_alerts:
          - exp_labels: {severity: ticket, kind: b}
            exp_annotations:
              runbook: docs/operate/alerts.md#writprojectionstalled
              summary: The rebuild of read model b does not advance
  - name: deadlines
    interval: 1m
    input_series:
      - {series: 'writ_sink_expired_total{sink="late"}', values: 0x15 1x5}
      - {series: 'writ_sink_expired_total{sink="recovered"}', values: 0 5x20}
    alert_rule_test:
      - eval_time: 20m
        alertname: WritSinkRequestsExpire
        exp_alerts:
          - exp_labels: {severity: ticket, sink: late}
            exp_annotations:
              runbook: docs/operate/alerts.md#writsinkrequestsexpire
              summary: Requests to sink late have reached their deadlines without being sent
  - name: seeds and copies
    interval: 1m
    input_series:
      - {series: 'writ_problem{code="seeds_stale",subject="node n4"}', values: 1x40}
      - {series: 'writ_problem{code="seeds_stale",subject="brief"}', values: _x30 1x10}
      - {series: 'writ_problem{code="name_conflict",subject="node n1"}', values: _x33 1 stale}
      - {series: 'writ_problem{code="history_forked",subject="past"}', values: 1 stale}
      - {series: 'writ_problem{code="commands_may_be_lost",subject="node n1"}', values: _x39 1x1}
    alert_rule_test:
      - eval_time: 40m
        alertname: WritSeedsStale
        exp_alerts:
          - exp_labels: {severity: ticket, subject: node n4}
            exp_annotations:
              runbook: docs/operate/alerts.md#writseedsstale
              summary: A node would not find its cluster after a power failure (node n4)
      - eval_time: 40m
        alertname: WritCopyRunning
        exp_alerts:
          - exp_labels: {severity: ticket, subject: node n1}
            exp_annotations:
              runbook: docs/operate/alerts.md#writcopyrunning
              summary: A copy of a node has contacted the cluster (node n1)
      - eval_time: 40m
        alertname: WritCommandsMayBeLost
        exp_alerts:
          - exp_labels: {severity: page}
            exp_annotations:
              runbook: docs/operate/alerts.md#writcommandsmaybelost
              summary: An older copy of a disk has voted, so acknowledged commands may be lost
  - name: handlers
    interval: 1m
    input_series:
      - {series: 'writ_problem{code="entity_busy",subject="node n1, kind a"}', values: 1x10}
      - {series: 'writ_problem{code="limit_reached",subject="node n1"}', values: 1x10}
      - {series: 'writ_problem{code="workers_busy",subject="node n1, app a"}', values: 1x10}
      - {series: 'writ_problem{code="sagas_refused",subject="node n1, kind a"}', values: 1x10}
      - {series: 'writ_problem{code="functions_hung",subject="node n1, sink a"}', values: 1x10}
      - {series: 'writ_problem{code="reply_contradicts",subject="node n1, sink a"}', values: 1x10}
      - {series: 'writ_problem{code="handlers_failing",subject="node n1, kind a"}', values: 1x10}
      - {series: 'writ_problem{code="handlers_hung",subject="node n1, kind a"}', values: 1x10}
      - {series: 'writ_problem{code="entity_busy",subject="brief"}', values: _x8 1x2}
    alert_rule_test:
      - eval_time: 10m
        alertname: WritEntityBusy
        exp_alerts:
          - exp_labels: {severity: ticket, subject: "node n1, kind a"}
            exp_annotations:
              runbook: docs/operate/alerts.md#writentitybusy
              summary: An entity cannot keep up (node n1, kind a)
      - eval_time: 10m
        alertname: WritSinkFunctionsHung
        exp_alerts:
          - exp_labels: {severity: ticket, subject: "node n1, sink a"}
            exp_annotations:
              runbook: docs/operate/alerts.md#writsinkfunctionshung
              summary: Functions keep places of their limit long after their timeout (node n1, sink a)
      - eval_time: 10m
        alertname: WritSinkReplyContradicts
        exp_alerts:
          - exp_labels: {severity: ticket, subject: "node n1, sink a"}
            exp_annotations:
              runbook: docs/operate/alerts.md#writsinkreplycontradicts
              summary: A late reply contradicts the verdict on its call (node n1, sink a)
      - eval_time: 10m
        alertname: WritSagasRefused
        exp_alerts:
          - exp_labels: {severity: ticket, subject: "node n1, kind a"}
            exp_annotations:
              runbook: docs/operate/alerts.md#writsagasrefused
              summary: New sagas are refused, so that the open ones can finish (node n1, kind a)
      - eval_time: 10m
        alertname: WritLimitReached
        exp_alerts:
          - exp_labels: {severity: ticket}
            exp_annotations:
              runbook: docs/operate/alerts.md#writlimitreached
              summary: A limit of the cluster refuses workers, apps, sinks or sources
      - eval_time: 10m
        alertname: WritWorkersBusy
        exp_alerts:
          - exp_labels: {severity: ticket, subject: "node n1, app a"}
            exp_annotations:
              runbook: docs/operate/alerts.md#writworkersbusy
              summary: Workers cannot keep up (node n1, app a)
      - eval_time: 10m
        alertname: WritHandlersFailing
        exp_alerts:
          - exp_labels: {severity: ticket, subject: "node n1, kind a"}
            exp_annotations:
              runbook: docs/operate/alerts.md#writhandlersfailing
              summary: Handlers keep failing (node n1, kind a)
      - eval_time: 10m
        alertname: WritHandlersHung
        exp_alerts:
          - exp_labels: {severity: ticket, subject: "node n1, kind a"}
            exp_annotations:
              runbook: docs/operate/alerts.md#writhandlershung
              summary: Handlers hang (node n1, kind a)
  - name: mirrors
    interval: 1m
    input_series:
      - {series: 'writ_mirror_lag_seconds{kind="stuck"}', values: 0+60x20}
      - {series: 'writ_mirror_lag_seconds{kind="live"}', values: 1x20}
      - {series: 'writ_mirror_problems{kind="stuck"}', values: 0x20}
      - {series: 'writ_mirror_problems{kind="live"}', values: 2x20}
    alert_rule_test:
      - eval_time: 18m
        alertname: WritMirrorBehind
        exp_alerts:
          - exp_labels: {severity: ticket, kind: stuck}
            exp_annotations:
              runbook: docs/operate/alerts.md#writmirrorbehind
              summary: The mirror of kind stuck is more than 5 minutes behind
      - eval_time: 18m
        alertname: WritMirrorLacksValues
        exp_alerts:
          - exp_labels: {severity: ticket, kind: live}
            exp_annotations:
              runbook: docs/operate/alerts.md#writmirrorlacksvalues
              summary: The mirror of kind live lacks values of 2 entities
  - name: mirrors that are dead or cut off
    interval: 1m
    input_series:
      - {series: 'up{job="died",instance="m"}', values: 1x5 0x15}
      - {series: 'writ_mirror_lag_seconds{job="died",instance="m",kind="a"}', values: 1x5 stale}
      - {series: 'up{job="dropped",instance="m"}', values: 1x5 stale}
      - {series: 'writ_mirror_connected{job="dropped",instance="m"}', values: 1x5 stale}
      - {series: 'up{job="writ-mirror",instance="m"}', values: 0x20}
      - {series: 'up{job="replaced",instance="old"}', values: 1x5 stale}
      - {series: 'writ_mirror_connected{job="replaced",instance="old"}', values: 1x5 stale}
      - {series: 'up{job="replaced",instance="new"}', values: _x6 1x14}
      - {series: 'writ_mirror_connected{job="replaced",instance="new"}', values: _x6 0x14}
      - {series: 'up{job="no mirror",instance="m"}', values: 0x20}
    alert_rule_test:
      - eval_time: 18m
        alertname: WritMirrorDown
        exp_alerts:
          - exp_labels: {severity: ticket, job: died, instance: m}
            exp_annotations:
              runbook: docs/operate/alerts.md#writmirrordown
              summary: A mirror of the job died does not answer
          - exp_labels: {severity: ticket, job: dropped}
            exp_annotations:
              runbook: docs/operate/alerts.md#writmirrordown
              summary: A mirror of the job dropped does not answer
          - exp_labels: {severity: ticket, job: writ-mirror, instance: m}
            exp_annotations:
              runbook: docs/operate/alerts.md#writmirrordown
              summary: A mirror of the job writ-mirror does not answer
      - eval_time: 18m
        alertname: WritMirrorDisconnected
        exp_alerts:
          - exp_labels: {severity: ticket, job: replaced, instance: new}
            exp_annotations:
              runbook: docs/operate/alerts.md#writmirrordisconnected
              summary: The mirror new cannot reach its cluster or its database
  - name: workers
    interval: 1m
    input_series:
      - {series: 'writ_worker_failures_total{app="a",reason="no_worker"}', values: 0+10x20}
      - {series: 'writ_worker_failures_total{app="brief",reason="no_worker"}', values: 0x8 5x11}
      - {series: 'writ_worker_failures_total{app="a",reason="poison"}', values: 0x5 1x14}
      - {series: 'writ_worker_failures_total{app="a",reason="lost"}', values: 0x20}
    alert_rule_test:
      - eval_time: 10m
        alertname: WritWorkersUnavailable
        exp_alerts:
          - exp_labels: {severity: page, app: a, reason: no_worker}
            exp_annotations:
              runbook: docs/operate/alerts.md#writworkersunavailable
              summary: Messages of app a wait for workers (no_worker)
      - eval_time: 10m
        alertname: WritWorkersFailing
        exp_alerts:
          - exp_labels: {severity: ticket, app: a, reason: poison}
            exp_annotations:
              runbook: docs/operate/alerts.md#writworkersfailing
              summary: Workers of app a have failed (poison)
