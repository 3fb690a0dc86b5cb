# Prometheus for one deployment on three hosts. CHANGE the addresses, and leave out the programs that you do not run.
# The alerts and the dashboard need job names that start with "redoubt", and the label `deployment`.

global:
  scrape_interval: 15s
  evaluation_interval: 15s

rule_files:
  - alerts.yml

scrape_configs:
  - job_name: redoubt-node
    static_configs:
      - targets: ["10.0.0.1:9121", "10.0.0.2:9121", "10.0.0.3:9121"]
        labels: {deployment: main}

  - job_name: redoubt-sentinel
    static_configs:
      - targets: ["10.0.0.1:9122", "10.0.0.2:9122", "10.0.0.3:9122"]
        labels: {deployment: main}

  - job_name: redoubt-vip-agent
    static_configs:
      - targets: ["10.0.0.1:9123", "10.0.0.2:9123", "10.0.0.3:9123"]
        labels: {deployment: main}

# With `http-tls yes`, add these lines to each job. The certificate is needed unless `tls-auth-clients` is `no` or `optional`.
#    scheme: https
#    tls_config:
#      ca_file: /etc/prometheus/redoubt/ca.crt
#      cert_file: /etc/prometheus/redoubt/prometheus.crt
#      key_file: /etc/prometheus/redoubt/prometheus.key
