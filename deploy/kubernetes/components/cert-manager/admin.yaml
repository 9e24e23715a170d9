# The TLS configuration that `tricord cluster` and `tricord tenant` use to authenticate.
tls_server_config:
  cert_file: ../admin-tls/tls.crt
  key_file: ../admin-tls/tls.key
  client_ca_file: ../admin-tls/ca.crt
  client_auth_type: RequireAndVerifyClientCert
