# The base of release 0.1.0, as rendered by kustomize. The current manifests must apply cleanly on top of it.
apiVersion: v1
kind: Namespace
metadata:
  labels:
    app.kubernetes.io/name: tricord
    app.kubernetes.io/part-of: tricord
    pod-security.kubernetes.io/enforce: restricted
  name: tricord
---
apiVersion: v1
data:
  TRICORD_DATA_DIR: /var/lib/tricord
  TRICORD_HTTP_LISTEN: 0.0.0.0:7300
  TRICORD_LOG_FORMAT: json
  TRICORD_METADATA: tricord-metadata-0.tricord-metadata:7301,tricord-metadata-1.tricord-metadata:7301,tricord-metadata-2.tricord-metadata:7301
  TRICORD_RPC_LISTEN: 0.0.0.0:7301
kind: ConfigMap
metadata:
  labels:
    app.kubernetes.io/name: tricord
    app.kubernetes.io/part-of: tricord
  name: tricord-cluster-tb2hbbdh46
  namespace: tricord
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: ingester
    app.kubernetes.io/name: tricord
    app.kubernetes.io/part-of: tricord
  name: tricord-ingester
  namespace: tricord
spec:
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
  selector:
    app.kubernetes.io/component: ingester
    app.kubernetes.io/name: tricord
    app.kubernetes.io/part-of: tricord
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: metadata
    app.kubernetes.io/name: tricord
    app.kubernetes.io/part-of: tricord
  name: tricord-metadata
  namespace: tricord
spec:
  clusterIP: None
  ports:
  - name: http
    port: 7300
    targetPort: http
  - name: rpc
    port: 7301
    targetPort: rpc
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/component: metadata
    app.kubernetes.io/name: tricord
    app.kubernetes.io/part-of: tricord
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: proxy
    app.kubernetes.io/name: tricord
    app.kubernetes.io/part-of: tricord
  name: tricord-proxy
  namespace: tricord
spec:
  ports:
  - name: http
    port: 7300
    targetPort: http
  selector:
    app.kubernetes.io/component: proxy
    app.kubernetes.io/name: tricord
    app.kubernetes.io/part-of: tricord
---
apiVersion: v1
kind: Service
metadata:
  labels:
    app.kubernetes.io/component: querier
    app.kubernetes.io/name: tricord
    app.kubernetes.io/part-of: tricord
  name: tricord-querier
  namespace: tricord
spec:
  clusterIP: None
  ports:
  - name: http
    port: 7300
    targetPort: http
  - name: rpc
    port: 7301
    targetPort: rpc
  publishNotReadyAddresses: true
  selector:
    app.kubernetes.io/component: querier
    app.kubernetes.io/name: tricord
    app.kubernetes.io/part-of: tricord
