# Proxies serve the query APIs that Grafana uses. They are stateless.
apiVersion: v1
kind: Service
metadata:
  name: tricord-proxy
  labels:
    app.kubernetes.io/component: proxy
spec:
  selector:
    app.kubernetes.io/component: proxy
  ports:
    - name: http
      port: 7300
      targetPort: http
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: tricord-proxy
  labels:
    app.kubernetes.io/component: proxy
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/component: proxy
  template:
    metadata:
      labels:
        app.kubernetes.io/component: proxy
      annotations:
        cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes: sql-spill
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
              app.kubernetes.io/component: proxy
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/component: proxy
      containers:
        - name: tricord
          image: tricord
          args:
            - proxy
            - --advertise=$(POD_IP):7301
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
            - name: TMPDIR
              value: /var/tmp/sql-spill
          ports:
            - name: http
              containerPort: 7300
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
          volumeMounts:
            - name: sql-spill
              mountPath: /var/tmp/sql-spill
      volumes:
        # Tricord limits the size itself. With a sizeLimit, a large query could get the pod evicted.
        - name: sql-spill
          emptyDir: {}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tricord-proxy
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/component: proxy
