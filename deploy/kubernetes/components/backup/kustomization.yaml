# Takes a daily backup to the LOCATION in the Secret tricord-backup, which you create. List it before rpc-secret and cert-manager.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
namespace: tricord
resources:
  - backup.yaml
