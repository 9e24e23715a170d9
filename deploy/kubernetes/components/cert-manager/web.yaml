# TLS and authentication for the client-facing ports. Add basic authentication users here.
tls_server_config:
  cert_file: ../web-tls/tls.crt
  key_file: ../web-tls/tls.key
