# The test replaces $SERVER and $TARGET, and writes the other files next to this one.
alerting:
  alertmanagers:
    - kubernetes_sd_configs:
        - {role: pod, kubeconfig_file: kubeconfig, selectors: [{role: pod, label: app=alertmanager}]}
scrape_configs:
  - job_name: pod
    kubernetes_sd_configs:
      - {role: pod, api_server: "$SERVER", bearer_token_file: token, tls_config: {ca_file: apiserver.crt}}
    relabel_configs: &relabel
      - {source_labels: [__address__], target_label: address}
      - {target_label: __address__, replacement: "$TARGET"}
      - {source_labels: [__meta_kubernetes_ingress_path], regex: (.+), target_label: __metrics_path__}
      - {action: labelmap, regex: "__meta_kubernetes_(namespace|pod_name|pod_container_name|ingress_path|service_label_.+)"}
  - job_name: selected
    kubernetes_sd_configs:
      - role: pod
        kubeconfig_file: kubeconfig
        namespaces: {names: [shop, missing]}
        selectors: [{role: pod, label: app in (web), field: spec.nodeName!=node-a}]
    relabel_configs: *relabel
  - {job_name: endpoints, kubernetes_sd_configs: [{role: endpoints, kubeconfig_file: kubeconfig, namespaces: {names: [shop]}}], relabel_configs: *relabel}
  - {job_name: service, kubernetes_sd_configs: [{role: service, kubeconfig_file: kubeconfig, namespaces: {names: [shop]}}], relabel_configs: *relabel}
  - {job_name: node, kubernetes_sd_configs: [{role: node, kubeconfig_file: kubeconfig}], relabel_configs: *relabel}
  - {job_name: ingress, kubernetes_sd_configs: [{role: ingress, kubeconfig_file: kubeconfig}], relabel_configs: *relabel}
