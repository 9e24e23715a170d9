# Tests for `tricord rules test`. A daily pattern is normal, a new pattern is an anomaly, and an anomaly alerts only if it affects
# users. A counter that restarts at 0 is a counter reset, which rate() handles.
rule_files: [patrol.yaml]
evaluation_interval: 1m

tests:
  - name: two days of baseline, then anomalies at 02:00 on the third day
    interval: 1m
    input_series:
      # shop starts to fail, including for external requests.
      - {series: 'traces_spanmetrics_calls_total{service="shop", span_kind="SPAN_KIND_SERVER", status_code="STATUS_CODE_UNSET"}', values: 0+600x3120}
      - {series: 'traces_spanmetrics_calls_total{service="shop", span_kind="SPAN_KIND_SERVER", status_code="STATUS_CODE_ERROR"}', values: 0x2999 0+150x120}
      - {series: 'traces_service_graph_request_total{client="user", server="shop", connection_type="virtual_node"}', values: 0+600x3120}
      - {series: 'traces_service_graph_request_failed_total{client="user", server="shop", connection_type="virtual_node"}', values: 0x2999 0+150x120}
      # search becomes slow, including for external requests.
      - {series: 'traces_spanmetrics_calls_total{service="search", span_kind="SPAN_KIND_SERVER", status_code="STATUS_CODE_UNSET"}', values: 0+600x3120}
      - {series: 'traces_spanmetrics_latency_bucket{service="search", span_kind="SPAN_KIND_SERVER", le="0.5"}', values: 0+600x2999 0x120}
      - {series: 'traces_spanmetrics_latency_bucket{service="search", span_kind="SPAN_KIND_SERVER", le="2.5"}', values: 0+600x3120}
      - {series: 'traces_spanmetrics_latency_bucket{service="search", span_kind="SPAN_KIND_SERVER", le="+Inf"}', values: 0+600x3120}
      - {series: 'traces_service_graph_request_server_seconds_bucket{client="user", server="search", connection_type="virtual_node", le="0.5"}', values: 0+600x2999 0x120}
      - {series: 'traces_service_graph_request_server_seconds_bucket{client="user", server="search", connection_type="virtual_node", le="2.5"}', values: 0+600x3120}
      - {series: 'traces_service_graph_request_server_seconds_bucket{client="user", server="search", connection_type="virtual_node", le="+Inf"}', values: 0+600x3120}
      # mail receives 100 times its usual message rate, without affecting users.
      - {series: 'traces_spanmetrics_calls_total{service="mail", span_kind="SPAN_KIND_CONSUMER", status_code="STATUS_CODE_UNSET"}', values: 0+60x2999 0+6000x120}
      # night is busy from 02:00 to 03:00 every day.
      - {series: 'traces_spanmetrics_calls_total{service="night", span_kind="SPAN_KIND_SERVER", status_code="STATUS_CODE_UNSET"}', values: 0+60x119 0+6000x59 0+60x1259 0+60x119 0+6000x59 0+60x1259 0+60x119 0+6000x59 0+60x60}
      # A service's outgoing calls (client spans) are not counted.
      - {series: 'traces_spanmetrics_calls_total{service="shop", span_kind="SPAN_KIND_CLIENT", status_code="STATUS_CODE_ERROR"}', values: 0+600x3120}
    promql_expr_test:
      # The first night is an anomaly, because there is no daily baseline yet.
      - expr: anomaly:outside
        eval_time: 2h30m
        exp_samples:
          - {labels: 'anomaly:outside{anomaly_name="service", anomaly_strategy="seasonal", anomaly_type="requests", service="night", side="above"}', value: 100}
      - {expr: anomaly:outside, eval_time: 49h50m}
      - expr: anomaly:outside
        eval_time: 50h30m
        exp_samples:
          - {labels: 'anomaly:outside{anomaly_name="service", anomaly_strategy="seasonal", anomaly_type="errors", service="shop", side="above"}', value: 0.2}
          - {labels: 'anomaly:outside{anomaly_name="service", anomaly_strategy="seasonal", anomaly_type="latency", service="search", side="above"}', value: 2.4}
          - {labels: 'anomaly:outside{anomaly_name="service", anomaly_strategy="seasonal", anomaly_type="requests", service="mail", side="above"}', value: 100}
    alert_rule_test:
      - {alertname: UnusualService, eval_time: 2h30m}
      - {alertname: UnusualService, eval_time: 50h4m}
      - alertname: UnusualService
        eval_time: 50h15m
        exp_alerts:
          - exp_labels: {service: shop, anomaly_name: service, anomaly_strategy: seasonal, anomaly_type: errors, side: above, severity: info}
            exp_annotations:
              summary: 'shop: unusual errors with user impact'
              description: 0.2 is above the expected range for this time, and external requests are failing or slow.
          - exp_labels: {service: search, anomaly_name: service, anomaly_strategy: seasonal, anomaly_type: latency, side: above, severity: info}
            exp_annotations:
              summary: 'search: unusual latency with user impact'
              description: 2.4 is above the expected range for this time, and external requests are failing or slow.
