# A Prometheus Operator ServiceMonitor that scrapes every Tricord process.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
namespace: tricord
resources:
  - monitor.yaml
