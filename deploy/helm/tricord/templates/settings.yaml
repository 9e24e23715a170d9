apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "tricord.fullname" . }}-cluster
  labels: {{- include "tricord.labels" . | nindent 4 }}
data: {{- include "tricord.settings" . | nindent 2 }}
{{- $secret := include "tricord.rpcSecret" . }}
{{- if and $secret (not .Values.rpcSecretName) }}
{{- $installed := lookup "v1" "Secret" .Release.Namespace $secret }}
{{- if and .Release.IsUpgrade (not $installed) (not (hasKey .Values.settings "TRICORD_RPC_SECRET_OPTIONAL")) }}
{{- fail "the running pods do not have the RPC secret yet; upgrade with --set settings.TRICORD_RPC_SECRET_OPTIONAL=true, and then again with false" }}
{{- end }}
---
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  labels: {{- include "tricord.labels" . | nindent 4 }}
data:
  secret: {{ dig "data" "secret" (randAlphaNum 48 | b64enc) $installed }}
{{- end }}
