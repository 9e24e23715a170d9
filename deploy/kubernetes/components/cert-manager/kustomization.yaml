# Enables TLS on all ports, with certificates that cert-manager issues and renews. Internal RPC uses mutual TLS.
apiVersion: kustomize.config.k8s.io/v1alpha1
kind: Component
namespace: tricord
resources:
  - certificates.yaml
configMapGenerator:
  - name: tricord-cluster
    behavior: merge
    literals:
      - TRICORD_WEB_CONFIG=/etc/tricord/config/web.yaml
      - TRICORD_RPC_TLS=/etc/tricord/config/rpc.yaml
  # Tricord reloads these files when they change, so the ConfigMap has a fixed name and a change restarts no pods.
  - name: tricord-config
    files:
      - web.yaml
      - rpc.yaml
      - admin.yaml
    options:
      disableNameSuffixHash: true
patches:
  - target: {kind: StatefulSet|Deployment}
    path: workloads.yaml
  # Each process uses the certificate for its role.
  - target: {kind: StatefulSet, labelSelector: app.kubernetes.io/component=metadata}
    patch: |-
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: rpc-tls, secret: {secretName: tricord-metadata-tls, defaultMode: 0440}}
  - target: {kind: StatefulSet, labelSelector: app.kubernetes.io/component=querier}
    patch: |-
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: rpc-tls, secret: {secretName: tricord-querier-tls, defaultMode: 0440}}
  - target: {kind: Deployment, labelSelector: app.kubernetes.io/component=ingester}
    patch: |-
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: rpc-tls, secret: {secretName: tricord-ingester-tls, defaultMode: 0440}}
  - target: {kind: Deployment, labelSelector: app.kubernetes.io/component=proxy}
    patch: |-
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: rpc-tls, secret: {secretName: tricord-proxy-tls, defaultMode: 0440}}
  - target: {kind: StatefulSet|Deployment, labelSelector: "app.kubernetes.io/component in (single, backup)"}
    patch: |-
      - op: add
        path: /spec/template/spec/volumes/-
        value: {name: rpc-tls, secret: {secretName: tricord-admin-tls, defaultMode: 0440}}
  # Commands run in metadata pods use the admin certificate. Access to those pods already gives full control of the cluster.
  - target: {kind: StatefulSet, labelSelector: app.kubernetes.io/component=metadata}
    path: commands.yaml
  - target: {kind: StatefulSet, labelSelector: app.kubernetes.io/component=metadata}
    patch: |-
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --rpc-tls=/etc/tricord/config/rpc.yaml}
  - target: {kind: Job, labelSelector: app.kubernetes.io/component=restore}
    path: commands.yaml
  - target: {kind: Job, labelSelector: app.kubernetes.io/component=restore}
    patch: |-
      - {op: add, path: /spec/template/spec/volumes/-, value: {name: config, configMap: {name: tricord-config}}}
      - {op: add, path: /spec/template/spec/containers/0/volumeMounts/-, value: {name: config, mountPath: /etc/tricord/config}}
  # Switches the ServiceMonitor to HTTPS. This applies only if the service-monitor component is listed before this component.
  - target: {kind: ServiceMonitor}
    patch: |-
      - op: add
        path: /spec/endpoints/0/scheme
        value: https
      - op: add
        path: /spec/endpoints/0/tlsConfig
        value:
          ca: {secret: {name: tricord-web-tls, key: ca.crt}}
          serverName: tricord-proxy
