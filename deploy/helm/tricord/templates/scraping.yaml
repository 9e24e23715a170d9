{{- if include "tricord.scrapes" . }}
{{- $name := printf "%s-scraping" (include "tricord.fullname" .) }}
{{- $account := include "tricord.scrapingAccount" . }}
{{- /* Cluster-wide names include the namespace, so that releases with the same name do not collide. */}}
{{- $clusterName := printf "%s:%s" .Release.Namespace $name }}
{{- $config := default (.Files.Get "files/prometheus.yml") .Values.scraping.config }}
{{- $files := dict }}
{{- if (.Values.clusterMonitoring).enabled }}
{{- range $path, $_ := .Files.Glob "files/cluster-monitoring/cluster-*.yml" }}
{{- $_ := set $files (base $path) ($.Files.Get $path | replace "tricord-agents" (include "tricord.agentsNamespace" $)) }}
{{- end }}
{{- else if contains "cluster-jobs.yml" $config }}
{{- $_ := set $files "cluster-jobs.yml" (.Files.Get "files/cluster-jobs.yml") }}
{{- end }}
# Tricord reloads these files when they change, so the pods have no checksum of them.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "tricord.labels" . | nindent 4 }}
data:
  prometheus.yml: {{ quote $config }}
  {{- range $file, $content := mergeOverwrite $files .Values.scraping.extraFiles }}
  {{ $file | quote }}: {{ $content | quote }}
  {{- end }}
{{- if not (or .Values.serviceAccount.create .Values.serviceAccount.name) }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $account }}
  labels: {{- include "tricord.labels" . | nindent 4 }}
automountServiceAccountToken: false
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $clusterName }}
  labels: {{- include "tricord.labels" . | nindent 4 }}
rules:
  # Service discovery.
  - apiGroups: [""]
    resources: [pods, services, endpoints, nodes, namespaces]
    verbs: [list, watch]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch]
  - apiGroups: [networking.k8s.io]
    resources: [ingresses]
    verbs: [list, watch]
  # The metrics of the kubelets and cAdvisor. nodes/proxy is not granted, because it allows running commands in containers.
  - apiGroups: [""]
    resources: [nodes/metrics]
    verbs: [get]
  # The metrics of the API server.
  - nonResourceURLs: [/metrics]
    verbs: [get]
  {{- if (.Values.prometheusOperator).enabled }}
  - apiGroups: [monitoring.coreos.com]
    resources: [servicemonitors, podmonitors, prometheusrules]
    verbs: [list, watch]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $clusterName }}
  labels: {{- include "tricord.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $clusterName }}
subjects:
  - kind: ServiceAccount
    name: {{ $account }}
    namespace: {{ .Release.Namespace }}
{{- if (.Values.prometheusOperator).enabled }}
{{- range .Values.prometheusOperator.secretNamespaces }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: {{ quote $clusterName }}, namespace: {{ quote . }}}
rules: [{apiGroups: [""], resources: [secrets, configmaps], verbs: [list, watch]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: {{ quote $clusterName }}, namespace: {{ quote . }}}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ quote $clusterName }}}
subjects: [{kind: ServiceAccount, name: {{ $account }}, namespace: {{ $.Release.Namespace }}}]
{{- end }}
{{- end }}
{{- if .Values.networkPolicy.enabled }}
---
# Targets can listen on any address and port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels: {{- include "tricord.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "tricord.selectorLabels" . | nindent 6 }}
      app.kubernetes.io/component: ingester
  policyTypes: [Egress]
  egress:
    - {}
---
# Allows proxies to discover Alertmanagers. Policies apply to the API server's own port, which is often not 443.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "tricord.fullname" . }}-discovery
  labels: {{- include "tricord.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "tricord.selectorLabels" . | nindent 6 }}
      app.kubernetes.io/component: proxy
  policyTypes: [Egress]
  egress:
    - ports:
        - port: 6443
        - port: 8443
{{- end }}
{{- end }}
