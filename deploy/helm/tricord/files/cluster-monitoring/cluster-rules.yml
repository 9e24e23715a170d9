# The series that the node and compute resources dashboards of kube-prometheus query.
groups:
  - name: kubernetes-nodes
    rules:
      - record: cluster:node_cpu:ratio_rate5m
        expr: >-
          sum by (cluster) (rate(node_cpu_seconds_total{job="node-exporter", mode!~"idle|iowait|steal"}[5m]))
          / count by (cluster) (node_cpu_seconds_total{job="node-exporter", mode="idle"})
      - record: ":node_memory_MemAvailable_bytes:sum"
        expr: sum by (cluster) (node_memory_MemAvailable_bytes{job="node-exporter"})

  # Series without an image belong to parent cgroups, which add up several containers.
  - name: kubernetes-containers
    rules:
      - record: node_namespace_pod_container:container_cpu_usage_seconds_total:sum_rate5m
        expr: sum by (cluster, node, namespace, pod, container) (rate(container_cpu_usage_seconds_total{job="kubelet", image!=""}[5m]))
      - record: node_namespace_pod_container:container_cpu_usage_seconds_total:sum_irate
        expr: sum by (cluster, node, namespace, pod, container) (irate(container_cpu_usage_seconds_total{job="kubelet", image!=""}[5m]))
      - record: node_namespace_pod_container:container_memory_working_set_bytes
        expr: max by (cluster, node, namespace, pod, container) (container_memory_working_set_bytes{job="kubelet", image!=""})
      - record: node_namespace_pod_container:container_memory_rss
        expr: max by (cluster, node, namespace, pod, container) (container_memory_rss{job="kubelet", image!=""})
      - record: node_namespace_pod_container:container_memory_cache
        expr: max by (cluster, node, namespace, pod, container) (container_memory_cache{job="kubelet", image!=""})
      - record: node_namespace_pod_container:container_memory_swap
        expr: max by (cluster, node, namespace, pod, container) (container_memory_swap{job="kubelet", image!=""})

  # Pods that have finished keep their requests and limits, but no longer use them.
  - name: kubernetes-requests-and-limits
    rules:
      - record: cluster:namespace:pod_cpu:active:kube_pod_container_resource_requests
        expr: >-
          kube_pod_container_resource_requests{job="kube-state-metrics", resource="cpu"}
          and on (cluster, namespace, pod) kube_pod_status_phase{phase=~"Pending|Running"} == 1
      - record: namespace_cpu:kube_pod_container_resource_requests:sum
        expr: sum by (cluster, namespace) (cluster:namespace:pod_cpu:active:kube_pod_container_resource_requests)
      - record: cluster:namespace:pod_cpu:active:kube_pod_container_resource_limits
        expr: >-
          kube_pod_container_resource_limits{job="kube-state-metrics", resource="cpu"}
          and on (cluster, namespace, pod) kube_pod_status_phase{phase=~"Pending|Running"} == 1
      - record: namespace_cpu:kube_pod_container_resource_limits:sum
        expr: sum by (cluster, namespace) (cluster:namespace:pod_cpu:active:kube_pod_container_resource_limits)
      - record: cluster:namespace:pod_memory:active:kube_pod_container_resource_requests
        expr: >-
          kube_pod_container_resource_requests{job="kube-state-metrics", resource="memory"}
          and on (cluster, namespace, pod) kube_pod_status_phase{phase=~"Pending|Running"} == 1
      - record: namespace_memory:kube_pod_container_resource_requests:sum
        expr: sum by (cluster, namespace) (cluster:namespace:pod_memory:active:kube_pod_container_resource_requests)
      - record: cluster:namespace:pod_memory:active:kube_pod_container_resource_limits
        expr: >-
          kube_pod_container_resource_limits{job="kube-state-metrics", resource="memory"}
          and on (cluster, namespace, pod) kube_pod_status_phase{phase=~"Pending|Running"} == 1
      - record: namespace_memory:kube_pod_container_resource_limits:sum
        expr: sum by (cluster, namespace) (cluster:namespace:pod_memory:active:kube_pod_container_resource_limits)

  - name: kubernetes-workloads
    rules:
      - record: namespace_workload_pod:kube_pod_owner:relabel
        labels: {workload_type: deployment}
        expr: >-
          group by (cluster, namespace, pod, workload) (
          label_join(kube_pod_owner{job="kube-state-metrics", owner_kind="ReplicaSet"}, "replicaset", "", "owner_name")
          * on (cluster, namespace, replicaset) group_left (workload) group by (cluster, namespace, replicaset, workload) (
          label_join(kube_replicaset_owner{job="kube-state-metrics", owner_kind="Deployment"}, "workload", "", "owner_name")))
      - record: namespace_workload_pod:kube_pod_owner:relabel
        labels: {workload_type: statefulset}
        expr: >-
          group by (cluster, namespace, pod, workload) (
          label_join(kube_pod_owner{job="kube-state-metrics", owner_kind="StatefulSet"}, "workload", "", "owner_name"))
      - record: namespace_workload_pod:kube_pod_owner:relabel
        labels: {workload_type: daemonset}
        expr: >-
          group by (cluster, namespace, pod, workload) (
          label_join(kube_pod_owner{job="kube-state-metrics", owner_kind="DaemonSet"}, "workload", "", "owner_name"))
      - record: namespace_workload_pod:kube_pod_owner:relabel
        labels: {workload_type: job}
        expr: >-
          group by (cluster, namespace, pod, workload) (
          label_join(kube_pod_owner{job="kube-state-metrics", owner_kind="Job"}, "workload", "", "owner_name"))
