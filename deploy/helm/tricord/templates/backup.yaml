{{- $name := include "tricord.fullname" . }}
{{- $rpcSecret := include "tricord.rpcSecret" . }}
{{- if and (.Values.backup).enabled (.Values.restore).enabled }}
{{- fail "backups must not run during a restore; set backup.enabled after the restore has finished" }}
{{- end }}
{{- range $task := list "backup" "restore" }}
{{- if (index $.Values $task).enabled }}
{{- $restores := eq $task "restore" }}
{{- $labels := printf "%s\napp.kubernetes.io/component: %s" (include "tricord.labels" $) $task }}
{{- $selector := printf "%s\napp.kubernetes.io/component: %s" (include "tricord.selectorLabels" $) $task }}
{{- $values := mergeOverwrite (deepCopy $.Values) (index $.Values $task) }}
{{- /* `helm upgrade --reuse-values` omits the defaults that the installed release did not have. */}}
{{- $secret := default (printf "tricord-%s" $task) $values.secretName }}
{{- $resources := default (fromYaml "{requests: {cpu: 250m, memory: 512Mi}, limits: {memory: 2Gi}}") $values.resources }}
{{- with $values }}
{{- if not $restores }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-backup
  labels: {{- $labels | nindent 4 }}
spec:
  selector: {{- $selector | nindent 4 }}
  ports:
    - name: http
      port: 7300
      targetPort: http
{{- end }}
---
apiVersion: {{ ternary "batch/v1" "apps/v1" $restores }}
kind: {{ ternary "Job" "Deployment" $restores }}
metadata:
  name: {{ $name }}-{{ $task }}
  labels: {{- $labels | nindent 4 }}
spec:
  {{- if $restores }}
  backoffLimit: 10
  {{- else }}
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  {{- end }}
  template:
    metadata:
      labels: {{- merge (fromYaml $selector) .podLabels | toYaml | nindent 8 }}
      annotations:
        checksum/settings: {{ include "tricord.settings" $ | sha256sum }}
        {{- with .podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      {{- if $restores }}
      restartPolicy: Never
      {{- end }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      {{- if or .serviceAccount.create .serviceAccount.name }}
      serviceAccountName: {{ default $name .serviceAccount.name }}
      {{- end }}
      {{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "affinity" }}
      {{- with index $values $key }}
      {{ $key }}: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- end }}
      securityContext: {{- toYaml .podSecurityContext | nindent 8 }}
      containers:
        - name: tricord
          {{- include "tricord.image" $ | nindent 10 }}
          args:
            - cluster
            - {{ $task }}
            {{- if $restores }}
            - --from=$(LOCATION)
            {{- else }}
            - --into=$(LOCATION)
            - --every={{ default "1d" .every }}
            - --keep={{ default 7 .keep }}
            - --http-listen=[::]:7300
            {{- end }}
            {{- with .extraArgs }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          envFrom:
            - configMapRef:
                name: {{ $name }}-cluster
            - secretRef:
                name: {{ $secret }}
          env:
            {{- if $rpcSecret }}
            - name: TRICORD_RPC_SECRET_FILE
              value: /etc/tricord/rpc-secret/secret
            {{- end }}
            - name: LOCATION
              valueFrom:
                secretKeyRef:
                  name: {{ $secret }}
                  key: LOCATION
            {{- with .env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{- toYaml $resources | nindent 12 }}
          securityContext: {{- toYaml .securityContext | nindent 12 }}
          {{- if not $restores }}
          ports:
            - name: http
              containerPort: 7300
          {{- range list "startup" "liveness" "readiness" }}
          {{ . }}Probe:
            httpGet:
              path: /health/live
              port: http
              {{- if ne $.Values.scheme "HTTP" }}
              scheme: {{ $.Values.scheme }}
              {{- end }}
            timeoutSeconds: 5
            failureThreshold: 6
          {{- end }}
          {{- end }}
      {{- if or $restores $rpcSecret .extraVolumes }}
          volumeMounts:
            {{- if $rpcSecret }}
            - name: rpc-secret
              mountPath: /etc/tricord/rpc-secret
            {{- end }}
            {{- if $restores }}
            - name: work
              mountPath: /tmp
            {{- end }}
            {{- with .extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        {{- if $rpcSecret }}
        - name: rpc-secret
          secret:
            secretName: {{ $rpcSecret }}
        {{- end }}
        {{- if $restores }}
        - name: work
          emptyDir: {}
        {{- end }}
        {{- with .extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
{{- end }}
{{- end }}
{{- end }}
