# A Prometheus on each machine, which scrapes that machine's servers on loopback. For one
# Prometheus that scrapes all machines, use prometheus-central.yml.
# See /usr/share/doc/pi-secrets/operating/observing.md.
global:
  scrape_interval: 15s
  # The default, 1m, would delay pages by up to two minutes.
  evaluation_interval: 15s
  # Set both. `instance` is the same on all machines, so only `machine` shows an alert's origin.
  external_labels:
    cluster: pi
    machine: this-machine

# Not alerts-central.yml: its alerts fire when a Prometheus sees only part of a region.
rule_files:
  - alerts.yml

# Delete the jobs of servers that do not run on this machine, or PiProcessDown fires for them.
scrape_configs:
  - job_name: pi-region
    static_configs:
      - targets: ["127.0.0.1:7103"]
  - job_name: pi-gateway
    static_configs:
      - targets: ["127.0.0.1:7104"]
  - job_name: pi-kubelet
    static_configs:
      - targets: ["127.0.0.1:7105"]
