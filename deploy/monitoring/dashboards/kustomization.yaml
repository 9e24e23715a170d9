# One ConfigMap per dashboard, because the dashboards together are too large for a single ConfigMap.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
generatorOptions:
  disableNameSuffixHash: true
  labels:
    grafana_dashboard: "1"
configMapGenerator:
  - name: tricord-dashboard-cluster
    files: [cluster.json]
  - name: tricord-dashboard-queries
    files: [queries.json]
  - name: tricord-dashboard-replication
    files: [replication.json]
  - name: tricord-dashboard-storage
    files: [storage.json]
  - name: tricord-dashboard-tenants
    files: [tenants.json]
  - name: tricord-dashboard-writing
    files: [writing.json]
