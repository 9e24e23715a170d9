# Kubernetes: kube-state-metrics, the kubelet, the API server, and the Collector's k8s_cluster and kubeletstats receivers.
#
# entity-definitions.yaml covers cAdvisor, and what kube-state-metrics reports about unready nodes, unavailable
# Deployments, and containers that wait because of a crash loop or a failed image pull.
#
# Results omit the labels of kube-state-metrics itself, so that a problem outlives its restart. By default, the series of
# the receivers have only `instance`, so the names of their objects come from `target_info`.

conditions:
  # Pods
  - title: repeated OOM kills
    names: [kube_pod_container_status_last_terminated_reason]
    condition: max by (cluster, namespace, pod, container) ($metric{reason="OOMKilled"}) == 1
    # The reason remains after a single kill. The inner `unless` also applies if the restart counter is dropped.
    unless: >-
      on (cluster, namespace, pod, container) (
      kube_pod_container_status_last_terminated_reason{reason="OOMKilled"} unless on (cluster, namespace, pod, container)
      (kube_pod_container_status_restarts_total - min_over_time(kube_pod_container_status_restarts_total[1h]) >= 2
      unless on (cluster, namespace, pod) kube_pod_status_phase{phase="Succeeded"} == 1))
    for: 10m
    severity: warning
    kind: restart_loop
    summary: the container ${container} in the pod ${pod} of $name has restarted repeatedly, most recently after an OOM kill
    next_step: raise the memory limit of $name, or find its leak
  # `for` exceeds the offset, so that a burst of restarts during startup does not count.
  - &restarts
    title: repeated container restarts
    names: [kube_pod_container_status_restarts_total]
    condition: max by (cluster, namespace, pod, container) ($metric - $metric offset 15m > 0)
    for: 30m
    severity: warning
    kind: restart_loop
    summary: the container ${container} in the pod ${pod} of $name keeps restarting
    next_step: read the logs of the previous container of $name
  # The receiver omits the reason by default, so this variant has a longer offset to find OOM kills too.
  - <<: *restarts
    names: [k8s_container_restarts]
    condition: >-
      group by (k8s_cluster_name, k8s_namespace_name, k8s_pod_name, k8s_container_name) (target_info{k8s_container_name!=""}
      and on (instance) max by (instance) ($metric) > max by (instance) ($metric offset 25m))
    for: 40m
    summary: the container ${k8s_container_name} in the pod ${k8s_pod_name} of $name keeps restarting
  - title: failing init container
    names: [kube_pod_init_container_status_waiting_reason]
    condition: >-
      max by (cluster, namespace, pod, container) (max_over_time($metric{reason!~"ContainerCreating|PodInitializing"}[5m])) == 1
    for: 15m
    severity: warning
    kind: restart_loop
    summary: the init container ${container} in the pod ${pod} of $name crashes or cannot start
    next_step: check the image and the logs of the init container ${container} of $name
  - &pending
    title: pending pod
    names: [kube_pod_status_phase]
    condition: max by (cluster, namespace, pod) ($metric{phase="Pending"} == 1)
    for: 15m
    severity: warning
    summary: the pod ${pod} of $name is pending
    next_step: check the Kubernetes events of $name for failed scheduling, mounts and image pulls
  - <<: *pending
    names: [k8s_pod_phase]
    condition: >-
      group by (k8s_cluster_name, k8s_namespace_name, k8s_pod_name)
      (target_info{k8s_pod_name!="", k8s_container_name=""} and on (instance) $metric == 1)
    summary: the pod ${k8s_pod_name} of $name is pending
  - title: unready pod
    names: [kube_pod_status_ready]
    condition: >-
      max by (cluster, namespace, pod) ($metric{condition="true"} == 0)
      and on (cluster, namespace, pod) kube_pod_status_phase{phase="Running"} == 1
    unless: >-
      on (cluster, namespace, pod) (kube_pod_deletion_timestamp or kube_pod_info{created_by_kind=~"Job|Workflow|TaskRun"}
      or (kube_pod_info and on (cluster, node) kube_node_spec_unschedulable == 1))
    for: 15m
    severity: warning
    summary: the pod ${pod} of $name is running but not ready
    next_step: check the readiness probe and the logs of the pod ${pod}

  # Workloads. The exceptions are rollouts and scaling that still make progress.
  - &replicas
    title: missing replicas
    names: [kube_deployment_status_replicas_available]
    condition: max by (cluster, namespace, deployment) (kube_deployment_spec_replicas - $metric > 0)
    unless: on (cluster, namespace, deployment) (changes(kube_deployment_status_replicas_updated[10m]) > 0)
    for: 15m
    severity: warning
    name_labels: [deployment, statefulset, daemonset, k8s_deployment_name, k8s_statefulset_name, k8s_daemonset_name]
    summary: $name is missing $value of its replicas
    next_step: read the Kubernetes events of $name and its pods
  - <<: *replicas
    names: [kube_statefulset_status_replicas_ready]
    condition: max by (cluster, namespace, statefulset) (kube_statefulset_replicas - $metric > 0)
    unless: on (cluster, namespace, statefulset) (changes(kube_statefulset_status_replicas_updated[10m]) > 0)
  - <<: *replicas
    names: [kube_daemonset_status_number_ready]
    condition: max by (cluster, namespace, daemonset) (kube_daemonset_status_desired_number_scheduled - $metric > 0)
    unless: >-
      on (cluster, namespace, daemonset) (changes(kube_daemonset_status_updated_number_scheduled[10m]) > 0
      or kube_daemonset_status_desired_number_scheduled - kube_daemonset_status_number_ready
      <= on (cluster) group_left () sum by (cluster) (max by (cluster, node) (kube_node_spec_unschedulable)))
  # The receiver does not count the updated pods of a Deployment. A rollout changes the sizes of its ReplicaSets.
  - <<: *replicas
    names: [k8s_deployment_available]
    condition: >-
      max by (k8s_cluster_name, k8s_namespace_name, k8s_deployment_name) (target_info{k8s_deployment_name!="", k8s_pod_name=""}
      * on (instance) group_left () max by (instance) (k8s_deployment_desired - $metric > 0))
    unless: >-
      on (k8s_cluster_name, k8s_namespace_name, k8s_deployment_name) label_replace(
      target_info{k8s_replicaset_name!=""} and on (instance) changes(k8s_replicaset_desired[10m]) > 0,
      "k8s_deployment_name", "$1", "k8s_replicaset_name", "(.+)-[^-]+")
  - <<: *replicas
    names: [k8s_statefulset_ready_pods]
    condition: >-
      max by (k8s_cluster_name, k8s_namespace_name, k8s_statefulset_name) (target_info{k8s_statefulset_name!="", k8s_pod_name=""}
      * on (instance) group_left () max by (instance) (k8s_statefulset_desired_pods - $metric > 0))
    unless: >-
      on (k8s_cluster_name, k8s_namespace_name, k8s_statefulset_name)
      (target_info{k8s_statefulset_name!=""} and on (instance) changes(k8s_statefulset_updated_pods[10m]) > 0)
  # The receiver does not show the rollout of a DaemonSet, during which one pod or up to 10% are usually missing.
  - <<: *replicas
    names: [k8s_daemonset_ready_nodes]
    condition: >-
      max by (k8s_cluster_name, k8s_namespace_name, k8s_daemonset_name) (target_info{k8s_daemonset_name!="", k8s_pod_name=""}
      * on (instance) group_left () max by (instance)
      (k8s_daemonset_desired_scheduled_nodes - $metric > 0.15 * k8s_daemonset_desired_scheduled_nodes))
    unless: >-
      on (k8s_cluster_name, k8s_namespace_name, k8s_daemonset_name)
      (target_info{k8s_daemonset_name!=""} and on (instance) changes(k8s_daemonset_desired_scheduled_nodes[10m]) > 0)
  # The role `up` would report the update of a single replica, which stops before its successor starts. The offset
  # gives a new StatefulSet more time.
  - &stateful_set
    title: unavailable StatefulSet
    names: [kube_statefulset_status_replicas_ready]
    condition: >-
      max by (cluster, namespace, statefulset) ($metric == 0 and kube_statefulset_replicas > 0)
      and on (cluster, namespace, statefulset) kube_statefulset_replicas offset 10m > 0
    for: 5m
    severity: critical
    kind: unavailable
    name_labels: [statefulset, k8s_statefulset_name]
    summary: the StatefulSet $name has no ready pod
    next_step: read the Kubernetes events of $name and its pods
  - <<: *stateful_set
    names: [k8s_statefulset_ready_pods]
    condition: >-
      group by (k8s_cluster_name, k8s_namespace_name, k8s_statefulset_name) (target_info{k8s_statefulset_name!="", k8s_pod_name=""}
      and on (instance) ($metric == 0 and k8s_statefulset_desired_pods > 0 and k8s_statefulset_desired_pods offset 10m > 0))
  - title: stuck rollout
    names: [kube_deployment_status_condition]
    condition: max by (cluster, namespace, deployment) ($metric{condition="Progressing", status="false"} == 1)
    for: 10m
    severity: warning
    name_labels: [deployment]
    summary: the rollout of $name makes no progress
    next_step: check why the new pods of $name do not become ready, or roll it back
  - &autoscaler
    title: autoscaler at its maximum
    names: [kube_horizontalpodautoscaler_status_current_replicas]
    condition: >-
      max by (cluster, namespace, horizontalpodautoscaler) ($metric >= kube_horizontalpodautoscaler_spec_max_replicas > 1)
    unless: >-
      on (cluster, namespace, horizontalpodautoscaler)
      (kube_horizontalpodautoscaler_spec_min_replicas == kube_horizontalpodautoscaler_spec_max_replicas
      or kube_horizontalpodautoscaler_status_condition{condition="ScalingLimited", status="false"} == 1)
    for: 30m
    severity: warning
    kind: saturation
    name_labels: [horizontalpodautoscaler, k8s_hpa_name]
    summary: the HorizontalPodAutoscaler $name is at its maximum of $value replicas
    next_step: raise maxReplicas of $name, or find the source of its load
  - <<: *autoscaler
    names: [k8s_hpa_current_replicas]
    condition: >-
      max by (k8s_cluster_name, k8s_namespace_name, k8s_hpa_name) (target_info{k8s_hpa_name!=""}
      * on (instance) group_left () max by (instance) ($metric >= k8s_hpa_max_replicas > 1))
    unless: >-
      on (k8s_cluster_name, k8s_namespace_name, k8s_hpa_name)
      (target_info{k8s_hpa_name!=""} and on (instance) k8s_hpa_min_replicas == k8s_hpa_max_replicas)

  # Jobs. Kubernetes keeps a failed Job after later runs, and sets a completion time only on success.
  - title: failed CronJob
    names: [kube_job_failed]
    condition: >-
      group by (cluster, namespace, owner_name)
      (kube_job_owner{owner_kind="CronJob"} and on (cluster, namespace, job_name) $metric{condition="true"} == 1)
    unless: >-
      on (cluster, namespace, owner_name) (
      label_replace(kube_cronjob_spec_suspend == 1, "owner_name", "$1", "cronjob", "(.+)")
      or max by (cluster, namespace, owner_name) (
      label_replace(kube_cronjob_status_last_successful_time, "owner_name", "$1", "cronjob", "(.+)")
      or kube_job_owner{owner_kind="CronJob"} * on (cluster, namespace, job_name) group_left ()
      max by (cluster, namespace, job_name) (kube_job_status_completion_time))
      > max by (cluster, namespace, owner_name) (
      kube_job_owner{owner_kind="CronJob"} * on (cluster, namespace, job_name) group_left ()
      max by (cluster, namespace, job_name)
      (kube_job_status_start_time and on (cluster, namespace, job_name) kube_job_failed{condition="true"} == 1)))
    for: 10m
    severity: warning
    name_labels: [owner_name]
    summary: the last finished run of the CronJob $name has failed
    next_step: read the logs of the failed Job of $name, and run it again
  # A Job without a CronJob has no later run, so it is reported for a day.
  - &job
    title: failed Job
    names: [kube_job_failed]
    condition: max by (cluster, namespace, job_name) ($metric{condition="true"} == 1)
    unless: >-
      on (cluster, namespace, job_name) (kube_job_owner{owner_kind="CronJob"} or (time() - kube_job_status_start_time > 86400
      unless on (cluster, namespace, job_name) kube_job_status_active offset 1d > 0))
    for: 10m
    severity: warning
    name_labels: [job_name]
    summary: the Job $name has failed
    next_step: read the logs of the Job $name, and then run it again or delete it
  # The receiver reports neither owners nor times. The runs of a CronJob share their name up to a number, and a later
  # run has fewer samples. `for` exceeds the longest backoff between retries, which is 6 minutes.
  - <<: *job
    names: [k8s_job_failed_pods]
    condition: >-
      group by (k8s_cluster_name, k8s_namespace_name, job_name) (label_replace(target_info{k8s_job_name!="", k8s_pod_name=""}
      and on (instance) ($metric > 0 and k8s_job_active_pods == 0 and k8s_job_successful_pods == 0 unless $metric offset 1d > 0),
      "job_name", "$1", "k8s_job_name", "(.+?)(-[0-9]{8})?"))
    unless: >-
      (min by (k8s_cluster_name, k8s_namespace_name, job_name) (
      label_replace(target_info{k8s_job_name!="", k8s_pod_name=""}, "job_name", "$1", "k8s_job_name", "(.+)-[0-9]{8}")
      * on (instance) group_left () max by (instance) (count_over_time(k8s_job_failed_pods[1d]) and k8s_job_successful_pods > 0))
      <= min by (k8s_cluster_name, k8s_namespace_name, job_name) (
      label_replace(target_info{k8s_job_name!="", k8s_pod_name=""}, "job_name", "$1", "k8s_job_name", "(.+)-[0-9]{8}")
      * on (instance) group_left () max by (instance)
      (count_over_time(k8s_job_failed_pods[1d]) and k8s_job_successful_pods + k8s_job_active_pods == 0)))
  # A suspended CronJob has no next time. A long run may delay the next one by up to 6 hours.
  - title: late CronJob
    names: [kube_cronjob_next_schedule_time]
    condition: time() - max by (cluster, namespace, cronjob) ($metric) > 900
    unless: >-
      on (cluster, namespace, cronjob) (kube_cronjob_status_active > 0 and time() - kube_cronjob_next_schedule_time < 6 * 3600)
    for: 15m
    severity: warning
    name_labels: [cronjob]
    unit: seconds
    summary: the CronJob $name is behind its schedule, now by $value
    next_step: read the Kubernetes events of $name, and check whether its previous run is stuck

  # Quotas and volumes. Quotas of other resources, such as load balancers, are often meant to be used up.
  - &quota
    title: exhausted resource quota
    names: [kube_resourcequota]
    condition: >-
      max by (cluster, namespace, resourcequota, resource) ($metric{type="used", resource=~".*(cpu|memory|pods)"}
      / ignoring (type) ($metric{type="hard", resource=~".*(cpu|memory|pods)"} > 0)) >= 0.98
    for: 15m
    severity: warning
    kind: saturation
    name_labels: [resourcequota, k8s_resourcequota_name]
    unit: ratio
    summary: $value of the quota $name for ${resource} is in use
    next_step: raise the quota $name, or free resources in its namespace
  - <<: *quota
    names: [k8s_resource_quota_used]
    condition: >-
      max by (instance, resource) ($metric{resource=~".*(cpu|memory|pods)"} / (k8s_resource_quota_hard_limit > 0) >= 0.98)
      * on (instance) group_left (k8s_namespace_name, k8s_resourcequota_name)
      topk by (instance) (1, target_info{k8s_resourcequota_name!=""})
  # A claim may wait for its first consumer, so a pending claim counts only if a pod needs it.
  - title: unbound volume claim
    names: [kube_persistentvolumeclaim_status_phase]
    condition: max by (cluster, namespace, persistentvolumeclaim, phase) ($metric{phase=~"Pending|Lost"} == 1)
    unless: >-
      on (cluster, namespace, persistentvolumeclaim, phase) (kube_persistentvolumeclaim_status_phase{phase="Pending"}
      unless on (cluster, namespace, persistentvolumeclaim) kube_pod_spec_volumes_persistentvolumeclaims_info)
    for: 15m
    severity: warning
    name_labels: [persistentvolumeclaim]
    summary: the PersistentVolumeClaim $name is in the phase ${phase}
    next_step: read the Kubernetes events of $name, and check its storage class and provisioner

  # Nodes. The kubelet keeps a pressure condition for 5 minutes after its cause has ended.
  - &pressure
    title: node pressure
    names: [kube_node_status_condition]
    condition: max by (cluster, node, condition) ($metric{condition=~"(Memory|Disk|PID)Pressure", status="true"} == 1)
    for: 10m
    severity: warning
    kind: saturation
    entity: host
    summary: $name reports ${condition}, so its pods may be evicted
    next_step: find the pods that use the most memory, disk space or processes on $name
  - <<: *pressure
    names: [k8s_node_condition]
    condition: max by ($resource, condition) ($metric{condition=~"(Memory|Disk|PID)Pressure"} == 1)
  - <<: *pressure
    names: [k8s_node_condition_memory_pressure, k8s_node_condition_disk_pressure, k8s_node_condition_pid_pressure]
    condition: label_replace($metric == 1, "resource", "$1", "__name__", "k8s_node_condition_(.+)_pressure")
    summary: $name reports ${resource} pressure, so its pods may be evicted
  # The receiver does not report cordons, so the role `up` would report planned shutdowns. -1 means unknown.
  - title: unready node
    names: [k8s_node_condition_ready]
    condition: $metric < 1
    for: 15m
    severity: warning
    kind: unavailable
    entity: host
    summary: $name is not ready
    next_step: check the kubelet and the network of $name
  # The counter excludes drains. It appears with the first eviction, so another metric of the kubelet supplies its zero.
  - <<: *pressure
    title: pod evictions
    names: [kubelet_evictions]
    condition: >-
      sum by ($resource) ($metric)
      - (sum by ($resource) ($metric offset 30m) or 0 * sum by ($resource) (kubelet_running_pods offset 30m)) >= 2
    summary: $name has evicted $value pods within 30 minutes for lack of resources
  - title: failing kubelet certificate renewal
    names: [kubelet_certificate_manager_client_expiration_renew_errors, kubelet_server_expiration_renew_errors]
    condition: $metric > $metric offset 20m
    for: 45m
    severity: warning
    entity: host
    summary: the kubelet on $name cannot renew its certificate
    next_step: check the certificate signing requests and the kubelet's log of $name

  # API server. `$resource` would include `version`, which is the version of an API here.
  - title: Kubernetes API errors
    names: [apiserver_request_total]
    condition: sum by (cluster, job, namespace, service, instance) (rate($metric{code=~"5..|429"}[5m])) > 0.1
    unless: >-
      on (cluster, job, instance) (sum by (cluster, job, instance) (rate(apiserver_request_total{code=~"5..|429"}[5m]))
      < 0.05 * sum by (cluster, job, instance) (rate(apiserver_request_total[5m])))
    for: 10m
    severity: warning
    summary: the API server ${instance} of $name fails or throttles at least 5% of its requests
    next_step: check etcd, the admission webhooks and the busiest clients of $name
  - title: slow Kubernetes API
    names: [apiserver_request_duration_seconds_sum]
    condition: >-
      sum by (cluster, job, namespace, service, instance) (rate($metric{verb=~"GET|PUT", subresource=""}[5m]))
      / sum by (cluster, job, namespace, service, instance)
      (rate(apiserver_request_duration_seconds_count{verb=~"GET|PUT", subresource=""}[5m])) > 0.5
    for: 15m
    severity: warning
    unit: seconds
    summary: the API server ${instance} of $name takes $value on average to read or update an object
    next_step: check etcd, the admission webhooks and the busiest clients of $name
  - title: unavailable aggregated API
    names: [aggregator_unavailable_apiservice]
    condition: max by (cluster, job, namespace, service, name) ($metric == 1)
    for: 10m
    severity: warning
    summary: the aggregated API ${name} of $name is unavailable
    next_step: check the pods behind the APIService ${name}, or delete it if it is obsolete

