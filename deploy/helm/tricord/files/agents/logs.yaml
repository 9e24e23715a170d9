# A Collector on every node, which sends the logs of all containers.
apiVersion: v1
kind: ServiceAccount
metadata: {name: logs, namespace: tricord-agents}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: tricord-agents-logs}
rules:
  - {apiGroups: [""], resources: [pods, namespaces], verbs: [get, list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: tricord-agents-logs}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: tricord-agents-logs}
subjects: [{kind: ServiceAccount, name: logs, namespace: tricord-agents}]
---
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: logs, namespace: tricord-agents}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: log-collector}
  template:
    metadata:
      labels: {app.kubernetes.io/name: log-collector}
    spec:
      nodeSelector: {kubernetes.io/os: linux}
      tolerations: [{operator: Exists}]
      serviceAccountName: logs
      # Only root can read the log files.
      securityContext: {runAsUser: 0, runAsGroup: 0, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: collector
          image: otel/opentelemetry-collector-k8s:0.165.0
          args:
            - --config=/etc/otelcol/collector-export.yaml
            - --config=/etc/otelcol/collector-logs.yaml
            # Saves a file's offset only after its lines are in the queue, so that a crash loses none.
            - --feature-gates=stanza.synchronousLogEmitter
          envFrom:
            - configMapRef: {name: tricord-connection}
            - secretRef: {name: tricord-credentials, optional: true}
          env:
            - {name: NODE_NAME, valueFrom: {fieldRef: {fieldPath: spec.nodeName}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
          resources: {requests: {cpu: 100m, memory: 128Mi}, limits: {memory: 768Mi}}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts:
            - {name: config, mountPath: /etc/otelcol}
            - {name: state, mountPath: /var/lib/otelcol}
            - {name: pods, mountPath: /var/log/pods, readOnly: true}
            - {name: docker, mountPath: /var/lib/docker/containers, readOnly: true}
      volumes:
        - {name: config, configMap: {name: logs}}
        - {name: state, hostPath: {path: /var/lib/tricord-agents, type: DirectoryOrCreate}}
        - {name: pods, hostPath: {path: /var/log/pods}}
        # With Docker, the files of pods are links into this directory.
        - {name: docker, hostPath: {path: /var/lib/docker/containers}}
