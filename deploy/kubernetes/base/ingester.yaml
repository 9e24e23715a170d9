# Ingesters accept OTLP, remote write, log and profile requests. They are stateless.
apiVersion: v1
kind: Service
metadata:
  name: tricord-ingester
  labels:
    app.kubernetes.io/component: ingester
spec:
  selector:
    app.kubernetes.io/component: ingester
  ports:
    - name: http
      port: 7300
      targetPort: http
    - name: otlp-grpc
      port: 4317
      targetPort: otlp-grpc
    - name: otlp-http
      port: 4318
      targetPort: otlp-http
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: tricord-ingester
  labels:
    app.kubernetes.io/component: ingester
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/component: ingester
  template:
    metadata:
      labels:
        app.kubernetes.io/component: ingester
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 120
      securityContext:
        runAsNonRoot: true
        runAsUser: 17300
        runAsGroup: 17300
        fsGroup: 17300
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/component: ingester
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/component: ingester
      containers:
        - name: tricord
          image: tricord
          args:
            - ingester
            - --advertise=$(POD_IP):7301
            - --otlp-grpc-listen=[::]:4317
            - --otlp-http-listen=[::]:4318
          envFrom:
            - configMapRef:
                name: tricord-cluster
          env:
            - name: POD_IP
              valueFrom:
                fieldRef:
                  fieldPath: status.podIP
            - name: TRICORD_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
          ports:
            - name: http
              containerPort: 7300
            - name: otlp-grpc
              containerPort: 4317
            - name: otlp-http
              containerPort: 4318
          terminationMessagePolicy: FallbackToLogsOnError
          startupProbe:
            httpGet:
              path: /health/live
              port: http
            periodSeconds: 2
            timeoutSeconds: 5
            failureThreshold: 300
          livenessProbe:
            httpGet:
              path: /health/live
              port: http
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /health/ready
              port: http
            periodSeconds: 5
            timeoutSeconds: 5
          lifecycle:
            preStop:
              # Allows time for the pod to be removed from Service endpoints before it stops accepting requests.
              sleep:
                seconds: 5
          resources:
            requests:
              cpu: "1"
              memory: 2Gi
            limits:
              memory: 2Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tricord-ingester
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/component: ingester
