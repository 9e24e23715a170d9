# Loads ServiceMonitors, PodMonitors and PrometheusRules. List it after scraping or cluster-monitoring, whose service account it uses.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
configMapGenerator:
  - name: tricord-cluster
    behavior: merge
    literals:
      - TRICORD_OPERATOR_ENABLED=true
patches:
  # Unlike a patch with a target, this one fails if the ClusterRole is missing.
  - patch: "{apiVersion: rbac.authorization.k8s.io/v1, kind: ClusterRole, metadata: {name: tricord-scraping}}"
  - target: {kind: ClusterRole, name: tricord-scraping}
    patch: |-
      - op: add
        path: /rules/-
        value: {apiGroups: [monitoring.coreos.com], resources: [servicemonitors, podmonitors, prometheusrules], verbs: [list, watch]}
