# Only the pods of Tricord's namespace may reach the RPC port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: tricord-rpc
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: tricord
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: In, values: [metadata, querier]}
  policyTypes: [Ingress]
  ingress:
    - from:
        - podSelector: {}
      ports:
        - port: 7301
    # Health checks and metrics.
    - ports:
        - port: 7300
