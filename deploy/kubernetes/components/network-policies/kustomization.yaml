# Allows incoming traffic only from Tricord's own pods and from labeled clients; see policies.yaml.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
namespace: tricord
resources:
  - policies.yaml
# Policies add up, so the base's wider policy must allow nothing. `kubectl apply` would not remove an omitted object.
patches:
  - target: {kind: NetworkPolicy, name: tricord-rpc}
    patch: '[{"op": "remove", "path": "/spec/ingress"}]'
