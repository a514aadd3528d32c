# In addition to alerts.yml, for a Prometheus that scrapes all nodes of its regions and their
# gateways: servers that it does not reach. With a Prometheus on each machine these would fire on a
# healthy region.
groups:
  - name: pi-central
    rules:
      - alert: PiRegionNodeNotScraped
        # Typical after a node was added or replaced. For a node that is down: PiRegionNodeMissing.
        expr: >-
          max by (region) (pi_region_raft_members{kind="voter"}
          unless on (region, node) pi_region_member == 0)
          > count by (region) (pi_region_member == 1)
          unless on (region) pi_region_alarms{alarm=~"NODE_SILENT|DATA_LOST"} > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "a voter of {{ $labels.region }} runs, but Prometheus does not scrape it"
          action: "compare the scrape targets with the nodes in `pi cluster status -r {{ $labels.region }}`"
      - alert: PiNoNodeScraped
        expr: absent(up{job="pi-region"} == 1)
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "Prometheus cannot scrape any pi-region node: either all are down, or monitoring is broken"
          action: "run `pi cluster status --all-regions`, check the Prometheus targets page, and check that the scraper's certificate has not expired"
      - alert: PiNoGatewayScraped
        # `absent` also covers targets that vanish with their pods. Without nodes: PiNoNodeScraped.
        expr: absent(up{job="pi-gateway"} == 1) and on () count(up{job="pi-region"} == 1)
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "Prometheus scrapes nodes, but no pi-gateway: if all gateways are down, pulls of private images fail"
          action: "run `systemctl status pi-gateway` on the gateways' machines, or `kubectl get pods -A -l app=pi-gateway`; if they run, check the job pi-gateway on the Prometheus targets page"
