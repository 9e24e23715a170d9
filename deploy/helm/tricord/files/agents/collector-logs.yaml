# Reads the logs of the containers on one node.
receivers:
  file_log:
    # Rotated files are included, because the kubelet may rotate a file while the Collector is not running.
    include: [/var/log/pods/*/*/*.log, /var/log/pods/*/*/*.log.*]
    exclude: [/var/log/pods/*/*/*.gz, /var/log/pods/*/*/*.tmp, "/var/log/pods/${env:POD_NAMESPACE}_logs-*/collector/*"]
    start_at: beginning
    storage: file_storage
    include_file_name: false
    include_file_path: true
    # A runtime may split a long line after a space.
    preserve_trailing_whitespaces: true
    retry_on_failure: {enabled: true, max_elapsed_time: 0}
    operators:
      - type: container
      # The container operator joins split lines only for containerd and CRI-O. Docker ends the last part with a newline.
      - type: recombine
        if: attributes.logtag == nil && attributes["log.iostream"] != nil
        combine_field: body
        combine_with: ""
        is_last_entry: body endsWith "\n"
        source_identifier: attributes["log.file.path"]
        max_log_size: 1MiB
      - {type: add, if: 'body endsWith "\n"', field: body, value: 'EXPR(trimSuffix(body, "\n"))'}
      - {type: remove, if: attributes.logtag != nil, field: attributes.logtag}

processors:
  # The service is the first of these: the annotation resource.opentelemetry.io/service.name, the labels that also name the
  # service of scraped series, and the workload. Tricord falls back to the container's name.
  k8s_attributes:
    filter: {node_from_env_var: NODE_NAME}
    wait_for_metadata: true
    wait_for_metadata_timeout: 1m
    pod_association:
      - sources: [{from: resource_attribute, name: k8s.pod.uid}]
    extract:
      metadata:
        [k8s.pod.uid, k8s.node.name, k8s.deployment.name, k8s.statefulset.name, k8s.daemonset.name, k8s.cronjob.name, k8s.job.name,
        service.version]
      labels:
        - {tag_name: service.name, key: app.kubernetes.io/name}
        - {tag_name: service.name, key: app}
      otel_annotations: true
  resource:
    attributes:
      - {action: insert, key: service.name, from_attribute: k8s.deployment.name}
      - {action: insert, key: service.name, from_attribute: k8s.statefulset.name}
      - {action: insert, key: service.name, from_attribute: k8s.daemonset.name}
      - {action: insert, key: service.name, from_attribute: k8s.cronjob.name}
      - {action: insert, key: service.name, from_attribute: k8s.job.name}

service:
  pipelines:
    logs:
      receivers: [file_log]
      processors: [memory_limiter, k8s_attributes, resource]
      exporters: [otlp_http]
