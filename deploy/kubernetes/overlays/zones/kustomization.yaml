# One StatefulSet of data nodes in each of three zones. Set your cloud provider's zone names in a/, b/ and c/.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - others
  - a
  - b
  - c
