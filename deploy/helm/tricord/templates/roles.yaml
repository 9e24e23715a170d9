{{- $name := include "tricord.fullname" . }}
{{- $rpcSecret := include "tricord.rpcSecret" . }}
{{- range $role := list "metadata" "querier" "ingester" "proxy" }}
{{- $stores := has $role (list "metadata" "querier") }}
{{- $scrapes := and (not $stores) (not (empty (include "tricord.scrapes" $))) }}
{{- $notifies := and $.Values.notifications.enabled (eq $role "proxy") }}
{{- $spills := eq $role "proxy" }}
{{- $host := ternary (printf "$(POD_NAME).%s-%s" $name $role) "$(POD_IP)" $stores }}
{{- $ports := ternary (dict "http" 7300 "rpc" 7301) (dict "http" 7300) $stores }}
{{- if eq $role "ingester" }}
{{- $ports = dict "http" 7300 "otlp-grpc" 4317 "otlp-http" 4318 }}
{{- end }}
{{- $labels := printf "%s\napp.kubernetes.io/component: %s" (include "tricord.labels" $) $role }}
{{- $selector := printf "%s\napp.kubernetes.io/component: %s" (include "tricord.selectorLabels" $) $role }}
{{- $values := mergeOverwrite (deepCopy $.Values) (index $.Values $role) }}
{{- if and $stores (not $.Values.sharedMachines) }}
{{- $key := "requiredDuringSchedulingIgnoredDuringExecution" }}
{{- $term := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (fromYaml $selector)) }}
{{- $terms := append (default list (get (default dict ($values.affinity).podAntiAffinity) $key)) $term }}
{{- $values = mergeOverwrite $values (dict "affinity" (dict "podAntiAffinity" (dict $key $terms))) }}
{{- end }}
{{- with $values }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-{{ $role }}
  labels: {{- $labels | nindent 4 }}
  {{- with (.service).annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- if $stores }}
  clusterIP: None
  publishNotReadyAddresses: true
  {{- end }}
  {{- with (.service).type }}
  type: {{ . }}
  {{- end }}
  selector: {{- $selector | nindent 4 }}
  ports:
    {{- range $port, $number := $ports }}
    - name: {{ $port }}
      port: {{ $number }}
      targetPort: {{ $port }}
    {{- end }}
    {{- with .extraPorts }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
---
apiVersion: apps/v1
kind: {{ ternary "StatefulSet" "Deployment" $stores }}
metadata:
  name: {{ $name }}-{{ $role }}
  labels: {{- $labels | nindent 4 }}
spec:
  {{- if $stores }}
  serviceName: {{ $name }}-{{ $role }}
  podManagementPolicy: Parallel
  {{- end }}
  {{- if not (kindIs "invalid" .replicas) }}
  replicas: {{ .replicas }}
  {{- end }}
  selector:
    matchLabels: {{- $selector | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (fromYaml $selector) .podLabels | toYaml | nindent 8 }}
      annotations:
        checksum/settings: {{ include "tricord.settings" $ | sha256sum }}
        {{- if $spills }}
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: sql-spill
        {{- end }}
        {{- with .podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      automountServiceAccountToken: {{ $scrapes }}
      enableServiceLinks: false
      terminationGracePeriodSeconds: 120
      {{- if $scrapes }}
      serviceAccountName: {{ include "tricord.scrapingAccount" $ }}
      {{- else if or .serviceAccount.create .serviceAccount.name }}
      serviceAccountName: {{ default $name .serviceAccount.name }}
      {{- end }}
      {{- range $key := list "imagePullSecrets" "nodeSelector" "tolerations" "affinity" }}
      {{- with index $values $key }}
      {{ $key }}: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- end }}
      securityContext: {{- toYaml .podSecurityContext | nindent 8 }}
      topologySpreadConstraints:
        {{- with .topologySpreadConstraints }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        {{- range list "topology.kubernetes.io/zone" "kubernetes.io/hostname" }}
        - maxSkew: 1
          topologyKey: {{ . }}
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- $selector | nindent 14 }}
        {{- end }}
        {{- end }}
      containers:
        - name: tricord
          {{- include "tricord.image" $ | nindent 10 }}
          args:
            - {{ $role }}
            - --advertise={{ $host }}:7301
            {{- if eq $role "ingester" }}
            - --otlp-grpc-listen=[::]:4317
            - --otlp-http-listen=[::]:4318
            {{- end }}
          envFrom:
            - configMapRef:
                name: {{ $name }}-cluster
          env:
            {{- if $rpcSecret }}
            - name: TRICORD_RPC_SECRET_FILE
              value: /etc/tricord/rpc-secret/secret
            {{- end }}
            {{- if $scrapes }}
            - name: TRICORD_SCRAPE_CONFIG
              value: /etc/tricord/scraping/prometheus.yml
            {{- end }}
            {{- if $notifies }}
            - name: TRICORD_ALERTMANAGER_CONFIG
              value: /etc/tricord/notifications/alertmanager.yaml
            - name: TRICORD_ON_CALL_CONFIG
              value: /etc/tricord/notifications/on-call.yaml
            {{- end }}
            - name: {{ ternary "POD_NAME" "POD_IP" $stores }}
              valueFrom:
                fieldRef:
                  fieldPath: {{ ternary "metadata.name" "status.podIP" $stores }}
            - name: TRICORD_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            {{- if $spills }}
            - name: TMPDIR
              value: /var/tmp/sql-spill
            {{- end }}
            {{- with .env }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            {{- range $port, $number := $ports }}
            - name: {{ $port }}
              containerPort: {{ $number }}
            {{- end }}
          terminationMessagePolicy: FallbackToLogsOnError
          {{- range $probe, $rest := dict "startup" (dict "path" "live" "periodSeconds" 2 "failureThreshold" 300)
            "liveness" (dict "path" "live" "periodSeconds" 10 "failureThreshold" 6)
            "readiness" (dict "path" "ready" "periodSeconds" 5) }}
          {{ $probe }}Probe:
            httpGet:
              path: /health/{{ $rest.path }}
              port: http
              {{- if ne $.Values.scheme "HTTP" }}
              scheme: {{ $.Values.scheme }}
              {{- end }}
            timeoutSeconds: 5
            {{- omit $rest "path" | toYaml | nindent 12 }}
          {{- end }}
          lifecycle:
            preStop:
              sleep:
                seconds: 5
          resources: {{- toYaml .resources | nindent 12 }}
          securityContext: {{- toYaml .securityContext | nindent 12 }}
          {{- if or $stores $scrapes $spills $rpcSecret .extraVolumeMounts }}
          volumeMounts:
            {{- if $rpcSecret }}
            - name: rpc-secret
              mountPath: /etc/tricord/rpc-secret
            {{- end }}
            {{- if $stores }}
            - name: data
              mountPath: /var/lib/tricord
            {{- end }}
            {{- if $scrapes }}
            - name: scraping
              mountPath: /etc/tricord/scraping
            {{- end }}
            {{- if $notifies }}
            - name: notifications
              mountPath: /etc/tricord/notifications
            {{- end }}
            {{- if $spills }}
            - name: sql-spill
              mountPath: /var/tmp/sql-spill
            {{- end }}
            {{- with .extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          {{- end }}
      {{- if or $scrapes $spills $rpcSecret .extraVolumes }}
      volumes:
        {{- if $rpcSecret }}
        - name: rpc-secret
          secret:
            secretName: {{ $rpcSecret }}
        {{- end }}
        {{- if $scrapes }}
        - name: scraping
          configMap:
            name: {{ $name }}-scraping
        {{- end }}
        {{- if $notifies }}
        - name: notifications
          secret:
            secretName: {{ .notifications.secretName }}
        {{- end }}
        {{- if $spills }}
        - name: sql-spill
          emptyDir: {}
        {{- end }}
        {{- with .extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- end }}
  {{- if $stores }}
  volumeClaimTemplates:
    - metadata:
        name: data
        labels: {{- include "tricord.selectorLabels" $ | nindent 10 }}
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .storage.storageClassName }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .storage.size }}
  {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}-{{ $role }}
  labels: {{- include "tricord.labels" $ | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {{- $selector | nindent 6 }}
{{- end }}
{{- end }}