---
apiVersion: apps/v1
kind: Deployment
metadata:
  labels:
    app.kubernetes.io/component: ingester
    app.kubernetes.io/name: tricord
    app.kubernetes.io/part-of: tricord
  name: tricord-ingester
  namespace: tricord
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/component: ingester
      app.kubernetes.io/name: tricord
      app.kubernetes.io/part-of: tricord
  template:
    metadata:
      labels:
        app.kubernetes.io/component: ingester
        app.kubernetes.io/name: tricord
        app.kubernetes.io/part-of: tricord
    spec:
      automountServiceAccountToken: false
      containers:
      - args:
        - ingester
        - --advertise=$(POD_IP):7301
        - --otlp-grpc-listen=0.0.0.0:4317
        - --otlp-http-listen=0.0.0.0:4318
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: POD_IP
          valueFrom:
            fieldRef:
              fieldPath: status.podIP
        - name: TRICORD_ZONE
          valueFrom:
            fieldRef:
              fieldPath: metadata.labels['topology.kubernetes.io/zone']
        envFrom:
        - configMapRef:
            name: tricord-cluster-tb2hbbdh46
        image: tricord:0.1.0
        lifecycle:
          preStop:
            sleep:
              seconds: 5
        livenessProbe:
          failureThreshold: 6
          httpGet:
            path: /health/live
            port: http
          periodSeconds: 10
        name: tricord
        ports:
        - containerPort: 7300
          name: http
        - containerPort: 7301
          name: rpc
        - containerPort: 4317
          name: otlp-grpc
        - containerPort: 4318
          name: otlp-http
        readinessProbe:
          httpGet:
            path: /health/ready
            port: http
          periodSeconds: 5
        resources:
          limits:
            memory: 2Gi
          requests:
            cpu: "1"
            memory: 2Gi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        startupProbe:
          failureThreshold: 300
          httpGet:
            path: /health/live
            port: http
          periodSeconds: 2
        volumeMounts:
        - mountPath: /var/lib/tricord
          name: data
      enableServiceLinks: false
      securityContext:
        fsGroup: 17300
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 17300
        runAsNonRoot: true
        runAsUser: 17300
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 120
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: ingester
            app.kubernetes.io/name: tricord
            app.kubernetes.io/part-of: tricord
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: ingester
            app.kubernetes.io/name: tricord
            app.kubernetes.io/part-of: tricord
        maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - emptyDir:
          sizeLimit: 64Mi
        name: data
---
apiVersion: apps/v1
kind: Deployment
metadata:
  labels:
    app.kubernetes.io/component: proxy
    app.kubernetes.io/name: tricord
    app.kubernetes.io/part-of: tricord
  name: tricord-proxy
  namespace: tricord
spec:
  replicas: 2
  selector:
    matchLabels:
      app.kubernetes.io/component: proxy
      app.kubernetes.io/name: tricord
      app.kubernetes.io/part-of: tricord
  template:
    metadata:
      labels:
        app.kubernetes.io/component: proxy
        app.kubernetes.io/name: tricord
        app.kubernetes.io/part-of: tricord
    spec:
      automountServiceAccountToken: false
      containers:
      - args:
        - proxy
        - --advertise=$(POD_IP):7301
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: POD_IP
          valueFrom:
            fieldRef:
              fieldPath: status.podIP
        - name: TRICORD_ZONE
          valueFrom:
            fieldRef:
              fieldPath: metadata.labels['topology.kubernetes.io/zone']
        envFrom:
        - configMapRef:
            name: tricord-cluster-tb2hbbdh46
        image: tricord:0.1.0
        lifecycle:
          preStop:
            sleep:
              seconds: 5
        livenessProbe:
          failureThreshold: 6
          httpGet:
            path: /health/live
            port: http
          periodSeconds: 10
        name: tricord
        ports:
        - containerPort: 7300
          name: http
        - containerPort: 7301
          name: rpc
        readinessProbe:
          httpGet:
            path: /health/ready
            port: http
          periodSeconds: 5
        resources:
          limits:
            memory: 2Gi
          requests:
            cpu: "1"
            memory: 2Gi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        startupProbe:
          failureThreshold: 300
          httpGet:
            path: /health/live
            port: http
          periodSeconds: 2
        volumeMounts:
        - mountPath: /var/lib/tricord
          name: data
      enableServiceLinks: false
      securityContext:
        fsGroup: 17300
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 17300
        runAsNonRoot: true
        runAsUser: 17300
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 120
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: proxy
            app.kubernetes.io/name: tricord
            app.kubernetes.io/part-of: tricord
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: proxy
            app.kubernetes.io/name: tricord
            app.kubernetes.io/part-of: tricord
        maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
      volumes:
      - emptyDir:
          sizeLimit: 64Mi
        name: data
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  labels:
    app.kubernetes.io/component: metadata
    app.kubernetes.io/name: tricord
    app.kubernetes.io/part-of: tricord
  name: tricord-metadata
  namespace: tricord
