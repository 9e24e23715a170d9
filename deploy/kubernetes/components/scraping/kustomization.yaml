# Scrapes the API server, the kubelets, cAdvisor, and annotated pods and services; see prometheus.yml.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
namespace: tricord
resources:
  - rbac.yaml
labels:
  - pairs:
      app.kubernetes.io/name: tricord
      app.kubernetes.io/part-of: tricord
configMapGenerator:
  # Tricord reloads this file when it changes, so the ConfigMap has a fixed name and a change restarts no pods.
  - name: tricord-scraping
    files:
      - prometheus.yml
      - cluster-jobs.yml
    options:
      disableNameSuffixHash: true
patches:
  # Ingesters scrape. Proxies use the file's rule_files, alerting and external_labels.
  - target:
      kind: StatefulSet|Deployment
      labelSelector: app.kubernetes.io/component in (ingester, proxy, single)
    path: workloads.yaml
