# A single process that runs all roles, with one volume and no replication.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: tricord
resources:
  - tricord.yaml
labels:
  - pairs:
      app.kubernetes.io/name: tricord
      app.kubernetes.io/part-of: tricord
    includeSelectors: true
configMapGenerator:
  - name: tricord-cluster
    literals:
      - TRICORD_HTTP_LISTEN=[::]:7300
      - TRICORD_OTLP_GRPC_LISTEN=[::]:4317
      - TRICORD_OTLP_HTTP_LISTEN=[::]:4318
      - TRICORD_RPC_LISTEN=[::]:7301
      - TRICORD_ADVERTISE=tricord:7301
      - TRICORD_DATA_DIR=/var/lib/tricord
      - TRICORD_LOG_FORMAT=json
images:
  - name: tricord
    newTag: 0.3.0
