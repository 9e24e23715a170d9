# Replaces objects of objects.yaml. The endpoints are unchanged, so their targets must follow the service and the pods.
apiVersion: v1
kind: Pod
metadata: {name: pending, namespace: shop, labels: {app: web}}
spec: {containers: [{name: job, image: "job:1", ports: [{containerPort: 53, protocol: UDP}]}]}
status: {phase: Running, podIP: 127.0.0.14}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: shop, labels: {tier: back}}
spec: {ports: [{name: http, port: 80, targetPort: 8080}, {name: admin, port: 81}]}
---
{apiVersion: v1, kind: Namespace, metadata: {name: shop, labels: {team: support}}}
