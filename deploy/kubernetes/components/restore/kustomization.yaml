# Restores an empty cluster from the LOCATION in the Secret tricord-restore, which you create. List it before rpc-secret and cert-manager.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
namespace: tricord
resources:
  - restore.yaml
