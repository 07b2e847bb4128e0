images: [docker.io/prom/prometheus]
source: 'prometheus/prometheus: Dockerfile'
port: 9090
content: [/prometheus]
