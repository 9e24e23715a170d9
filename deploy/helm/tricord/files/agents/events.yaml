# One Collector that sends the cluster's events.
apiVersion: v1
kind: ServiceAccount
metadata: {name: events, namespace: tricord-agents}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: tricord-agents-events}
rules:
  - {apiGroups: [""], resources: [events], verbs: [get, list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: tricord-agents-events}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: tricord-agents-events}
subjects: [{kind: ServiceAccount, name: events, namespace: tricord-agents}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: events, namespace: tricord-agents}
spec:
  # Two pods would send every event twice.
  replicas: 1
  strategy: {type: Recreate}
  selector:
    matchLabels: {app.kubernetes.io/name: event-collector}
  template:
    metadata:
      labels: {app.kubernetes.io/name: event-collector}
    spec:
      nodeSelector: {kubernetes.io/os: linux}
      serviceAccountName: events
      securityContext: {runAsNonRoot: true, runAsUser: 65534, runAsGroup: 65534, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: collector
          image: otel/opentelemetry-collector-k8s:0.165.0
          args: [--config=/etc/otelcol/collector-export.yaml, --config=/etc/otelcol/collector-events.yaml]
          envFrom:
            - configMapRef: {name: tricord-connection}
            - secretRef: {name: tricord-credentials, optional: true}
          resources: {requests: {cpu: 10m, memory: 64Mi}, limits: {memory: 512Mi}}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: config, mountPath: /etc/otelcol}
            - {name: state, mountPath: /var/lib/otelcol}
      volumes:
        - {name: config, configMap: {name: events}}
        - {name: state, emptyDir: {}}
