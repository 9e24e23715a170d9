# The kubelets and exporters, with the job names and labels that the dashboards of kube-prometheus select.
scrape_configs:
  # Kubelet certificates are self-signed by default. If the cluster's CA signs them, remove insecure_skip_verify.
  - &kubelet
    job_name: kubelet
    scheme: https
    authorization:
      credentials_file: /var/run/secrets/kubernetes.io/serviceaccount/token
    tls_config:
      ca_file: /var/run/secrets/kubernetes.io/serviceaccount/ca.crt
      insecure_skip_verify: true
    kubernetes_sd_configs:
      - role: node
    relabel_configs:
      - {source_labels: [__meta_kubernetes_node_name], target_label: node}
      - {source_labels: [__metrics_path__], target_label: metrics_path}
      - {target_label: job, replacement: kubelet}

  - <<: *kubelet
    job_name: kubelet-cadvisor
    metrics_path: /metrics/cadvisor
    # cAdvisor sends timestamps, so a deleted container would otherwise count for another 5 minutes.
    track_timestamps_staleness: true

  - job_name: node-exporter
    kubernetes_sd_configs:
      - role: pod
        namespaces: {names: [tricord-agents]}
        selectors: [{role: pod, label: app.kubernetes.io/name=node-exporter, field: status.phase=Running}]
    relabel_configs:
      - {source_labels: [__meta_kubernetes_pod_node_name], target_label: node}
      - {source_labels: [__meta_kubernetes_pod_node_name], target_label: instance}

  # The series have the namespace, pod and node of the objects that they describe, so the target adds none of these labels.
  - job_name: kube-state-metrics
    kubernetes_sd_configs:
      - role: pod
        namespaces: {names: [tricord-agents]}
        selectors: [{role: pod, label: app.kubernetes.io/name=kube-state-metrics, field: status.phase=Running}]
