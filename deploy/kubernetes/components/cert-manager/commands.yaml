# Commands run with `kubectl exec` inherit the container's environment, so they use the admin certificate. The metadata member
# itself uses its --rpc-tls flag, which takes precedence.
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: any
spec:
  template:
    spec:
      containers:
        - name: tricord
          env:
            - name: TRICORD_RPC_TLS
              value: /etc/tricord/config/admin.yaml
          volumeMounts:
            - name: admin-tls
              mountPath: /etc/tricord/admin-tls
      volumes:
        - name: admin-tls
          secret:
            secretName: tricord-admin-tls
            defaultMode: 0440
