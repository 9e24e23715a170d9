apiVersion: apps/v1
kind: Deployment
metadata:
  name: any
spec:
  template:
    spec:
      containers:
        - name: tricord
          env:
            - name: TRICORD_RPC_SECRET_FILE
              value: /etc/tricord/rpc-secret/secret
          volumeMounts:
            - name: rpc-secret
              mountPath: /etc/tricord/rpc-secret
      volumes:
        - name: rpc-secret
          secret:
            secretName: tricord-rpc
