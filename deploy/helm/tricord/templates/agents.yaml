{{- /* Adapts the manifests in files/agents, which kustomize uses too. */}}
{{- if (.Values.clusterMonitoring).enabled }}
{{- $values := .Values.clusterMonitoring }}
{{- $namespace := include "tricord.agentsNamespace" . }}
{{- $endpoint := printf "%s://%s-ingester.%s:4318" (lower .Values.scheme) (include "tricord.fullname" .) .Release.Namespace }}
{{- if dig "createNamespace" true $values }}
{{- if eq $namespace .Release.Namespace }}
{{- fail "clusterMonitoring.namespace must differ from the release's namespace, unless createNamespace is false" }}
{{- end }}
---
# Even the baseline Pod Security Standard forbids host mounts.
apiVersion: v1
kind: Namespace
metadata:
  name: {{ $namespace }}
  labels:
    pod-security.kubernetes.io/enforce: privileged
    tricord-sender: "true"
{{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: tricord-connection, namespace: {{ $namespace }}}
data:
  TRICORD_ENDPOINT: {{ $endpoint }}
{{- if .Values.networkPolicy.enabled }}
---
{{ .Files.Get "files/agents/network-policies.yaml" | replace "tricord-agents" $namespace
  | replace "metadata.name: tricord}" (printf "metadata.name: %q}" .Release.Namespace) }}
{{- end }}

{{- $agents := dict "logs" $values.logs "events" $values.events
  "node-exporter" $values.nodeExporter "kube-state-metrics" $values.kubeStateMetrics }}
{{- range $name, $agent := $agents }}
{{- /* After `helm upgrade --reuse-values` from an earlier release, the defaults are missing. */}}
{{- $agent = default dict $agent }}
{{- if dig "enabled" true $agent }}
{{- $files := dict }}
{{- with $.Files.Get (printf "files/agents/collector-%s.yaml" $name) }}
{{- $_ := set $files "collector-export.yaml" ($.Files.Get "files/agents/collector-export.yaml") }}
{{- $_ := set $files (printf "collector-%s.yaml" $name) . }}
{{- with $agent.config }}
{{- $_ := set $files "collector-custom.yaml" (toYaml .) }}
{{- end }}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: {{ $name }}, namespace: {{ $namespace }}}
data: {{- toYaml $files | nindent 2 }}
{{- end }}

{{- range $.Files.Get (printf "files/agents/%s.yaml" $name) | replace "tricord-agents" $namespace | splitList "\n---\n" }}
{{- $object := fromYaml . }}
{{- with ($object.spec).template }}
{{- $container := first .spec.containers }}
{{- $_ := mergeOverwrite .spec (pick $agent "nodeSelector" "tolerations" "affinity" "priorityClassName" "imagePullSecrets") }}
{{- $_ := mergeOverwrite $container (pick $agent "image" "resources" "securityContext") }}
{{- $_ := set $container "args" (concat $container.args (default list $agent.extraArgs)) }}
{{- if $files }}
{{- $_ := set .metadata "annotations" (dict "checksum/settings" (list $endpoint $files | toYaml | sha256sum)) }}
{{- if $agent.config }}
{{- $_ := set $container "args" (append $container.args "--config=/etc/otelcol/collector-custom.yaml") }}
{{- end }}
{{- with $values.credentialsSecret }}
{{- $_ := set (last $container.envFrom) "secretRef" (dict "name" .) }}
{{- end }}
{{- end }}
{{- end }}
---
{{ toYaml $object }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