metrics:
  - title: share of available replicas
    names: [k8s_deployment_available]
    query: >-
      max by (k8s_namespace_name, k8s_deployment_name) (target_info{k8s_deployment_name!="", k8s_pod_name="", $filter}
      * on (instance) group_left () max by (instance) ($metric / (k8s_deployment_desired > 0)))
    name_labels: [k8s_deployment_name]
    role: up
    unit: ratio
    harmful: fall
    min_change: 0.6
    next_step: read the Kubernetes events of $name
  - &inodes
    title: volume inode utilization
    names: [kubelet_volume_stats_inodes_used]
    query: max by (namespace, persistentvolumeclaim) ($metric{$filter} / (kubelet_volume_stats_inodes{$filter} > 0))
    name_labels: [persistentvolumeclaim]
    role: usage
    unit: ratio
    min_change: 0.2
    limit: 1
    next_step: delete files on the volume $name, or enlarge it
  # The receiver's inode counts have the unit 1, which becomes the suffix `ratio`.
  - <<: *inodes
    names: [k8s_volume_inodes_used_ratio]
    query: >-
      max by (k8s_namespace_name, k8s_pod_name, k8s_volume_name) (target_info{k8s_volume_name!~"|kube-api-access-.*", $filter}
      * on (instance) group_left () max by (instance) ($metric / (k8s_volume_inodes_ratio > 0)))
    name_labels: []
    next_step: delete files on the volume of $name, or enlarge it
  # ConfigMap and emptyDir volumes report the space of the node's disk, and the receiver omits the type by default.
  # Such a volume is recognized by owning few of the used inodes of its file system.
  - <<: *inodes
    title: volume utilization
    names: [k8s_volume_available_bytes]
    query: >-
      max by (k8s_namespace_name, k8s_pod_name, k8s_volume_name) (target_info{k8s_volume_name!~"|kube-api-access-.*", $filter}
      * on (instance) group_left () max by (instance) (1 - $metric / (k8s_volume_capacity_bytes > 0)
      unless 2 * k8s_volume_inodes_used_ratio < k8s_volume_inodes_ratio - k8s_volume_inodes_free_ratio))
    name_labels: []
    next_step: free disk space on the volume of $name, or enlarge it

