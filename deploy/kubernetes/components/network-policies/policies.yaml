# Denies all traffic except RPC between Tricord processes, DNS lookups, outgoing HTTPS and alerts, and the traffic allowed below.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: tricord
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: tricord
  policyTypes: [Ingress, Egress]
  ingress:
    - from: &tricord
        - podSelector:
            matchLabels:
              app.kubernetes.io/name: tricord
      ports: &rpc
        - port: 7301
        # Proxies query each other for rule state.
        - port: 7300
  egress:
    - to: *tricord
      ports: *rpc
    - ports:
        - port: 53
          protocol: UDP
        - port: 53
          protocol: TCP
    # Alertmanagers, an identity provider's signing keys, and object storage for backups.
    - ports:
        - port: 9093
        - port: 443
---
# Allows readers, such as Grafana or a Prometheus server that scrapes Tricord. Put the label on a namespace to allow all of its
# pods, or on a single pod in Tricord's namespace.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: tricord-readers
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: tricord
  policyTypes: [Ingress]
  ingress:
    - from:
        - namespaceSelector:
            matchLabels: &reader
              tricord-reader: "true"
        - podSelector:
            matchLabels: *reader
      ports:
        - port: 7300
        # The PostgreSQL listener, if it is enabled.
        - port: 5432
---
# Allows writers, such as collectors, Prometheus remote write and log shippers.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: tricord-senders
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: tricord
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: In, values: [ingester, single]}
  policyTypes: [Ingress]
  ingress:
    - from:
        - namespaceSelector:
            matchLabels: &sender
              tricord-sender: "true"
        - podSelector:
            matchLabels: *sender
      ports:
        - port: 7300
        - port: 4317
        - port: 4318
---
# Allows data nodes and backups to fetch credentials for object storage. Ingesters and proxies do not need them, and send requests
# to URLs that users configure.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: tricord-cloud-credentials
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: tricord
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: NotIn, values: [ingester, proxy, single]}
  policyTypes: [Egress]
  egress:
    - to:
        # Instance metadata on AWS, Azure and Google Cloud.
        - ipBlock: {cidr: 169.254.169.254/32}
        - ipBlock: {cidr: "fd00:ec2::254/128"}
        # EKS Pod Identity.
        - ipBlock: {cidr: 169.254.170.23/32}
        - ipBlock: {cidr: "fd00:ec2::23/128"}
      ports:
        - port: 80
    # GKE Workload Identity without Dataplane V2.
    - to:
        - ipBlock: {cidr: 169.254.169.252/32}
      ports:
        - port: 988
---
# Allows proxies to query federation members on the default ports of Tricord, Prometheus, Loki and Tempo.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: tricord-federation
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: tricord
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: In, values: [proxy, single]}
  policyTypes: [Egress]
  egress:
    - ports:
        - port: 7300
        - port: 9090
        - port: 3100
        - port: 3200
---
# The next two policies select pods only if the scraping component is used. Targets can listen on any address and port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: tricord-scraping
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: tricord
      tricord-scraping: "true"
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: In, values: [ingester, single]}
  policyTypes: [Egress]
  egress:
    - {}
---
# Allows proxies to discover Alertmanagers. Policies apply to the API server's own port, which is often not 443.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: tricord-discovery
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: tricord
      app.kubernetes.io/component: proxy
      tricord-scraping: "true"
  policyTypes: [Egress]
  egress:
    - ports:
        - port: 6443
        - port: 8443
---
# Allows proxies to send mail if the notifications component is used. The first policy already allows HTTPS.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: tricord-notifications
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: tricord
      tricord-notifications: "true"
  policyTypes: [Egress]
  egress:
    - ports:
        - port: 25
        - port: 465
        - port: 587
---
# Allows ingesters to connect to brokers if the kafka component is used.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: tricord-kafka
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: tricord
      tricord-kafka: "true"
  policyTypes: [Egress]
  egress:
    - ports:
        - port: 9092
        - port: 9093
        - port: 9094
        - port: 9096
