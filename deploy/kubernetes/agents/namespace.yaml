# Apply this once, before the agents. Even the baseline Pod Security Standard forbids their host mounts.
apiVersion: v1
kind: Namespace
metadata:
  name: tricord-agents
  labels:
    pod-security.kubernetes.io/enforce: privileged
    tricord-sender: "true"
