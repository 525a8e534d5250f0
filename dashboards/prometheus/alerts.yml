# Recording rules and alerts for Flotilla. Each cluster is one job, whose name must contain "flotilla".
# A critical alert means that clients are affected or data is at risk, and should page. A warning can wait until morning.
# Each alert has a runbook in docs/operating/runbooks.md, and a test in alerts.test.yml or alerts.days.test.yml.
#
# All rules are in one file and one group, because an alert whose recording rule is not loaded would silently never fire.
groups:
  - name: flotilla
    rules:
      - record: job:flotilla_targets:count
        expr: count by (job) (up{job=~".*flotilla.*"})
      - record: job:flotilla_targets:down
        expr: sum by (job) (1 - up{job=~".*flotilla.*"})
      # Each node reports on the whole cluster. A node that is cut off reports every range as broken, so only the nodes
      # that reach the most other nodes count.
      - record: job_state:flotilla_ranges_unhealthy:max
        expr: |
          max by (job, state) (
            flotilla_ranges_unhealthy
            and on (job, instance)
            (flotilla_nodes{state="live"} == on (job) group_left () max by (job) (flotilla_nodes{state="live"}))
          )
      # A forwarded request is counted again at the leader, as api="peer".
      - record: job_op_code:flotilla_requests:rate2m
        expr: sum by (job, op, code) (rate(flotilla_requests_total{api=~"resp|native"}[2m]))
      # An invalid request is the client's fault.
      - record: job_op:flotilla_requests_failed:ratio_rate2m
        expr: |
          sum by (job, op) (job_op_code:flotilla_requests:rate2m{code!~"ok|invalid"})
          / (sum by (job, op) (job_op_code:flotilla_requests:rate2m) > 0)
      - record: instance_op:flotilla_request_duration_seconds:p99_rate5m
        expr: histogram_quantile(0.99, rate(flotilla_request_duration_seconds_bucket[5m]))
      - record: instance:flotilla_storage_commit_duration_seconds:p99_rate5m
        expr: histogram_quantile(0.99, rate(flotilla_storage_commit_duration_seconds_bucket[5m]))
      # The disk space that is left before the node refuses writes that add data.
      - record: instance:flotilla_storage_room_bytes:sum
        expr: flotilla_storage_free_bytes - flotilla_storage_needed_bytes

      # Nodes

      - alert: FlotillaClusterDown
        # With service discovery, dead nodes disappear from the targets, so a job that has vanished counts too.
        expr: |
          job:flotilla_targets:down == job:flotilla_targets:count
          or (max_over_time(job:flotilla_targets:count[1h]) unless job:flotilla_targets:count)
          or absent(up{job=~".*flotilla.*"})
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: 'Prometheus cannot scrape any node of {{ or $labels.job "any Flotilla cluster" }}'
          description: "The cluster is down, or Prometheus cannot reach it. No other alert can fire meanwhile."
          runbook_url: docs/operating/runbooks.md#flotillaclusterdown
      - alert: FlotillaNodeDown
        expr: up{job=~".*flotilla.*"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Prometheus cannot scrape {{ $labels.instance }}"
          description: "Run `flotilla status` to see whether the other nodes can reach this node."
          runbook_url: docs/operating/runbooks.md#flotillanodedown
      - alert: FlotillaNodeDown
        expr: max by (job) (flotilla_nodes{state="unreachable"}) > job:flotilla_targets:down
        for: 2m
        labels:
          severity: warning
          missed_by: nodes
        annotations:
          summary: "Nodes of {{ $labels.job }} cannot reach a node that Prometheus does not report as down"
          description: "The node is cut off, or it is down and not a Prometheus target. Run `flotilla node ls` to identify it."
          runbook_url: docs/operating/runbooks.md#flotillanodedown
      - alert: FlotillaNodeNotScraped
        expr: max by (job) (flotilla_nodes{state="live"}) - job:flotilla_targets:count > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Running nodes of {{ $labels.job }} that are not Prometheus targets: {{ $value }}"
          description: "No alert covers the disks, clocks or certificates of these nodes. Add them to the cluster's job."
          runbook_url: docs/operating/runbooks.md#flotillanodenotscraped
      - alert: FlotillaNodeNotReady
        expr: flotilla_healthcheck == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} fails the check {{ $labels.name }} of /{{ $labels.type }}"
          description: "Request that path from the node with ?verbose to see the reason."
          runbook_url: docs/operating/runbooks.md#flotillanodenotready
      - alert: FlotillaRestartsOften
        expr: changes(process_start_time_seconds{job=~".*flotilla.*"}[30m]) >= 3
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} started {{ $value }} times in half an hour"
          description: "Read the node's last log lines before each start to see why it exited."
          runbook_url: docs/operating/runbooks.md#flotillarestartsoften

      # Ranges

      - alert: FlotillaRangesDown
        expr: max by (job) (job_state:flotilla_ranges_unhealthy:max{state=~"no_leader|no_majority"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Ranges of {{ $labels.job }} without a leader or a majority: {{ $value }}"
          description: "Keys in these ranges cannot be read or written. Run `flotilla status` to see which nodes are missing."
          runbook_url: docs/operating/runbooks.md#flotillarangesdown
      - alert: FlotillaRangesDown
        expr: max by (job) (job_state:flotilla_ranges_unhealthy:max{state="frozen"}) > 0
        for: 1m
        labels:
          severity: critical
          state: frozen
        annotations:
          summary: "Ranges of {{ $labels.job }} that stay frozen for a merge: {{ $value }}"
          description: "Keys in these ranges cannot be read or written. Run `flotilla status` to list the ranges."
          runbook_url: docs/operating/runbooks.md#flotillarangesdown
      - alert: FlotillaRangesDown
        expr: max by (job) (flotilla_meta_has_leader) == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The meta group of {{ $labels.job }} has no leader"
          description: "No replica is repaired or moved, and no node can join. The other ranges keep serving."
          runbook_url: docs/operating/runbooks.md#flotillarangesdown
      - alert: FlotillaMajorityAtRisk
        # Without the condition on "short", this would always fire with one replica or two nodes. The delay of 15 minutes
        # gives the cluster time to replace a lost node's replicas.
        expr: |
          max by (job) (job_state:flotilla_ranges_unhealthy:max{state="at_risk"}) > 0
          and on (job) job_state:flotilla_ranges_unhealthy:max{state="short"} > 0
        for: 15m
        labels:
          severity: critical
        annotations:
          summary: "Ranges of {{ $labels.job }} that cannot tolerate another node failure: {{ $value }}"
          description: "Do not restart any node. Run `flotilla status` to see which nodes the ranges depend on."
          runbook_url: docs/operating/runbooks.md#flotillamajorityatrisk
      - alert: FlotillaRangesShort
        expr: max by (job) (job_state:flotilla_ranges_unhealthy:max{state="short"}) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "Ranges of {{ $labels.job }} with too few replicas: {{ $value }}"
          description: "Run `flotilla balance plan` to see what blocks the repair."
          runbook_url: docs/operating/runbooks.md#flotillarangesshort
      - alert: FlotillaZoneAtRisk
        # A cluster in a single zone is not meant to survive its loss. While ranges are short or a node is drained, no zone can be spared.
        expr: |
          min by (job) (flotilla_zones{state="needed"}) > 0
          and max by (job) (sum by (job, instance) (flotilla_zones)) > 1
          unless on (job) job_state:flotilla_ranges_unhealthy:max{state="short"} > 0
          unless on (job) flotilla_node_state{state="draining"} > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "Zones of {{ $labels.job }} whose loss would stop ranges: {{ $value }}"
          description: "Run `flotilla status` to list the zones and the ranges."
          runbook_url: docs/operating/runbooks.md#flotillazoneatrisk
      - alert: FlotillaNotHealthy
        # This covers the problems that have no alert of their own, so it is quiet while an alert for nodes, ranges or a full disk is active.
        expr: |
          max by (job) (flotilla_cluster_healthy) == 0
          unless on (job) ALERTS{alertname=~"Flotilla(NodeDown|NodeNotReady|RangesDown|RangesShort|DiskFull|ClockWrong)"}
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} is not healthy"
          description: "Run `flotilla status`. Its first lines list the problems."
          runbook_url: docs/operating/runbooks.md#flotillanothealthy
      - alert: FlotillaElectionsDoNotEnd
        # Fires if there are persistently more elections than Raft groups. Leadership transfers are planned, so they are subtracted.
        expr: |
          sum by (job) (
            increase(flotilla_raft_elections_won_total[5m]) - increase(flotilla_raft_handovers_total[5m])
          ) > max by (job) (flotilla_ranges) + 1
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'Leaders of {{ $labels.job }} keep changing: {{ printf "%.0f" $value }} elections in five minutes'
          description: "Requests wait during each election. Look for a bad link, a slow disk or a node that is short of CPU."
          runbook_url: docs/operating/runbooks.md#flotillaelectionsdonotend

      # Requests

      - alert: FlotillaRequestsFail
        # The delay is longer than the rate's window, so that a single spike does not page.
        expr: job_op:flotilla_requests_failed:ratio_rate2m > 0.01
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: "{{ humanizePercentage $value }} of {{ $labels.op }}s to {{ $labels.job }} are refused or time out"
          description: "Run `flotilla node stats` to see the reasons."
          runbook_url: docs/operating/runbooks.md#flotillarequestsfail
      - alert: FlotillaRequestsSlow
        expr: instance_op:flotilla_request_duration_seconds:p99_rate5m > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The p99 latency of {{ $labels.op }}s on {{ $labels.instance }} is {{ humanizeDuration $value }}"
          description: "Run `flotilla slow` to see which stage takes the time."
          runbook_url: docs/operating/runbooks.md#flotillarequestsslow
      - alert: FlotillaTransactionStuck
        # Recovery ends an abandoned transaction within seconds, unless a range that it needs is unavailable.
        expr: flotilla_intent_oldest_seconds > 30
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "A transaction has been open for {{ humanizeDuration $value }} in a range that {{ $labels.instance }} leads"
          description: "Requests for the keys that it has locked fail. Run `flotilla txn ls` to see which range it waits for."
          runbook_url: docs/operating/runbooks.md#flotillatransactionstuck

      # Disks

      - alert: FlotillaLogWritesSlow
        expr: |
          instance:flotilla_storage_commit_duration_seconds:p99_rate5m > 0.1
          or on (job, instance) max without (reason) (flotilla_node_unfit{reason=~"slow_disk|stalled_reads"}) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Log writes on {{ $labels.instance }} are slow, or its disk hangs"
          description: "Run `flotilla node stats` to compare this node with the others."
          runbook_url: docs/operating/runbooks.md#flotillalogwritesslow
      - alert: FlotillaCheckpointsBehind
        # The condition comes and goes with each checkpoint, so both terms cover the last five minutes.
        expr: |
          max without (what, reason) (
            rate(flotilla_storage_refusals_total{reason=~"log|memory|full"}[5m])
            or max_over_time(flotilla_node_unfit{reason="checkpoints"}[5m])
          ) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Checkpoints on {{ $labels.instance }} cannot keep up with the writes"
          description: "The node's log or memtables are full, so writes wait or are refused."
          runbook_url: docs/operating/runbooks.md#flotillacheckpointsbehind
      - alert: FlotillaWritesThrottled
        # Throttling is how a node absorbs a burst, so only a lasting one is reported.
        expr: rate(flotilla_storage_throttled_seconds_total[5m]) > 0.25
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has been delaying writes for 15 minutes"
          description: "The node's checkpoints or merges cannot keep up, so it delays log writes for more than a quarter of the time."
          runbook_url: docs/operating/runbooks.md#flotillawritesthrottled
      - alert: FlotillaCacheTooSmall
        # A large merge needs the filters of its inputs and its output for a while, so only a lasting shortage is reported.
        expr: flotilla_storage_cache_shortage_bytes > 0
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The filters of {{ $labels.instance }} do not fit into its cache"
          description: "Reads and writes need several reads of the disk each. Give the node more memory, or raise storage.cache_bytes."
          runbook_url: docs/operating/runbooks.md#flotillacachetoosmall
      - alert: FlotillaDiskFillsUp
        # The prediction is ignored while half of the disk is free, so that a bulk import does not fire the alert.
        expr: |
          instance:flotilla_storage_room_bytes:sum / (flotilla_storage_disk_bytes > 0) < 0.1
          or (
            instance:flotilla_storage_room_bytes:sum / (flotilla_storage_disk_bytes > 0) < 0.5
            and predict_linear(instance:flotilla_storage_room_bytes:sum[1h], 6 * 3600) < 0
          )
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} is nearly full, or will be within six hours"
          description: "A node with a full disk refuses writes that add data. Run `flotilla node stats` to see how much space is left."
          runbook_url: docs/operating/runbooks.md#flotilladiskfillsup
      - alert: FlotillaDiskFull
        # Near the limit, the shortage comes and goes with each checkpoint, so the query covers the last minute.
        expr: max_over_time(flotilla_storage_space_shortage[1m]) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} is full"
          description: "The node has no space for more data. Do not restart another node, because writes need all the others."
          runbook_url: docs/operating/runbooks.md#flotilladiskfull
      - alert: FlotillaDiskDamaged
        # The scrubber may find something before the first scrape, and then there is no increase.
        expr: |
          increase(flotilla_storage_scrub_errors_total[1h]) > 0
          or (flotilla_storage_scrub_errors_total > 0 unless flotilla_storage_scrub_errors_total offset 1h)
        labels:
          severity: critical
        annotations:
          summary: "The scrubber found corrupt data on {{ $labels.instance }}"
          description: "The node's log locates the damage. If the node exited with code 71, do not start it again."
          runbook_url: docs/operating/runbooks.md#flotilladiskdamaged
      - alert: FlotillaTenantNearLimit
        # Each node reports the ranges that it leads. The sum dips during an election or a recount, which must not restart
        # the wait, and it counts a range twice if its leader moves between two scrapes. The median ignores both.
        expr: |
          quantile_over_time(0.5, sum by (job, tenant) (flotilla_tenant_bytes)[3m:15s])
          / max by (job, tenant) (flotilla_tenant_limit_bytes{kind="store"}) >= 0.9
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The tenant {{ $labels.tenant }} of {{ $labels.job }} uses {{ humanizePercentage $value }} of its limit"
          description: "At its limit, the tenant gets OOM for commands that add data. Run `flotilla tenant ls`."
          runbook_url: docs/operating/runbooks.md#flotillatenantnearlimit

      # Data integrity

      - alert: FlotillaReplicaBarred
        expr: flotilla_replicas_barred > 0
        labels:
          severity: critical
        annotations:
          summary: "Barred (quarantined) replicas on {{ $labels.instance }}: {{ $value }}"
          description: "These replicas differ from the majority of their range, and serve no requests. Run `flotilla range check` to list them."
          runbook_url: docs/operating/runbooks.md#flotillareplicabarred
      - alert: FlotillaReplicasDiffer
        expr: increase(flotilla_audits_total{verdict="unclear"}[1h]) > 0
        labels:
          severity: critical
        annotations:
          summary: "An audit on {{ $labels.instance }} found that a range's replicas differ, and no state has a majority"
          description: "Run `flotilla range check` to identify the range."
          runbook_url: docs/operating/runbooks.md#flotillareplicasdiffer
      - alert: FlotillaBackupMissing
        # The offset gives a new cluster two days. Unlike a long `for`, it does not start over when Prometheus restarts.
        expr: |
          count by (job) (flotilla_node_info) and count by (job) (flotilla_node_info offset 2d)
          unless max by (job) (flotilla_backup_success_timestamp_seconds) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "The cluster {{ $labels.job }} has no backup"
          description: "The cluster has run for two days, and has no record of a backup that can be restored. Check that a job takes backups."
          runbook_url: docs/operating/runbooks.md#flotillabackupmissing
      - alert: FlotillaBackupUnverified
        # Only scheduled backups count, and the offset gives a new schedule two days.
        expr: |
          time() - max by (job, repository) (flotilla_backup_verified_timestamp_seconds) > 8 * 86400
          and max by (job, repository) (flotilla_backup_expected_interval_seconds offset 2d)
        for: 30m
        labels:
          severity: warning
        annotations:
          # The time is 0 if no verification is recorded, so the age is then above 1e9 seconds.
          summary: "The backups of {{ $labels.job }} in {{ $labels.repository }} have {{ if gt $value 1e9 }}never been verified{{ else }}not been verified for {{ humanizeDuration $value }}{{ end }}"
          description: "Only `flotilla backup verify` reads every byte of a backup. Check that it runs, and that it can reach the cluster."
          runbook_url: docs/operating/runbooks.md#flotillabackupunverified
      - alert: FlotillaBackupLate
        # A node that is cut off from the meta group exports an old time, so the newest time of all nodes counts.
        expr: |
          time() - max by (job, repository) (flotilla_backup_success_timestamp_seconds)
          > 1.5 * max by (job, repository) (flotilla_backup_expected_interval_seconds)
        for: 1m
        labels:
          severity: critical
        annotations:
          # The time is 0 if no backup can be restored, so the age is then above 1e9 seconds.
          summary: "The last backup of {{ $labels.job }} to {{ $labels.repository }} is {{ if gt $value 1e9 }}missing, because none can be restored{{ else }}{{ humanizeDuration $value }} old{{ end }}"
          description: "The newest backup that can be restored is older than 1.5 expected intervals. Read the output of the job that takes the backups."
          runbook_url: docs/operating/runbooks.md#flotillabackuplate
      - alert: FlotillaBackupFault
        expr: max by (job, repository, fault) (flotilla_backup_fault{fault=~"unreachable|unusable"}) > 0
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "The backups of {{ $labels.job }} in {{ $labels.repository }} are {{ $labels.fault }}"
          description: "The newest backup cannot be restored, or the repository is gone or cannot be read. Run `flotilla status`, and take a full backup."
          runbook_url: docs/operating/runbooks.md#flotillabackupfault
      - alert: FlotillaBackupFault
        # If the cluster and the machine that takes the backups are both ahead, only the clock of Prometheus shows it.
        expr: |
          max by (job, repository, fault) (flotilla_backup_fault{fault=~"damaged|unverified|clock|chains"}) > 0
          or label_replace(
            max by (job, repository) (flotilla_backup_success_timestamp_seconds) - time() > 300,
            "fault", "clock", "", ""
          )
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "The backups of {{ $labels.job }} in {{ $labels.repository }} have the fault `{{ $labels.fault }}`"
          description: "Some backups cannot be relied on. Run `flotilla status` to see what is wrong."
          runbook_url: docs/operating/runbooks.md#flotillabackupfault
      - alert: FlotillaRestoreUnfinished
        expr: max by (job) (flotilla_replicas_fenced) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "A restore into {{ $labels.job }} has not finished after an hour"
          description: "Clients get FENCED for its keys until it is resumed or aborted. Run `flotilla status` to see which restore it is."
          runbook_url: docs/operating/runbooks.md#flotillarestoreunfinished

      # Time

      - alert: FlotillaClockWrong
        expr: flotilla_clock_wrong > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has given up leadership, because its wall clock is far from those of most other nodes"
          description: "Run `flotilla status` to see how far the clock is off."
          runbook_url: docs/operating/runbooks.md#flotillaclockwrong
      - alert: FlotillaClockWrong
        # If no majority of the clocks agrees, no node reports its own clock as wrong, so this rule checks the offset.
        expr: abs(flotilla_clock_ahead_seconds) > 2 unless flotilla_clock_wrong > 0
        for: 10m
        labels:
          severity: warning
          verdict: drifts
        annotations:
          summary: "The wall clock of {{ $labels.instance }} differs from the median clock by {{ humanizeDuration $value }}"
          description: "Run `flotilla node stats` to compare the clocks of all nodes."
          runbook_url: docs/operating/runbooks.md#flotillaclockwrong
      - alert: FlotillaClockWrong
        expr: max by (job) (job_state:flotilla_ranges_unhealthy:max{state="wrong_clock"}) > 0
        for: 2m
        labels:
          severity: critical
          state: wrong_clock
        annotations:
          summary: "Ranges of {{ $labels.job }} whose own clock is wrong: {{ $value }}"
          description: "Keys in these ranges expire at the wrong time. Run `flotilla status` to list the ranges."
          runbook_url: docs/operating/runbooks.md#flotillaclockwrong
      - alert: FlotillaCertificateEnds
        expr: flotilla_tls_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        labels:
          severity: warning
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} expires in less than 30 days"
          description: "After the certificate expires, new connections that need it fail."
          runbook_url: docs/operating/runbooks.md#flotillacertificateends
      - alert: FlotillaCertificateEnds
        expr: flotilla_tls_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        labels:
          severity: critical
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} {{ if lt $value 0.0 }}has expired{{ else }}expires in less than 7 days{{ end }}"
          description: "After the certificate expires, new connections that need it fail."
          runbook_url: docs/operating/runbooks.md#flotillacertificateends

      # Security

      - alert: FlotillaLoginsFail
        expr: sum by (job) (increase(flotilla_security_events_total{kind="login_failed"}[5m])) > 20
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has rejected {{ printf \"%.0f\" $value }} logins in five minutes"
          description: "A client has an old password, or somebody is guessing. The security log has the addresses and the users."
          runbook_url: docs/operating/runbooks.md#flotillaloginsfail
      - alert: FlotillaSecurityLogLosesLines
        expr: increase(flotilla_security_log_lines_lost_total[15m]) > 0
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has lost lines of its security log"
          description: "The file in security_log.file is too slow, or cannot be written. Read the node's log."
          runbook_url: docs/operating/runbooks.md#flotillasecuritylogloseslines
