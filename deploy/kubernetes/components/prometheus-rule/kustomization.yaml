# Alerting rules for the Prometheus Operator.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
namespace: tricord
resources:
  - rule.yaml
