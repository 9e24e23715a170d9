# The default values render the same objects as deploy/kubernetes/base.

nameOverride: ""
fullnameOverride: ""

image:
  repository: tricord
  tag: ""              # defaults to the chart's appVersion
  digest: ""           # takes precedence over the tag
  pullPolicy: ""
imagePullSecrets: []

# Environment variables for all processes; see docs/reference/configuration.md. Changing one restarts the pods.
settings:
  TRICORD_REPLICAS: 3          # this setting and the next two apply only when the cluster is created
  TRICORD_MIN_INSYNC: 2
  TRICORD_SHARDS: 64

# An existing Secret whose key `secret` authenticates internal RPC. If clients must authenticate, the chart otherwise generates one,
# which needs access to the cluster: set this if you deploy the output of `helm template`, as Argo CD does.
rpcSecretName: ""

# Lets data nodes share a machine, and metadata members too. Use it only for trials: losing that machine can lose data.
sharedMachines: false

# The values from here through `scheme` apply to the pods of all roles. To override one for a role, set it under that role.
serviceAccount:
  create: false
  name: ""
  annotations: {}
podAnnotations: {}
podLabels: {}
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 17300
  runAsGroup: 17300
  fsGroup: 17300
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
nodeSelector: {}
tolerations: []
affinity: {}
topologySpreadConstraints: []  # by default, pods are spread across zones and nodes on a best-effort basis
env: []
extraVolumes: []
extraVolumeMounts: []
scheme: HTTP                   # for probes and the ServiceMonitor; set to HTTPS if TRICORD_WEB_CONFIG enables TLS

metadata:
  replicas: 3                  # 3 or 5
  resources:
    requests: {cpu: 250m, memory: 512Mi}
    limits: {memory: 512Mi}
  storage:
    size: 10Gi
    storageClassName: ""
querier:                       # the data nodes
  replicas: 3
  resources:
    requests: {cpu: "2", memory: 8Gi}
    limits: {memory: 8Gi}
  storage:
    size: 100Gi
    storageClassName: ""
ingester:
  replicas: 2                  # set to null if an autoscaler manages the replica count
  resources:
    requests: {cpu: "1", memory: 2Gi}
    limits: {memory: 2Gi}
  service:
    type: ""
    annotations: {}
  extraPorts: []               # Service ports for the listeners in `settings`, such as {name: skywalking, port: 11800}
proxy:
  replicas: 2
  resources:
    requests: {cpu: "1", memory: 2Gi}
    limits: {memory: 2Gi}
  service:
    type: ""
    annotations: {}
  extraPorts: []               # such as {name: postgres, port: 5432} for TRICORD_POSTGRES_LISTEN

# Each of these reads a Secret, which you create, with the key LOCATION and the variables for its credentials. Like a role, each
# accepts `resources` and the values for pods.
backup:
  enabled: false
  secretName: tricord-backup
  every: 1d
  keep: 7
  extraArgs: []
restore:                       # a Job that restores a backup into the empty cluster
  enabled: false
  secretName: tricord-restore
  extraArgs: []                # such as --keep-deleted-data

ingress:
  enabled: false
  className: ""
  annotations: {}
  hosts: []                    # [{host: tricord.example.com, role: proxy, port: http}]
  tls: []

# Allows incoming traffic only from Tricord's own pods and from clients labeled tricord-reader: "true" or tricord-sender: "true".
# Put the label on a namespace, or on a pod in Tricord's namespace.
networkPolicy:
  enabled: false
  rpc: true                    # if enabled is false, still closes the RPC port to other namespaces
  cloudCredentials: true       # lets data nodes and backups fetch object storage credentials from the cloud's metadata service
  federationPorts: [7300, 9090, 3100, 3200]  # the ports other than 443 on which the proxies can reach federation members
  kafkaPorts: [9092, 9093, 9094, 9096]       # the brokers' ports, which ingesters can reach if a TRICORD_KAFKA_ variable is set

# Scrapes the API server, the kubelets, cAdvisor, and annotated pods and services. Creates a ClusterRole for service discovery.
scraping:
  enabled: false
  config: ""                   # the content of prometheus.yml; defaults to files/prometheus.yml
  extraFiles: {}               # files next to it, such as rule files, as name: content

# Collects node, container and workload metrics, pod logs and events with stock exporters and Collectors. Implies `scraping`.
clusterMonitoring:
  enabled: false
  namespace: ""                # the agents' namespace; defaults to the release's namespace followed by "-agents"
  createNamespace: true
  credentialsSecret: ""        # a Secret in that namespace with TRICORD_AUTHORIZATION or TRICORD_CA; the Collectors wait for it
  # Each agent also accepts image, imagePullSecrets, resources, securityContext, nodeSelector, tolerations, affinity,
  # priorityClassName and extraArgs. files/agents has the defaults. `config` is merged into a Collector's configuration.
  logs: {enabled: true, config: {}}
  events: {enabled: true, config: {}}
  nodeExporter: {enabled: true}
  kubeStateMetrics: {enabled: true}

# Loads ServiceMonitors, PodMonitors and PrometheusRules. Implies `scraping`. Put other TRICORD_OPERATOR_ variables in `settings`.
prometheusOperator:
  enabled: false
  secretNamespaces: []         # monitors in these namespaces may use their Secrets and ConfigMaps; creates a Role in each

# Sends notifications from the proxies with the files alertmanager.yaml and on-call.yaml of a Secret, which you create.
notifications:
  enabled: false
  secretName: tricord-notifications
  egressPorts: [25, 465, 587]  # with networkPolicy, the ports other than 443 on which the proxies can reach receivers

serviceMonitor:
  enabled: false
  labels: {}                   # labels that match the serviceMonitorSelector of your Prometheus
  tlsConfig: {}

# Additional objects to deploy. They may contain Helm templates.
extraObjects: []
