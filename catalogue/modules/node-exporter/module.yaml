module: node-exporter
about: Serves a node's gitmesh, CPU, memory and disk metrics to Prometheus.
requires:
  scraped: {module: scrape, address: '${http:address}'}
  # The directory in which each pull writes gitmesh.prom.
  metrics: {host: access, allow: read}
  http:    {host: port, listens: 9100}
containers:
  node-exporter:
    image: quay.io/prometheus/node-exporter:v1.12.1
    versions: {from: '1.12', to: '1'}
    user: '65534:65534'
    keep-capabilities: []
    # Without privileges, most other collectors would describe the container instead of the node.
    command:
      - --collector.disable-defaults
      - --collector.textfile
      - --collector.textfile.directory=/metrics
      - --collector.cpu
      - --collector.diskstats
      - --collector.loadavg
      - --collector.meminfo
      - --collector.pressure
      - --collector.stat
    mounts:
      /metrics: {from: metrics, read-only: true}
    publish: [http]
    health: {http: {port: http, path: /}, within: 30s}
jobs:
  # Pulls write metrics only if this directory exists. It is not a data directory, so backups ignore it.
  create-directory: {at: init, host: [/usr/bin/install, -d, '${metrics:location}']}
