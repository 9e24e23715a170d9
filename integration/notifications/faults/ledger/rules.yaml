# Each alert is named after its source in source.rs.
#
# An alert about single events fires for less time than a failover takes. The other alerts fire until the test writes
# `ledger_handled`.
groups:
- name: metrics
  interval: 2s
  rules:
  - alert: Gauge
    expr: >-
      last_over_time(ledger_level[1h]) > 0
      unless on (seed) last_over_time(ledger_handled{source="Gauge"}[1h])
    for: 2s
  - alert: CumulativeCounter
    expr: sum by (seed) (increase(ledger_requests_total[6s])) > 0
  - alert: DeltaCounter
    expr: sum by (seed) (increase(ledger_failures_total[6s])) > 0
  - alert: SqlLines
    expr: >-
      sum by (seed) (sum_over_time(ledger_sql_lines[1h])) > 0
      unless on (seed) last_over_time(ledger_handled{source="SqlLines"}[1h])
  - alert: SqlProfiles
    expr: >-
      sum by (seed) (sum_over_time(ledger_sql_profiles[1h])) > 0
      unless on (seed) last_over_time(ledger_handled{source="SqlProfiles"}[1h])

- name: logs
  interval: 2s
  rules:
  - alert: Lines
    language: logql
    expr: sum by (seed) (count_over_time({service_name="Lines"} |= "error" [2s])) > 0
  - record: ledger:lines
    language: logql
    expr: sum by (seed) (count_over_time({service_name="RecordedLines"} |= "error" [2s]))
  - alert: RecordedLines
    expr: ledger:lines > 0

- name: spans
  interval: 2s
  rules:
  - alert: Spans
    language: traceql
    expr: '{ resource.service.name = "Spans" && duration > 10s } | count_over_time() by (span.seed) > 0'
    labels: {seed: '{{ index $labels "span.seed" }}'}
  - record: ledger:spans
    language: traceql
    expr: '{ resource.service.name = "RecordedSpans" && duration > 10s } | count_over_time() by (span.seed)'
  - alert: RecordedSpans
    expr: ledger:spans > 0
    labels: {seed: '{{ index $labels "span.seed" }}'}

- name: sql
  interval: 2s
  rules:
  - metrics: ledger_sql_lines
    delay: 1s
    sql: |
      SELECT labels->>'seed' AS seed, count(*) AS value FROM logs
      WHERE service_name = 'SqlLines' AND line LIKE 'error%' AND time >= $start AND time < $end GROUP BY 1
  - metrics: ledger_sql_profiles
    delay: 1s
    sql: |
      SELECT labels->>'seed' AS seed, count(*) AS value FROM profiles
      WHERE service_name = 'SqlProfiles' AND total > 100 AND time >= $start AND time < $end GROUP BY 1
