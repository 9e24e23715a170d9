{{- if .Values.networkPolicy.enabled }}
{{- $name := include "tricord.fullname" . }}
{{- $own := include "tricord.selectorLabels" . }}
# Denies all traffic except RPC between Tricord processes, DNS lookups and the traffic allowed below.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "tricord.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- $own | nindent 6 }}
  policyTypes: [Ingress, Egress]
  ingress:
    - from:
        - podSelector:
            matchLabels: {{- $own | nindent 14 }}
      ports:
        - port: 7301
        # Proxies query each other for rule state.
        - port: 7300
  egress:
    - to:
        - podSelector:
            matchLabels: {{- $own | nindent 14 }}
      ports:
        - port: 7301
        # Proxies query each other for rule state.
        - port: 7300
    - ports:
        - port: 53
          protocol: UDP
        - port: 53
          protocol: TCP
    # Alertmanagers, an identity provider's signing keys, and object storage for backups.
    - ports:
        - port: 9093
        - port: 443
{{- if .Values.networkPolicy.cloudCredentials }}
---
# Allows data nodes and backups to fetch credentials for object storage. Ingesters and proxies do not need them, and send requests
# to URLs that users configure.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-cloud-credentials
  labels: {{- include "tricord.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- $own | nindent 6 }}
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
{{- end }}
{{- if .Values.networkPolicy.federationPorts }}
---
# Allows proxies to query federation members.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-federation
  labels: {{- include "tricord.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- $own | nindent 6 }}
      app.kubernetes.io/component: proxy
  policyTypes: [Egress]
  egress:
    - ports:
        {{- range .Values.networkPolicy.federationPorts }}
        - port: {{ . }}
        {{- end }}
{{- end }}
{{- if and .Values.notifications.enabled .Values.notifications.egressPorts }}
---
# Allows proxies to reach the receivers of notifications.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-notifications
  labels: {{- include "tricord.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- $own | nindent 6 }}
      app.kubernetes.io/component: proxy
  policyTypes: [Egress]
  egress:
    - ports:
        {{- range .Values.notifications.egressPorts }}
        - port: {{ . }}
        {{- end }}
{{- end }}
{{- if and .Values.networkPolicy.kafkaPorts (list .Values.settings .Values.env .Values.ingester.env | toYaml | contains "TRICORD_KAFKA") }}
---
# Allows ingesters to connect to brokers.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-kafka
  labels: {{- include "tricord.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- $own | nindent 6 }}
      app.kubernetes.io/component: ingester
  policyTypes: [Egress]
  egress:
    - ports:
        {{- range .Values.networkPolicy.kafkaPorts }}
        - port: {{ . }}
        {{- end }}
{{- end }}
{{- range $who, $ports := dict "reader" (list 7300 5432) "sender" (list 7300 4317 4318) }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}-{{ $who }}s
  labels: {{- include "tricord.labels" $ | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- $own | nindent 6 }}
      {{- if eq $who "sender" }}
      app.kubernetes.io/component: ingester
      {{- end }}
  policyTypes: [Ingress]
  ingress:
    - from:
        {{- range list "namespaceSelector" "podSelector" }}
        - {{ . }}:
            matchLabels:
              tricord-{{ $who }}: "true"
        {{- end }}
      ports:
        {{- range $ports }}
        - port: {{ . }}
        {{- end }}
        {{- range (ternary $.Values.ingester $.Values.proxy (eq $who "sender")).extraPorts }}
        - port: {{ default .port .targetPort }}
          protocol: {{ default "TCP" .protocol }}
        {{- end }}
{{- end }}
{{- end }}
{{- if ne (toString .Values.networkPolicy.rpc) "false" }}
---
# Only the pods of Tricord's namespace may reach the RPC port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "tricord.fullname" . }}-rpc
  labels: {{- include "tricord.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "tricord.selectorLabels" . | nindent 6 }}
    matchExpressions:
      - {key: app.kubernetes.io/component, operator: In, values: [metadata, querier]}
  policyTypes: [Ingress]
  {{- if not .Values.networkPolicy.enabled }}
  ingress:
    - from:
        - podSelector: {}
      ports:
        - port: 7301
    # Health checks and metrics.
    - ports:
        - port: 7300
  {{- end }}
{{- end }}
