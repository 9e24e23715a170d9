# Grafana data sources for Tricord, with links between metrics, logs, traces and profiles.
#
# Copy this file to Grafana's provisioning/datasources directory and replace 127.0.0.1:7300 with the HTTP address of
# Tricord (in a cluster, of a proxy).
#
# The Prometheus and Loki data sources accept partial results, because Grafana shows their warnings. Tricord ignores that
# header in the queries of Grafana's alert rules.
#
# The settings were checked against Grafana's source code, not against a running Grafana.
apiVersion: 1
datasources:
  - name: Tricord
    uid: tricord
    type: prometheus
    access: proxy
    url: http://127.0.0.1:7300
    isDefault: true
    jsonData:
      # OpenTelemetry's default export interval. With Grafana's default of 15s, the rates of such metrics are empty.
      timeInterval: 60s
      httpHeaderName1: X-Tricord-Partial-Response
      exemplarTraceIdDestinations:
        # Span metrics use traceID. OTLP metrics and most Prometheus clients use trace_id.
        - {name: traceID, datasourceUid: tricord-traces}
        - {name: trace_id, datasourceUid: tricord-traces}
    secureJsonData: {httpHeaderValue1: allow}

  - name: Tricord logs
    uid: tricord-logs
    type: loki
    access: proxy
    url: http://127.0.0.1:7300
    jsonData:
      # The Prometheus data source lists the same rules, so Grafana would show every rule twice.
      manageAlerts: false
      httpHeaderName1: X-Tricord-Partial-Response
      # Provisioning expands environment variables; $$ stands for a literal dollar sign.
      derivedFields:
        - name: Trace
          matcherType: label
          matcherRegex: trace_id
          datasourceUid: tricord-traces
          url: '$${__value.raw}'
        - name: Trace in line
          matcherType: regex
          matcherRegex: '[Tt]race[_.-]?[Ii][Dd]"?\s*[=:]\s*"?([0-9a-fA-F]{16,32})'
          datasourceUid: tricord-traces
          url: '$${__value.raw}'
    secureJsonData: {httpHeaderValue1: allow}

  - name: Tricord traces
    uid: tricord-traces
    type: tempo
    access: proxy
    url: http://127.0.0.1:7300/tempo
    jsonData:
      # Streaming uses gRPC on the same port. Disable it behind a reverse proxy that does not forward HTTP/2.
      streamingEnabled: {search: true}
      serviceMap: {datasourceUid: tricord}
      tracesToLogsV2:
        datasourceUid: tricord-logs
        tags: [{key: service.name, value: service_name}]
        filterByTraceID: true
        spanStartTimeShift: '-5m'
        spanEndTimeShift: '5m'
      tracesToProfiles:
        datasourceUid: tricord-profiles
        tags: [{key: service.name, value: service_name}]
        profileTypeId: process_cpu:cpu:nanoseconds:cpu:nanoseconds

  - name: Tricord profiles
    uid: tricord-profiles
    type: grafana-pyroscope-datasource
    access: proxy
    url: http://127.0.0.1:7300

  # Tricord's own metrics, for the dashboards in deploy/monitoring/dashboards.
  - name: Tricord itself
    uid: tricord-itself
    type: prometheus
    access: proxy
    url: http://127.0.0.1:7300
    jsonData: {httpHeaderName1: X-Scope-OrgID, httpHeaderName2: X-Tricord-Partial-Response}
    secureJsonData: {httpHeaderValue1: tricord, httpHeaderValue2: allow}
