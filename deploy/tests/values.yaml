# Sets every chart value, so that the chart test renders all templates.
fullnameOverride: observed
image: {repository: registry.example/tricord, digest: "sha256:0123456789012345678901234567890123456789012345678901234567890123"}
imagePullSecrets: [{name: registry}]
serviceAccount: {create: true, annotations: {example: "true"}}
podAnnotations: {example: "true"}
podLabels: {team: observability}
nodeSelector: {disk: ssd}
tolerations: [{key: dedicated, operator: Exists}]
affinity: {podAntiAffinity: {}}
settings: {TRICORD_RETENTION: 90d, TRICORD_PROXY_MAX_SAMPLES: 100000000, TRICORD_WEB_CONFIG: /etc/tricord/web/web.yaml}
env: [{name: TRICORD_LOG, value: debug}, {name: TRICORD_KAFKA_BROKERS, value: "kafka:19092"}]
extraVolumes: [{name: web, secret: {secretName: web}}]
extraVolumeMounts: [{name: web, mountPath: /etc/tricord/web}]
scheme: HTTPS
querier: {nodeSelector: {disk: nvme}, storage: {size: 1Ti, storageClassName: fast}}
ingester: {replicas: null, service: {type: LoadBalancer, annotations: {example: "true"}}}
proxy: {extraPorts: [{name: postgres, port: 5432}]}
backup: {enabled: true, secretName: bucket, every: 6h, keep: 28, extraArgs: [--partial], resources: {limits: {memory: 1Gi}}}
ingress:
  enabled: true
  className: nginx
  annotations: {example: "true"}
  hosts: [{host: tricord.example, role: proxy}, {host: otlp.example, role: ingester, port: otlp-http}]
  tls: [{hosts: [tricord.example], secretName: ingress}]
networkPolicy: {enabled: true, cloudCredentials: true, federationPorts: [8080], kafkaPorts: [19092]}
serviceMonitor: {enabled: true, labels: {release: prometheus}, tlsConfig: {insecureSkipVerify: true}}
extraObjects:
  - {apiVersion: v1, kind: ConfigMap, metadata: {name: "{{ .Release.Name }}-further"}}
scraping: {enabled: true, config: "rule_files: [rules.yml]\n", extraFiles: {rules.yml: "groups: []\n"}}
notifications: {enabled: true, secretName: paging, egressPorts: [587, 8080]}
prometheusOperator: {enabled: true, secretNamespaces: [default]}
clusterMonitoring:
  enabled: true
  credentialsSecret: writer
  logs: {resources: {limits: {memory: 2Gi}}, config: {receivers: {file_log: {start_at: end}}}}
  nodeExporter: {image: registry.example/node-exporter:1, tolerations: [{key: dedicated, operator: Exists}], extraArgs: [--collector.systemd]}
