# Anomaly detection rules for the request rate, error ratio and latency of every service that sends spans. The baselines are
# learned from past data. These rules require Tricord's ruler: --rule-files patrol.yaml.
# docs/reference/anomaly-detection.md lists the recorded series.
#
# An anomaly is evidence for an investigation, not a reason to page. The only alert fires when users are also affected.
groups:
  - name: patrol
    interval: 1m
    rules:
      # Requests per second.
      - record: anomaly:level
        expr: sum by (service) (rate(traces_spanmetrics_calls_total{span_kind=~"SPAN_KIND_(SERVER|CONSUMER)"}[5m]))
        labels: {anomaly_name: service, anomaly_strategy: seasonal, anomaly_type: requests}

      # Error ratio. Low-traffic services are excluded, because a single failed request would produce a high ratio.
      - record: anomaly:level
        expr: >-
          sum by (service) (
            rate(traces_spanmetrics_calls_total{span_kind=~"SPAN_KIND_(SERVER|CONSUMER)", status_code="STATUS_CODE_ERROR"}[5m])
          )
          / on (service) (anomaly:level{anomaly_strategy="seasonal", anomaly_type="requests"} > 0.1)
          or on (service) 0 * (anomaly:level{anomaly_strategy="seasonal", anomaly_type="requests"} > 0.1)
        labels: {anomaly_name: service, anomaly_strategy: seasonal, anomaly_type: errors}

      # p95 latency in seconds. The second operand of `or` covers `histograms: native`.
      - record: anomaly:level
        expr: >-
          (
            histogram_quantile(0.95, sum by (service, le) (
              rate(traces_spanmetrics_latency_bucket{span_kind=~"SPAN_KIND_(SERVER|CONSUMER)"}[5m])
            ))
            or
            histogram_quantile(0.95, sum by (service) (
              rate(traces_spanmetrics_latency{span_kind=~"SPAN_KIND_(SERVER|CONSUMER)"}[5m])
            ))
          )
          and on (service) anomaly:level{anomaly_strategy="seasonal", anomaly_type="requests"} > 0.1
        labels: {anomaly_name: service, anomaly_strategy: seasonal, anomaly_type: latency}

      # Anomalies: values outside their band. The bands are evaluated less often, so they can be a few minutes old.
      - record: anomaly:outside
        expr: >-
          anomaly:level{anomaly_strategy="seasonal"}
          > last_over_time(anomaly:upper_band{anomaly_strategy="seasonal"}[15m])
        labels: {side: above}
      - record: anomaly:outside
        expr: >-
          anomaly:level{anomaly_strategy="seasonal"}
          < last_over_time(anomaly:lower_band{anomaly_strategy="seasonal"}[15m])
        labels: {side: below}

      # Users are affected if more than 1% of external requests fail, or if their p95 latency exceeds 1 second.
      - alert: UnusualService
        expr: >-
          anomaly:outside{anomaly_strategy="seasonal"}
          and on (service) label_replace(
            sum by (server) (rate(traces_service_graph_request_failed_total{connection_type="virtual_node"}[5m]))
            / sum by (server) (rate(traces_service_graph_request_total{connection_type="virtual_node"}[5m])) > 0.01
            or
            histogram_quantile(0.95, sum by (server, le) (
              rate(traces_service_graph_request_server_seconds_bucket{connection_type="virtual_node"}[5m])
            )) > 1,
            "service", "$1", "server", "(.*)"
          )
        for: 5m
        labels: {severity: info}
        annotations:
          summary: '{{ $labels.service }}: unusual {{ $labels.anomaly_type }} with user impact'
          description: >-
            {{ $value | printf "%.3g" }} is {{ $labels.side }} the expected range for this time,
            and external requests are failing or slow.

  # Baselines change slowly and are the most expensive to compute, so this group has a longer interval.
  - name: patrol-bands
    interval: 5m
    rules:
      # Fixed margins that widen each band, in requests per second, error ratio and seconds.
      - record: anomaly:margin
        expr: '1'
        labels: {anomaly_type: requests}
      - record: anomaly:margin
        expr: '0.01'
        labels: {anomaly_type: errors}
      - record: anomaly:margin
        expr: '0.05'
        labels: {anomaly_type: latency}

      # Uses two baselines: the hour around the current time on each of the last 7 days, and the same 10 minutes in each of the
      # last 6 hours. A value is anomalous only if it exceeds both.
      - record: anomaly:upper_band
        expr: >-
          max without (season) (
            label_replace(
              1.5 * seasonal_median(anomaly:level{anomaly_strategy="seasonal"}[1h] offset -30m, 1d, 7)
              + 4 * seasonal_mad(anomaly:level{anomaly_strategy="seasonal"}[1h] offset -30m, 1d, 7),
              "season", "day", "", ""
            )
            or
            label_replace(
              1.5 * seasonal_median(anomaly:level{anomaly_strategy="seasonal"}[10m] offset -5m, 1h, 6)
              + 4 * seasonal_mad(anomaly:level{anomaly_strategy="seasonal"}[10m] offset -5m, 1h, 6),
              "season", "hour", "", ""
            )
          )
          + on (anomaly_type) group_left () anomaly:margin

      # Only the request rate has a lower band, because fewer errors and lower latency are not problems.
      - record: anomaly:lower_band
        expr: >-
          min without (season) (
            label_replace(
              0.5 * seasonal_median(anomaly:level{anomaly_strategy="seasonal", anomaly_type="requests"}[1h] offset -30m, 1d, 7)
              - 4 * seasonal_mad(anomaly:level{anomaly_strategy="seasonal", anomaly_type="requests"}[1h] offset -30m, 1d, 7),
              "season", "day", "", ""
            )
            or
            label_replace(
              0.5 * seasonal_median(anomaly:level{anomaly_strategy="seasonal", anomaly_type="requests"}[10m] offset -5m, 1h, 6)
              - 4 * seasonal_mad(anomaly:level{anomaly_strategy="seasonal", anomaly_type="requests"}[10m] offset -5m, 1h, 6),
              "season", "hour", "", ""
            )
          )
          - on (anomaly_type) group_left () anomaly:margin
