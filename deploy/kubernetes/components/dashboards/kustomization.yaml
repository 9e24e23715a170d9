# Dashboard ConfigMaps. The sidecar in the Grafana Helm chart discovers them by label.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
namespace: tricord
resources:
  - ../../../monitoring/dashboards
