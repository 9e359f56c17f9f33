# A PartiCluster whose certificates cert-manager issues and renews through an intermediate CA.
# To use another issuer, delete the first five objects and name it in both `issuerRef`s.
# That issuer must serve only this cluster: whoever gets a certificate with the cluster's DNS name
# from it, even as a second name, controls the cluster. See "Whom you trust" in docs/run/security.md.
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: self-signed
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: root
spec:
  isCA: true
  commonName: Example root CA
  secretName: root-ca
  duration: 87600h
  # A root with another key would have to be introduced in three steps: see docs/run/tls.md.
  privateKey: {algorithm: ECDSA, rotationPolicy: Never}
  issuerRef: {name: self-signed}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: root
spec:
  ca: {secretName: root-ca}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: intermediate
spec:
  isCA: true
  commonName: Example intermediate CA
  secretName: intermediate-ca
  duration: 8760h
  # Longer than the certificates below are valid, so that none of them outlives its issuer.
  renewBefore: 2880h
  privateKey: {algorithm: ECDSA, rotationPolicy: Always}
  issuerRef: {name: root}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: intermediate
spec:
  ca: {secretName: intermediate-ca}
---
# For the members and the operator. The DNS name identifies the cluster and need not resolve.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: orders-members
spec:
  secretName: orders-members
  dnsNames: [orders.example.com]
  usages: [digital signature, server auth, client auth]
  duration: 2160h
  privateKey: {algorithm: ECDSA, rotationPolicy: Always}
  issuerRef: {name: intermediate}
---
# For `kubectl parti`, which reads the Secret NAME-admin. Without a DNS name it cannot pose as a member.
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: orders-admin
spec:
  secretName: orders-admin
  uris: ["parti://orders.example.com/admin"]
  usages: [digital signature, client auth]
  duration: 2160h
  privateKey: {algorithm: ECDSA, rotationPolicy: Always}
  issuerRef: {name: intermediate}
---
apiVersion: parti.dev/v1alpha1
kind: PartiCluster
metadata:
  name: orders
spec:
  tls:
    secretName: orders-members
  template:
    spec:
      containers:
        - name: app
          image: ghcr.io/parti-dev/parti-example:0.16.0.dev0
