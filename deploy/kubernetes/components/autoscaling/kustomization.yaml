# Autoscales ingesters and proxies. Data nodes are not autoscaled, because a node must be drained before it is removed.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
namespace: tricord
resources:
  - autoscalers.yaml
patches:
  # Remove the fixed replica count. Otherwise, every apply would override the autoscaler.
  - target: {kind: Deployment}
    patch: |-
      - {op: remove, path: /spec/replicas}
