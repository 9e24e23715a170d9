# Selects only the data nodes from the base.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../../base
patches:
  - target: {kind: ConfigMap|Service|Deployment|PodDisruptionBudget|NetworkPolicy}
    patch: &delete |-
      $patch: delete
      apiVersion: v1
      kind: Any
      metadata:
        name: any
  - target: {kind: StatefulSet, name: tricord-metadata}
    patch: *delete
  # Update a pod only when it is deleted. Rolling updates would run in all zones concurrently and could restart every replica of a
  # shard at the same time.
  - target: {kind: StatefulSet, name: tricord-querier}
    patch: |-
      - {op: add, path: /spec/updateStrategy, value: {type: OnDelete}}
      - {op: replace, path: /spec/replicas, value: 1}
