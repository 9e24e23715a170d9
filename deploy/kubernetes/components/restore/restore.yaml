apiVersion: batch/v1
kind: Job
metadata:
  name: tricord-restore
  labels:
    app.kubernetes.io/name: tricord
    app.kubernetes.io/part-of: tricord
    app.kubernetes.io/component: restore
spec:
  # An attempt fails while the cluster is starting, and resumes an interrupted restore.
  backoffLimit: 10
  template:
    metadata:
      labels:
        app.kubernetes.io/name: tricord
        app.kubernetes.io/part-of: tricord
        app.kubernetes.io/component: restore
    spec:
      restartPolicy: Never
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
            - restore
            - --from=$(LOCATION)
          envFrom:
            - configMapRef:
                name: tricord-cluster
            - secretRef:
                name: tricord-restore
          env:
            # Without this key, the pod must not start: the argument would name a directory in the container.
            - name: LOCATION
              valueFrom:
                secretKeyRef:
                  name: tricord-restore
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
          volumeMounts:
            # Holds one shard at a time if the shard count changes.
            - name: work
              mountPath: /tmp
      volumes:
        - name: work
          emptyDir: {}
