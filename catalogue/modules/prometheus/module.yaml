module: prometheus
about: A monitoring server that collects the metrics of nodes and applications.
requires:
  # Prometheus has no accounts, so its route requires sign-in.
  web:       {module: route, optional: true, upstream: '${http:address}', sign-in: true}
  retention: {operator: {type: string, pattern: '[1-9][0-9]{0,3}[dw]'}, default: 15d}
  # The HOST:PORT of each Alertmanager that receives alerts.
  alertmanagers: {operator: {type: array, items: {type: string, pattern: '[a-z0-9.-]+:[0-9]+'}}, default: []}
  data:      {host: directory, owner: '65534:65534', mode: '0750'}
  http:      {host: port, listens: 9090}
containers:
  prometheus:
    image: quay.io/prometheus/prometheus:v3.13.7
    versions: {from: '3.13.6', to: '3'}
    maintained: {'3.13': '2027-07-31'}
    upgrade: {major: automatic}
    user: '65534:65534'
    keep-capabilities: []
    command:
      - --config.file=/etc/prometheus/prometheus.yml
      - --storage.tsdb.path=/prometheus
      - --storage.tsdb.retention.time=${retention:value}
    files:
      /etc/prometheus/prometheus.yml:
        yaml:
          global: {scrape_interval: 30s, evaluation_interval: 30s}
          rule_files: [rules/*.yml]
          scrape_config_files: [open/*.yml, token/*.yml, password/*.yml]
          alerting: {alertmanagers: [{static_configs: [{targets: '${alertmanagers:value}'}]}]}
      /etc/prometheus/rules/gitmesh.yml: {from: alerts.yml}
      '/etc/prometheus/open/${consumer:as}.yml':
        each: scrape
        yaml:
          scrape_configs:
            - job_name: 'open/${consumer:as}'
              metrics_path: '${consumer:path}'
              fallback_scrape_protocol: PrometheusText0.0.4
              static_configs: [{targets: ['${consumer:address}'], labels: {job: '${consumer:as}'}}]
      '/etc/prometheus/token/${consumer:as}.yml':
        each: scrape-token
        yaml:
          scrape_configs:
            - job_name: 'token/${consumer:as}'
              metrics_path: '${consumer:path}'
              fallback_scrape_protocol: PrometheusText0.0.4
              authorization: {credentials: '${consumer:token}'}
              static_configs: [{targets: ['${consumer:address}'], labels: {job: '${consumer:as}'}}]
      '/etc/prometheus/password/${consumer:as}.yml':
        each: scrape-password
        yaml:
          scrape_configs:
            - job_name: 'password/${consumer:as}'
              metrics_path: '${consumer:path}'
              fallback_scrape_protocol: PrometheusText0.0.4
              basic_auth: {username: '${consumer:user}', password: '${consumer:prefix}${consumer:password}'}
              static_configs: [{targets: ['${consumer:address}'], labels: {job: '${consumer:as}'}}]
    mounts:
      /prometheus: data
    publish: [http]
    reload: {signal: HUP}
    stop: {within: 60s}
    health: {http: {port: http, path: /-/ready}, within: 5m}
provides:
  scrape: {}
  scrape-token: {}
  scrape-password: {serves: {user: prometheus}}
  prometheus-api: {serves: {url: 'http://${http:address}'}}
