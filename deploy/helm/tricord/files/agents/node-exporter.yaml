# Exports the metrics of every node. It uses the node's network, because it would otherwise report the pod's interfaces.
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: node-exporter, namespace: tricord-agents}
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: node-exporter}
  template:
    metadata:
      labels: {app.kubernetes.io/name: node-exporter}
    spec:
      nodeSelector: {kubernetes.io/os: linux}
      tolerations: [{operator: Exists}]
      automountServiceAccountToken: false
      hostNetwork: true
      hostPID: true
      securityContext: {runAsNonRoot: true, runAsUser: 65534, runAsGroup: 65534, seccompProfile: {type: RuntimeDefault}}
      containers:
        - name: node-exporter
          image: quay.io/prometheus/node-exporter:v1.13.1
          args:
            - --web.listen-address=[$(HOST_IP)]:9100
            - --path.rootfs=/host
            - --path.procfs=/host/proc
            - --path.sysfs=/host/sys
            # Every pod has its own mounts and interface, which would create new series all the time.
            - --collector.filesystem.mount-points-exclude=^/(dev|proc|sys|run/.+|var/lib/(containerd|containers|docker|kubelet)/.+)($|/)
            - --collector.netdev.device-exclude=^(veth|cali|lxc)
            - --collector.netclass.ignored-devices=^(veth|cali|lxc)
          env: [{name: HOST_IP, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}]
          ports: [{name: metrics, containerPort: 9100}]
          readinessProbe: {httpGet: {path: /, port: metrics}}
          resources: {requests: {cpu: 10m, memory: 32Mi}, limits: {memory: 256Mi}}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          volumeMounts: [{name: host, mountPath: /host, readOnly: true, mountPropagation: HostToContainer}]
      volumes: [{name: host, hostPath: {path: /}}]
