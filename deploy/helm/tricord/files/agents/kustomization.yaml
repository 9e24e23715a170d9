# The Helm chart reads the files of this directory too. With kustomize, use deploy/kubernetes/agents.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources: [logs.yaml, events.yaml, node-exporter.yaml, kube-state-metrics.yaml, network-policies.yaml]
configMapGenerator:
  - name: logs
    files: [collector-export.yaml, collector-logs.yaml]
  - name: events
    files: [collector-export.yaml, collector-events.yaml]
