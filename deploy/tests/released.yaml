# The base of release 0.3.0, on top of which the current manifests must apply. This is the output of kustomize, reduced to the
# Services and to the fields of workloads that Kubernetes requires or that an update cannot change.
apiVersion: v1
kind: Service
metadata: {name: tricord-ingester, namespace: tricord}
spec:
  ports:
  - {name: http, port: 7300, targetPort: http}
  - {name: otlp-grpc, port: 4317, targetPort: otlp-grpc}
  - {name: otlp-http, port: 4318, targetPort: otlp-http}
  selector: {app.kubernetes.io/component: ingester, app.kubernetes.io/name: tricord, app.kubernetes.io/part-of: tricord}
---
apiVersion: v1
kind: Service
metadata: {name: tricord-metadata, namespace: tricord}
spec:
  clusterIP: None
  ports:
  - {name: http, port: 7300, targetPort: http}
  - {name: rpc, port: 7301, targetPort: rpc}
  selector: {app.kubernetes.io/component: metadata, app.kubernetes.io/name: tricord, app.kubernetes.io/part-of: tricord}
---
apiVersion: v1
kind: Service
metadata: {name: tricord-proxy, namespace: tricord}
spec:
  ports:
  - {name: http, port: 7300, targetPort: http}
  selector: {app.kubernetes.io/component: proxy, app.kubernetes.io/name: tricord, app.kubernetes.io/part-of: tricord}
---
apiVersion: v1
kind: Service
metadata: {name: tricord-querier, namespace: tricord}
spec:
  clusterIP: None
  ports:
  - {name: http, port: 7300, targetPort: http}
  - {name: rpc, port: 7301, targetPort: rpc}
  selector: {app.kubernetes.io/component: querier, app.kubernetes.io/name: tricord, app.kubernetes.io/part-of: tricord}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: tricord-ingester, namespace: tricord}
spec:
  selector:
    matchLabels: {app.kubernetes.io/component: ingester, app.kubernetes.io/name: tricord, app.kubernetes.io/part-of: tricord}
  template:
    metadata:
      labels: {app.kubernetes.io/component: ingester, app.kubernetes.io/name: tricord, app.kubernetes.io/part-of: tricord}
    spec:
      containers:
      - {image: 'tricord:0.3.0', name: tricord}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: tricord-proxy, namespace: tricord}
spec:
  selector:
    matchLabels: {app.kubernetes.io/component: proxy, app.kubernetes.io/name: tricord, app.kubernetes.io/part-of: tricord}
  template:
    metadata:
      labels: {app.kubernetes.io/component: proxy, app.kubernetes.io/name: tricord, app.kubernetes.io/part-of: tricord}
    spec:
      containers:
      - {image: 'tricord:0.3.0', name: tricord}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: tricord-metadata, namespace: tricord}
spec:
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/component: metadata, app.kubernetes.io/name: tricord, app.kubernetes.io/part-of: tricord}
  serviceName: tricord-metadata
  template:
    metadata:
      labels: {app.kubernetes.io/component: metadata, app.kubernetes.io/name: tricord, app.kubernetes.io/part-of: tricord}
    spec:
      containers:
      - {image: 'tricord:0.3.0', name: tricord}
  volumeClaimTemplates:
  - metadata:
      labels: {app.kubernetes.io/name: tricord, app.kubernetes.io/part-of: tricord}
      name: data
    spec:
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 10Gi}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: tricord-querier, namespace: tricord}
spec:
  podManagementPolicy: Parallel
  selector:
    matchLabels: {app.kubernetes.io/component: querier, app.kubernetes.io/name: tricord, app.kubernetes.io/part-of: tricord}
  serviceName: tricord-querier
  template:
    metadata:
      labels: {app.kubernetes.io/component: querier, app.kubernetes.io/name: tricord, app.kubernetes.io/part-of: tricord}
    spec:
      containers:
      - {image: 'tricord:0.3.0', name: tricord}
  volumeClaimTemplates:
  - metadata:
      labels: {app.kubernetes.io/name: tricord, app.kubernetes.io/part-of: tricord}
      name: data
    spec:
      accessModes: [ReadWriteOnce]
      resources:
        requests: {storage: 100Gi}
