# The base without its data nodes. Spreading the metadata members across zones is required instead of best-effort.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../../../base
patches:
  - target: {kind: StatefulSet, name: tricord-querier}
    patch: |-
      $patch: delete
      apiVersion: apps/v1
      kind: StatefulSet
      metadata:
        name: tricord-querier
  - target: {kind: StatefulSet, name: tricord-metadata}
    patch: |-
      - {op: replace, path: /spec/template/spec/topologySpreadConstraints/0/whenUnsatisfiable, value: DoNotSchedule}
