# Recording rules and alerts. One job is one cluster, and its name has "flotilla" in it.
# critical: clients suffer or data is in danger, wake somebody. warning: can wait for the morning.
# Each alert has a runbook in docs/operating/runbooks.md, and a test in alerts.test.yml.
#
# One file and one group: an alert whose recording rule is not loaded would never fire, and nobody would notice.
groups:
  - name: flotilla
    rules:
      - record: job:flotilla_targets:count
        expr: count by (job) (up{job=~".*flotilla.*"})
      - record: job:flotilla_targets:down
        expr: sum by (job) (1 - up{job=~".*flotilla.*"})
      # Each node tells of the whole cluster. One that is cut off finds everything broken: those count that reach the most.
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
      # What may still be taken before growth is refused.
      - record: instance:flotilla_storage_room_bytes:sum
        expr: flotilla_storage_free_bytes - flotilla_storage_needed_bytes

      # Nodes

      - alert: FlotillaClusterDown
        # Where targets are discovered, those that die leave the list.
        expr: |
          job:flotilla_targets:down == job:flotilla_targets:count
          or (max_over_time(job:flotilla_targets:count[1h]) unless job:flotilla_targets:count)
          or absent(up{job=~".*flotilla.*"})
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: 'No node of {{ or $labels.job "any Flotilla cluster" }} answers Prometheus'
          description: "The cluster is down, or Prometheus does not see it. No other alert can fire."
          runbook_url: docs/operating/runbooks.md#flotillaclusterdown
      - alert: FlotillaNodeDown
        expr: up{job=~".*flotilla.*"} == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} does not answer Prometheus"
          description: "`flotilla status` says whether the other nodes reach it."
          runbook_url: docs/operating/runbooks.md#flotillanodedown
      - alert: FlotillaNodeDown
        expr: max by (job) (flotilla_nodes{state="unreachable"}) > job:flotilla_targets:down
        for: 2m
        labels:
          severity: warning
          missed_by: nodes
        annotations:
          summary: "Nodes of {{ $labels.job }} miss a node that Prometheus does not find down"
          description: "It is cut off, or it is down and no target. `flotilla node ls` names it."
          runbook_url: docs/operating/runbooks.md#flotillanodedown
      - alert: FlotillaNodeNotScraped
        expr: max by (job) (flotilla_nodes{state="live"}) - job:flotilla_targets:count > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "Nodes of {{ $labels.job }} that run, and are no targets of Prometheus: {{ $value }}"
          description: "No alert sees their disks, clocks or certificates."
          runbook_url: docs/operating/runbooks.md#flotillanodenotscraped
      - alert: FlotillaNodeNotReady
        expr: flotilla_healthcheck == 0
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} fails the check {{ $labels.name }} of /{{ $labels.type }}"
          description: "That page of the node says why."
          runbook_url: docs/operating/runbooks.md#flotillanodenotready
      - alert: FlotillaRestartsOften
        expr: changes(process_start_time_seconds{job=~".*flotilla.*"}[30m]) >= 3
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} started {{ $value }} times in half an hour"
          description: "The last lines of its log before each start say why it ended."
          runbook_url: docs/operating/runbooks.md#flotillarestartsoften

      # Ranges

      - alert: FlotillaRangesDown
        expr: max by (job) (job_state:flotilla_ranges_unhealthy:max{state=~"no_leader|no_majority"}) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "Ranges of {{ $labels.job }} without a leader or a majority: {{ $value }}"
          description: "Their keys can be neither read nor written. `flotilla status` says which nodes they lack."
          runbook_url: docs/operating/runbooks.md#flotillarangesdown
      - alert: FlotillaRangesDown
        expr: max by (job) (job_state:flotilla_ranges_unhealthy:max{state="frozen"}) > 0
        for: 1m
        labels:
          severity: critical
          state: frozen
        annotations:
          summary: "Ranges of {{ $labels.job }} that stay frozen for a merge: {{ $value }}"
          description: "Their keys can be neither read nor written. `flotilla status` names them."
          runbook_url: docs/operating/runbooks.md#flotillarangesdown
      - alert: FlotillaRangesDown
        expr: max by (job) (flotilla_meta_has_leader) == 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "The meta group of {{ $labels.job }} has no leader"
          description: "Nothing is repaired or moved, and no node can join. Other ranges serve without it."
          runbook_url: docs/operating/runbooks.md#flotillarangesdown
      - alert: FlotillaMajorityAtRisk
        # Without "short" it would fire for ever with one replica, or two nodes. By 15m a lost node's replicas are being replaced.
        expr: |
          max by (job) (job_state:flotilla_ranges_unhealthy:max{state="at_risk"}) > 0
          and on (job) job_state:flotilla_ranges_unhealthy:max{state="short"} > 0
        for: 15m
        labels:
          severity: critical
        annotations:
          summary: "Ranges of {{ $labels.job }} that the loss of one more node would stop: {{ $value }}"
          description: "Restart nothing. `flotilla status` says which nodes must not stop."
          runbook_url: docs/operating/runbooks.md#flotillamajorityatrisk
      - alert: FlotillaRangesShort
        expr: max by (job) (job_state:flotilla_ranges_unhealthy:max{state="short"}) > 0
        for: 30m
        labels:
          severity: warning
        annotations:
          summary: "Ranges of {{ $labels.job }} that are short of replicas: {{ $value }}"
          description: "`flotilla balance plan` says what keeps them from being repaired."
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
          description: "`flotilla status` names the zones and the ranges."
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
          description: "The first lines of `flotilla status` say why."
          runbook_url: docs/operating/runbooks.md#flotillanothealthy
      - alert: FlotillaElectionsDoNotEnd
        # As many as there are ranges, again and again. Handovers are planned work and do not count; older nodes do not export them.
        expr: |
          sum by (job) (
            increase(flotilla_raft_elections_won_total[5m]) - increase(flotilla_raft_handovers_total[5m])
            or increase(flotilla_raft_elections_won_total[5m])
          ) > max by (job) (flotilla_ranges)
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: 'Leaders of {{ $labels.job }} keep changing: {{ printf "%.0f" $value }} elections in five minutes'
          description: "Requests wait during each. Look for a bad link, a slow disk, or too little CPU."
          runbook_url: docs/operating/runbooks.md#flotillaelectionsdonotend

      # Requests

      - alert: FlotillaRequestsFail
        # Longer than the window of the rate, so that one bad moment wakes nobody.
        expr: job_op:flotilla_requests_failed:ratio_rate2m > 0.01
        for: 3m
        labels:
          severity: critical
        annotations:
          summary: "{{ humanizePercentage $value }} of {{ $labels.op }}s to {{ $labels.job }} are refused or not answered"
          description: "`flotilla node stats` has the reasons."
          runbook_url: docs/operating/runbooks.md#flotillarequestsfail
      - alert: FlotillaRequestsSlow
        expr: instance_op:flotilla_request_duration_seconds:p99_rate5m > 0.5
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "One in a hundred {{ $labels.op }}s at {{ $labels.instance }} takes {{ humanizeDuration $value }} or more"
          description: "`flotilla slow` says where the time goes."
          runbook_url: docs/operating/runbooks.md#flotillarequestsslow

      # Disks

      - alert: FlotillaLogWritesSlow
        expr: |
          instance:flotilla_storage_commit_duration_seconds:p99_rate5m > 0.1
          or on (job, instance) max without (reason) (flotilla_node_unfit{reason="slow_disk"}) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} is slow to write the log, or hangs"
          description: "`flotilla node stats` shows it beside the others."
          runbook_url: docs/operating/runbooks.md#flotillalogwritesslow
      - alert: FlotillaCheckpointsBehind
        # It comes and goes with each checkpoint, so both look back.
        expr: |
          max without (what, reason) (
            rate(flotilla_storage_refusals_total{reason=~"log|memory|full"}[5m])
            or max_over_time(flotilla_node_unfit{reason="checkpoints"}[5m])
          ) > 0
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The checkpoints of {{ $labels.instance }} fall behind the writes"
          description: "Its log or its memtables are full, and writes wait or are refused."
          runbook_url: docs/operating/runbooks.md#flotillacheckpointsbehind
      - alert: FlotillaWritesThrottled
        # Throttling is how a node absorbs a burst, so only a lasting one is reported.
        expr: rate(flotilla_storage_throttled_seconds_total[5m]) > 0.25
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has been delaying writes for 15 minutes"
          description: "Its checkpoints or merges cannot keep up, so it delays log writes for more than a quarter of the time."
          runbook_url: docs/operating/runbooks.md#flotillawritesthrottled
      - alert: FlotillaDiskFillsUp
        # A load of data into a disk that is half empty is no news yet.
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
          description: "Then its state may not grow. `flotilla node stats` shows what is free."
          runbook_url: docs/operating/runbooks.md#flotilladiskfillsup
      - alert: FlotillaDiskFull
        # Around the limit it comes and goes with each checkpoint.
        expr: max_over_time(flotilla_storage_space_shortage[1m]) > 0
        for: 2m
        labels:
          severity: critical
        annotations:
          summary: "The disk of {{ $labels.instance }} is full"
          description: "Its state may not grow. Restart no other node: writes need them all."
          runbook_url: docs/operating/runbooks.md#flotilladiskfull
      - alert: FlotillaDiskDamaged
        # The scrubber may find something before the first scrape, and then there is no increase.
        expr: |
          increase(flotilla_storage_scrub_errors_total[1h]) > 0
          or (flotilla_storage_scrub_errors_total > 0 unless flotilla_storage_scrub_errors_total offset 1h)
        labels:
          severity: critical
        annotations:
          summary: "The scrubber of {{ $labels.instance }} found damage"
          description: "The node's log says what and where. If the node ended with code 71, do not start it again."
          runbook_url: docs/operating/runbooks.md#flotilladiskdamaged

      # What must never be

      - alert: FlotillaReplicaBarred
        expr: flotilla_replicas_barred > 0
        labels:
          severity: critical
        annotations:
          summary: "Barred replicas on {{ $labels.instance }}: {{ $value }}. Their state differed from that of most others, and they serve nothing"
          description: "`flotilla range check` names them."
          runbook_url: docs/operating/runbooks.md#flotillareplicabarred
      - alert: FlotillaReplicasDiffer
        expr: increase(flotilla_audits_total{verdict="unclear"}[1h]) > 0
        labels:
          severity: critical
        annotations:
          summary: "Replicas of a range with one on {{ $labels.instance }} differ, and nobody knows which one is right"
          description: "`flotilla range check` names the range."
          runbook_url: docs/operating/runbooks.md#flotillareplicasdiffer

      # Time

      - alert: FlotillaClockWrong
        expr: flotilla_clock_wrong > 0
        labels:
          severity: warning
        annotations:
          summary: "The wall clock of {{ $labels.instance }} is far from those of most other nodes, which lead in its place"
          description: "`flotilla status` shows by how much."
          runbook_url: docs/operating/runbooks.md#flotillaclockwrong
      - alert: FlotillaClockWrong
        # Where no majority of clocks agrees, no node calls its own wrong.
        expr: abs(flotilla_clock_ahead_seconds) > 2 unless flotilla_clock_wrong > 0
        for: 10m
        labels:
          severity: warning
          verdict: drifts
        annotations:
          summary: "The wall clock of {{ $labels.instance }} is {{ humanizeDuration $value }} from the middle one"
          description: "`flotilla node stats` shows all clocks."
          runbook_url: docs/operating/runbooks.md#flotillaclockwrong
      - alert: FlotillaClockWrong
        expr: max by (job) (job_state:flotilla_ranges_unhealthy:max{state="wrong_clock"}) > 0
        for: 2m
        labels:
          severity: critical
          state: wrong_clock
        annotations:
          summary: "Ranges of {{ $labels.job }} whose own clock is wrong: {{ $value }}"
          description: "Their keys expire at the wrong time. `flotilla status` names them."
          runbook_url: docs/operating/runbooks.md#flotillaclockwrong
      - alert: FlotillaCertificateEnds
        expr: flotilla_tls_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        labels:
          severity: warning
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} has less than 30 days left"
          description: "After its end the node is refused when it dials."
          runbook_url: docs/operating/runbooks.md#flotillacertificateends
      - alert: FlotillaCertificateEnds
        expr: flotilla_tls_certificate_expiry_timestamp_seconds - time() < 7 * 86400
        labels:
          severity: critical
        annotations:
          summary: "The {{ $labels.certificate }} certificate of {{ $labels.instance }} has less than 7 days left"
          description: "After its end the node is refused when it dials."
          runbook_url: docs/operating/runbooks.md#flotillacertificateends
