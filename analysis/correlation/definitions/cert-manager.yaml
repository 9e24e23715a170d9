# cert-manager: the metrics endpoint of its controller.

conditions:
  # Without honor_labels, the certificate's namespace is in `exported_namespace`. `for` allows for a DNS-01 challenge.
  - title: unready certificate
    names: [certmanager_certificate_ready_status]
    condition: >-
      max by (cluster, namespace, name)
      (label_replace($metric{condition="True"}, "namespace", "$1", "exported_namespace", "(.+)")) == 0
    for: 20m
    severity: warning
    name_labels: [name]
    summary: the certificate $name is not ready
    next_step: check the issuer and the latest CertificateRequest of $name