spec:
  podManagementPolicy: Parallel
  replicas: 3
  selector:
    matchLabels:
      app.kubernetes.io/component: metadata
      app.kubernetes.io/name: tricord
      app.kubernetes.io/part-of: tricord
  serviceName: tricord-metadata
  template:
    metadata:
      labels:
        app.kubernetes.io/component: metadata
        app.kubernetes.io/name: tricord
        app.kubernetes.io/part-of: tricord
    spec:
      automountServiceAccountToken: false
      containers:
      - args:
        - metadata
        - --advertise=$(POD_NAME).tricord-metadata:7301
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: POD_IP
          valueFrom:
            fieldRef:
              fieldPath: status.podIP
        - name: TRICORD_ZONE
          valueFrom:
            fieldRef:
              fieldPath: metadata.labels['topology.kubernetes.io/zone']
        envFrom:
        - configMapRef:
            name: tricord-cluster-tb2hbbdh46
        image: tricord:0.1.0
        lifecycle:
          preStop:
            sleep:
              seconds: 5
        livenessProbe:
          failureThreshold: 6
          httpGet:
            path: /health/live
            port: http
          periodSeconds: 10
        name: tricord
        ports:
        - containerPort: 7300
          name: http
        - containerPort: 7301
          name: rpc
        readinessProbe:
          httpGet:
            path: /health/ready
            port: http
          periodSeconds: 5
        resources:
          limits:
            memory: 512Mi
          requests:
            cpu: 250m
            memory: 512Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        startupProbe:
          failureThreshold: 300
          httpGet:
            path: /health/live
            port: http
          periodSeconds: 2
        volumeMounts:
        - mountPath: /var/lib/tricord
          name: data
      enableServiceLinks: false
      securityContext:
        fsGroup: 17300
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 17300
        runAsNonRoot: true
        runAsUser: 17300
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 120
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: metadata
            app.kubernetes.io/name: tricord
            app.kubernetes.io/part-of: tricord
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: metadata
            app.kubernetes.io/name: tricord
            app.kubernetes.io/part-of: tricord
        maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
  volumeClaimTemplates:
  - metadata:
      labels:
        app.kubernetes.io/name: tricord
        app.kubernetes.io/part-of: tricord
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 10Gi
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  labels:
    app.kubernetes.io/component: querier
    app.kubernetes.io/name: tricord
    app.kubernetes.io/part-of: tricord
  name: tricord-querier
  namespace: tricord
