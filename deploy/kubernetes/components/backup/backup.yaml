# Exposes the metrics of the backups to the service-monitor component.
apiVersion: v1
kind: Service
metadata:
  name: tricord-backup
  labels:
    app.kubernetes.io/name: tricord
    app.kubernetes.io/part-of: tricord
    app.kubernetes.io/component: backup
spec:
  selector:
    app.kubernetes.io/name: tricord
    app.kubernetes.io/part-of: tricord
    app.kubernetes.io/component: backup
  ports:
    - name: http
      port: 7300
      targetPort: http
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: tricord-backup
  labels:
    app.kubernetes.io/name: tricord
    app.kubernetes.io/part-of: tricord
    app.kubernetes.io/component: backup
spec:
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels:
      app.kubernetes.io/name: tricord
      app.kubernetes.io/part-of: tricord
      app.kubernetes.io/component: backup
  template:
    metadata:
      labels:
        app.kubernetes.io/name: tricord
        app.kubernetes.io/part-of: tricord
        app.kubernetes.io/component: backup
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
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
          image: tricord:0.3.0
          args:
            - cluster
            - backup
            - --into=$(LOCATION)
            - --every=1d
            - --keep=7
            - --http-listen=[::]:7300
          envFrom:
            - configMapRef:
                name: tricord-cluster
            - secretRef:
                name: tricord-backup
          env:
            # Without this key, the pod must not start: the argument would name a directory in the container.
            - name: LOCATION
              valueFrom:
                secretKeyRef:
                  name: tricord-backup
                  key: LOCATION
            # Only overlays/single has this key.
            - name: TRICORD_METADATA
              valueFrom:
                configMapKeyRef:
                  name: tricord-cluster
                  key: TRICORD_ADVERTISE
                  optional: true
          terminationMessagePolicy: FallbackToLogsOnError
          resources:
            requests:
              cpu: 250m
              memory: 512Mi
            limits:
              memory: 2Gi
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          ports:
            - name: http
              containerPort: 7300
          startupProbe:
            httpGet:
              path: /health/live
              port: http
            timeoutSeconds: 5
            failureThreshold: 6
          livenessProbe:
            httpGet:
              path: /health/live
              port: http
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet:
              path: /health/live
              port: http
            timeoutSeconds: 5
            failureThreshold: 6
