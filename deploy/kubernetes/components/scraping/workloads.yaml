apiVersion: apps/v1
kind: Deployment
metadata:
  name: any
spec:
  template:
    metadata:
      labels:
        # The network-policies component allows these pods to connect to the API server and to targets.
        tricord-scraping: "true"
    spec:
      serviceAccountName: tricord-scraping
      automountServiceAccountToken: true
      containers:
        - name: tricord
          env:
            - name: TRICORD_SCRAPE_CONFIG
              value: /etc/tricord/scraping/prometheus.yml
          volumeMounts:
            # Do not use subPath: the kubelet does not update such mounts.
            - name: scraping
              mountPath: /etc/tricord/scraping
      volumes:
        - name: scraping
          configMap:
            name: tricord-scraping
