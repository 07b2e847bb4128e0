scrape_configs:
  - job_name: itself
    scrape_interval: 1s
    static_configs:
      - targets: ["prometheus:9090"]
