# Data nodes store shards in RocksDB and run query fragments on their local data.
apiVersion: v1
kind: Service
metadata:
  name: tricord-querier
  labels:
    app.kubernetes.io/component: querier
spec:
  clusterIP: None
  # Peers must be able to resolve each other before they are ready.
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/component: querier
  ports:
    - name: http
      port: 7300
      targetPort: http
    - name: rpc
      port: 7301
      targetPort: rpc
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: tricord-querier
  labels:
    app.kubernetes.io/component: querier
spec:
  serviceName: tricord-querier
  replicas: 3
  # Start all pods in parallel. An ordered cold start would deadlock, because a pod needs its peers to become ready.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      app.kubernetes.io/component: querier
  template:
    metadata:
      labels:
        app.kubernetes.io/component: querier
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
      # The loss of one machine must not take two replicas.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  app.kubernetes.io/component: querier
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: topology.kubernetes.io/zone
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/component: querier
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              app.kubernetes.io/component: querier
      containers:
        - name: tricord
          image: tricord
          args:
            - querier
            - --advertise=$(POD_NAME).tricord-querier:7301
          envFrom:
            - configMapRef:
                name: tricord-cluster
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: TRICORD_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
          ports:
            - name: http
              containerPort: 7300
            - name: rpc
              containerPort: 7301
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
              cpu: "2"
              memory: 8Gi
            limits:
              memory: 8Gi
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
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: tricord-querier
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/component: querier
