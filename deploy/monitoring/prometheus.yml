# Scrapes a Millrace cluster; see docs/operate/monitoring.md.
global:
  scrape_interval: 15s
  scrape_timeout: 10s
  evaluation_interval: 15s

rule_files: [alerts.yml]

scrape_configs:
  - job_name: millrace
    # For nodes with millrace.http.token:
    # authorization: {credentials_file: token}
    static_configs:
      # The millrace.http.listener of every broker and controller. Add an entry for each cluster.
      - targets: [broker-1:9644, broker-2:9644, broker-3:9644]
        labels: {cluster: main}
