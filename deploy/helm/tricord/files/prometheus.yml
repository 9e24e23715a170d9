# The default scrape configuration for Kubernetes. Tricord reloads it when it changes.
global:
  scrape_interval: 30s

scrape_config_files: [cluster-jobs.yml]
# Only cluster monitoring adds such a file.
rule_files: [cluster-rules*.yml]

scrape_configs:
  - job_name: kubernetes-apiservers
    scheme: https
    authorization:
      credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token
    tls_config:
      ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
    kubernetes_sd_configs:
      - role: endpointslice
        namespaces:
          names: [default]
    relabel_configs:
      - source_labels: [__meta_kubernetes_service_name, __meta_kubernetes_endpointslice_port_name]
        regex: kubernetes;https
        action: keep

  # Pods with the annotation prometheus.io/scrape: "true", and optionally prometheus.io/port, /path and /scheme.
  - job_name: kubernetes-pods
    # Exporters such as kube-state-metrics report the namespace and pod of other workloads.
    honor_labels: true
    kubernetes_sd_configs:
      - role: pod
    relabel_configs:
      - source_labels: [__meta_kubernetes_pod_annotation_prometheus_io_scrape]
        regex: "true"
        action: keep
      - source_labels: [__meta_kubernetes_pod_phase]
        regex: Pending|Succeeded|Failed
        action: drop
      - source_labels: [__meta_kubernetes_pod_annotation_prometheus_io_scheme]
        regex: (https?)
        target_label: __scheme__
      - source_labels: [__meta_kubernetes_pod_annotation_prometheus_io_path]
        regex: (.+)
        target_label: __metrics_path__
      # Replaces the port of an IPv4 or bracketed IPv6 address.
      - source_labels: [__address__, __meta_kubernetes_pod_annotation_prometheus_io_port]
        regex: '([^:]+|\[.+\])(?::\d+)?;(\d+)'
        replacement: $1:$2
        target_label: __address__
      # A container without ports has a bare IPv6 address.
      - source_labels: [__address__, __meta_kubernetes_pod_annotation_prometheus_io_port]
        regex: '([0-9a-f]*:[0-9a-f]*:[0-9a-f:]*);(\d+)'
        replacement: '[$1]:$2'
        target_label: __address__
      # Pulls /debug/pprof from pods with the annotation tricord/profiles: "true".
      - regex: __meta_kubernetes_pod_annotation_tricord_(profiles(?:_port|_path|_interval)?)
        replacement: __${1}__
        action: labelmap
      - regex: __meta_kubernetes_pod_label_(.+)
        action: labelmap
      - source_labels: [__meta_kubernetes_namespace]
        target_label: namespace
      - source_labels: [__meta_kubernetes_pod_name]
        target_label: pod
      - source_labels: [__meta_kubernetes_pod_node_name]
        target_label: node

  # The endpoints of services with the same annotations.
  - job_name: kubernetes-service-endpoints
    honor_labels: true
    kubernetes_sd_configs:
      - role: endpointslice
    relabel_configs:
      # Skips the container ports that the service does not expose.
      - source_labels: [__meta_kubernetes_endpointslice_port]
        regex: .+
        action: keep
      - source_labels: [__meta_kubernetes_service_annotation_prometheus_io_scrape]
        regex: "true"
        action: keep
      - source_labels: [__meta_kubernetes_pod_phase]
        regex: Pending|Succeeded|Failed
        action: drop
      - source_labels: [__meta_kubernetes_service_annotation_prometheus_io_scheme]
        regex: (https?)
        target_label: __scheme__
      - source_labels: [__meta_kubernetes_service_annotation_prometheus_io_path]
        regex: (.+)
        target_label: __metrics_path__
      # Replaces the port of an IPv4 or bracketed IPv6 address.
      - source_labels: [__address__, __meta_kubernetes_service_annotation_prometheus_io_port]
        regex: '([^:]+|\[.+\])(?::\d+)?;(\d+)'
        replacement: $1:$2
        target_label: __address__
      - regex: __meta_kubernetes_pod_annotation_tricord_(profiles(?:_port|_path|_interval)?)
        replacement: __${1}__
        action: labelmap
      - regex: __meta_kubernetes_service_label_(.+)
        action: labelmap
      - source_labels: [__meta_kubernetes_service_name]
        target_label: service
      - source_labels: [__meta_kubernetes_namespace]
        target_label: namespace
      - source_labels: [__meta_kubernetes_pod_name]
        target_label: pod
      - source_labels: [__meta_kubernetes_pod_node_name]
        target_label: node
