# Lets the ingesters reach Kafka despite the network-policies component. Set TRICORD_KAFKA_BROKERS in your kustomization.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
patches:
  - target:
      kind: StatefulSet|Deployment
      labelSelector: app.kubernetes.io/component in (ingester, single)
    patch: |-
      - {op: add, path: /spec/template/metadata/labels/tricord-kafka, value: "true"}
