# Apply this once, before a kustomization. It is not part of any, because `kubectl delete -k` would then delete the
# namespace and every volume claim in it.
apiVersion: v1
kind: Namespace
metadata:
  name: tricord
  labels:
    pod-security.kubernetes.io/enforce: restricted
