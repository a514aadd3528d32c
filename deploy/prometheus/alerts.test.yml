# Tests when each alert fires, and its text: `promtool test rules alerts.test.yml`. An end-to-end
# test runs this file.
rule_files:
  - alerts.yml
evaluation_interval: 15s
tests:
  - interval: 1m
    input_series:
      - { series: 'up{instance="a",job="pi-region"}', values: "0x10" }
    alert_rule_test:
      - eval_time: 3m
        alertname: PiProcessDown
        exp_alerts:
          - exp_labels: { instance: "a", job: "pi-region", severity: "ticket" }
            exp_annotations:
              summary: "pi-region on a does not answer"
              action: "run `systemctl status pi-region` on its machine, or `kubectl get pods -A -l app=pi-region`, and then `pi cluster status --all-regions`"
  - interval: 1m
    input_series:
      - { series: 'pi_region_clock_peer_ahead_seconds{region="us",node="1",peer="2",instance="1",job="pi-region"}', values: "86400x10" }
      - { series: 'pi_region_clock_peer_ahead_seconds{region="us",node="2",peer="1",instance="2",job="pi-region"}', values: "-86400x10" }
      - { series: 'pi_region_clock_peer_ahead_seconds{region="us",node="1",peer="3",instance="1",job="pi-region"}', values: "1x10" }
    alert_rule_test:
      - eval_time: 2m
        alertname: PiRegionClocksDiffer
        exp_alerts:
          - exp_labels: { instance: "1", job: "pi-region", node: "1", peer: "2", region: "us", severity: "page" }
            exp_annotations:
              summary: "in us, the clock of node 2 is 86400 s ahead of node 1"
              action: "compare both clocks with a trusted time source before you change either; see /usr/share/doc/pi-secrets/operating/clocks.md"
  - interval: 1m
    input_series:
      - { series: 'pi_region_peer_out_of_reach{region="us",node="1",peer="2",instance="1",job="pi-region"}', values: "1x10" }
      - { series: 'pi_region_peer_out_of_reach{region="us",node="3",peer="2",instance="3",job="pi-region"}', values: "1x10" }
      - { series: 'pi_region_peer_out_of_reach{region="us",node="3",peer="1",instance="3",job="pi-region"}', values: "0x10" }
    alert_rule_test:
      - eval_time: 3m
        alertname: PiRegionNodeOutOfReach
        exp_alerts:
          - exp_labels: { peer: "2", region: "us", severity: "ticket" }
            exp_annotations:
              summary: "a gateway cannot reach node 2 of us, but can reach other nodes"
              action: "check with `pi cluster status -r us` that the node is up and its client address is correct"
  - interval: 1m
    input_series:
      - { series: 'pi_region_raft_leader_changes_total{region="us",node="1",instance="1",job="pi-region"}', values: "0+1x20" }
    alert_rule_test:
      - eval_time: 15m
        alertname: PiRegionLeaderUnsteady
        exp_alerts:
          - exp_labels: { instance: "1", job: "pi-region", node: "1", region: "us", severity: "ticket" }
            exp_annotations:
              summary: "us changes its leader frequently"
              action: "check the nodes for slow disks, high CPU load and network problems"
  - interval: 1m
    input_series:
      - { series: 'pi_region_raft_append_duration_seconds_bucket{region="us",node="1",instance="1",job="pi-region",le="0.256"}', values: "0+10x20" }
      - { series: 'pi_region_raft_append_duration_seconds_bucket{region="us",node="1",instance="1",job="pi-region",le="0.512"}', values: "0+60x20" }
      - { series: 'pi_region_raft_append_duration_seconds_bucket{region="us",node="1",instance="1",job="pi-region",le="+Inf"}', values: "0+60x20" }
    alert_rule_test:
      - eval_time: 16m
        alertname: PiRegionDiskSlow
        exp_alerts:
          - exp_labels: { node: "1", region: "us", severity: "ticket" }
            exp_annotations:
              summary: "the disk of node 1 of us takes 508.9ms to sync"
              action: "check the disk's health and load, or replace the node: move 1 to `removed` and add a new id in the cluster file, then run `pi cluster deploy -f FILE`"
  - interval: 1m
    input_series:
      - { series: 'pi_region_writes_refused{region="us",node="1",instance="1",job="pi-region"}', values: "1x10" }
    alert_rule_test:
      - eval_time: 1m
        alertname: PiRegionDisksFull
        exp_alerts:
          - exp_labels: { instance: "1", job: "pi-region", node: "1", region: "us", severity: "page" }
            exp_annotations:
              summary: "the disks of most nodes of us are full: creates and updates are refused"
              action: "enlarge the nodes' disks or free space, or in Kubernetes enlarge their claims; see /usr/share/doc/pi-secrets/reference/alarms.md#disks-that-fill-up"
  - interval: 1m
    input_series:
      - { series: 'pi_region_disk_free_bytes{region="us",node="1",instance="1",job="pi-region"}', values: "536870912x10" }
      - { series: 'pi_region_disk_floor_bytes{region="us",node="1",instance="1",job="pi-region"}', values: "400000000x10" }
    alert_rule_test:
      - eval_time: 2m
        alertname: PiRegionDiskLow
        exp_alerts:
          - exp_labels: { instance: "1", job: "pi-region", node: "1", region: "us", severity: "page" }
            exp_annotations:
              summary: "node 1 of us has 512MiB free on its disk"
              action: "enlarge the disk or free space, or in Kubernetes enlarge the claim data-pi-node-1-0; see /usr/share/doc/pi-secrets/reference/alarms.md#disks-that-fill-up"
  - interval: 1m
    input_series:
      - { series: 'pi_region_disk_free_bytes{region="us",node="1",instance="1",job="pi-region"}', values: "100000000000-100000000x150" }
    alert_rule_test:
      - eval_time: 2h
        alertname: PiRegionDiskFills
        exp_alerts:
          - exp_labels: { instance: "1", job: "pi-region", node: "1", region: "us", severity: "ticket" }
            exp_annotations:
              summary: "the disk of node 1 of us will be full within a day"
              action: "enlarge the disk or free space, or in Kubernetes enlarge the claim data-pi-node-1-0; see /usr/share/doc/pi-secrets/reference/alarms.md#disks-that-fill-up"
  - interval: 1m
    input_series:
      - { series: 'pi_region_audit_failing{region="us",node="1",instance="1",job="pi-region"}', values: "1x10" }
    alert_rule_test:
      - eval_time: 2m
        alertname: PiRegionAuditFailing
        exp_alerts:
          - exp_labels: { instance: "1", job: "pi-region", node: "1", region: "us", severity: "page" }
            exp_annotations:
              summary: "node 1 of us cannot write its audit trail, so it refuses to return payloads"
              action: "see /usr/share/doc/pi-secrets/operating/audit.md"
  - interval: 1m
    input_series:
      - { series: 'pi_region_seal_healthy{region="us",node="1",instance="1",job="pi-region"}', values: "0x10" }
    alert_rule_test:
      - eval_time: 3m
        alertname: PiRegionSealFailing
        exp_alerts:
          - exp_labels: { instance: "1", job: "pi-region", node: "1", region: "us", severity: "page" }
            exp_annotations:
              summary: "the key provider of node 1 of us is unhealthy: reads and writes of payloads are failing or will fail soon"
              action: "see /usr/share/doc/pi-secrets/operating/sealing.md"
  - interval: 1m
    input_series:
      - { series: 'pi_region_alarms{region="us",node="1",alarm="KMS_REFUSES_SEED"}', values: "1x30" }
    alert_rule_test:
      - eval_time: 2m
        alertname: PiRegionKmsRefusesSeed
        exp_alerts:
          - exp_labels: { region: "us", severity: "page" }
            exp_annotations:
              summary: "a node of us has an encryption seed in memory that its KMS no longer decrypts: a restart may lose every secret"
              action: "restart no node, and follow the advice of `pi cluster status -r us`; see /usr/share/doc/pi-secrets/operating/sealing.md#the-kms-key-was-replaced"
      - { eval_time: 20m, alertname: PiRegionAlarm, exp_alerts: [] }
  - interval: 1m
    input_series:
      - { series: 'pi_region_alarms{region="us",node="1",alarm="REVOCATION_OUTSTANDING"}', values: "2x30" }
    alert_rule_test:
      - eval_time: 2m
        alertname: PiRegionRevocationOutstanding
        exp_alerts:
          - exp_labels: { region: "us", severity: "page" }
            exp_annotations:
              summary: "a credential that another region has revoked still works in us"
              action: "`pi cluster status -r us` names the credential and the command that disables it"
      - { eval_time: 20m, alertname: PiRegionAlarm, exp_alerts: [] }
  - interval: 1m
    input_series:
      - { series: 'pi_region_drained{region="us",node="1",instance="1",job="pi-region"}', values: "1x40" }
    alert_rule_test:
      - eval_time: 31m
        alertname: PiRegionDrained
        exp_alerts:
          - exp_labels: { instance: "1", job: "pi-region", node: "1", region: "us", severity: "ticket" }
            exp_annotations:
              summary: "node 1 of us is still drained"
              action: "pi cluster undrain 1 -r us"
  - interval: 1m
    input_series:
      - { series: 'pi_gateway_region_available{region="us",instance="gw",job="pi-gateway"}', values: "0x10" }
    alert_rule_test:
      - eval_time: 1m
        alertname: PiGatewayRegionAway
        exp_alerts:
          - exp_labels: { instance: "gw", job: "pi-gateway", region: "us", severity: "page" }
            exp_annotations:
              summary: "the gateway on gw finds no leader of us"
              action: "run `pi cluster status -r us`; if the region is healthy, check the network between the gateway and the nodes. With Helm, also check the nodes' DNS records and load balancers, and roll out the gateway's region"
  - interval: 1m
    input_series:
      - { series: 'pi_gateway_requests_total{region="us",instance="gw",code="OK"}', values: "0+95x20" }
      - { series: 'pi_gateway_requests_total{region="us",instance="gw",code="UNAVAILABLE"}', values: "0+5x20" }
    alert_rule_test:
      - eval_time: 11m
        alertname: PiRequestsFail
        exp_alerts:
          - exp_labels: { region: "us", severity: "page" }
            exp_annotations:
              summary: "5% of the requests for us fail with server-side errors"
              action: "run `pi cluster status -r us`, and check the gateways' logs"
  - interval: 1m
    input_series:
      - { series: 'pi_kubelet_acting{instance="m1",job="pi-kubelet"}', values: "0x10" }
    alert_rule_test:
      - eval_time: 6m
        alertname: PiKubeletIdle
        exp_alerts:
          - exp_labels: { instance: "m1", job: "pi-kubelet", severity: "ticket" }
            exp_annotations:
              summary: "pi-kubelet on m1 gets no heartbeat acknowledgements from its region, so it pulls no images"
              action: "see /usr/share/doc/pi-secrets/operating/kubelets.md"
  - interval: 1m
    input_series:
      - { series: 'pi_region_api_credentials_expiring{region="us",node="1",instance="1",job="pi-region"}', values: "2x15" }
    alert_rule_test:
      - eval_time: 6m
        alertname: PiApiCredentialsExpire
        exp_alerts:
          - exp_labels: { region: "us", severity: "ticket" }
            exp_annotations:
              summary: "2 API credentials in us expire soon"
              action: "find the credentials with `pi credential list -r us`, replace them, and disable the old ones"
  - interval: 1m
    input_series:
      - { series: 'pi_region_secrets_expiring{region="us",node="1",instance="1",job="pi-region"}', values: "3x10" }
      - { series: 'pi_region_secrets_expiring{region="us",node="2",instance="2",job="pi-region"}', values: "2x10" }
      - { series: 'pi_region_secrets_expiring{region="eu",node="1",instance="3",job="pi-region"}', values: "0x10" }
    alert_rule_test:
      - eval_time: 4m
        alertname: PiSecretsExpire
      - eval_time: 6m
        alertname: PiSecretsExpire
        exp_alerts:
          - exp_labels: { region: "us", severity: "ticket" }
            exp_annotations:
              summary: "3 secrets in us have a registry login that expires soon"
              action: "tenants can find the secrets with `pi secret list -A -r us`, and renew them with `pi secret update`"
  # A credential, an issuer's cached keys and a certificate expire in minute 20. Each has an alert
  # afterwards. The credential is disabled in minute 26.
  - interval: 1m
    input_series:
      - { series: 'pi_region_api_credentials_expired{region="us",node="1"}', values: "0x19 1x5 0x4" }
      - { series: 'pi_region_alarms{region="us",node="1",alarm="ISSUER_UNREACHABLE"}', values: "1x19 0x10" }
      - { series: 'pi_region_alarms{region="us",node="1",alarm="ISSUER_KEYS_MISSING"}', values: "0x19 1x10" }
      - { series: 'pi_gateway_certificate_end_timestamp_seconds{instance="gw"}', values: "1200x30" }
      - { series: 'pi_gateway_certificate_warning_timestamp_seconds{instance="gw"}', values: "1x30" }
    alert_rule_test:
      - eval_time: 19m
        alertname: PiApiCredentialsExpired
      - eval_time: 20m
        alertname: PiApiCredentialsExpired
        exp_alerts:
          - exp_labels: { region: "us", severity: "ticket" }
            exp_annotations:
              summary: "1 API credentials in us have expired: requests with them fail"
              action: "find the credentials with `pi credential list -r us`, replace them, and disable the old ones"
      - eval_time: 26m
        alertname: PiApiCredentialsExpired
      - eval_time: 21m
        alertname: PiRegionAlarm
        exp_alerts:
          - exp_labels: { region: "us", alarm: "ISSUER_UNREACHABLE", severity: "ticket" }
            exp_annotations:
              summary: "us has the alarm ISSUER_UNREACHABLE"
              action: "pi cluster status -r us"
    promql_expr_test:
      - eval_time: 25m
        expr: count(ALERTS{alertname=~"PiCertificateEnds.*",alertstate="firing"})
        exp_samples: [{ labels: "{}", value: 2 }]
  # A token expires in minute 8, and is renewed in minute 69.
  - interval: 1m
    input_series:
      - { series: 'pi_region_secrets_expiring{region="us",node="1",instance="1",job="pi-region"}', values: "1x7 0x70" }
      - { series: 'pi_region_secrets_expired{region="us",node="1",instance="1",job="pi-region"}', values: "0x7 1x60 0x9" }
    alert_rule_test:
      - eval_time: 7m
        alertname: PiSecretsExpired
      - eval_time: 8m
        alertname: PiSecretsExpired
        exp_alerts: &expired
          - exp_labels: { region: "us", severity: "ticket" }
            exp_annotations:
              summary: "1 secrets in us have an expired registry login: pulls with it fail"
              action: "tenants can find the secrets with `pi secret list -A -r us`, and renew or delete them; see /usr/share/doc/pi-secrets/renewing.md"
      - eval_time: 68m
        alertname: PiSecretsExpired
        exp_alerts: *expired
      - eval_time: 70m
        alertname: PiSecretsExpired
  - interval: 1m
    input_series:
      - { series: 'pi_region_certificate_end_timestamp_seconds{region="us",node="1",instance="1",job="pi-region"}', values: "864000x10" }
      - { series: 'pi_region_certificate_warning_timestamp_seconds{region="us",node="1",instance="1",job="pi-region"}', values: "1x10" }
      - { series: 'pi_gateway_certificate_end_timestamp_seconds{instance="gw",job="pi-gateway"}', values: "864000000x10" }
    alert_rule_test:
      - eval_time: 1m
        alertname: PiCertificateEnds
        exp_alerts:
          - exp_labels: { instance: "1", job: "pi-region", node: "1", region: "us", severity: "ticket" }
            exp_annotations:
              summary: "the certificate or CA certificate of pi-region on 1 expires in 9d 23h 59m 0s"
              action: &renew "renew it with `pi cluster deploy -f FILE`, or with Helm. For a gateway's `tls.user_certificate`, first get a new one from its CA; see /usr/share/doc/pi-secrets/operating/keys-and-certificates.md"
      - eval_time: 1m
        alertname: PiCertificateEndsThisWeek
  - name: long-lived certificates get a ticket when their servers warn
    interval: 1m
    input_series:
      - { series: 'pi_region_certificate_end_timestamp_seconds{instance="1",job="pi-region"}', values: "8640300x10" }
      - { series: 'pi_region_certificate_warning_timestamp_seconds{instance="1",job="pi-region"}', values: "300x10" }
      - { series: 'pi_gateway_certificate_end_timestamp_seconds{instance="gw",job="pi-gateway"}', values: "8640300x10" }
      - { series: 'pi_gateway_certificate_warning_timestamp_seconds{instance="gw",job="pi-gateway"}', values: "300x10" }
      - { series: 'pi_gateway_certificate_end_timestamp_seconds{instance="plaintext",job="pi-gateway"}', values: "0x10" }
      - { series: 'pi_gateway_certificate_warning_timestamp_seconds{instance="plaintext",job="pi-gateway"}', values: "0x10" }
    alert_rule_test:
      - eval_time: 4m
        alertname: PiCertificateEnds
      - eval_time: 5m
        alertname: PiCertificateEnds
        exp_alerts:
          - exp_labels: { instance: "1", job: "pi-region", severity: "ticket" }
            exp_annotations:
              summary: "the certificate or CA certificate of pi-region on 1 expires in 100d 0h 0m 0s"
              action: *renew
          - exp_labels: { instance: "gw", job: "pi-gateway", severity: "ticket" }
            exp_annotations:
              summary: "the certificate or CA certificate of pi-gateway on gw expires in 100d 0h 0m 0s"
              action: *renew
  - name: a certificate pages in its last 7 days
    interval: 1m
    input_series:
      - { series: 'pi_gateway_certificate_end_timestamp_seconds{instance="gw",job="pi-gateway"}', values: "605040x10" }
    alert_rule_test:
      - eval_time: 4m
        alertname: PiCertificateEndsThisWeek
      - eval_time: 5m
        alertname: PiCertificateEndsThisWeek
        exp_alerts:
          - exp_labels: { instance: "gw", job: "pi-gateway", severity: "page" }
            exp_annotations:
              summary: "the certificate or CA certificate of pi-gateway on gw expires in 6d 23h 59m 0s; new connections then fail"
              action: *renew
  # Every warning begins after 5 minutes. It lasts a quarter of the lifetime, and at most 21 days.
  - name: short-lived certificates raise nothing before their servers warn
    interval: 1m
    input_series:
      - { series: 'pi_gateway_certificate_end_timestamp_seconds{instance="24h"}', values: "21900x10" }
      - { series: 'pi_gateway_certificate_warning_timestamp_seconds{instance="24h"}', values: "300x10" }
      - { series: 'pi_gateway_certificate_end_timestamp_seconds{instance="160h"}', values: "144300x10" }
      - { series: 'pi_gateway_certificate_warning_timestamp_seconds{instance="160h"}', values: "300x10" }
      - { series: 'pi_gateway_certificate_end_timestamp_seconds{instance="45d"}', values: "972300x10" }
      - { series: 'pi_gateway_certificate_warning_timestamp_seconds{instance="45d"}', values: "300x10" }
      - { series: 'pi_gateway_certificate_end_timestamp_seconds{instance="64d"}', values: "1382700x10" }
      - { series: 'pi_gateway_certificate_warning_timestamp_seconds{instance="64d"}', values: "300x10" }
      - { series: 'pi_gateway_certificate_end_timestamp_seconds{instance="84d"}', values: "1814700x10" }
      - { series: 'pi_gateway_certificate_warning_timestamp_seconds{instance="84d"}', values: "300x10" }
      - { series: 'pi_gateway_certificate_end_timestamp_seconds{instance="90d"}', values: "1814700x10" }
      - { series: 'pi_gateway_certificate_warning_timestamp_seconds{instance="90d"}', values: "300x10" }
      - { series: 'pi_region_certificate_end_timestamp_seconds{instance="node-24h"}', values: "21900x10" }
      - { series: 'pi_region_certificate_warning_timestamp_seconds{instance="node-24h"}', values: "300x10" }
    promql_expr_test:
      - { expr: 'ALERTS{alertname=~"PiCertificate.*"}', eval_time: 4m, exp_samples: [] }
      - expr: 'count by (instance) (ALERTS{alertname="PiCertificateEnds"})'
        eval_time: 5m
        exp_samples:
          - { labels: '{instance="24h"}', value: 1 }
          - { labels: '{instance="160h"}', value: 1 }
          - { labels: '{instance="45d"}', value: 1 }
          - { labels: '{instance="64d"}', value: 1 }
          - { labels: '{instance="84d"}', value: 1 }
          - { labels: '{instance="90d"}', value: 1 }
          - { labels: '{instance="node-24h"}', value: 1 }
      - expr: 'count by (instance) (ALERTS{alertname="PiCertificateEndsThisWeek"})'
        eval_time: 5m
        exp_samples:
          - { labels: '{instance="24h"}', value: 1 }
          - { labels: '{instance="160h"}', value: 1 }
          - { labels: '{instance="node-24h"}', value: 1 }
  - name: a certificate whose server already warns pages in its last 7 days
    interval: 1m
    input_series:
      - { series: 'pi_gateway_certificate_end_timestamp_seconds{instance="gw"}', values: "605070x10" }
      - { series: 'pi_gateway_certificate_warning_timestamp_seconds{instance="gw"}', values: "1x10" }
      - { series: 'pi_region_certificate_end_timestamp_seconds{instance="node"}', values: "605070x10" }
      - { series: 'pi_region_certificate_warning_timestamp_seconds{instance="node"}', values: "1x10" }
    promql_expr_test:
      - expr: 'count by (instance) (ALERTS{alertname="PiCertificateEndsThisWeek"})'
        eval_time: 4m
        exp_samples: []
      - expr: 'count by (instance) (ALERTS{alertname="PiCertificateEndsThisWeek"})'
        eval_time: 5m
        exp_samples:
          - { labels: '{instance="gw"}', value: 1 }
          - { labels: '{instance="node"}', value: 1 }
  - name: a healthy follower, seen alone
    interval: 1m
    input_series:
      - { series: 'up{job="pi-region",instance="2"}', values: "1x90" }
      - { series: 'pi_region_member{region="us",node="2"}', values: "1x90" }
      - { series: 'pi_region_raft_leads{region="us",node="2"}', values: "0x90" }
      - { series: 'pi_region_raft_members{region="us",node="2",kind="voter"}', values: "3x90" }
      - { series: 'pi_region_alarms{region="us",node="2",alarm="NO_QUORUM"}', values: "0x90" }
      - { series: 'pi_region_alarms{region="us",node="2",alarm="NODE_SILENT"}', values: "0x90" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 50m, exp_samples: [] }
  - name: a node that waits to be added
    interval: 1m
    input_series:
      - { series: 'pi_region_member{region="us",node="1"}', values: "0x90" }
      - { series: 'pi_region_raft_leads{region="us",node="1"}', values: "0x90" }
      - { series: 'pi_region_seal_opens{region="us",node="1"}', values: "0x90" }
      - { series: 'pi_region_backup_last_timestamp_seconds{region="us",node="1"}', values: "0x90" }
      - { series: 'pi_region_backup_interval_seconds{region="us",node="1"}', values: "60x90" }
    promql_expr_test:
      - { expr: 'ALERTS{alertstate="firing"}', eval_time: 50m, exp_samples: [] }
  - name: a node without quorum pages, unless the leader is scraped too
    interval: 1m
    input_series:
      - { series: 'pi_region_alarms{region="us",node="1",alarm="NO_QUORUM"}', values: "1x90" }
      - { series: 'pi_region_raft_leads{region="us",node="1"}', values: "0x90" }
      - { series: 'pi_region_alarms{region="eu",node="1",alarm="NO_QUORUM"}', values: "1x90" }
      - { series: 'pi_region_raft_leads{region="eu",node="2"}', values: "1x90" }
    alert_rule_test:
      - eval_time: 15s
        alertname: PiRegionWithoutLeader
      - eval_time: 1m
        alertname: PiRegionWithoutLeader
        exp_alerts:
          - exp_labels: { region: "us", severity: "page" }
            exp_annotations:
              summary: "the scraped nodes of us have no leader: writes and consistent reads fail"
              action: "pi cluster status -r us"
  - name: one node reports the alarms of its whole region
    interval: 1m
    input_series:
      - { series: 'pi_region_alarms{region="us",node="1",alarm="NODE_SILENT"}', values: "1x90" }
      - { series: 'pi_region_alarms{region="us",node="1",alarm="NODE_BEHIND"}', values: "1x90" }
      - { series: 'pi_region_alarms{region="us",node="1",alarm="CHANGES_REFUSED"}', values: "1x90" }
      - { series: 'pi_region_alarms{region="us",node="1",alarm="OF_A_LATER_VERSION"}', values: "1x90" }
      - { series: 'pi_region_alarms{region="us",node="1",alarm="STATES_DIFFER"}', values: "1 0x30" }
    alert_rule_test:
      - eval_time: 4m
        alertname: PiRegionNodeMissing
      - eval_time: 6m
        alertname: PiRegionNodeMissing
        exp_alerts:
          - exp_labels: { region: "us", severity: "ticket" }
            exp_annotations:
              summary: "a node of us is down or rejected by its peers: another failure may stop the region"
              action: "pi cluster status -r us"
      - eval_time: 6m
        alertname: PiRegionNodeBehind
        exp_alerts:
          - exp_labels: { region: "us", severity: "ticket" }
            exp_annotations:
              summary: "a node of us lags by more than 10000 log entries"
              action: "find the node with `pi cluster status -r us`, and check its disk and network"
      - eval_time: 6m
        alertname: PiRegionChangesRefused
        exp_alerts:
          - exp_labels: { region: "us", severity: "page" }
            exp_annotations:
              summary: "us refuses writes because of a server-side problem"
              action: "pi cluster status -r us"
      - eval_time: 6m
        alertname: PiRegionStatesDiffer
        exp_alerts:
          - exp_labels: { region: "us", severity: "page" }
            exp_annotations:
              summary: "two nodes of us have different data at the same log entry"
              action: "find the two nodes with `pi cluster status -r us`, copy their data directories, and report a bug"
      - eval_time: 16m
        alertname: PiRegionAlarm
        exp_alerts:
          - exp_labels: { region: "us", alarm: "OF_A_LATER_VERSION", severity: "ticket" }
            exp_annotations:
              summary: "us has the alarm OF_A_LATER_VERSION"
              action: "pi cluster status -r us"
  - name: three nodes that report the same alarm cause one alert
    interval: 1m
    input_series:
      - { series: 'pi_region_alarms{region="us",node="1",alarm="NO_LEADER"}', values: "1x90" }
      - { series: 'pi_region_alarms{region="us",node="2",alarm="NO_LEADER"}', values: "1x90" }
      - { series: 'pi_region_alarms{region="us",node="3",alarm="NO_LEADER"}', values: "1x90" }
    alert_rule_test:
      - eval_time: 1m
        alertname: PiRegionWithoutLeader
        exp_alerts:
          - exp_labels: { region: "us", severity: "page" }
            exp_annotations:
              summary: "the scraped nodes of us have no leader: writes and consistent reads fail"
              action: "pi cluster status -r us"
  - name: a removed node is left running
    interval: 1m
    input_series:
      - { series: 'pi_region_member{region="us",node="1"}', values: "0x90" }
      - { series: 'pi_region_backup_last_timestamp_seconds{region="us",node="1"}', values: "0x90" }
      - { series: 'pi_region_backup_interval_seconds{region="us",node="1"}', values: "60x90" }
    alert_rule_test:
      - eval_time: 61m
        alertname: PiRegionNodeNotMember
        exp_alerts:
          - exp_labels: { region: "us", node: "1", severity: "ticket" }
            exp_annotations:
              summary: "node 1 runs, but is not a member of us"
              action: "if the node has lost its disk, follow the advice of `pi cluster status -r us`. If it is new, run `pi cluster deploy -f FILE` with the cluster file. If it was removed, stop it"
      - eval_time: 61m
        alertname: PiBackupMissing
  - name: backups never succeeded (1), stopped (2), are not scheduled (3), are not due (4)
    interval: 1m
    input_series:
      - { series: 'pi_region_backup_failing{region="us",node="1"}', values: "1x90" }
      - { series: 'pi_region_backup_last_timestamp_seconds{region="us",node="1"}', values: "0x90" }
      - { series: 'pi_region_backup_interval_seconds{region="us",node="1"}', values: "600x90" }
      - { series: 'pi_region_backup_last_timestamp_seconds{region="us",node="2"}', values: "60x90" }
      - { series: 'pi_region_backup_interval_seconds{region="us",node="2"}', values: "600x90" }
      - { series: 'pi_region_backup_last_timestamp_seconds{region="us",node="3"}', values: "0x90" }
      - { series: 'pi_region_backup_interval_seconds{region="us",node="3"}', values: "0x90" }
      - { series: 'pi_region_backup_last_timestamp_seconds{region="us",node="4"}', values: "60x90" }
      - { series: 'pi_region_backup_interval_seconds{region="us",node="4"}', values: "21600x90" }
    alert_rule_test:
      - eval_time: 11m
        alertname: PiBackupFailing
        exp_alerts:
          - exp_labels: { region: "us", node: "1", severity: "ticket" }
            exp_annotations:
              summary: "the scheduled backup of node us/1 fails"
              action: "check the node's log for the cause; see /usr/share/doc/pi-secrets/operating/backups.md"
      - eval_time: 61m
        alertname: PiBackupMissing
        exp_alerts:
          - exp_labels: { region: "us", node: "1", severity: "ticket" }
            exp_annotations:
              summary: "us/1 has a backup schedule, but no successful backup"
              action: "check the node's log for the cause; see /usr/share/doc/pi-secrets/operating/backups.md. In Kubernetes, start a run of the CronJob pi-backup, as after each restore; see /usr/share/doc/pi-secrets/operating/kubernetes-backups.md"
      - eval_time: 61m
        alertname: PiBackupOld
        exp_alerts:
          - exp_labels: { region: "us", node: "2", severity: "ticket" }
            exp_annotations:
              summary: "the last successful backup of node us/2 is 1h 0m 0s old"
              action: "check the node's log for the cause, or in Kubernetes that of the last Job of pi-backup; see /usr/share/doc/pi-secrets/operating/backups.md"
  - name: audit forwarding is stuck (1), or only busy (2)
    interval: 1m
    input_series:
      - { series: 'pi_region_audit_forward_pending_records{region="us",node="1"}', values: "7x90" }
      - { series: 'pi_region_audit_forward_pending_records{region="us",node="2"}', values: "9 3 5 9 3 5 9 3 5 9 3 5 9 3 5 9 3 5" }
    alert_rule_test:
      - eval_time: 16m
        alertname: PiRegionAuditNotForwarded
        exp_alerts:
          - exp_labels: { region: "us", node: "1", severity: "ticket" }
            exp_annotations:
              summary: "node 1 of us has 7 audit records waiting to be forwarded"
              action: "check the receiver in audit.forward_to; see /usr/share/doc/pi-secrets/operating/audit.md"
  - name: none, some and all seeds are outdated
    interval: 1m
    input_series:
      - { series: 'pi_gateway_region_seeds{region="us",instance="a"}', values: "3x90" }
      - { series: 'pi_gateway_region_seeds_outdated{region="us",instance="a"}', values: "0x90" }
      - { series: 'pi_gateway_region_seeds{region="us",instance="b"}', values: "3x90" }
      - { series: 'pi_gateway_region_seeds_outdated{region="us",instance="b"}', values: "1x90" }
      - { series: 'pi_gateway_region_seeds{region="us",instance="c"}', values: "3x90" }
      - { series: 'pi_gateway_region_seeds_outdated{region="us",instance="c"}', values: "3x90" }
    alert_rule_test:
      - eval_time: 16m
        alertname: PiGatewaySeedsOutdated
        exp_alerts:
          - exp_labels: { region: "us", instance: "b", severity: "ticket" }
            exp_annotations:
              summary: "1 seed address(es) of the gateway on b belong to no member of us"
              action: "run `pi cluster deploy -f FILE` with the current cluster file, roll out the gateway's region with Helm, or set the gateway's seeds to the client addresses in `pi cluster status -r us`"
      - eval_time: 16m
        alertname: PiGatewaySeedsAllOutdated
        exp_alerts:
          - exp_labels: { region: "us", instance: "c", severity: "page" }
            exp_annotations:
              summary: "no seed address of the gateway on c leads to us: after a restart, the gateway cannot find the region"
              action: "run `pi cluster deploy -f FILE` with the current cluster file, roll out the gateway's region with Helm, or set the gateway's seeds to the client addresses in `pi cluster status -r us`"
  - name: one sync has lost its region, one cannot write, and one is healthy
    interval: 1m
    input_series:
      - { series: 'pi_sync_region_connected{instance="a"}', values: "0x15" }
      - { series: 'pi_sync_out_of_date{instance="b"}', values: "2x15" }
      - { series: 'pi_sync_region_connected{instance="c"}', values: "1x15" }
      - { series: 'pi_sync_out_of_date{instance="c"}', values: "1x5 0x10" }
    alert_rule_test:
      - eval_time: 11m
        alertname: PiSyncOutOfDate
        exp_alerts:
          - exp_labels: { instance: "a", severity: "ticket" }
            exp_annotations:
              summary: "pi sync on a cannot keep all Kubernetes Secrets up to date: pods may pull with an old password"
              action: "check the log of the sync: `kubectl logs -n pi-sync deployment/pi-sync`"
          - exp_labels: { instance: "b", severity: "ticket" }
            exp_annotations:
              summary: "pi sync on b cannot keep all Kubernetes Secrets up to date: pods may pull with an old password"
              action: "check the log of the sync: `kubectl logs -n pi-sync deployment/pi-sync`"
  - name: certificate files cannot be read
    interval: 1m
    input_series:
      - { series: 'pi_region_certificate_files_failing{job="pi-region",instance="a"}', values: "1x10" }
      - { series: 'pi_gateway_certificate_files_failing{job="pi-gateway",instance="a"}', values: "1x10" }
    alert_rule_test:
      - eval_time: 6m
        alertname: PiCertificateUnreadable
        exp_alerts:
          - exp_labels: { job: "pi-region", instance: "a", severity: "ticket" }
            exp_annotations:
              summary: "pi-region on a cannot load its certificate files, and would fail to restart"
              action: "check the server's log for the file and the cause; see /usr/share/doc/pi-secrets/operating/keys-and-certificates.md"
          - exp_labels: { job: "pi-gateway", instance: "a", severity: "ticket" }
            exp_annotations:
              summary: "pi-gateway on a cannot load its certificate files, and would fail to restart"
              action: "check the server's log for the file and the cause; see /usr/share/doc/pi-secrets/operating/keys-and-certificates.md"
  - interval: 1m
    input_series:
      - { series: 'pi_region_disk_sync_seconds{region="us",node="1",disk="log"}', values: "0.002x20" }
      - { series: 'pi_region_disk_sync_seconds{region="us",node="2",disk="audit"}', values: "0.15x4 3x15" }
      - { series: 'pi_region_peer_round_trip_seconds{region="us",node="1",peer="2"}', values: "0.06x20" }
      - { series: 'pi_region_peer_round_trip_seconds{region="us",node="1",peer="3"}', values: "0.21x20" }
      - { series: 'pi_region_starved_percent{region="us",node="1"}', values: "4x20" }
      - { series: 'pi_region_peer_round_trip_seconds{region="eu",node="1",peer="3"}', values: "0.21x20" }
      - { series: 'pi_region_starved_percent{region="eu",node="3"}', values: "75x20" }
      - { series: 'pi_region_alarms{region="us",node="1",alarm="LINK_DOWN"}', values: "2x20" }
      - { series: 'pi_region_alarms{region="us",node="1",alarm="SLOW_DISK"}', values: "1x20" }
    alert_rule_test:
      - eval_time: 3m
        alertname: PiRegionSyncsSlow
        exp_alerts:
          - exp_labels: { disk: "audit", node: "2", region: "us", severity: "ticket" }
            exp_annotations:
              summary: "the audit disk of node 2 of us takes 150ms to sync"
              action: "check the disk's health and load, or replace the node: move 2 to `removed` and add a new id in the cluster file, then run `pi cluster deploy -f FILE`"
      - eval_time: 3m
        alertname: PiRegionDiskStalls
        exp_alerts: []
      - eval_time: 6m
        alertname: PiRegionDiskStalls
        exp_alerts:
          - exp_labels: { disk: "audit", node: "2", region: "us", severity: "page" }
            exp_annotations:
              summary: "the audit disk of node 2 of us takes 3s or more to sync: another failure may stop the region"
              action: "run `pi cluster status -r us`; see /usr/share/doc/pi-secrets/reference/alarms.md#slow-parts"
      - eval_time: 3m
        alertname: PiRegionLinkSlow
        exp_alerts:
          - exp_labels: { node: "1", peer: "3", region: "us", severity: "ticket" }
            exp_annotations:
              summary: "in us, a round trip from node 1 to node 3 takes 210ms"
              action: "run `pi cluster status -r us`; see /usr/share/doc/pi-secrets/reference/alarms.md#slow-parts"
      - eval_time: 3m
        alertname: PiRegionNodeStarved
        exp_alerts:
          - exp_labels: { node: "3", region: "eu", severity: "ticket" }
            exp_annotations:
              summary: "node 3 of eu is CPU-starved: its tasks are delayed 75% of the time"
              action: "raise the node's CPU limit, or reduce its machine's load"
      - eval_time: 6m
        alertname: PiRegionLinkDown
        exp_alerts:
          - exp_labels: { region: "us", severity: "ticket" }
            exp_annotations:
              summary: "two nodes of us cannot reach each other: another failure may stop the region"
              action: "pi cluster status -r us"
      - eval_time: 18m
        alertname: PiRegionAlarm
        exp_alerts: []
