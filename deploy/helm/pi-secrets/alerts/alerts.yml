# Alerts for every Prometheus, whether it scrapes one machine or all. No rule here may assume that
# it sees a whole region: use pi_region_alarms, which each node computes by asking its peers, or
# put the rule into alerts-central.yml.
# An action must work on machines and in Kubernetes, because a rule cannot tell them apart.
# `page`: users notice, or will within the hour, or data is at risk. `ticket`: look at it today.
groups:
  - name: pi-region
    rules:
      - alert: PiProcessDown
        expr: up{job=~"pi-.*"} == 0
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }} on {{ $labels.instance }} does not answer"
          action: "run `systemctl status {{ $labels.job }}` on its machine, or `kubectl get pods -A -l app={{ $labels.job }}`, and then `pi cluster status --all-regions`"
      - alert: PiRegionWithoutLeader
        # A node that is cut off does not page if this Prometheus also sees the leader.
        expr: >-
          max by (region) (pi_region_alarms{alarm=~"NO_QUORUM|NO_LEADER"}) > 0
          unless on (region) pi_region_raft_leads == 1
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "the scraped nodes of {{ $labels.region }} have no leader: writes and consistent reads fail"
          action: "pi cluster status -r {{ $labels.region }}"
      - alert: PiRegionNodeMissing
        expr: max by (region) (pi_region_alarms{alarm=~"NODE_SILENT|DATA_LOST"}) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "a node of {{ $labels.region }} is down or rejected by its peers: another failure may stop the region"
          action: "pi cluster status -r {{ $labels.region }}"
      - alert: PiRegionLinkDown
        expr: max by (region) (pi_region_alarms{alarm="LINK_DOWN"}) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "two nodes of {{ $labels.region }} cannot reach each other: another failure may stop the region"
          action: "pi cluster status -r {{ $labels.region }}"
      - alert: PiRegionChangesRefused
        expr: max by (region) (pi_region_alarms{alarm="CHANGES_REFUSED"}) > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "{{ $labels.region }} refuses writes because of a server-side problem"
          action: "pi cluster status -r {{ $labels.region }}"
      - alert: PiRegionStatesDiffer
        # Nodes can be compared only while they are at the same entry, so the alarm comes and goes.
        expr: max by (region) (max_over_time(pi_region_alarms{alarm="STATES_DIFFER"}[1h])) > 0
        labels: { severity: page }
        annotations:
          summary: "two nodes of {{ $labels.region }} have different data at the same log entry"
          action: "find the two nodes with `pi cluster status -r {{ $labels.region }}`, copy their data directories, and report a bug"
      - alert: PiRegionAlarm
        # Every alarm without an alert of its own, including those of later versions.
        # ISSUER_KEYS_MISSING replaces ISSUER_UNREACHABLE when the cached keys expire. It counts as
        # both, so that the alert does not resolve at that moment.
        expr: >-
          max by (region, alarm) (pi_region_alarms{
          alarm!~"NO_QUORUM|NO_LEADER|NODE_SILENT|DATA_LOST|NODE_BEHIND|CHANGES_REFUSED|DRAINED",
          alarm!~"STATES_DIFFER|DISK_FULL|DISK_LOW|AUDIT_FAILS|SEAL_FAILS|PAYLOADS_REFUSED",
          alarm!~"CLOCKS_DIFFER|BACKUP_FAILS|CERTIFICATE_ENDS|CERTIFICATE_UNREADABLE|SEEDS_OUTDATED",
          alarm!~"SLOW_DISK|SLOW_LINK|SLOW_NODE|LINK_DOWN|KMS_REFUSES_SEED|REVOCATION_OUTSTANDING"
          }) > 0
          or max by (region, alarm) (label_replace(pi_region_alarms{alarm="ISSUER_KEYS_MISSING"},
          "alarm", "ISSUER_UNREACHABLE", "", "")) > 0
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.region }} has the alarm {{ $labels.alarm }}"
          action: "pi cluster status -r {{ $labels.region }}"
      - alert: PiRegionNodeNotMember
        expr: pi_region_member == 0
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "node {{ $labels.node }} runs, but is not a member of {{ $labels.region }}"
          action: "if the node has lost its disk, follow the advice of `pi cluster status -r {{ $labels.region }}`. If it is new, run `pi cluster deploy -f FILE` with the cluster file. If it was removed, stop it"
      - alert: PiRegionLeaderUnsteady
        expr: increase(pi_region_raft_leader_changes_total[15m]) > 3
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.region }} changes its leader frequently"
          action: "check the nodes for slow disks, high CPU load and network problems"
      - alert: PiRegionNodeBehind
        expr: max by (region) (pi_region_alarms{alarm="NODE_BEHIND"}) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "a node of {{ $labels.region }} lags by more than 10000 log entries"
          action: "find the node with `pi cluster status -r {{ $labels.region }}`, and check its disk and network"
      - alert: PiRegionDiskSlow
        # Every write waits for two syncs: on the leader, and on the fastest follower.
        expr: >-
          histogram_quantile(0.99, sum by (region, node, le) (rate(pi_region_raft_append_duration_seconds_bucket[5m]))) > 0.25
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "the disk of node {{ $labels.node }} of {{ $labels.region }} takes {{ $value | humanizeDuration }} to sync"
          action: "check the disk's health and load, or replace the node: move {{ $labels.node }} to `removed` and add a new id in the cluster file, then run `pi cluster deploy -f FILE`"
      - alert: PiRegionSyncsSlow
        # From probes, so it also fires for the audit disk and in an idle region.
        expr: pi_region_disk_sync_seconds >= 0.1
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "the {{ $labels.disk }} disk of node {{ $labels.node }} of {{ $labels.region }} takes {{ $value | humanizeDuration }} to sync"
          action: "check the disk's health and load, or replace the node: move {{ $labels.node }} to `removed` and add a new id in the cluster file, then run `pi cluster deploy -f FILE`"
      - alert: PiRegionDiskStalls
        expr: pi_region_disk_sync_seconds >= 1
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "the {{ $labels.disk }} disk of node {{ $labels.node }} of {{ $labels.region }} takes {{ $value | humanizeDuration }} or more to sync: another failure may stop the region"
          action: "run `pi cluster status -r {{ $labels.region }}`; see /usr/share/doc/pi-secrets/reference/alarms.md#slow-parts"
      - alert: PiRegionLinkSlow
        # A starved node delays the round trips at both ends.
        expr: >-
          pi_region_peer_round_trip_seconds >= 0.1
          unless on (region) pi_region_starved_percent >= 50
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "in {{ $labels.region }}, a round trip from node {{ $labels.node }} to node {{ $labels.peer }} takes {{ $value | humanizeDuration }}"
          action: "run `pi cluster status -r {{ $labels.region }}`; see /usr/share/doc/pi-secrets/reference/alarms.md#slow-parts"
      - alert: PiRegionNodeStarved
        expr: pi_region_starved_percent >= 50
        for: 2m
        labels: { severity: ticket }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.region }} is CPU-starved: its tasks are delayed {{ $value }}% of the time"
          action: "raise the node's CPU limit, or reduce its machine's load"
      - alert: PiRegionDisksFull
        expr: pi_region_writes_refused == 1
        labels: { severity: page }
        annotations:
          summary: "the disks of most nodes of {{ $labels.region }} are full: creates and updates are refused"
          action: "enlarge the nodes' disks or free space, or in Kubernetes enlarge their claims; see /usr/share/doc/pi-secrets/reference/alarms.md#disks-that-fill-up"
      - alert: PiRegionDiskLow
        expr: pi_region_disk_free_bytes < 2 * pi_region_disk_floor_bytes
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.region }} has {{ $value | humanize1024 }}B free on its disk"
          action: "enlarge the disk or free space, or in Kubernetes enlarge the claim data-pi-node-{{ $labels.node }}-0; see /usr/share/doc/pi-secrets/reference/alarms.md#disks-that-fill-up"
      - alert: PiRegionDiskFills
        # The hour's wait keeps a short burst of writes, or a new Prometheus, from counting as a
        # trend.
        expr: predict_linear(pi_region_disk_free_bytes[6h], 86400) < 0
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "the disk of node {{ $labels.node }} of {{ $labels.region }} will be full within a day"
          action: "enlarge the disk or free space, or in Kubernetes enlarge the claim data-pi-node-{{ $labels.node }}-0; see /usr/share/doc/pi-secrets/reference/alarms.md#disks-that-fill-up"
      - alert: PiRegionAuditFailing
        expr: pi_region_audit_failing == 1
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.region }} cannot write its audit trail, so it refuses to return payloads"
          action: "see /usr/share/doc/pi-secrets/operating/audit.md"
      - alert: PiRegionAuditNotForwarded
        # A busy node always has some pending records. This backlog is large, or never shrinks.
        expr: >-
          pi_region_audit_forward_pending_records > 10000
          or (pi_region_audit_forward_pending_records > 0
          and resets(pi_region_audit_forward_pending_records[10m]) == 0)
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.region }} has {{ $value }} audit records waiting to be forwarded"
          action: "check the receiver in audit.forward_to; see /usr/share/doc/pi-secrets/operating/audit.md"
      - alert: PiRegionSealFailing
        expr: >-
          (pi_region_seal_healthy == 0 or pi_region_seal_opens == 0 or pi_region_seal_seals == 0)
          unless on (region, node) pi_region_member == 0
        for: 2m
        labels: { severity: page }
        annotations:
          summary: "the key provider of node {{ $labels.node }} of {{ $labels.region }} is unhealthy: reads and writes of payloads are failing or will fail soon"
          action: "see /usr/share/doc/pi-secrets/operating/sealing.md"
      - alert: PiRegionKmsRefusesSeed
        expr: max by (region) (pi_region_alarms{alarm="KMS_REFUSES_SEED"}) > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "a node of {{ $labels.region }} has an encryption seed in memory that its KMS no longer decrypts: a restart may lose every secret"
          action: "restart no node, and follow the advice of `pi cluster status -r {{ $labels.region }}`; see /usr/share/doc/pi-secrets/operating/sealing.md#the-kms-key-was-replaced"
      - alert: PiRegionRevocationOutstanding
        expr: max by (region) (pi_region_alarms{alarm="REVOCATION_OUTSTANDING"}) > 0
        for: 1m
        labels: { severity: page }
        annotations:
          summary: "a credential that another region has revoked still works in {{ $labels.region }}"
          action: "`pi cluster status -r {{ $labels.region }}` names the credential and the command that disables it"
      - alert: PiRegionClocksDiffer
        # Each node compares the others' clocks with its own; a pair is named once.
        expr: pi_region_clock_peer_ahead_seconds > 5
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "in {{ $labels.region }}, the clock of node {{ $labels.peer }} is {{ $value }} s ahead of node {{ $labels.node }}"
          action: "compare both clocks with a trusted time source before you change either; see /usr/share/doc/pi-secrets/operating/clocks.md"
      - alert: PiRegionNodeOutOfReach
        expr: max by (region, peer) (pi_region_peer_out_of_reach) == 1
        for: 1m
        labels: { severity: ticket }
        annotations:
          summary: "a gateway cannot reach node {{ $labels.peer }} of {{ $labels.region }}, but can reach other nodes"
          action: "check with `pi cluster status -r {{ $labels.region }}` that the node is up and its client address is correct"
      - alert: PiRegionDrained
        expr: pi_region_drained == 1
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: "node {{ $labels.node }} of {{ $labels.region }} is still drained"
          action: "pi cluster undrain {{ $labels.node }} -r {{ $labels.region }}"
  - name: pi-gateway
    rules:
      - alert: PiGatewayRegionAway
        expr: pi_gateway_region_available == 0
        for: 30s
        labels: { severity: page }
        annotations:
          summary: "the gateway on {{ $labels.instance }} finds no leader of {{ $labels.region }}"
          action: "run `pi cluster status -r {{ $labels.region }}`; if the region is healthy, check the network between the gateway and the nodes. With Helm, also check the nodes' DNS records and load balancers, and roll out the gateway's region"
      - alert: PiGatewaySeedsOutdated
        expr: (pi_gateway_region_seeds_outdated > 0) < pi_gateway_region_seeds
        for: 15m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} seed address(es) of the gateway on {{ $labels.instance }} belong to no member of {{ $labels.region }}"
          action: "run `pi cluster deploy -f FILE` with the current cluster file, roll out the gateway's region with Helm, or set the gateway's seeds to the client addresses in `pi cluster status -r {{ $labels.region }}`"
      - alert: PiGatewaySeedsAllOutdated
        expr: (pi_gateway_region_seeds_outdated > 0) >= pi_gateway_region_seeds
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "no seed address of the gateway on {{ $labels.instance }} leads to {{ $labels.region }}: after a restart, the gateway cannot find the region"
          action: "run `pi cluster deploy -f FILE` with the current cluster file, roll out the gateway's region with Helm, or set the gateway's seeds to the client addresses in `pi cluster status -r {{ $labels.region }}`"
      - alert: PiRequestsFail
        expr: >-
          sum by (region) (rate(pi_gateway_requests_total{code=~"UNAVAILABLE|DEADLINE_EXCEEDED|INTERNAL|UNKNOWN|DATA_LOSS"}[5m]))
          / sum by (region) (rate(pi_gateway_requests_total[5m])) > 0.01
        for: 5m
        labels: { severity: page }
        annotations:
          summary: "{{ $value | humanizePercentage }} of the requests for {{ $labels.region }} fail with server-side errors"
          action: "run `pi cluster status -r {{ $labels.region }}`, and check the gateways' logs"
  - name: pi-kubelet
    rules:
      - alert: PiKubeletIdle
        expr: pi_kubelet_acting == 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "pi-kubelet on {{ $labels.instance }} gets no heartbeat acknowledgements from its region, so it pulls no images"
          action: "see /usr/share/doc/pi-secrets/operating/kubelets.md"
  - name: pi-backups
    rules:
      - alert: PiBackupFailing
        expr: pi_region_backup_failing == 1
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "the scheduled backup of node {{ $labels.region }}/{{ $labels.node }} fails"
          action: "check the node's log for the cause; see /usr/share/doc/pi-secrets/operating/backups.md"
      - alert: PiBackupMissing
        # A node takes its first backup immediately. In Kubernetes, the operator starts the first run.
        expr: >-
          pi_region_backup_last_timestamp_seconds == 0 and pi_region_backup_interval_seconds > 0
          unless on (region, node) pi_region_member == 0
        for: 1h
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.region }}/{{ $labels.node }} has a backup schedule, but no successful backup"
          action: "check the node's log for the cause; see /usr/share/doc/pi-secrets/operating/backups.md. In Kubernetes, start a run of the CronJob pi-backup, as after each restore; see /usr/share/doc/pi-secrets/operating/kubernetes-backups.md"
      - alert: PiBackupOld
        expr: >-
          time() - (pi_region_backup_last_timestamp_seconds > 0)
          > 2 * (pi_region_backup_interval_seconds > 0)
          unless on (region, node) pi_region_member == 0
        for: 30m
        labels: { severity: ticket }
        annotations:
          summary: "the last successful backup of node {{ $labels.region }}/{{ $labels.node }} is {{ $value | humanizeDuration }} old"
          action: "check the node's log for the cause, or in Kubernetes that of the last Job of pi-backup; see /usr/share/doc/pi-secrets/operating/backups.md"
  - name: pi-secrets
    rules:
      - alert: PiSecretsExpire
        # Tokens that a job renews never get this close to their expiry.
        expr: >-
          max by (region) (pi_region_secrets_expiring
          unless on (region, node) pi_region_member == 0) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} secrets in {{ $labels.region }} have a registry login that expires soon"
          action: "tenants can find the secrets with `pi secret list -A -r {{ $labels.region }}`, and renew them with `pi secret update`"
      - alert: PiApiCredentialsExpire
        expr: >-
          max by (region) (pi_region_api_credentials_expiring
          unless on (region, node) pi_region_member == 0) > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} API credentials in {{ $labels.region }} expire soon"
          action: "find the credentials with `pi credential list -r {{ $labels.region }}`, replace them, and disable the old ones"
      - alert: PiApiCredentialsExpired
        # It has no `for`, so that it fires when PiApiCredentialsExpire resolves.
        expr: >-
          max by (region) (pi_region_api_credentials_expired
          unless on (region, node) pi_region_member == 0) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} API credentials in {{ $labels.region }} have expired: requests with them fail"
          action: "find the credentials with `pi credential list -r {{ $labels.region }}`, replace them, and disable the old ones"
      - alert: PiSecretsExpired
        # It has no `for`, so that it fires when PiSecretsExpire resolves. It is a separate alert,
        # so that a forgotten secret does not hide the warning about the next one.
        expr: >-
          max by (region) (pi_region_secrets_expired
          unless on (region, node) pi_region_member == 0) > 0
        labels: { severity: ticket }
        annotations:
          summary: "{{ $value }} secrets in {{ $labels.region }} have an expired registry login: pulls with it fail"
          action: "tenants can find the secrets with `pi secret list -A -r {{ $labels.region }}`, and renew or delete them; see /usr/share/doc/pi-secrets/renewing.md"
  - name: pi-sync
    rules:
      - alert: PiSyncOutOfDate
        expr: pi_sync_out_of_date > 0 or pi_sync_region_connected == 0
        for: 10m
        labels: { severity: ticket }
        annotations:
          summary: "pi sync on {{ $labels.instance }} cannot keep all Kubernetes Secrets up to date: pods may pull with an old password"
          action: "check the log of the sync: `kubectl logs -n pi-sync deployment/pi-sync`"
  - name: pi-certificates
    rules:
      - alert: PiCertificateEnds
        # Each server reports when its warning begins, which depends on the certificate's lifetime.
        expr: >-
          (pi_region_certificate_end_timestamp_seconds - time()
          and (pi_region_certificate_warning_timestamp_seconds > 0) <= time())
          or (pi_gateway_certificate_end_timestamp_seconds - time()
          and (pi_gateway_certificate_warning_timestamp_seconds > 0) <= time())
        labels: { severity: ticket }
        annotations:
          summary: "the certificate or CA certificate of {{ $labels.job }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}"
          action: "renew it with `pi cluster deploy -f FILE`, or with Helm. For a gateway's `tls.user_certificate`, first get a new one from its CA; see /usr/share/doc/pi-secrets/operating/keys-and-certificates.md"
      - alert: PiCertificateEndsThisWeek
        # A short-lived certificate always has less than 7 days left, so wait for the server's warning.
        expr: >-
          ((pi_region_certificate_end_timestamp_seconds > 0) - time() < 7 * 86400
          unless pi_region_certificate_warning_timestamp_seconds > time())
          or ((pi_gateway_certificate_end_timestamp_seconds > 0) - time() < 7 * 86400
          unless pi_gateway_certificate_warning_timestamp_seconds > time())
        labels: { severity: page }
        annotations:
          summary: "the certificate or CA certificate of {{ $labels.job }} on {{ $labels.instance }} expires in {{ $value | humanizeDuration }}; new connections then fail"
          action: "renew it with `pi cluster deploy -f FILE`, or with Helm. For a gateway's `tls.user_certificate`, first get a new one from its CA; see /usr/share/doc/pi-secrets/operating/keys-and-certificates.md"
      - alert: PiCertificateUnreadable
        expr: pi_region_certificate_files_failing > 0 or pi_gateway_certificate_files_failing > 0
        for: 5m
        labels: { severity: ticket }
        annotations:
          summary: "{{ $labels.job }} on {{ $labels.instance }} cannot load its certificate files, and would fail to restart"
          action: "check the server's log for the file and the cause; see /usr/share/doc/pi-secrets/operating/keys-and-certificates.md"
