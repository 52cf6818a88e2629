# Prometheus configuration that scrapes brokers with metricsExporterType=PROM.
global:
  scrape_interval: 15s
rule_files: [alerts.yml]
scrape_configs:
  - job_name: ringmq
    static_configs:
      - targets: ["127.0.0.1:5557"]
