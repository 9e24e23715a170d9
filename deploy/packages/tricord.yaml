# Settings for tricord.service. `tricord --help` lists all settings. The commented-out lines show defaults or examples.
# To apply a change, run: systemctl restart tricord

data_dir: /var/lib/tricord

# Retention period. 0 keeps data forever.
#retention: 30d

# Memory limit for unflushed data and in-flight requests. Defaults to half of the machine's memory.
#memory_limit: 4GiB

# By default, Tricord listens only on localhost. Configure authentication and authorization (web_config, access) before you expose
# the ports to the network.
#http_listen: 0.0.0.0:7300
#otlp_grpc_listen: 0.0.0.0:4317
#otlp_http_listen: 0.0.0.0:4318
#web_config: /etc/tricord/web.yaml
#access: /etc/tricord/access.yaml

# A cluster of three hosts. `tricord cluster certificates` creates the files in /etc/tricord/tls.
#advertise: host-a.example.com:7301
#zone: a
#metadata: [host-a.example.com:7301, host-b.example.com:7301, host-c.example.com:7301]
#create_cluster: true
#rpc_listen: 0.0.0.0:7301
#rpc_tls: /etc/tricord/tls/rpc.yaml
