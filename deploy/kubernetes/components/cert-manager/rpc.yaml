# The mutual TLS configuration for RPC between Tricord processes.
tls_server_config:
  cert_file: ../rpc-tls/tls.crt
  key_file: ../rpc-tls/tls.key
  client_ca_file: ../rpc-tls/ca.crt
  client_auth_type: RequireAndVerifyClientCert
