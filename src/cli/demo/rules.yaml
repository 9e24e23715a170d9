# The rule group of `tricord demo`. The alerts read raw series instead of the recorded ones, because only those
# have a week of history to compare with.
name: shop
interval: 15s
align_evaluation_time_on_interval: true
rules:
  - record: service:requests:rate5m
    expr: |-
      sum by (service) (rate(traces_spanmetrics_calls_total{deployment_environment_name="demo", span_kind=~"SPAN_KIND_(SERVER|CONSUMER)"}[5m]))
    labels: {service_namespace: shop, deployment_environment_name: demo}

  - record: service:errors:ratio5m
    expr: |-
      sum by (service) (rate(traces_spanmetrics_calls_total{deployment_environment_name="demo", span_kind=~"SPAN_KIND_(SERVER|CONSUMER)", status_code="STATUS_CODE_ERROR"}[5m]))
      / sum by (service) (rate(traces_spanmetrics_calls_total{deployment_environment_name="demo", span_kind=~"SPAN_KIND_(SERVER|CONSUMER)"}[5m]))
    labels: {service_namespace: shop, deployment_environment_name: demo}

  - alert: FrontendErrorRatioHigh
    expr: |-
      sum by (service) (rate(traces_spanmetrics_calls_total{service="frontend", deployment_environment_name="demo", span_kind="SPAN_KIND_SERVER", status_code="STATUS_CODE_ERROR"}[5m]))
      / sum by (service) (rate(traces_spanmetrics_calls_total{service="frontend", deployment_environment_name="demo", span_kind="SPAN_KIND_SERVER"}[5m]))
      > 0.03
    for: 1m
    labels: {severity: critical, service_namespace: shop, deployment_environment_name: demo}
    annotations:
      summary: Customers see errors in the shop
      description: '{{ $value | humanizePercentage }} of the requests to frontend failed in the last 5 minutes.'
      runbook_url: https://runbooks.example.com/shop/frontend#errors

  - alert: CheckoutErrorRatioHigh
    expr: |-
      sum by (service) (rate(traces_spanmetrics_calls_total{service="checkout", deployment_environment_name="demo", span_kind="SPAN_KIND_SERVER", status_code="STATUS_CODE_ERROR"}[5m]))
      / sum by (service) (rate(traces_spanmetrics_calls_total{service="checkout", deployment_environment_name="demo", span_kind="SPAN_KIND_SERVER"}[5m]))
      > 0.1
    for: 1m
    labels: {severity: warning, service_namespace: shop, deployment_environment_name: demo}
    annotations:
      summary: Orders are failing
      description: '{{ $value | humanizePercentage }} of the requests to checkout failed in the last 5 minutes.'
      runbook_url: https://runbooks.example.com/shop/checkout#errors

  - alert: CheckoutLatencyHigh
    expr: |-
      histogram_quantile(0.95, sum by (service, le) (
        rate(traces_spanmetrics_latency_bucket{service="checkout", deployment_environment_name="demo", span_kind="SPAN_KIND_SERVER"}[5m])
      ))
      > 0.7
    for: 1m
    labels: {severity: critical, service_namespace: shop, deployment_environment_name: demo}
    annotations:
      summary: Placing an order is slow
      description: 'The p95 latency of checkout is {{ $value | humanizeDuration }}.'
      runbook_url: https://runbooks.example.com/shop/checkout#latency

  - alert: MemoryUsageHigh
    expr: |-
      max by (service) (label_replace(
        process_memory_usage_bytes and on (job, instance) target_info{deployment_environment_name="demo"},
        "service", "$1", "job", "shop/(.+)"
      ))
      > 400e6
    for: 1m
    labels: {severity: warning, service_namespace: shop, deployment_environment_name: demo}
    annotations:
      summary: '{{ $labels.service }} uses too much memory'
      description: 'A pod of {{ $labels.service }} uses {{ $value | humanize1024 }}B.'
      runbook_url: https://runbooks.example.com/shop/memory
