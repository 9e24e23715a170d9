# Authenticates internal RPC with the key `secret` of the Secret tricord-rpc, which you create.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
namespace: tricord
patches:
  - target:
      kind: StatefulSet|Deployment|Job
      labelSelector: app.kubernetes.io/component in (metadata, querier, ingester, proxy, single, backup, restore)
    path: workloads.yaml
