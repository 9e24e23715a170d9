apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: tricord
resources:
  - metadata.yaml
  - querier.yaml
  - ingester.yaml
  - proxy.yaml
  - rpc-policy.yaml
# These labels are also used in selectors and volume claim templates, which are immutable after deployment.
labels:
  - pairs:
      app.kubernetes.io/name: tricord
      app.kubernetes.io/part-of: tricord
    includeSelectors: true
configMapGenerator:
  - name: tricord-cluster
    literals:
      - TRICORD_METADATA=tricord-metadata-0.tricord-metadata:7301,tricord-metadata-1.tricord-metadata:7301,tricord-metadata-2.tricord-metadata:7301
      # The metadata members create the cluster if it does not exist. The replica and shard settings apply only at creation.
      - TRICORD_CREATE_CLUSTER=true
      - TRICORD_REPLICAS=3
      - TRICORD_MIN_INSYNC=2
      - TRICORD_SHARDS=64
      - TRICORD_HTTP_LISTEN=[::]:7300
      - TRICORD_RPC_LISTEN=[::]:7301
      - TRICORD_DATA_DIR=/var/lib/tricord
      - TRICORD_LOG_FORMAT=json
images:
  - name: tricord
    newTag: 0.3.0
