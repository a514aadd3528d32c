# Scrapes all servers of the cluster over TLS. `pi-region generate` keeps your changes to this file
# and to pi-kubelet.json, and updates the other files. Keep the job names: alerts use them.
global:
  scrape_interval: 15s
  # The default, 1m, would delay pages by up to two minutes.
  evaluation_interval: 15s
  external_labels:
    cluster: "CLUSTER"

rule_files:
  - alerts.yml
  - alerts-central.yml

scrape_configs:
  - job_name: pi-region
    scheme: https
    tls_config: &tls
      ca_file: ca.crt
      cert_file: scraper-prometheus.crt
      key_file: scraper-prometheus.key
      # Not a placeholder: every server's certificate has this name.
      server_name: pi-monitor.invalid
    file_sd_configs:
      - files: [pi-region.json]
  - job_name: pi-gateway
    scheme: https
    tls_config: *tls
    file_sd_configs:
      - files: [pi-gateway.json]
  - job_name: pi-kubelet
    scheme: https
    tls_config: *tls
    file_sd_configs:
      - files: [pi-kubelet.json]
