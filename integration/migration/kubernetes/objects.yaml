# The initial objects. The API server rejects loopback addresses in endpoints, so those use a documentation range.
# prometheus.yml relabels every address to a loopback port of the test.
{apiVersion: v1, kind: Namespace, metadata: {name: tricord}}
---
{apiVersion: v1, kind: Namespace, metadata: {name: shop, labels: {team: sales}}}
---
apiVersion: v1
kind: Node
metadata: {name: node-a, labels: {topology.kubernetes.io/zone: east}, annotations: {example.com/rack: "7"}}
spec: {providerID: "test://a"}
status:
  addresses: [{type: Hostname, address: localhost}, {type: InternalIP, address: 127.0.0.1}]
  conditions: [{type: Ready, status: "True"}]
  daemonEndpoints: {kubeletEndpoint: {Port: 10250}}
---
apiVersion: v1
kind: Node
metadata: {name: node-b}
status: {addresses: [{type: ExternalIP, address: "::1"}], daemonEndpoints: {kubeletEndpoint: {Port: 10250}}}
---
apiVersion: v1
kind: Pod
metadata:
  name: web-1
  namespace: shop
  labels: {app: web, empty: ""}
  annotations: {prometheus.io/scrape: "true", prometheus.io/port: "9100"}
  ownerReferences: [{apiVersion: apps/v1, kind: ReplicaSet, name: web, uid: "1", controller: true}]
spec:
  nodeName: node-a
  initContainers: [{name: setup, image: "setup:1"}]
  containers:
    - {name: web, image: "web:1", ports: [{name: http, containerPort: 8080}, {name: metrics, containerPort: 9100}]}
    - {name: logs, image: "logs:1"}
status:
  phase: Running
  podIP: 127.0.0.11
  hostIP: 127.0.0.1
  conditions: [{type: Ready, status: "True"}]
  containerStatuses: [{name: web, containerID: "test://web", image: "web:1", imageID: "", ready: true, restartCount: 0}]
---
apiVersion: v1
kind: Pod
metadata: {name: web-2, namespace: shop, labels: {app: web}}
spec: {nodeName: node-b, containers: [{name: web, image: "web:1", ports: [{name: http, containerPort: 8080}]}]}
status: {phase: Running, podIP: 127.0.0.12, conditions: [{type: Ready, status: "False"}]}
---
# Has no address until changes.yaml.
apiVersion: v1
kind: Pod
metadata: {name: pending, namespace: shop}
spec: {containers: [{name: job, image: "job:1", ports: [{containerPort: 53, protocol: UDP}]}]}
---
apiVersion: v1
kind: Pod
metadata: {name: alertmanager, namespace: tricord, labels: {app: alertmanager}}
spec: {nodeName: node-a, containers: [{name: main, image: "alertmanager:1", ports: [{containerPort: 9093}]}]}
status: {phase: Running, podIP: 127.0.0.13}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: shop, labels: {tier: front}, annotations: {prometheus.io/scrape: "true"}}
spec: {ports: [{name: http, port: 80, targetPort: 8080}]}
---
apiVersion: v1
kind: Service
metadata: {name: external, namespace: shop}
spec: {type: ExternalName, externalName: localhost, ports: [{port: 443}]}
---
apiVersion: v1
kind: Endpoints
metadata: {name: web, namespace: shop, labels: {tier: front}}
subsets:
  - addresses:
      - {ip: 192.0.2.1, hostname: first, nodeName: node-a, targetRef: {kind: Pod, namespace: shop, name: web-1}}
      - {ip: 192.0.2.3}
    notReadyAddresses: [{ip: 192.0.2.2, targetRef: {kind: Pod, namespace: shop, name: web-2}}]
    ports: [{name: http, port: 8080}]
---
apiVersion: discovery.k8s.io/v1
kind: EndpointSlice
metadata: {name: web-x, namespace: shop, labels: {kubernetes.io/service-name: web}}
addressType: IPv4
ports: [{name: http, port: 8080, appProtocol: http}]
endpoints:
  - addresses: [192.0.2.1]
    conditions: {ready: true, terminating: false}
    nodeName: node-a
    zone: east
    targetRef: {kind: Pod, namespace: shop, name: web-1}
  - {addresses: [192.0.2.2], conditions: {ready: false}, targetRef: {kind: Pod, namespace: shop, name: web-2}}
---
{apiVersion: discovery.k8s.io/v1, kind: EndpointSlice, metadata: {name: empty, namespace: shop}, addressType: IPv4}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: shop, namespace: shop, labels: {tier: front}}
spec:
  ingressClassName: nginx
  tls: [{hosts: ["*.shop.localhost"]}]
  rules:
    - host: www.shop.localhost
      http:
        paths:
          - {path: /cart, pathType: Prefix, backend: {service: {name: web, port: {number: 80}}}}
          - {pathType: ImplementationSpecific, backend: {service: {name: web, port: {number: 80}}}}
    - host: a.b.shop.localhost
