# Allows incoming traffic only from Tricord's own pods and from labeled clients; see policies.yaml.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
namespace: tricord
resources:
  - policies.yaml
