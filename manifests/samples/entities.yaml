# Entities in any language, saved in the PostgreSQL database that the Secret shop-db names.
apiVersion: parti.dev/v1alpha1
kind: PartiCluster
metadata:
  name: entities
spec:
  http:
    port: 8080
  entities:
    store:
      secretKeyRef: {name: shop-db, key: url}
    turnTimeout: 8s
    appGrace: 3s
    sleepAfter: 10m
    rememberCalls: 1h
    repairs: false
    awakeMax: 50000
    resources:
      requests: {cpu: 250m}
      limits: {memory: 1Gi}
    # The URL names the file: postgresql://...?sslmode=verify-full&sslrootcert=/etc/db-ca/ca.crt
    volumeMounts:
      - {name: db-ca, mountPath: /etc/db-ca}
  template:
    spec:
      containers:
        - name: app
          image: example/shop:1
      volumes:
        - name: db-ca
          secret: {secretName: shop-db-ca}
