# Only the data nodes of the base.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../../base
patches:
  - target: {kind: ConfigMap|Service|Deployment|PodDisruptionBudget}
    patch: &delete |-
      $patch: delete
      apiVersion: v1
      kind: Any
      metadata:
        name: any
  - target: {kind: StatefulSet, name: tricord-metadata}
    patch: *delete
  # Several StatefulSets would restart at once, and with them all copies of a shard. So a pod changes when it is deleted.
  - target: {kind: StatefulSet, name: tricord-querier}
    patch: |-
      - {op: add, path: /spec/updateStrategy, value: {type: OnDelete}}
      - {op: replace, path: /spec/replicas, value: 1}
