# The Helm chart reads the files of this directory too. With kustomize, use deploy/kubernetes/components/cluster-monitoring.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
configMapGenerator:
  - name: tricord-scraping
    behavior: merge
    files: [cluster-jobs.yml, cluster-rules.yml]
    options: {disableNameSuffixHash: true}
