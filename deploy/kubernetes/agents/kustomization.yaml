# The Collectors and exporters for components/cluster-monitoring. They need their own namespace, so do not list this directory in
# a kustomization that sets another namespace or has Tricord's components.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
namespace: tricord-agents
resources:
  - ../../helm/tricord/files/agents
configMapGenerator:
  - name: tricord-connection
    literals:
      - TRICORD_ENDPOINT=http://tricord-ingester.tricord:4318
