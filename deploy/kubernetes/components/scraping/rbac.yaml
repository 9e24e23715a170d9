apiVersion: v1
kind: ServiceAccount
metadata:
  name: tricord-scraping
  # Kustomize moves the binding below to another namespace only if both name the same one here.
  namespace: tricord
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: tricord-scraping
rules:
  # Service discovery.
  - apiGroups: [""]
    resources: [pods, services, endpoints, nodes, namespaces]
    verbs: [list, watch]
  - apiGroups: [discovery.k8s.io]
    resources: [endpointslices]
    verbs: [list, watch]
  - apiGroups: [networking.k8s.io]
    resources: [ingresses]
    verbs: [list, watch]
  # The metrics of the kubelets and cAdvisor. nodes/proxy is not granted, because it allows running commands in containers.
  - apiGroups: [""]
    resources: [nodes/metrics]
    verbs: [get]
  # The metrics of the API server.
  - nonResourceURLs: [/metrics]
    verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: tricord-scraping
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: tricord-scraping
subjects:
  - kind: ServiceAccount
    name: tricord-scraping
    namespace: tricord
