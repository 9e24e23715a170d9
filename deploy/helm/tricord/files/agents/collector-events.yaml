# Watches the events of all namespaces.
receivers:
  k8s_events: {}

processors:
  resource:
    attributes:
      - {action: insert, key: service.name, value: kubernetes-events}

service:
  pipelines:
    logs:
      receivers: [k8s_events]
      processors: [memory_limiter, resource]
      exporters: [otlp_http]
