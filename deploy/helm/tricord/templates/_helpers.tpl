{{- define "tricord.name" -}}
{{ default .Chart.Name .Values.nameOverride | trunc 63 | trimSuffix "-" }}
{{- end }}

{{- define "tricord.fullname" -}}
{{- $name := include "tricord.name" . -}}
{{- $full := ternary .Release.Name (printf "%s-%s" .Release.Name $name) (contains $name .Release.Name) -}}
{{ default $full .Values.fullnameOverride | trunc 50 | trimSuffix "-" }}
{{- end }}

{{/* These labels are used in selectors and volume claim templates, which are immutable, so they omit the version. */}}
{{- define "tricord.selectorLabels" -}}
app.kubernetes.io/name: {{ include "tricord.name" . }}
app.kubernetes.io/part-of: tricord
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end }}

{{- define "tricord.labels" -}}
{{ include "tricord.selectorLabels" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end }}

{{- define "tricord.image" -}}
{{- with .Values.image -}}
image: {{ .repository }}{{ if .digest }}@{{ .digest }}{{ else }}:{{ default $.Chart.AppVersion .tag }}{{ end }}
{{- with .pullPolicy }}
imagePullPolicy: {{ . }}
{{- end }}
{{- end }}
{{- end }}

{{- define "tricord.settings" -}}
{{- $name := include "tricord.fullname" . -}}
{{- $members := list -}}
{{- range $i := until (int .Values.metadata.replicas) -}}
{{- $members = append $members (printf "%s-metadata-%d.%s-metadata:7301" $name $i $name) -}}
{{- end -}}
{{- $all := dict "TRICORD_METADATA" (join "," $members) "TRICORD_CREATE_CLUSTER" "true"
  "TRICORD_HTTP_LISTEN" "[::]:7300" "TRICORD_RPC_LISTEN" "[::]:7301"
  "TRICORD_DATA_DIR" "/var/lib/tricord" "TRICORD_LOG_FORMAT" "json" -}}
{{- if (.Values.prometheusOperator).enabled -}}
{{- $_ := set $all "TRICORD_OPERATOR_ENABLED" "true" -}}
{{- with .Values.prometheusOperator.secretNamespaces -}}
{{- $_ := set $all "TRICORD_OPERATOR_SECRET_NAMESPACES" (join "," .) -}}
{{- end -}}
{{- end -}}
{{- /* Avoid `merge`, because it treats false, 0 and "" as unset. */ -}}
{{- range $key, $value := .Values.settings -}}
{{- $_ := set $all $key (kindIs "float64" $value | ternary (int64 $value) $value | toString) -}}
{{- end -}}
{{ toYaml $all }}
{{- end }}

{{/* The Secret for internal RPC. Empty if clients need not authenticate, or if the values protect the port otherwise. */}}
{{- define "tricord.rpcSecret" -}}
{{- $variables := toJson (list .Values.settings .Values.env .Values.metadata.env .Values.querier.env .Values.ingester.env .Values.proxy.env) -}}
{{- $isNeeded := and (regexMatch "TRICORD_(WEB_CONFIG|ACCESS)" $variables) (not (regexMatch "TRICORD_RPC_(TLS|SECRET_FILE)" $variables)) -}}
{{- $name := printf "%s-rpc" (include "tricord.fullname" .) -}}
{{- if .Values.rpcSecretName -}}
{{ .Values.rpcSecretName }}
{{- /* An installed Secret stays, because the running pods require it. */ -}}
{{- else if or $isNeeded (lookup "v1" "Secret" .Release.Namespace $name) -}}
{{ $name }}
{{- end -}}
{{- end }}

{{/* The service account of the pods that read the scrape configuration: the configured one, or else a dedicated one. */}}
{{- define "tricord.scrapingAccount" -}}
{{- $name := include "tricord.fullname" . -}}
{{ default (ternary $name (printf "%s-scraping" $name) .Values.serviceAccount.create) .Values.serviceAccount.name }}
{{- end }}

{{/* Not empty if the ingesters and proxies read the scrape configuration. */}}
{{- define "tricord.scrapes" -}}
{{ if or .Values.scraping.enabled (.Values.clusterMonitoring).enabled (.Values.prometheusOperator).enabled }}true{{ end }}
{{- end }}

{{- define "tricord.agentsNamespace" -}}
{{ default (printf "%s-agents" (trunc 56 .Release.Namespace)) .Values.clusterMonitoring.namespace }}
{{- end }}
