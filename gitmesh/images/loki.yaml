images: [docker.io/grafana/loki]
source: 'grafana/loki: cmd/loki/Dockerfile'
port: 3100
user: '10001:10001'
