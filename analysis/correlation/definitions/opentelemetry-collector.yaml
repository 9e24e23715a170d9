# The OpenTelemetry Collector's own metrics. The suffix _total depends on its version and telemetry settings.

conditions:
  - &collector
    title: failing telemetry exports
    names:
      - otelcol_exporter_send_failed_spans
      - otelcol_exporter_send_failed_spans_total
      - otelcol_exporter_send_failed_metric_points
      - otelcol_exporter_send_failed_metric_points_total
      - otelcol_exporter_send_failed_log_records
      - otelcol_exporter_send_failed_log_records_total
    condition: sum by ($resource, exporter) (rate($metric[3m])) > 0
    for: 10m
    severity: warning
    summary: the exporter ${exporter} of $name fails to send telemetry
    next_step: read the export errors in the log of $name, and check the destination of ${exporter}
  - &queue
    <<: *collector
    title: full export queue
    names:
      - otelcol_exporter_enqueue_failed_spans
      - otelcol_exporter_enqueue_failed_spans_total
      - otelcol_exporter_enqueue_failed_metric_points
      - otelcol_exporter_enqueue_failed_metric_points_total
      - otelcol_exporter_enqueue_failed_log_records
      - otelcol_exporter_enqueue_failed_log_records_total
    for: 5m
    kind: saturation
    summary: the queue of the exporter ${exporter} of $name rejects telemetry
    next_step: check whether the destination of ${exporter} is down or slow, or raise num_consumers in $name
  # Some versions have the label data_type only on the size.
  - <<: *queue
    names: [otelcol_exporter_queue_size]
    condition: >-
      max by ($resource, exporter) ($metric)
      / max by ($resource, exporter) (otelcol_exporter_queue_capacity > 0) > 0.9
    unit: ratio
    summary: the queue of the exporter ${exporter} of $name is backed up, now at $value of its capacity
  - <<: *collector
    title: refused telemetry
    names:
      - otelcol_receiver_refused_spans
      - otelcol_receiver_refused_spans_total
      - otelcol_receiver_refused_metric_points
      - otelcol_receiver_refused_metric_points_total
      - otelcol_receiver_refused_log_records
      - otelcol_receiver_refused_log_records_total
    condition: sum by ($resource, receiver) (rate($metric[3m])) > 0
    summary: the receiver ${receiver} of $name refuses telemetry
    next_step: check the memory limiter and the export queues of $name, or add replicas
