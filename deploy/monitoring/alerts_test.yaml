# Tests for `promtool test rules`. No alert fires in a healthy cluster or for a transient problem, and every alert fires for a
# persistent problem.
rule_files: [alerts.yaml]
evaluation_interval: 1m

tests:
  - name: healthy cluster scraped by Prometheus
    interval: 1m
    input_series:
      - {series: 'tricord_build_info{job="t", instance="m", namespace="n", version="1"}', values: 1x300}
      - {series: 'tricord_build_info{job="t", instance="q", namespace="n", version="1"}', values: 1x300}
      - {series: 'process_start_time_seconds{job="t", instance="q", namespace="n"}', values: 1x100 2x200}
      - {series: 'up{job="other", instance="o:80"}', values: 0x300}
      - {series: 'process_start_time_seconds{job="other", instance="o:80"}', values: 1+1x300}
      - {series: 'tricord_metadata_is_leader{job="t", instance="m", namespace="n"}', values: 1x300}
      - {series: 'tricord_metadata_is_leader{job="t", instance="m2", namespace="n"}', values: 0x300}
      - {series: 'tricord_metadata_members_silent{job="t", instance="m", namespace="n"}', values: 0x300}
      - {series: 'tricord_metadata_client_map_age_seconds{job="t", instance="q"}', values: 5x300}
      - {series: 'tricord_metadata_nodes{job="t", instance="m", namespace="n"}', values: 3x300}
      - {series: 'tricord_metadata_nodes_alive{job="t", instance="m", namespace="n"}', values: 3x300}
      # A follower may report stale values.
      - {series: 'tricord_metadata_nodes{job="t", instance="m2", namespace="n"}', values: 3x300}
      - {series: 'tricord_metadata_nodes_alive{job="t", instance="m2", namespace="n"}', values: 2x300}
      - {series: 'tricord_metadata_shards_without_live_primary{job="t", instance="m2", namespace="n"}', values: 9x300}
      - {series: 'tricord_metadata_shards_read_only{job="t", instance="m2", namespace="n"}', values: 9x300}
      - {series: 'tricord_metadata_shards_under_replicated{job="t", instance="m2", namespace="n"}', values: 9x300}
      - {series: 'tricord_replication_diverged_shards{job="t", instance="q"}', values: 0x300}
      - {series: 'tricord_querier_damaged_shards{job="t", instance="q"}', values: 0x300}
      - {series: 'tricord_querier_damaged_windows{job="t", instance="q"}', values: 0x300}
      - {series: 'tricord_querier_damage_found_total{job="t", instance="q"}', values: 4x300}
      - {series: 'tricord_querier_disk_total_bytes{job="t", instance="q"}', values: 1000000x300}
      - {series: 'tricord_querier_disk_free_bytes{job="t", instance="q"}', values: 900000-1x300}
      - {series: 'tricord_querier_log_kept_bytes{job="t", instance="q"}', values: 60000000x300}
      - {series: 'tricord_querier_maintenance_failures_total{job="t", instance="q"}', values: 1x300}
      - {series: 'tricord_ingester_kafka_lag_messages{job="t", instance="i", topic="a", partition="0"}', values: 400x300}
      - {series: 'tricord_ingester_kafka_messages_total{job="t", instance="i", topic="a"}', values: 0+100x300}
      - {series: 'tricord_ingester_kafka_errors_total{job="t", instance="i"}', values: 3x300}
      - {series: 'tricord_operator_objects{job="t", instance="i", kind="PodMonitor", state="loaded"}', values: 3x300}
      - {series: 'tricord_operator_watch_errors{job="t", instance="i", kind="PodMonitor"}', values: 0x300}
      - {series: 'tricord_cold_failures_total{job="t", instance="q"}', values: 2x300}
      - {series: 'tricord_cold_missing_objects{job="t", instance="q"}', values: 0x300}
      - {series: 'tricord_cold_requests_total{job="t", instance="q", operation="get", outcome="success"}', values: 0+1000x300}
      - {series: 'tricord_cold_requests_total{job="t", instance="q", operation="get", outcome="failure"}', values: 0+1x300}
      - {series: 'tricord_querier_span_metrics_over_limit_total{job="t", instance="q"}', values: 7x300}
      - {series: 'tricord_querier_memory_bytes{job="t", instance="q"}', values: 50x300}
      - {series: 'tricord_memory_reserved_bytes{job="t", instance="q"}', values: 30x300}
      - {series: 'tricord_memory_limit_bytes{job="t", instance="q"}', values: 100x300}
      - {series: 'tricord_proxy_missing_shards_total{job="t", instance="p"}', values: 3x300}
      - {series: 'tricord_proxy_behind_shards_total{job="t", instance="p"}', values: 3x300}
      - {series: 'tricord_proxy_queries_refused_total{job="t", instance="p"}', values: 3x300}
      - {series: 'tricord_proxy_memory_refused_total{job="t", instance="p"}', values: 3x300}
      - {series: 'tricord_proxy_panics_total{job="t", instance="p"}', values: 1x300}
      - {series: 'tricord_proxy_query_seconds_bucket{job="t", instance="p", le="5.0"}', values: 0+100x300}
      - {series: 'tricord_proxy_query_seconds_bucket{job="t", instance="p", le="+Inf"}', values: 0+100x300}
      - {series: 'tricord_ingester_requests_total{job="t", instance="i", protocol="otlp", code="200"}', values: 0+1000x300}
      - {series: 'tricord_ingester_requests_total{job="t", instance="i", protocol="otlp", code="503"}', values: 0+1x300}
      - {series: 'tricord_notifications_lease_held{job="t", instance="p", tenant="default"}', values: 1x300}
      - {series: 'tricord_notifications_lease_held{job="t", instance="p2", tenant="default"}', values: 0x300}
      - {series: 'tricord_notifications_oldest_delivery_age_seconds{job="t", instance="p", tenant="default"}', values: 1x300}
      - {series: 'tricord_notifications_events_total{job="t", instance="p", tenant="default", event="notification_failed"}', values: 2x300}
      - {series: 'tricord_notifications_events_total{job="t", instance="p", tenant="default", event="notification_sent"}', values: 0+9x300}
      - {series: 'tricord_notifications_schedule_gap_seconds{job="t", instance="p", tenant="default", chain="a"}', values: 0x300}
      - {series: 'tricord_web_config_last_reload_successful{job="t", instance="p"}', values: 1x300}
      # Ports without TLS have no certificate.
      - {series: 'tricord_web_certificate_end_timestamp_seconds{job="t", instance="p"}', values: 0x300}
      - {series: 'tricord_web_certificate_end_timestamp_seconds{job="t", instance="i"}', values: 5000000x300}
      - {series: 'tricord_rpc_tls_certificate_end_timestamp_seconds{job="t", instance="i"}', values: 5000000x300}
      - {series: 'tricord_backup_last_success_timestamp_seconds{job="t", instance="m"}', values: 0x300}
    promql_expr_test:
      - {expr: 'max_over_time(ALERTS{alertstate="firing"}[5h])', eval_time: 5h}

  - name: transient problems
    interval: 1m
    input_series:
      - {series: 'tricord_metadata_setting_conflicts{job="tricord", instance="m:1"}', values: 0x60 1x3 0x140}
      - {series: 'tricord_probe_clock_offset_seconds{job="tricord", instance="q:1"}', values: 0x60 -900x3 0x140}
      - {series: 'tricord_probe_isolated{job="tricord", instance="q:1"}', values: 0x60 1x3 0x140}
      - {series: 'tricord_metadata_node_out_of_service{job="tricord", instance="m:1", node_id="1", address="q:2", reason="slow_disk"}', values: 0x60 1x3 0x140}
      - {series: 'up{job="tricord", instance="d:1"}', values: 1x60 0x3 1x140}
      - {series: 'tricord_build_info{job="tricord", instance="q:1", version="1"}', values: 1x200}
      - {series: 'tricord_build_info{job="tricord", instance="r:1", version="2"}', values: 1x60 stale}
      - {series: 'tricord_metadata_is_leader{job="tricord", instance="m:1"}', values: 1x200}
      - {series: 'tricord_metadata_members_silent{job="tricord", instance="m:1"}', values: 0x60 1x3 0x140}
      - {series: 'tricord_metadata_client_map_age_seconds{job="tricord", instance="q:1"}', values: 5x60 90x1 5x140}
      - {series: 'tricord_metadata_nodes{job="tricord", instance="m:1"}', values: 3x200}
      - {series: 'tricord_metadata_nodes_alive{job="tricord", instance="m:1"}', values: 3x60 2x3 3x140}
      - {series: 'tricord_metadata_shards_without_live_primary{job="tricord", instance="m:1"}', values: 0x60 9x1 0x140}
      - {series: 'tricord_metadata_shards_read_only{job="tricord", instance="m:1"}', values: 0x60 9x1 0x140}
      - {series: 'tricord_metadata_shards_under_replicated{job="tricord", instance="m:1"}', values: 0x60 9x20 0x140}
      - {series: 'tricord_replication_diverged_shards{job="tricord", instance="q:1"}', values: 0x60 1x5 0x140}
      - {series: 'tricord_querier_damaged_shards{job="tricord", instance="q:1"}', values: 0x60 1x5 0x140}
      - {series: 'tricord_querier_damaged_windows{job="tricord", instance="q:1"}', values: 0x60 1x5 0x140}
      # A new node receives its replicas.
      - {series: 'tricord_querier_disk_total_bytes{job="tricord", instance="q:1"}', values: 1000000x200}
      - {series: 'tricord_querier_disk_free_bytes{job="tricord", instance="q:1"}', values: 400000-1000x100 300000x100}
      - {series: 'tricord_querier_log_kept_bytes{job="tricord", instance="q:1"}', values: 0x60 500000000x10 0x140}
      # The bucket is unavailable for five minutes.
      - {series: 'tricord_cold_failures_total{job="tricord", instance="q:1"}', values: 0x60 1+1x4 5x135}
      - {series: 'tricord_cold_requests_total{job="tricord", instance="q:1", operation="get", outcome="failure"}', values: 0x60 9+9x4 45x135}
      - {series: 'tricord_proxy_federation_requests_total{job="tricord", instance="p:1", member="eu", outcome="unavailable"}', values: 0x60 9x140}
      - {series: 'tricord_proxy_missing_shards_total{job="tricord", instance="p:1"}', values: 0x60 9x140}
      - {series: 'tricord_proxy_behind_shards_total{job="tricord", instance="p:1"}', values: 0x60 9x140}
      - {series: 'tricord_proxy_queries_refused_total{job="tricord", instance="p:1"}', values: 0x60 9x140}
      - {series: 'tricord_proxy_memory_refused_total{job="tricord", instance="p:1"}', values: 0x60 9x140}
      - {series: 'tricord_ingester_requests_total{job="tricord", instance="i:1", code="200"}', values: 0+9x200}
      - {series: 'tricord_ingester_requests_total{job="tricord", instance="i:1", code="14"}', values: 0x60 90x140}
      # An alert storm meets a destination that is down for six minutes.
      - {series: 'tricord_notifications_lease_held{job="tricord", instance="p:1", tenant="default"}', values: 1x60 0x1 1x138}
      - {series: 'tricord_notifications_oldest_delivery_age_seconds{job="tricord", instance="p:1", tenant="default"}', values: 0x60 60+60x5 0x134}
      - {series: 'tricord_notifications_outbox_deliveries{job="tricord", instance="p:1", tenant="default"}', values: 0x60 300+100x5 0x134}
      - {series: 'tricord_notifications_commit_failures_total{job="tricord", instance="p:1", tenant="default"}', values: 0x60 9x140}
      - {series: 'tricord_rule_group_failing_rules{job="tricord", instance="p:1", tenant="default", rule_group="g"}', values: 0x60 1x5 0x134}
      - {series: 'tricord_inspection_failures_total{job="tricord", instance="p:1"}', values: 0x60 3x140}
      - {series: 'tricord_stored_setup_unusable{job="tricord", instance="p:1"}', values: 0x60 1x2 0x137}
      - {series: 'tricord_notifications_schedule_gap_seconds{job="tricord", instance="p:1", tenant="default", chain="a"}', values: 0x60 3600x5 0x134}
      - {series: 'tricord_trace_rules_last_reload_successful{job="tricord", instance="q:1"}', values: 1x60 0x3 1x140}
    promql_expr_test:
      - {expr: 'max_over_time(ALERTS{alertstate="firing"}[3h])', eval_time: 3h}

  - name: persistent problems
    interval: 1m
    input_series:
      - {series: 'tricord_metadata_setting_conflicts{job="tricord", instance="m:1"}', values: 1x300}
      - {series: 'tricord_probe_clock_offset_seconds{job="tricord", instance="q:1"}', values: -900x300}
      - {series: 'tricord_probe_isolated{job="tricord", instance="q:1"}', values: 1x300}
      - {series: 'tricord_metadata_node_out_of_service{job="tricord", instance="m:1", node_id="1", address="q:2", reason="slow_disk"}', values: 1x300}
      - {series: 'tricord_metadata_node_out_of_service{job="tricord", instance="m:1", node_id="2", address="q:3", reason="dead"}', values: 1x300}
      - {series: 'up{job="tricord", instance="d:1"}', values: 0x300}
      - {series: 'tricord_build_info{job="tricord", instance="q:1", version="1"}', values: 1x300}
      - {series: 'tricord_build_info{job="tricord", instance="p:1", version="2"}', values: 1x300}
      - {series: 'process_start_time_seconds{job="tricord", instance="q:1"}', values: 0+1x300}
      - {series: 'tricord_metadata_is_leader{job="tricord", instance="m:1"}', values: 1x300}
      - {series: 'tricord_metadata_members_silent{job="tricord", instance="m:1"}', values: 1x300}
      - {series: 'tricord_metadata_client_map_age_seconds{job="tricord", instance="q:1"}', values: 0+60x300}
      - {series: 'tricord_metadata_nodes{job="tricord", instance="m:1"}', values: 3x300}
      - {series: 'tricord_metadata_nodes_alive{job="tricord", instance="m:1"}', values: 2x300}
      - {series: 'tricord_metadata_shards_without_live_primary{job="tricord", instance="m:1"}', values: 1x300}
      - {series: 'tricord_metadata_shards_read_only{job="tricord", instance="m:1"}', values: 1x300}
      - {series: 'tricord_metadata_shards_under_replicated{job="tricord", instance="m:1"}', values: 1x300}
      - {series: 'tricord_replication_diverged_shards{job="tricord", instance="q:1"}', values: 1x300}
      - {series: 'tricord_querier_damaged_shards{job="tricord", instance="q:1"}', values: 1x300}
      - {series: 'tricord_querier_damaged_windows{job="tricord", instance="q:1"}', values: 0x300}
      - {series: 'tricord_querier_damage_found_total{job="tricord", instance="q:1"}', values: 0x150 1x150}
      - {series: 'tricord_querier_disk_total_bytes{job="tricord", instance="q:1"}', values: 100000x300}
      - {series: 'tricord_querier_disk_free_bytes{job="tricord", instance="q:1"}', values: 9000x300}
      - {series: 'tricord_querier_disk_total_bytes{job="tricord", instance="r:1"}', values: 100000x300}
      - {series: 'tricord_querier_disk_free_bytes{job="tricord", instance="r:1"}', values: 30000-20x300}
      - {series: 'tricord_querier_log_kept_bytes{job="tricord", instance="q:1"}', values: 500000000x300}
      - {series: 'tricord_querier_maintenance_failures_total{job="tricord", instance="q:1"}', values: 0+1x300}
      - {series: 'tricord_cold_missing_objects{job="tricord", instance="q:1"}', values: 2x300}
      # Moves fail on one node, and reads on another.
      - {series: 'tricord_cold_failures_total{job="tricord", instance="q:1"}', values: 0+0.1x300}
      - {series: 'tricord_cold_failures_total{job="tricord", instance="r:1"}', values: 0x300}
      - {series: 'tricord_cold_requests_total{job="tricord", instance="r:1", operation="get", outcome="success"}', values: 0+90x300}
      - {series: 'tricord_cold_requests_total{job="tricord", instance="r:1", operation="get", outcome="failure"}', values: 0+10x300}
      - {series: 'tricord_querier_span_metrics_over_limit_total{job="tricord", instance="q:1"}', values: 0+1x300}
      - {series: 'tricord_querier_memory_bytes{job="tricord", instance="q:1"}', values: 50x300}
      - {series: 'tricord_memory_reserved_bytes{job="tricord", instance="q:1"}', values: 45x300}
      - {series: 'tricord_memory_limit_bytes{job="tricord", instance="q:1"}', values: 100x300}
      # A stateless process.
      - {series: 'tricord_memory_reserved_bytes{job="tricord", instance="i:1"}', values: 95x300}
      - {series: 'tricord_memory_limit_bytes{job="tricord", instance="i:1"}', values: 100x300}
      - {series: 'tricord_proxy_federation_requests_total{job="tricord", instance="p:1", member="eu", outcome="unavailable"}', values: 0+1x300}
      - {series: 'tricord_proxy_missing_shards_total{job="tricord", instance="p:1"}', values: 0x300}
      - {series: 'tricord_proxy_behind_shards_total{job="tricord", instance="p:1"}', values: 0+1x300}
      - {series: 'tricord_proxy_queries_refused_total{job="tricord", instance="p:1"}', values: 0x300}
      - {series: 'tricord_proxy_memory_refused_total{job="tricord", instance="p:1"}', values: 0+1x300}
      - {series: 'tricord_proxy_panics_total{job="tricord", instance="p:1"}', values: 0+1x300}
      - {series: 'tricord_proxy_query_seconds_bucket{job="tricord", instance="p:1", le="5.0"}', values: 0+90x300}
      - {series: 'tricord_proxy_query_seconds_bucket{job="tricord", instance="p:1", le="10.0"}', values: 0+100x300}
      - {series: 'tricord_proxy_query_seconds_bucket{job="tricord", instance="p:1", le="+Inf"}', values: 0+100x300}
      - {series: 'tricord_ingester_requests_total{job="tricord", instance="i:1", code="200"}', values: 0+90x300}
      - {series: 'tricord_ingester_requests_total{job="tricord", instance="i:1", code="14"}', values: 0+10x300}
      - {series: 'tricord_ingester_kafka_lag_messages{job="tricord", instance="i:1", topic="a", partition="0"}', values: 0+500x300}
      - {series: 'tricord_ingester_kafka_messages_total{job="tricord", instance="i:1", topic="a"}', values: 0+100x300}
      - {series: 'tricord_ingester_kafka_errors_total{job="tricord", instance="i:1"}', values: 0+2x300}
      - {series: 'tricord_operator_objects{job="tricord", instance="i:1", kind="PodMonitor", state="rejected"}', values: 1x300}
      - {series: 'tricord_operator_watch_errors{job="tricord", instance="i:1", kind="PodMonitor"}', values: 1x300}
      - {series: 'tricord_scrape_dropped_samples_total{job="tricord", instance="i:1"}', values: 0+500x300}
      - {series: 'tricord_ingester_dropped_messages_total{job="tricord", instance="i:1", protocol="cat"}', values: 0+5x300}
      - {series: 'tricord_notifications_lease_held{job="tricord", instance="p:1", tenant="default"}', values: 0x300}
      - {series: 'tricord_notifications_oldest_delivery_age_seconds{job="tricord", instance="p:1", tenant="default"}', values: 0+60x300}
      - {series: 'tricord_notifications_outbox_deliveries{job="tricord", instance="p:1", tenant="default"}', values: 0+5x300}
      - {series: 'tricord_notifications_events_total{job="tricord", instance="p:1", tenant="default", event="notification_failed"}', values: 0+1x300}
      - {series: 'tricord_notifications_commit_failures_total{job="tricord", instance="p:1", tenant="default"}', values: 0+1x300}
      - {series: 'tricord_notifications_rejected_alerts_total{job="tricord", instance="p:1", tenant="default"}', values: 0+1x300}
      - {series: 'tricord_notifications_schedule_gap_seconds{job="tricord", instance="p:1", tenant="default", chain="a"}', values: 3600x300}
      # Two invalid files in one process produce two alerts.
      - {series: 'tricord_web_config_last_reload_successful{job="tricord", instance="p:1"}', values: 0x300}
      - {series: 'tricord_access_last_reload_successful{job="tricord", instance="p:1"}', values: 0x300}
      # Two expiring certificates also produce two alerts.
      - {series: 'tricord_web_certificate_end_timestamp_seconds{job="tricord", instance="p:1"}', values: 300000x300}
      - {series: 'tricord_rpc_tls_certificate_end_timestamp_seconds{job="tricord", instance="p:1"}', values: 300000x300}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 4h30m
        exp_samples:
          - {labels: '{alertname="TricordAgentMessagesDropped"}', value: 1}
          - {labels: '{alertname="TricordAlertsRejected"}', value: 1}
          - {labels: '{alertname="TricordAnswersIncomplete"}', value: 1}
          - {labels: '{alertname="TricordBuildsMixed"}', value: 1}
          - {labels: '{alertname="TricordCertificateEnds"}', value: 2}
          - {labels: '{alertname="TricordColdObjectsMissing"}', value: 1}
          - {labels: '{alertname="TricordColdStorageFailing"}', value: 2}
          - {labels: '{alertname="TricordDamageFound"}', value: 1}
          - {labels: '{alertname="TricordDataDamaged"}', value: 1}
          - {labels: '{alertname="TricordDataNodeAway"}', value: 1}
          - {labels: '{alertname="TricordProcessDown"}', value: 1}
          - {labels: '{alertname="TricordNodeOutOfService"}', value: 2}
          - {labels: '{alertname="TricordProcessIsolated"}', value: 1}
          - {labels: '{alertname="TricordClockWrong"}', value: 1}
          - {labels: '{alertname="TricordSettingsDiffer"}', value: 1}
          - {labels: '{alertname="TricordDiskFullSoon"}', value: 1}
          - {labels: '{alertname="TricordDiskNearlyFull"}', value: 1}
          - {labels: '{alertname="TricordFederationMemberUnavailable"}', value: 1}
          - {labels: '{alertname="TricordKafkaLagging"}', value: 1}
          - {labels: '{alertname="TricordKafkaUnavailable"}', value: 1}
          - {labels: '{alertname="TricordMaintenanceFails"}', value: 1}
          - {labels: '{alertname="TricordMemoryNearlyFull"}', value: 2}
          - {labels: '{alertname="TricordMetadataMemberAway"}', value: 1}
          - {labels: '{alertname="TricordMetadataUnreachable"}', value: 1}
          - {labels: '{alertname="TricordNotificationCommitsFailing"}', value: 1}
          - {labels: '{alertname="TricordNotificationsDropped"}', value: 1}
          - {labels: '{alertname="TricordNotificationsFailing"}', value: 1}
          - {labels: '{alertname="TricordNotificationsStopped"}', value: 1}
          - {labels: '{alertname="TricordOnCallGap"}', value: 1}
          - {labels: '{alertname="TricordOperatorObjectsRejected"}', value: 1}
          - {labels: '{alertname="TricordOperatorWatchFailing"}', value: 1}
          - {labels: '{alertname="TricordOutboxGrowing"}', value: 1}
          - {labels: '{alertname="TricordPanic"}', value: 1}
          - {labels: '{alertname="TricordQueriesRefused"}', value: 1}
          - {labels: '{alertname="TricordQueriesSlow"}', value: 1}
          - {labels: '{alertname="TricordReloadFailed"}', value: 2}
          - {labels: '{alertname="TricordReplicasDiverged"}', value: 1}
          - {labels: '{alertname="TricordReplicationLags"}', value: 1}
          - {labels: '{alertname="TricordRestarts"}', value: 1}
          - {labels: '{alertname="TricordScrapedSamplesDropped"}', value: 1}
          - {labels: '{alertname="TricordShardsReadOnly"}', value: 1}
          - {labels: '{alertname="TricordShardsShortOfCopies"}', value: 1}
          - {labels: '{alertname="TricordShardsWithoutPrimary"}', value: 1}
          - {labels: '{alertname="TricordSpanMetricsOverLimit"}', value: 1}
          - {labels: '{alertname="TricordWritesRefused"}', value: 1}

  - name: rolling restart without stale markers
    interval: 1m
    input_series:
      - {series: 'tricord_build_info{job="tricord", instance="m:1", version="1"}', values: 1x20}
      - {series: 'tricord_metadata_is_leader{job="tricord", instance="m:1"}', values: 1x20}
      - {series: 'tricord_metadata_nodes{job="tricord", instance="m:1"}', values: 3x20}
      - {series: 'tricord_metadata_nodes_alive{job="tricord", instance="m:1"}', values: 2x7 3x12}
      - {series: 'tricord_metadata_node_out_of_service{job="tricord", instance="m:1", node_id="1", address="q:1", reason="dead"}', values: 1x3}
      - {series: 'tricord_metadata_node_out_of_service{job="tricord", instance="m:1", node_id="2", address="q:2", reason="dead"}', values: _x4 1x3}
    promql_expr_test:
      - {expr: 'count_over_time(ALERTS{alertstate="firing"}[20m])', eval_time: 20m}

  - name: mixed builds
    interval: 5m
    input_series:
      # Version 0.1.0 reports no commit.
      - {series: 'tricord_build_info{namespace="versions", instance="a", version="0.1.0"}', values: 1x30}
      - {series: 'tricord_build_info{namespace="versions", instance="b", version="0.2.0", revision="0a1b"}', values: 1x30}
      - {series: 'tricord_build_info{namespace="commits", instance="a", version="0.2.0", revision="0a1b"}', values: 1x30}
      - {series: 'tricord_build_info{namespace="commits", instance="b", version="0.2.0", revision="2c3d"}', values: 1x30}
      - {series: 'tricord_build_info{namespace="same", instance="a", version="0.2.0", revision="0a1b"}', values: 1x30}
      - {series: 'tricord_build_info{namespace="same", instance="b", version="0.2.0", revision="0a1b"}', values: 1x30}
    promql_expr_test:
      - expr: count by (namespace) (ALERTS{alertname="TricordBuildsMixed", alertstate="firing"})
        eval_time: 2h10m
        exp_samples:
          - {labels: '{namespace="versions"}', value: 1}
          - {labels: '{namespace="commits"}', value: 1}

  - name: a retention period has shrunk
    interval: 1m
    input_series:
      - {series: 'tricord_build_info{job="tricord", instance="q:1", version="1"}', values: 1x10}
      - {series: 'tricord_querier_expiry_pending_records{job="tricord", instance="q:1"}', values: 100x10}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4m}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{labels: '{alertname="TricordExpiryPending"}', value: 1}]

  - name: no backup for two days
    interval: 5m
    input_series:
      - {series: 'tricord_build_info{job="tricord", instance="q:1", version="1"}', values: 1x700}
      - {series: 'tricord_backup_last_success_timestamp_seconds{job="tricord", instance="q:1"}', values: 3600x700}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 54h}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 56h
        exp_samples: [{labels: '{alertname="TricordBackupTooOld"}', value: 1}]

  - name: weekly backups
    interval: 5m
    input_series:
      - {series: tricord_backup_last_success_timestamp_seconds, values: 3600x700}
      - {series: tricord_backup_interval_seconds, values: 604800x700}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="TricordBackupTooOld"}', eval_time: 56h}

  - name: only a process that died without a replacement is down
    interval: 1m
    input_series:
      # One proxy dies, one shuts down, and one restarts at its address.
      - {series: 'tricord_shutdown_requested{job="tricord-proxy", instance="dead:1"}', values: 0x5}
      - {series: 'process_start_time_seconds{job="tricord-proxy", instance="dead:1"}', values: 1x5}
      - {series: 'tricord_shutdown_requested{job="tricord-proxy", instance="stopped:1"}', values: 0x5 1}
      - {series: 'process_start_time_seconds{job="tricord-proxy", instance="stopped:1"}', values: 1x6}
      - {series: 'tricord_shutdown_requested{job="tricord-proxy", instance="restarted:1"}', values: 0x7 _x2 0x20}
      - {series: 'process_start_time_seconds{job="tricord-proxy", instance="restarted:1"}', values: 1x7 _x2 600x20}
      - {series: 'tricord_build_info{job="tricord-proxy", instance="restarted:1"}', values: 1x7 _x2 1x20}
      # An ingester dies, and another starts at a new address.
      - {series: 'tricord_shutdown_requested{job="tricord-ingester", instance="old:1"}', values: 0x5}
      - {series: 'process_start_time_seconds{job="tricord-ingester", instance="old:1"}', values: 1x5}
      - {series: 'tricord_shutdown_requested{job="tricord-ingester", instance="new:1"}', values: _x8 0x22}
      - {series: 'process_start_time_seconds{job="tricord-ingester", instance="new:1"}', values: _x8 480x22}
      - {series: 'tricord_build_info{job="tricord-ingester", instance="new:1"}', values: _x8 1x22}
      # A rolling update stops an ingester after its replacement is ready, and its last write fails.
      - {series: 'tricord_shutdown_requested{job="tricord-ingester", instance="updated:1"}', values: 0x9}
      - {series: 'process_start_time_seconds{job="tricord-ingester", instance="updated:1"}', values: 1x9}
    promql_expr_test:
      - expr: count by (host) (count_over_time(ALERTS{alertname="TricordProcessDown", alertstate="firing"}[30m]))
        eval_time: 30m
        exp_samples: [{labels: '{host="dead"}', value: 1}]

  - name: no process is down while the whole cluster is suspended
    interval: 1m
    input_series:
      - {series: 'tricord_shutdown_requested{job="tricord-proxy", instance="p:1"}', values: 0x5}
      - {series: 'process_start_time_seconds{job="tricord-proxy", instance="p:1"}', values: 1x5}
      - {series: 'tricord_build_info{job="tricord-proxy", instance="p:1"}', values: 1x5}
    promql_expr_test:
      - {expr: 'ALERTS{alertname="TricordProcessDown"}', eval_time: 20m}

  - name: no metrics at all
    interval: 1m
    input_series:
      - {series: up, values: 1x20}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 4m}
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 6m
        exp_samples: [{labels: '{alertname="TricordAbsent"}', value: 1}]

  - name: all ingesters stop after one was replaced
    interval: 1m
    input_series:
      - {series: 'tricord_build_info{job="tricord-proxy", instance="p:1", version="1"}', values: 1x40}
      - {series: 'tricord_build_info{job="tricord-ingester", instance="i:1", version="1"}', values: 1x5}
      - {series: 'tricord_build_info{job="tricord-ingester", instance="i:2", version="1"}', values: _x6 1x14}
    promql_expr_test:
      - {expr: 'ALERTS{alertstate="firing"}', eval_time: 20m}
      - expr: count by (alertname, job) (ALERTS{alertstate="firing"})
        eval_time: 35m
        exp_samples: [{labels: '{alertname="TricordAbsent", job="tricord-ingester"}', value: 1}]

  - name: alerts that may be missed
    interval: 1m
    input_series:
      - {series: 'tricord_build_info{job="tricord", instance="p:1", version="1"}', values: 1x120}
      - {series: 'tricord_rule_group_failing_rules{job="tricord", instance="p:1", tenant="default", rule_group="g"}', values: 1x120}
      - {series: 'tricord_rule_group_last_ignored_input_timestamp_seconds{job="tricord", instance="p:1", tenant="default", rule_group="g"}', values: 60+60x120}
      - {series: 'tricord_rule_group_last_ignored_input_timestamp_seconds{job="tricord", instance="p:1", tenant="default", rule_group="healthy"}', values: 0x120}
      - {series: 'prometheus_rule_group_iterations_missed_total{job="tricord", instance="p:1", tenant="default", rule_group="slow"}', values: 0+1x120}
      - {series: 'prometheus_rule_group_iterations_missed_total{job="tricord", instance="p:1", tenant="default", rule_group="taken-over"}', values: _x90 7x30}
      - {series: 'prometheus_rule_group_iterations_missed_total{job="tricord", instance="p:1", tenant="default", rule_group="suspended"}', values: 0x89 7x30}
      - {series: 'tricord_rule_group_last_ignored_input_timestamp_seconds{job="tricord", instance="p:1", tenant="default", rule_group="backlog"}', values: 0x89 5400x30}
      # Only this tenant can correct its rules.
      - {series: 'tricord_rule_group_failing_rules{job="tricord", instance="p:1", tenant="shop"}', values: 1x120}
      - {series: 'tricord_rule_group_last_ignored_input_timestamp_seconds{job="tricord", instance="p:1", tenant="shop"}', values: 60+60x120}
      - {series: 'prometheus_rule_group_iterations_missed_total{job="tricord", instance="p:1", tenant="shop"}', values: 0+1x120}
      - {series: 'prometheus_rule_group_iterations_missed_total{job="prometheus", instance="o:1"}', values: 0+1x120}
      - {series: 'tricord_inspection_failures_total{job="tricord", instance="p:1"}', values: 0+1x120}
      - {series: 'tricord_stored_setup_unusable{job="tricord", instance="p:1"}', values: 1x120}
      - {series: 'tricord_notifications_rejected_alerts_total{job="tricord", instance="p:1", tenant="default"}', values: 0x94 1x25}
      # Rejected alerts count in every tenant, because the limits are the server's.
      - {series: 'tricord_notifications_rejected_alerts_total{job="tricord", instance="p:1", tenant="shop"}', values: 0+1x120}
      - {series: 'prometheus_notifications_dropped_total{job="tricord", instance="p:1", alertmanager="full"}', values: 0x89 9x30}
      - {series: 'prometheus_notifications_errors_total{job="tricord", instance="p:1", alertmanager="full"}', values: 0x120}
      - {series: 'prometheus_notifications_dropped_total{job="tricord", instance="p:1", alertmanager="down"}', values: 0+1x120}
      - {series: 'prometheus_notifications_errors_total{job="tricord", instance="p:1", alertmanager="down"}', values: 0+1x120}
      - {series: 'prometheus_notifications_dropped_total{job="tricord", instance="p:1", alertmanager="restarted"}', values: 0x94 3 6 9 12x22}
      - {series: 'prometheus_notifications_errors_total{job="tricord", instance="p:1", alertmanager="restarted"}', values: 0x94 3 6 9 12x22}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 100m
        exp_samples:
          - {labels: '{alertname="TricordAlertmanagerFailing"}', value: 2}
          - {labels: '{alertname="TricordAlertsRejected"}', value: 2}
          - {labels: '{alertname="TricordEvaluationsSkipped"}', value: 1}
          - {labels: '{alertname="TricordInspectionFailing"}', value: 1}
          - {labels: '{alertname="TricordRuleInputIgnored"}', value: 1}
          - {labels: '{alertname="TricordRulesFailing"}', value: 1}
          - {labels: '{alertname="TricordStoredSetupUnusable"}', value: 1}
