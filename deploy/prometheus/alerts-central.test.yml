# The rules of a central Prometheus: `promtool test rules alerts-central.test.yml`.
rule_files:
  - alerts.yml
  - alerts-central.yml
evaluation_interval: 15s
tests:
  - name: a healthy region, and a removed node that still runs
    interval: 1m
    input_series:
      - { series: 'up{job="pi-gateway",instance="a"}', values: "1x90" }
      - { series: 'up{job="pi-region",instance="1"}', values: "1x90" }
      - { series: 'pi_region_member{region="us",node="1"}', values: "1x90" }
      - { series: 'pi_region_raft_leads{region="us",node="1"}', values: "1x90" }
      - { series: 'pi_region_raft_members{region="us",node="1",kind="voter"}', values: "3x90" }
      - { series: 'pi_region_alarms{region="us",node="1",alarm="NO_QUORUM"}', values: "0x90" }
      - { series: 'pi_region_alarms{region="us",node="1",alarm="NODE_SILENT"}', values: "0x90" }
      - { series: 'up{job="pi-region",instance="2"}', values: "1x90" }
      - { series: 'pi_region_member{region="us",node="2"}', values: "1x90" }
      - { series: 'pi_region_raft_leads{region="us",node="2"}', values: "0x90" }
      - { series: 'pi_region_raft_members{region="us",node="2",kind="voter"}', values: "3x90" }
      - { series: 'pi_region_alarms{region="us",node="2",alarm="NO_QUORUM"}', values: "0x90" }
      - { series: 'pi_region_alarms{region="us",node="2",alarm="NODE_SILENT"}', values: "0x90" }
      - { series: 'up{job="pi-region",instance="3"}', values: "1x90" }
      - { series: 'pi_region_member{region="us",node="3"}', values: "1x90" }
      - { series: 'pi_region_raft_leads{region="us",node="3"}', values: "0x90" }
      - { series: 'pi_region_raft_members{region="us",node="3",kind="voter"}', values: "3x90" }
      - { series: 'pi_region_alarms{region="us",node="3",alarm="NO_QUORUM"}', values: "0x90" }
      - { series: 'pi_region_alarms{region="us",node="3",alarm="NODE_SILENT"}', values: "0x90" }
      - { series: 'pi_region_member{region="us",node="4"}', values: "0x90" }
      - { series: 'pi_region_raft_members{region="us",node="4",kind="voter"}', values: "4x90" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 50m, exp_samples: [] }
  - name: voters are not among the targets (us), or are down (eu)
    interval: 1m
    input_series:
      - { series: 'up{job="pi-region",instance="1"}', values: "1x90" }
      - { series: 'pi_region_member{region="us",node="1"}', values: "1x90" }
      - { series: 'pi_region_raft_leads{region="us",node="1"}', values: "1x90" }
      - { series: 'pi_region_raft_members{region="us",node="1",kind="voter"}', values: "3x90" }
      - { series: 'pi_region_alarms{region="us",node="1",alarm="NO_QUORUM"}', values: "0x90" }
      - { series: 'pi_region_alarms{region="us",node="1",alarm="NODE_SILENT"}', values: "0x90" }
      - { series: 'pi_region_member{region="eu",node="1"}', values: "1x90" }
      - { series: 'pi_region_raft_members{region="eu",node="1",kind="voter"}', values: "3x90" }
      - { series: 'pi_region_alarms{region="eu",node="1",alarm="NODE_SILENT"}', values: "2x90" }
    alert_rule_test:
      - eval_time: 16m
        alertname: PiRegionNodeNotScraped
        exp_alerts:
          - exp_labels: { region: "us", severity: "ticket" }
            exp_annotations:
              summary: "a voter of us runs, but Prometheus does not scrape it"
              action: "compare the scrape targets with the nodes in `pi cluster status -r us`"
  - name: every scrape fails
    interval: 1m
    input_series:
      - { series: 'up{job="pi-region",instance="1"}', values: "0x10" }
    alert_rule_test:
      - eval_time: 6m
        alertname: PiNoNodeScraped
        exp_alerts:
          - exp_labels: { severity: "page" }
            exp_annotations:
              summary: "Prometheus cannot scrape any pi-region node: either all are down, or monitoring is broken"
              action: "run `pi cluster status --all-regions`, check the Prometheus targets page, and check that the scraper's certificate has not expired"
      - { eval_time: 6m, alertname: PiNoGatewayScraped, exp_alerts: [] }
  - name: all gateways are down, with fixed targets
    interval: 1m
    input_series:
      - { series: 'up{job="pi-region",instance="1"}', values: "1x20" }
      - { series: 'up{job="pi-gateway",instance="a"}', values: "1x4 0x15" }
      - { series: 'up{job="pi-gateway",instance="b"}', values: "1x4 0x15" }
    alert_rule_test: &no_gateway
      - { eval_time: 6m, alertname: PiNoGatewayScraped, exp_alerts: [] }
      - eval_time: 8m
        alertname: PiNoGatewayScraped
        exp_alerts:
          - exp_labels: { severity: "page" }
            exp_annotations:
              summary: "Prometheus scrapes nodes, but no pi-gateway: if all gateways are down, pulls of private images fail"
              action: "run `systemctl status pi-gateway` on the gateways' machines, or `kubectl get pods -A -l app=pi-gateway`; if they run, check the job pi-gateway on the Prometheus targets page"
  - name: all gateways' targets vanish with their pods, as with the chart
    interval: 1m
    input_series:
      - { series: 'up{job="pi-region",instance="1"}', values: "1x20" }
      - { series: 'up{job="pi-gateway",instance="a"}', values: "1x4 stale" }
      - { series: 'up{job="pi-gateway",instance="b"}', values: "1x4 stale" }
    alert_rule_test: *no_gateway
  - name: one gateway of two is down
    interval: 1m
    input_series:
      - { series: 'up{job="pi-region",instance="1"}', values: "1x20" }
      - { series: 'up{job="pi-gateway",instance="a"}', values: "1x20" }
      - { series: 'up{job="pi-gateway",instance="b"}', values: "1x4 0x15" }
    promql_expr_test:
      - { expr: 'ALERTS{severity="page"}', eval_time: 15m, exp_samples: [] }
