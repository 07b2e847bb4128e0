# Prometheus's alert rules need the metrics of every node.
module: node-exporter
every: true
place: {metrics: /var/lib/prometheus/node-exporter}
