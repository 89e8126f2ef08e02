global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  # One job per cluster, with a name that starts with "pennon".
  - job_name: pennon
    scheme: https
    tls_config:
      ca_file: ca.pem
    static_configs:
      - targets: ["10.0.0.1:7400", "10.0.0.2:7400", "10.0.0.3:7400"]