removals:
  - &node_removal
    title: the node was cordoned
    query: >-
      group by ($environment, node, internal_ip)
      (kube_node_spec_unschedulable == 1 or (kube_node_info and on ($environment, node) kube_node_spec_unschedulable == 1))
      unless on ($environment, node) kube_node_spec_unschedulable == 0
    entity: host
    name_labels: [node, internal_ip]
    namespace_labels: []
  - <<: *node_removal
    title: an autoscaler marked the node for removal
    query: >-
      group by ($environment, node, internal_ip) ((kube_node_info or kube_node_spec_taint)
      and on ($environment, node) kube_node_spec_taint{key=~"ToBeDeletedByClusterAutoscaler|karpenter.sh/disrupt(ed|ion)"})
      unless on ($environment, node) (kube_node_info unless on ($environment, cluster, k8s_cluster_name, node)
      kube_node_spec_taint{key=~"ToBeDeletedByClusterAutoscaler|karpenter.sh/disrupt(ed|ion)"})
  - &namespace_removal
    title: its namespace was deleted
    query: >-
      min by ($environment, namespace) (kube_namespace_status_phase{phase="Terminating"}) == 1
      or group by ($environment, k8s_namespace_name) (target_info{k8s_namespace_name!="", k8s_pod_name=""} and on (instance) k8s_namespace_phase == 0)
      unless on ($environment, k8s_namespace_name) (target_info{k8s_namespace_name!="", k8s_pod_name=""} and on (instance) k8s_namespace_phase == 1)
    entity: service
    name_labels: []
    namespace_labels: [namespace, k8s_namespace_name]
  # A namespace can terminate between two scrapes.
  - <<: *namespace_removal
    query: >-
      group by ($environment, namespace) (last_over_time(kube_namespace_status_phase{phase="Active"}[1h])
      and on ($environment, job, instance) kube_namespace_status_phase{phase="Active"}
      unless on ($environment, namespace) kube_namespace_status_phase{phase="Active"})
  # A workload that has long had no replicas, such as an idle canary, does not explain an outage.
  - &workload_removal
    title: its workload was scaled to zero
    query: >-
      max by ($environment, namespace, deployment, statefulset) (kube_deployment_spec_replicas or kube_statefulset_replicas) == 0
      and on ($environment, namespace, deployment, statefulset)
      (max_over_time(kube_deployment_spec_replicas[1h]) or max_over_time(kube_statefulset_replicas[1h])) > 0
    entity: service
    name_labels: [deployment, statefulset, daemonset, k8s_deployment_name, k8s_statefulset_name]
    namespace_labels: [namespace, k8s_namespace_name]
  - <<: *workload_removal
    query: >-
      group by ($environment, k8s_namespace_name, k8s_deployment_name, k8s_statefulset_name) (target_info{k8s_namespace_name!="", k8s_pod_name=""}
      and on (instance) ((k8s_deployment_desired or k8s_statefulset_desired_pods) == 0
      and (max_over_time(k8s_deployment_desired[1h]) or max_over_time(k8s_statefulset_desired_pods[1h])) > 0))
      unless on ($environment, k8s_namespace_name, k8s_deployment_name, k8s_statefulset_name)
      (target_info{k8s_namespace_name!="", k8s_pod_name=""} and on (instance) (k8s_deployment_desired or k8s_statefulset_desired_pods) > 0)
  # The same instance of kube-state-metrics must still report, so that a failed shard does not look like a deletion.
  - <<: *workload_removal
    title: its workload was deleted
    query: >-
      group by ($environment, namespace, deployment, statefulset, daemonset) (
      (last_over_time(kube_deployment_spec_replicas[1h]) or last_over_time(kube_statefulset_replicas[1h])
      or last_over_time(kube_daemonset_status_desired_number_scheduled[1h]))
      and on ($environment, job, instance) (kube_deployment_spec_replicas or kube_node_info)
      unless on ($environment, namespace, deployment, statefulset, daemonset)
      (kube_deployment_spec_replicas or kube_statefulset_replicas or kube_daemonset_status_desired_number_scheduled))
