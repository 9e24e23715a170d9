# The Service for writes, queries, and backup and restore with `tricord cluster`.
apiVersion: v1
kind: Service
metadata:
  name: tricord
  labels:
    app.kubernetes.io/component: single
spec:
  selector:
    app.kubernetes.io/component: single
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
    - name: rpc
      port: 7301
      targetPort: rpc
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tricord
  labels:
    app.kubernetes.io/component: single
spec:
  serviceName: tricord
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/component: single
  template:
    metadata:
      labels:
        app.kubernetes.io/component: single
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
      containers:
        - name: tricord
          image: tricord
          args:
            - all
          envFrom:
            - configMapRef:
                name: tricord-cluster
          ports:
            - name: http
              containerPort: 7300
            - name: rpc
              containerPort: 7301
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
              memory: 4Gi
            limits:
              memory: 4Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          volumeMounts:
            - name: data
              mountPath: /var/lib/tricord
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests:
            storage: 100Gi
