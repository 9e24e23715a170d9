# The base, with the metrics, pod logs and events of the Kubernetes cluster. It uses two namespaces, so do not set one here.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - tricord
  - ../../agents
