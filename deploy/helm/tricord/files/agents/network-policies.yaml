# Denies all incoming traffic except Tricord's scrapes. Policies do not apply to node-exporter, which uses the node's network.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata: {name: agents, namespace: tricord-agents}
spec:
  podSelector:
    matchExpressions:
      - {key: app.kubernetes.io/name, operator: In, values: [log-collector, event-collector, kube-state-metrics]}
  policyTypes: [Ingress]
  ingress:
    - from:
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: tricord}
      ports: [{port: 8080}]
