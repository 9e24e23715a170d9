# Lets data nodes share a machine, and metadata members too. Use it only for trials: losing that machine can lose data.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target: {kind: StatefulSet}
    patch: |-
      apiVersion: apps/v1
      kind: StatefulSet
      metadata:
        name: any
      spec:
        template:
          spec:
            affinity:
              podAntiAffinity: null
