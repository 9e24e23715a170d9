# Replaces the scraping component. Also scrapes the exporters in ../../agents, with the labels and rules of kube-prometheus.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
components:
  - ../scraping
  - ../../../helm/tricord/files/cluster-monitoring
