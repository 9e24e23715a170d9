# Made by make.sh from deploy/monitoring/alerts.yaml.
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: tricord
spec:
  groups:
    - name: tricord-cluster
      rules:
        # Self-monitoring has no `up`, and needs no ingester. The second condition therefore detects the loss of all ingesters.
        - alert: TricordAbsent
          expr: >-
            absent(tricord_build_info)
            or (group by (job) (last_over_time(tricord_build_info{job="tricord-ingester"}[1d]))
            unless on () tricord_build_info{job=~"tricord|tricord-ingester"})
          for: 5m
          labels: {severity: critical}
          annotations:
            summary: No metrics are arriving from {{ or $labels.job "Tricord" }}
            description: No metrics have been received from any {{ or $labels.job "Tricord" }} process for 5 minutes.
            runbook_url: docs/reference/runbook.md#tricordabsent

        - alert: TricordMetadataUnreachable
          expr: tricord_metadata_client_map_age_seconds > 60
          for: 3m
          labels: {severity: critical}
          annotations:
            summary: '{{ $labels.instance }} cannot reach the metadata service'
            description: >-
              No metadata member has confirmed the shard map of {{ $labels.instance }} for {{ $value | humanizeDuration }}.
              Failover and other cluster changes are impossible without a metadata quorum.
            runbook_url: docs/reference/runbook.md#tricordmetadataunreachable

        - alert: TricordMetadataMemberAway
          expr: tricord_metadata_members_silent > 0
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: 'Metadata members down: {{ $value }}'
            description: >-
              Some metadata members are not responding to the leader. A group of three tolerates the loss of one member, and a
              group of five tolerates the loss of two.
            runbook_url: docs/reference/runbook.md#tricordmetadatamemberaway

        # Each node has its own alert, so a rolling restart causes none. Self-monitoring writes no stale markers, so the
        # timestamps must show that the leader still reports the node.
        - alert: TricordDataNodeAway
          expr: >-
            tricord_metadata_node_out_of_service{reason="dead"} > 0
            and timestamp(tricord_metadata_node_out_of_service)
            >= ignoring (node_id, address, reason) group_left () timestamp(tricord_metadata_is_leader)
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: Data node {{ $labels.node_id }} at {{ $labels.address }} is down
            description: The node is not sending heartbeats. Other replicas are serving its shards.
            runbook_url: docs/reference/runbook.md#tricorddatanodeaway

        # Without `up`, an ingester or a proxy is down if its metrics have stopped, it was not asked to stop, and no process of
        # its role has appeared at a new address since then. A rolling update starts that process up to 3 minutes earlier, and
        # the last write of the old one may fail. The metadata leader reports the other roles.
        - alert: TricordProcessDown
          expr: >-
            label_replace(
              up{job=~".*tricord.*"} == 0 or (up == 0 and on (job, instance) last_over_time(tricord_build_info[1d]))
              or (max_over_time(timestamp(tricord_shutdown_requested{job=~"tricord-(ingester|proxy)"})[1d:4m]) - 180
                >= on (job) group_left () max by (job) (min_over_time(process_start_time_seconds{job=~"tricord-(ingester|proxy)"}[1d]))
                and on (job, instance) last_over_time(tricord_shutdown_requested{job=~"tricord-(ingester|proxy)"}[1d]) == 0
                and on () tricord_build_info unless on (job, instance) tricord_build_info
                unless on (job, instance) last_over_time(up{job=~"tricord-(ingester|proxy)"}[1d])),
              "host", "$1", "instance", "(.*?)(:[0-9]+)?")
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: 'A Tricord process on {{ $labels.host }} is down'
            description: '{{ $labels.instance }} has stopped reporting its metrics.'
            runbook_url: docs/reference/runbook.md#tricordprocessdown

        - alert: TricordNodeOutOfService
          expr: >-
            tricord_metadata_node_out_of_service > 0
            and timestamp(tricord_metadata_node_out_of_service)
            >= ignoring (node_id, address, reason) group_left () timestamp(tricord_metadata_is_leader)
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: 'Data node {{ $labels.node_id }} at {{ $labels.address }} is out of service: {{ $labels.reason }}'
            description: 'Other replicas serve its shards. Another failure can stop writes.'
            runbook_url: docs/reference/runbook.md#tricordnodeoutofservice

        - alert: TricordProcessIsolated
          expr: tricord_probe_isolated > 0
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: '{{ $labels.instance }} cannot reach most data nodes'
            description: 'The data nodes are alive, so the fault is in the network of {{ $labels.instance }}.'
            runbook_url: docs/reference/runbook.md#tricordprocessisolated

        - alert: TricordClockWrong
          expr: abs(tricord_probe_clock_offset_seconds) > 30
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: 'The clock of {{ $labels.instance }} is wrong by {{ $value | humanizeDuration }}'
            description: 'The process uses the time of the data nodes while a majority of them agrees.'
            runbook_url: docs/reference/runbook.md#tricordclockwrong

        - alert: TricordSettingsDiffer
          expr: tricord_metadata_setting_conflicts > 0
          for: 30m
          labels: {severity: warning}
          annotations:
            summary: 'Settings that differ between processes: {{ $value }}'
            description: 'What is stored, deleted or returned depends on the process that does the work.'
            runbook_url: docs/reference/runbook.md#tricordsettingsdiffer

        - alert: TricordShardsWithoutPrimary
          expr: tricord_metadata_shards_without_live_primary > 0 and tricord_metadata_is_leader == 1
          for: 2m
          labels: {severity: critical}
          annotations:
            summary: 'Shards without a live primary: {{ $value }}'
            description: No replica of these shards can accept writes. Clients receive a retryable error.
            runbook_url: docs/reference/runbook.md#tricordshardswithoutprimary

        - alert: TricordShardsReadOnly
          expr: tricord_metadata_shards_read_only > 0 and tricord_metadata_is_leader == 1
          for: 2m
          labels: {severity: critical}
          annotations:
            summary: 'Read-only shards: {{ $value }}'
            description: These shards have fewer live replicas than a write requires. Clients receive a retryable error.
            runbook_url: docs/reference/runbook.md#tricordshardsreadonly

        # A lost node's replicas are recreated on other nodes after 15 minutes (--node-gone-after).
        - alert: TricordShardsShortOfCopies
          expr: tricord_metadata_shards_under_replicated > 0 and tricord_metadata_is_leader == 1
          for: 30m
          labels: {severity: warning}
          annotations:
            summary: 'Under-replicated shards: {{ $value }}'
            description: Some shards have had fewer live in-sync replicas than the replication factor for 30 minutes.
            runbook_url: docs/reference/runbook.md#tricordshardsshortofcopies

        - alert: TricordRestarts
          expr: changes(process_start_time_seconds[30m]) > 2 and on (job, instance) tricord_build_info
          labels: {severity: warning}
          annotations:
            summary: '{{ $labels.instance }} keeps restarting'
            description: '{{ $labels.instance }} has restarted {{ $value }} times in 30 minutes.'
            runbook_url: docs/reference/runbook.md#tricordrestarts

        - alert: TricordBuildsMixed
          expr: count by (cluster, namespace) (count by (cluster, namespace, version, revision) (tricord_build_info)) > 1
          for: 2h
          labels: {severity: warning}
          annotations:
            summary: '{{ $value }} different Tricord builds are running'
            description: The cluster has been running mixed versions or commits for two hours. An upgrade is incomplete.
            runbook_url: docs/reference/runbook.md#tricordbuildsmixed

        - alert: TricordPanic
          expr: increase(tricord_proxy_panics_total[15m]) > 0
          labels: {severity: warning}
          annotations:
            summary: A query panicked on {{ $labels.instance }}
            description: A query on {{ $labels.instance }} triggered a bug in Tricord. The process is still running.
            runbook_url: docs/reference/runbook.md#tricordpanic

    - name: tricord-data
      rules:
        - alert: TricordDataDamaged
          expr: tricord_querier_damaged_shards > 0 or tricord_querier_damaged_windows > 0
          for: 15m
          labels: {severity: critical}
          annotations:
            summary: '{{ $labels.instance }} has corrupt data'
            description: Data on {{ $labels.instance }} is corrupt and has not been restored from another replica.
            runbook_url: docs/reference/runbook.md#tricorddatadamaged

        - alert: TricordReplicasDiverged
          expr: tricord_replication_diverged_shards > 0
          for: 15m
          labels: {severity: critical}
          annotations:
            summary: Replicas of a shard have different data
            description: The replicas of {{ $value }} shards led by {{ $labels.instance }} differ, so query results depend on the replica.
            runbook_url: docs/reference/runbook.md#tricordreplicasdiverged

        - alert: TricordDamageFound
          expr: increase(tricord_querier_damage_found_total[1d]) > 0
          labels: {severity: warning}
          annotations:
            summary: Data corruption was detected on {{ $labels.instance }}
            description: Corrupt data was found on {{ $labels.instance }} within the last day. The disk may be failing.
            runbook_url: docs/reference/runbook.md#tricorddamagefound

        - alert: TricordDiskNearlyFull
          expr: tricord_querier_disk_free_bytes / tricord_querier_disk_total_bytes < 0.1
          for: 15m
          labels: {severity: critical}
          annotations:
            summary: The disk on {{ $labels.instance }} is nearly full
            description: Only {{ $value | humanizePercentage }} of the disk on {{ $labels.instance }} is free.
            runbook_url: docs/reference/runbook.md#tricorddisknearlyfull

        # Requires 3 hours of history, because a new node's initial disk growth does not predict its later growth.
        - alert: TricordDiskFullSoon
          expr: >-
            predict_linear(tricord_querier_disk_free_bytes[12h], 3 * 86400) < 0
            and tricord_querier_disk_free_bytes / tricord_querier_disk_total_bytes < 0.5
            and tricord_querier_disk_free_bytes offset 3h
          for: 1h
          labels: {severity: warning}
          annotations:
            summary: The disk on {{ $labels.instance }} will be full within three days
            description: >-
              At the growth rate of the last 12 hours, the disk on {{ $labels.instance }} will be full within three days.
            runbook_url: docs/reference/runbook.md#tricorddiskfullsoon

        - alert: TricordReplicationLags
          expr: tricord_querier_log_kept_bytes > 256 * 1024 * 1024
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: Replicas are lagging behind {{ $labels.instance }}
            description: '{{ $labels.instance }} is retaining {{ $value | humanize1024 }}B of WAL for lagging replicas.'
            runbook_url: docs/reference/runbook.md#tricordreplicationlags

        - alert: TricordMaintenanceFails
          expr: increase(tricord_querier_maintenance_failures_total[30m]) > 0
          for: 30m
          labels: {severity: warning}
          annotations:
            summary: Storage maintenance is failing on {{ $labels.instance }}
            description: Flushes, compactions or retention runs are failing on {{ $labels.instance }}.
            runbook_url: docs/reference/runbook.md#tricordmaintenancefails

        - alert: TricordExpiryPending
          expr: tricord_querier_expiry_pending_records > 0
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: Old data will be deleted on {{ $labels.instance }}
            description: >-
              A retention period has shrunk or the clock has jumped ahead. The data can be recovered until the grace
              period ends.
            runbook_url: docs/reference/runbook.md#tricordexpirypending

        # A failed move is retried at least every 10 minutes. The second condition covers a node that only serves queries.
        - alert: TricordColdStorageFailing
          expr: >-
            increase(tricord_cold_failures_total[15m]) > 0
            or sum without (operation, outcome) (rate(tricord_cold_requests_total{outcome="failure"}[15m]))
            / sum without (operation, outcome) (rate(tricord_cold_requests_total[15m])) > 0.05
          for: 30m
          labels: {severity: warning}
          annotations:
            summary: Cold storage is failing on {{ $labels.instance }}
            description: >-
              {{ $labels.instance }} cannot move data to cold storage or read it from there. Its disk may fill up, and
              queries of old data may be incomplete.
            runbook_url: docs/reference/runbook.md#tricordcoldstoragefailing

        - alert: TricordColdObjectsMissing
          expr: tricord_cold_missing_objects > 0
          labels: {severity: critical}
          annotations:
            summary: 'Objects missing from cold storage: {{ $value }}'
            description: >-
              The bucket has lost files of shards for which {{ $labels.instance }} is primary. No replica has a copy of
              their data.
            runbook_url: docs/reference/runbook.md#tricordcoldobjectsmissing

    # This group can read cold storage, whose failure must not stall the other alerts.
    - name: tricord-backups
      rules:
        # The metric is 0 until the first backup succeeds, which can take hours. max_over_time keeps the last value of a
        # process that has exited. `tricord cluster backup --every` also writes both metrics to the tenant `tricord`.
        - alert: TricordBackupTooOld
          expr: >-
            time() - max by (cluster, namespace) (max_over_time(tricord_backup_last_success_timestamp_seconds[14d])) > 2 * 86400
            unless on (cluster, namespace) time() - max_over_time(tricord_backup_last_success_timestamp_seconds[14d])
            < 2 * last_over_time(tricord_backup_interval_seconds[14d])
          for: 6h
          labels: {severity: warning}
          annotations:
            summary: There is no recent backup
            description: No cluster backup has succeeded in the last two days, or in two intervals if those are longer.
            runbook_url: docs/reference/runbook.md#tricordbackuptooold

    - name: tricord-requests
      rules:
        - alert: TricordAnswersIncomplete
          expr: >-
            increase(tricord_proxy_missing_shards_total[5m]) + increase(tricord_proxy_behind_shards_total[5m]) > 0
          for: 10m
          labels: {severity: critical}
          annotations:
            summary: '{{ $labels.instance }} is returning incomplete query results'
            description: >-
              Query results from {{ $labels.instance }} are missing shards or may be missing the most recent writes. The
              responses are marked as incomplete.
            runbook_url: docs/reference/runbook.md#tricordanswersincomplete

        - alert: TricordFederationMemberUnavailable
          expr: increase(tricord_proxy_federation_requests_total{outcome="unavailable"}[5m]) > 0
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: Federation member {{ $labels.member }} is unavailable
            description: >-
              Query results from {{ $labels.instance }} are missing the data of {{ $labels.member }}, and the rules that
              need it are not evaluated.
            runbook_url: docs/reference/runbook.md#tricordfederationmemberunavailable

        - alert: TricordWritesRefused
          expr: >-
            sum without (protocol, code) (rate(tricord_ingester_requests_total{code=~"503|14"}[5m]))
            / sum without (protocol, code) (rate(tricord_ingester_requests_total[5m])) > 0.01
          for: 10m
          labels: {severity: critical}
          annotations:
            summary: '{{ $labels.instance }} is rejecting writes'
            description: >-
              {{ $value | humanizePercentage }} of writes to {{ $labels.instance }} are rejected with a retryable error.
              Clients will lose data when their own queues fill up.
            runbook_url: docs/reference/runbook.md#tricordwritesrefused

        - alert: TricordScrapedSamplesDropped
          expr: increase(tricord_scrape_dropped_samples_total[10m]) > 0
          labels: {severity: critical}
          annotations:
            summary: '{{ $labels.instance }} is dropping scraped samples'
            description: >-
              {{ $labels.instance }} could not store {{ $value | humanize }} scraped samples in the last ten minutes.
              They are lost, because a scrape cannot be repeated.
            runbook_url: docs/reference/runbook.md#tricordscrapedsamplesdropped

        - alert: TricordKafkaLagging
          expr: >-
            sum without (partition) (tricord_ingester_kafka_lag_messages)
            > 300 * rate(tricord_ingester_kafka_messages_total[5m])
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: '{{ $labels.instance }} lags behind the Kafka topic {{ $labels.topic }}'
            description: >-
              {{ $value | humanize }} messages of {{ $labels.topic }} are waiting, which is more than
              {{ $labels.instance }} has consumed in the last five minutes.
            runbook_url: docs/reference/runbook.md#tricordkafkalagging

        - alert: TricordKafkaUnavailable
          expr: increase(tricord_ingester_kafka_errors_total[5m]) > 0
          for: 10m
          labels: {severity: critical}
          annotations:
            summary: '{{ $labels.instance }} cannot consume from Kafka'
            description: >-
              Requests of {{ $labels.instance }} to Kafka have been failing for ten minutes. Its log has the reason.
            runbook_url: docs/reference/runbook.md#tricordkafkaunavailable

        - alert: TricordAgentMessagesDropped
          expr: increase(tricord_ingester_dropped_messages_total[10m]) > 0
          labels: {severity: warning}
          annotations:
            summary: '{{ $labels.instance }} is dropping {{ $labels.protocol }} messages'
            description: >-
              {{ $labels.instance }} dropped {{ $value | humanize }} messages in the last ten minutes ({{ $labels.reason }}).
              They are lost, because agents do not resend them.
            runbook_url: docs/reference/runbook.md#tricordagentmessagesdropped

        - alert: TricordQueriesRefused
          expr: >-
            increase(tricord_proxy_queries_refused_total[5m]) + increase(tricord_proxy_memory_refused_total[5m]) > 0
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: '{{ $labels.instance }} is rejecting queries'
            description: Too many queries are queued on {{ $labels.instance }}, or their results do not fit in memory.
            runbook_url: docs/reference/runbook.md#tricordqueriesrefused

        - alert: TricordQueriesSlow
          expr: histogram_quantile(0.99, rate(tricord_proxy_query_seconds_bucket[10m])) > 5
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: Queries on {{ $labels.instance }} are slow
            description: The p99 query latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}.
            runbook_url: docs/reference/runbook.md#tricordqueriesslow

        - alert: TricordMemoryNearlyFull
          expr: >-
            (tricord_memory_reserved_bytes + (tricord_querier_memory_bytes or tricord_memory_reserved_bytes * 0))
            / tricord_memory_limit_bytes > 0.9
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: '{{ $labels.instance }} is near its memory limit'
            description: >-
              Unflushed data and in-flight requests are using {{ $value | humanizePercentage }} of memory_limit on
              {{ $labels.instance }}. At the limit, the process rejects requests.
            runbook_url: docs/reference/runbook.md#tricordmemorynearlyfull

        - alert: TricordSpanMetricsOverLimit
          expr: increase(tricord_querier_span_metrics_over_limit_total[1h]) > 0
          for: 1h
          labels: {severity: warning}
          annotations:
            summary: Span metrics have reached their cardinality limit
            description: >-
              A tenant's spans have too many distinct label sets. Spans with new label sets are counted by service, kind and status only.
            runbook_url: docs/reference/runbook.md#tricordspanmetricsoverlimit

    # Only a tenant can correct its rules, so the alerts about them cover the tenants that receive these alerts. A fault of the
    # cluster affects their rules too.
    - name: tricord-rules
      rules:
        - alert: TricordRulesFailing
          expr: tricord_rule_group_failing_rules{tenant=~"default|tricord"} > 0
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: Rules of tenant {{ $labels.tenant }} are failing
            description: '{{ $value }} rules of the group {{ $labels.rule_group }} have no results, so their alerts neither start nor end.'
            runbook_url: docs/reference/runbook.md#tricordrulesfailing

        # A group skips evaluations once after a long shutdown or a suspend, and a slow group keeps doing so.
        - alert: TricordEvaluationsSkipped
          expr: >-
            increase(prometheus_rule_group_iterations_missed_total{tenant=~"default|tricord"}[15m]) > 0
            and on (job, instance) tricord_build_info
          for: 20m
          labels: {severity: warning}
          annotations:
            summary: Rules of tenant {{ $labels.tenant }} keep skipping evaluations
            description: The group {{ $labels.rule_group }} is too slow, and may miss alerts.
            runbook_url: docs/reference/runbook.md#tricordevaluationsskipped

        # Senders deliver their backlog once after downtime. The alert needs a recurrence, which includes that of an hourly rule.
        - alert: TricordRuleInputIgnored
          expr: (tricord_rule_group_last_ignored_input_timestamp_seconds{tenant=~"default|tricord"} > 0) > time() - 3900
          for: 90m
          labels: {severity: warning}
          annotations:
            summary: Rules of tenant {{ $labels.tenant }} keep ignoring data
            description: Some input of the group {{ $labels.rule_group }} was too late or invalid, so it may have missed alerts.
            runbook_url: docs/reference/runbook.md#tricordruleinputignored

        - alert: TricordInspectionFailing
          expr: increase(tricord_inspection_failures_total[5m]) > 0
          for: 10m
          labels: {severity: warning}
          annotations:
            summary: Inspections are failing on {{ $labels.instance }}
            description: The incidents of the affected tenants neither open nor end.
            runbook_url: docs/reference/runbook.md#tricordinspectionfailing

    # Route these alerts to a receiver that does not share a destination with the others. They do not replace a watchdog; see
    # docs/alert/notifications.md.
    - name: tricord-notifications
      rules:
        - alert: TricordNotificationsStopped
          expr: max by (cluster, namespace, tenant) (tricord_notifications_lease_held) == 0
          for: 3m
          labels: {severity: critical}
          annotations:
            summary: No proxy is sending the notifications of tenant {{ $labels.tenant }}
            description: No proxy holds the tenant's lease, so new alerts reach nobody.
            runbook_url: docs/reference/runbook.md#tricordnotificationsstopped

        - alert: TricordNotificationsFailing
          expr: tricord_notifications_oldest_delivery_age_seconds > 300
          for: 2m
          labels: {severity: critical}
          annotations:
            summary: Notifications of tenant {{ $labels.tenant }} are not being delivered
            description: The oldest notification in the outbox has been waiting for {{ $value | humanizeDuration }}.
            runbook_url: docs/reference/runbook.md#tricordnotificationsfailing

        - alert: TricordOutboxGrowing
          expr: tricord_notifications_outbox_deliveries > 200 and delta(tricord_notifications_outbox_deliveries[10m]) > 0
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: The notification outbox of tenant {{ $labels.tenant }} is growing
            description: '{{ $value }} notifications are waiting. If the outbox fills up, the oldest are dropped.'
            runbook_url: docs/reference/runbook.md#tricordoutboxgrowing

        - alert: TricordNotificationsDropped
          expr: increase(tricord_notifications_events_total{event="notification_failed"}[30m]) > 0
          labels: {severity: critical}
          annotations:
            summary: Notifications of tenant {{ $labels.tenant }} were dropped
            description: '{{ $labels.instance }} gave up on {{ $value | humanize }} notifications in the last 30 minutes.'
            runbook_url: docs/reference/runbook.md#tricordnotificationsdropped

        # The notifier accepts an alert with this name even at its limits.
        - alert: TricordAlertsRejected
          expr: increase(tricord_notifications_rejected_alerts_total[10m]) > 0
          labels: {severity: critical}
          annotations:
            summary: Alerts of tenant {{ $labels.tenant }} are being rejected
            description: '{{ $labels.instance }} rejects alerts that are invalid or exceed a limit. Nobody is notified about them.'
            runbook_url: docs/reference/runbook.md#tricordalertsrejected

        # The first condition detects a full queue. A restart of an Alertmanager is harmless, because the ruler resends its alerts.
        - alert: TricordAlertmanagerFailing
          expr: >-
            (increase(prometheus_notifications_dropped_total[15m]) > increase(prometheus_notifications_errors_total[15m])
            or increase(prometheus_notifications_errors_total[4m]) > 0)
            and on (job, instance) tricord_build_info
          for: 10m
          labels: {severity: critical}
          annotations:
            summary: Alerts do not reach an external Alertmanager
            description: Requests from {{ $labels.instance }} to {{ $labels.alertmanager }} fail, or its queue has overflowed.
            runbook_url: docs/reference/runbook.md#tricordalertmanagerfailing

        - alert: TricordNotificationCommitsFailing
          expr: increase(tricord_notifications_commit_failures_total[5m]) > 0
          for: 10m
          labels: {severity: critical}
          annotations:
            summary: '{{ $labels.instance }} cannot store the notification state'
            description: Changes to the alerts, pages and outbox of tenant {{ $labels.tenant }} fail, so notifications are delayed.
            runbook_url: docs/reference/runbook.md#tricordnotificationcommitsfailing

        - alert: TricordOnCallGap
          expr: tricord_notifications_schedule_gap_seconds > 0
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: Escalation chain {{ $labels.chain }} has a gap
            description: >-
              For {{ $value | humanizeDuration }} of the next two weeks, pages of this chain of tenant {{ $labels.tenant }} would
              reach only the fallback receiver.
            runbook_url: docs/reference/runbook.md#tricordoncallgap

    - name: tricord-settings
      rules:
        - alert: TricordReloadFailed
          expr: >-
            label_replace({__name__=~"tricord_.+_last_reload_successful"} == 0,
            "file", "$1", "__name__", "tricord_(.+)_last_reload_successful")
          for: 5m
          labels: {severity: warning}
          annotations:
            summary: Configuration reload failed on {{ $labels.instance }}
            description: >-
              The {{ $labels.file }} file on {{ $labels.instance }} is invalid. The previous configuration remains in effect.
            runbook_url: docs/reference/runbook.md#tricordreloadfailed

        - alert: TricordStoredSetupUnusable
          expr: tricord_stored_setup_unusable > 0
          for: 5m
          labels: {severity: critical}
          annotations:
            summary: '{{ $labels.instance }} cannot use stored receivers or scrape jobs'
            description: It probably lacks the secret key. Unless another process has the key, they do not work.
            runbook_url: docs/reference/runbook.md#tricordstoredsetupunusable

        - alert: TricordOperatorObjectsRejected
          expr: max by (kind) (tricord_operator_objects{state="rejected"}) > 0
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: '{{ $labels.kind }} objects are rejected'
            description: '{{ $value }} {{ $labels.kind }} objects are invalid or not permitted, and have no effect.'
            runbook_url: docs/reference/runbook.md#tricordoperatorobjectsrejected

        - alert: TricordOperatorWatchFailing
          expr: max by (kind) (tricord_operator_watch_errors) > 0
          for: 15m
          labels: {severity: warning}
          annotations:
            summary: Tricord cannot watch {{ $labels.kind }} objects
            description: Changes to {{ $labels.kind }} objects do not take effect.
            runbook_url: docs/reference/runbook.md#tricordoperatorwatchfailing

        - alert: TricordCertificateEnds
          expr: >-
            (label_replace(tricord_web_certificate_end_timestamp_seconds > 0, "file", "web_config", "", "")
            or label_replace(tricord_rpc_tls_certificate_end_timestamp_seconds > 0, "file", "rpc_tls", "", ""))
            - time() < 7 * 86400
          for: 1h
          labels: {severity: warning}
          annotations:
            summary: A TLS certificate on {{ $labels.instance }} expires soon
            description: >-
              The {{ $labels.file }} certificate on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}.
            runbook_url: docs/reference/runbook.md#tricordcertificateends
