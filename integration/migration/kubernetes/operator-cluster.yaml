# The permissions that the manual lists, and the workloads that the monitors select.
{apiVersion: v1, kind: Namespace, metadata: {name: shop, labels: {monitored: "true"}}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: guest, labels: {monitored: "true"}}}
---
{apiVersion: v1, kind: ServiceAccount, metadata: {name: tricord, namespace: guest}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: tricord}
rules:
  - {apiGroups: [monitoring.coreos.com], resources: [servicemonitors, podmonitors, prometheusrules], verbs: [list, watch]}
  - {apiGroups: [""], resources: [pods, services, endpoints, nodes, namespaces, secrets, configmaps], verbs: [list, watch]}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata: {name: tricord}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: tricord}
subjects: [{kind: ServiceAccount, name: tricord, namespace: guest}]
---
apiVersion: v1
kind: Pod
metadata: {name: web-1, namespace: shop, labels: {app: web, app.kubernetes.io/version: v7}}
spec: {containers: [{name: server, image: web, ports: [{name: http, containerPort: 8080}, {name: admin, containerPort: 9090}]}]}
status: {phase: Running, podIP: 127.0.0.11}
---
apiVersion: v1
kind: Pod
metadata: {name: web-done, namespace: shop, labels: {app: web}}
spec: {containers: [{name: server, image: web, ports: [{name: http, containerPort: 8080}]}]}
status: {phase: Succeeded, podIP: 127.0.0.12}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: shop, labels: {app: web, tier: front}}
spec: {ports: [{name: metrics, port: 8080}]}
---
# The API server rejects loopback addresses here, so every monitor relabels its targets to the test's exporter.
apiVersion: v1
kind: Endpoints
metadata: {name: web, namespace: shop}
subsets:
  - addresses:
      - {ip: 192.0.2.1, targetRef: {kind: Pod, namespace: shop, name: web-1}}
      - {ip: 192.0.2.2, targetRef: {kind: Node, name: node-a}}
    ports: [{name: metrics, port: 8080}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: web-a, namespace: shop, labels: {kubernetes.io/service-name: web}}
addressType: IPv4
endpoints: [{addresses: [192.0.2.1], targetRef: {kind: Pod, namespace: shop, name: web-1}}]
ports: [{name: metrics, port: 8080}]
