# Scrapes the three nodes of `flotilla dev`. For a real cluster, replace the targets.
#   prometheus --config.file=dashboards/prometheus/prometheus.yml --storage.tsdb.path=/tmp/flotilla-prometheus
global:
  scrape_interval: 5s
  evaluation_interval: 5s

rule_files:
  - alerts.yml

alerting:
  alertmanagers:
    - static_configs:
        - targets: ["127.0.0.1:9093"]

scrape_configs:
  # Use one job for each cluster. The dashboards and alerts select jobs whose name contains "flotilla".
  - job_name: flotilla
    static_configs:
      - targets: ["127.0.0.1:7401", "127.0.0.1:7411", "127.0.0.1:7421"]