spec:
  podManagementPolicy: Parallel
  replicas: 3
  selector:
    matchLabels:
      app.kubernetes.io/component: querier
      app.kubernetes.io/name: tricord
      app.kubernetes.io/part-of: tricord
  serviceName: tricord-querier
  template:
    metadata:
      labels:
        app.kubernetes.io/component: querier
        app.kubernetes.io/name: tricord
        app.kubernetes.io/part-of: tricord
    spec:
      automountServiceAccountToken: false
      containers:
      - args:
        - querier
        - --advertise=$(POD_NAME).tricord-querier:7301
        env:
        - name: POD_NAME
          valueFrom:
            fieldRef:
              fieldPath: metadata.name
        - name: POD_IP
          valueFrom:
            fieldRef:
              fieldPath: status.podIP
        - name: TRICORD_ZONE
          valueFrom:
            fieldRef:
              fieldPath: metadata.labels['topology.kubernetes.io/zone']
        envFrom:
        - configMapRef:
            name: tricord-cluster-tb2hbbdh46
        image: tricord:0.1.0
        lifecycle:
          preStop:
            sleep:
              seconds: 5
        livenessProbe:
          failureThreshold: 6
          httpGet:
            path: /health/live
            port: http
          periodSeconds: 10
        name: tricord
        ports:
        - containerPort: 7300
          name: http
        - containerPort: 7301
          name: rpc
        readinessProbe:
          httpGet:
            path: /health/ready
            port: http
          periodSeconds: 5
        resources:
          limits:
            memory: 8Gi
          requests:
            cpu: "2"
            memory: 8Gi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
        startupProbe:
          failureThreshold: 300
          httpGet:
            path: /health/live
            port: http
          periodSeconds: 2
        volumeMounts:
        - mountPath: /var/lib/tricord
          name: data
      enableServiceLinks: false
      securityContext:
        fsGroup: 17300
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 17300
        runAsNonRoot: true
        runAsUser: 17300
        seccompProfile:
          type: RuntimeDefault
      terminationGracePeriodSeconds: 120
      topologySpreadConstraints:
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: querier
            app.kubernetes.io/name: tricord
            app.kubernetes.io/part-of: tricord
        maxSkew: 1
        topologyKey: topology.kubernetes.io/zone
        whenUnsatisfiable: ScheduleAnyway
      - labelSelector:
          matchLabels:
            app.kubernetes.io/component: querier
            app.kubernetes.io/name: tricord
            app.kubernetes.io/part-of: tricord
        maxSkew: 1
        topologyKey: kubernetes.io/hostname
        whenUnsatisfiable: ScheduleAnyway
  volumeClaimTemplates:
  - metadata:
      labels:
        app.kubernetes.io/name: tricord
        app.kubernetes.io/part-of: tricord
      name: data
    spec:
      accessModes:
      - ReadWriteOnce
      resources:
        requests:
          storage: 100Gi
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  labels:
    app.kubernetes.io/name: tricord
    app.kubernetes.io/part-of: tricord
  name: tricord-ingester
  namespace: tricord
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/component: ingester
      app.kubernetes.io/name: tricord
      app.kubernetes.io/part-of: tricord
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  labels:
    app.kubernetes.io/name: tricord
    app.kubernetes.io/part-of: tricord
  name: tricord-metadata
  namespace: tricord
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/component: metadata
      app.kubernetes.io/name: tricord
      app.kubernetes.io/part-of: tricord
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  labels:
    app.kubernetes.io/name: tricord
    app.kubernetes.io/part-of: tricord
  name: tricord-proxy
  namespace: tricord
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/component: proxy
      app.kubernetes.io/name: tricord
      app.kubernetes.io/part-of: tricord
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  labels:
    app.kubernetes.io/name: tricord
    app.kubernetes.io/part-of: tricord
  name: tricord-querier
  namespace: tricord
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      app.kubernetes.io/component: querier
      app.kubernetes.io/name: tricord
      app.kubernetes.io/part-of: tricord
---
apiVersion: batch/v1
kind: Job
metadata:
  labels:
    app.kubernetes.io/component: init
    app.kubernetes.io/name: tricord
    app.kubernetes.io/part-of: tricord
  name: tricord-init
  namespace: tricord
spec:
  backoffLimit: 30
  template:
    metadata:
      labels:
        app.kubernetes.io/component: init
        app.kubernetes.io/name: tricord
        app.kubernetes.io/part-of: tricord
    spec:
      automountServiceAccountToken: false
      containers:
      - args:
        - cluster
        - init
        - --if-absent
        - --replicas=3
        - --min-insync=2
        - --shards=64
        envFrom:
        - configMapRef:
            name: tricord-cluster-tb2hbbdh46
        image: tricord:0.1.0
        name: tricord
        resources:
          limits:
            memory: 128Mi
          requests:
            cpu: 50m
            memory: 64Mi
        securityContext:
          allowPrivilegeEscalation: false
          capabilities:
            drop:
            - ALL
          readOnlyRootFilesystem: true
      enableServiceLinks: false
      restartPolicy: OnFailure
      securityContext:
        fsGroup: 17300
        fsGroupChangePolicy: OnRootMismatch
        runAsGroup: 17300
        runAsNonRoot: true
        runAsUser: 17300
        seccompProfile:
          type: RuntimeDefault
