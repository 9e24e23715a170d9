# A CA for this cluster only. To use another CA for the client-facing ports, change the issuerRef of tricord-web.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: tricord-self-signed
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: tricord-ca
spec:
  isCA: true
  commonName: tricord-ca
  secretName: tricord-ca
  duration: 87600h
  privateKey:
    algorithm: ECDSA
  issuerRef:
    name: tricord-self-signed
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: tricord-ca
spec:
  ca:
    secretName: tricord-ca
---
# The certificate for the client-facing ports.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: tricord-web
spec:
  secretName: tricord-web-tls
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
  usages: [digital signature, server auth]
  issuerRef:
    name: tricord-ca
  # The Service names that clients and Grafana connect to. The second and third form of each name include the namespace.
  dnsNames:
    - tricord-ingester
    - tricord-ingester.tricord
    - tricord-ingester.tricord.svc
    - tricord-proxy
    - tricord-proxy.tricord
    - tricord-proxy.tricord.svc
    - tricord
    - tricord.tricord
    - tricord.tricord.svc
    - localhost
---
# The next five certificates are for internal RPC. The URI in each certificate determines which calls its holder may make.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: tricord-metadata
spec:
  secretName: tricord-metadata-tls
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
  usages: [digital signature, server auth, client auth]
  issuerRef:
    name: tricord-ca
  uris: ['spiffe://tricord/tricord-metadata']
  dnsNames:
    - tricord-metadata-0.tricord-metadata
    - tricord-metadata-1.tricord-metadata
    - tricord-metadata-2.tricord-metadata
    - tricord-metadata-3.tricord-metadata
    - tricord-metadata-4.tricord-metadata
---
# Before you add data nodes, add their DNS names to this certificate.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: tricord-querier
spec:
  secretName: tricord-querier-tls
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
  usages: [digital signature, server auth, client auth]
  issuerRef:
    name: tricord-ca
  uris: ['spiffe://tricord/tricord-querier']
  dnsNames:
    - tricord-querier-0.tricord-querier
    - tricord-querier-1.tricord-querier
    - tricord-querier-2.tricord-querier
    - tricord-querier-3.tricord-querier
    - tricord-querier-4.tricord-querier
    - tricord-querier-5.tricord-querier
    - tricord-querier-6.tricord-querier
    - tricord-querier-7.tricord-querier
    - tricord-querier-8.tricord-querier
    - tricord-querier-9.tricord-querier
    - tricord-querier-10.tricord-querier
    - tricord-querier-11.tricord-querier
    - tricord-querier-a-0.tricord-querier
    - tricord-querier-a-1.tricord-querier
    - tricord-querier-a-2.tricord-querier
    - tricord-querier-a-3.tricord-querier
    - tricord-querier-b-0.tricord-querier
    - tricord-querier-b-1.tricord-querier
    - tricord-querier-b-2.tricord-querier
    - tricord-querier-b-3.tricord-querier
    - tricord-querier-c-0.tricord-querier
    - tricord-querier-c-1.tricord-querier
    - tricord-querier-c-2.tricord-querier
    - tricord-querier-c-3.tricord-querier
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: tricord-ingester
spec:
  secretName: tricord-ingester-tls
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
  usages: [digital signature, server auth, client auth]
  issuerRef:
    name: tricord-ca
  uris: ['spiffe://tricord/tricord-ingester']
  dnsNames:
    - tricord-ingester
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: tricord-proxy
spec:
  secretName: tricord-proxy-tls
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
  usages: [digital signature, server auth, client auth]
  issuerRef:
    name: tricord-ca
  uris: ['spiffe://tricord/tricord-proxy']
  dnsNames:
    - tricord-proxy
---
# The certificate for `tricord cluster` and `tricord tenant`, and for a single process, which makes no calls to other processes.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: tricord-admin
spec:
  secretName: tricord-admin-tls
  privateKey:
    algorithm: ECDSA
    rotationPolicy: Always
  usages: [digital signature, server auth, client auth]
  issuerRef:
    name: tricord-ca
  uris: ['spiffe://tricord/tricord-admin']
  dnsNames:
    - tricord
  # The addresses that commands connect to when they run inside the pod of a single process.
  ipAddresses: [127.0.0.1, 0.0.0.0]
