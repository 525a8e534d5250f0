# promtool test rules dashboards/prometheus/alerts.test.yml
# Each value in a series covers one minute. The node b and the cluster flotilla-2 usually come close to the alert's condition,
# and must not fire it.
# A check without exp_alerts expects that no alert fires.
rule_files:
  - alerts.yml
evaluation_interval: 1m
tests:
  - name: all nodes are down
    interval: 1m
    input_series:
      - {series: 'up{job="flotilla",instance="a"}', values: 1 0x3 1}
      - {series: 'up{job="flotilla",instance="b"}', values: 1 0x3 0}
      - {series: 'up{job="flotilla-2",instance="a"}', values: 0x5}
      - {series: 'up{job="flotilla-2",instance="b"}', values: 1x5}
      - {series: 'up{job="other",instance="a"}', values: 0x5}
    alert_rule_test:
      - {eval_time: 1m, alertname: FlotillaClusterDown}
      - eval_time: 2m
        alertname: FlotillaClusterDown
        exp_alerts:
          - exp_labels: {severity: critical, job: flotilla}
            exp_annotations:
              summary: "Prometheus cannot scrape any node of flotilla"
              description: "The cluster is down, or Prometheus cannot reach it. No other alert can fire meanwhile."
              runbook_url: docs/operating/runbooks.md#flotillaclusterdown
      - {eval_time: 5m, alertname: FlotillaClusterDown}

  - name: all targets of one cluster are gone
    interval: 1m
    input_series:
      - {series: 'up{job="flotilla",instance="a"}', values: 1 1 stale}
      - {series: 'up{job="flotilla-2",instance="a"}', values: 1x9}
    alert_rule_test:
      - {eval_time: 1m, alertname: FlotillaClusterDown}
      - eval_time: 4m
        alertname: FlotillaClusterDown
        exp_alerts:
          - exp_labels: {severity: critical, job: flotilla}
            exp_annotations:
              summary: "Prometheus cannot scrape any node of flotilla"
              description: "The cluster is down, or Prometheus cannot reach it. No other alert can fire meanwhile."
              runbook_url: docs/operating/runbooks.md#flotillaclusterdown

  - name: no job has flotilla in its name
    interval: 1m
    input_series:
      - {series: 'up{job="other",instance="a"}', values: 1x3}
    alert_rule_test:
      - eval_time: 2m
        alertname: FlotillaClusterDown
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: "Prometheus cannot scrape any node of any Flotilla cluster"
              description: "The cluster is down, or Prometheus cannot reach it. No other alert can fire meanwhile."
              runbook_url: docs/operating/runbooks.md#flotillaclusterdown

  - name: a node is down, and is told of once; b only restarts
    interval: 1m
    input_series:
      - {series: 'up{job="flotilla",instance="a"}', values: 1 0x3 1}
      - {series: 'up{job="flotilla",instance="b"}', values: 1 1 0 1 1 1}
      - {series: 'up{job="flotilla",instance="c"}', values: 1x5}
      - {series: 'flotilla_nodes{job="flotilla",instance="c",state="unreachable"}', values: 0 1 2 1 1 0}
      - {series: 'up{job="other",instance="a"}', values: 0x5}
    alert_rule_test:
      - {eval_time: 2m, alertname: FlotillaNodeDown}
      - eval_time: 3m
        alertname: FlotillaNodeDown
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla, instance: a}
            exp_annotations:
              summary: "Prometheus cannot scrape a"
              description: "Run `flotilla status` to see whether the other nodes can reach this node."
              runbook_url: docs/operating/runbooks.md#flotillanodedown
      - {eval_time: 5m, alertname: FlotillaNodeDown}

  - name: a node is cut off, and what it says of ranges does not count
    interval: 1m
    input_series:
      - {series: 'up{job="flotilla",instance="a"}', values: 1x9}
      - {series: 'up{job="flotilla",instance="b"}', values: 1x9}
      - {series: 'flotilla_nodes{job="flotilla",instance="a",state="live"}', values: 3 1x4 3}
      - {series: 'flotilla_nodes{job="flotilla",instance="a",state="unreachable"}', values: 0 2x4 0}
      - {series: 'flotilla_nodes{job="flotilla",instance="b",state="live"}', values: 3 2x4 3}
      - {series: 'flotilla_ranges_unhealthy{job="flotilla",instance="a",state="no_majority"}', values: 0 16x4 0}
      - {series: 'flotilla_ranges_unhealthy{job="flotilla",instance="b",state="no_majority"}', values: 0x6}
      - {series: 'flotilla_meta_has_leader{job="flotilla",instance="a"}', values: 1 0x4 1}
      - {series: 'flotilla_meta_has_leader{job="flotilla",instance="b"}', values: 1x6}
    alert_rule_test:
      - eval_time: 4m
        alertname: FlotillaNodeDown
        exp_alerts:
          - exp_labels: {severity: warning, missed_by: nodes, job: flotilla}
            exp_annotations:
              summary: "Nodes of flotilla cannot reach a node that Prometheus does not report as down"
              description: "The node is cut off, or it is down and not a Prometheus target. Run `flotilla node ls` to identify it."
              runbook_url: docs/operating/runbooks.md#flotillanodedown
      - {eval_time: 4m, alertname: FlotillaRangesDown}
      - {eval_time: 6m, alertname: FlotillaNodeDown}

  - name: a node runs and is no target
    interval: 1m
    input_series:
      - {series: 'up{job="flotilla",instance="a"}', values: 1x15}
      - {series: 'up{job="flotilla",instance="b"}', values: 1 stale _x10 1x3}
      - {series: 'flotilla_nodes{job="flotilla",instance="a",state="live"}', values: 2x15}
      - {series: 'up{job="flotilla-2",instance="a"}', values: 1x15}
      - {series: 'flotilla_nodes{job="flotilla-2",instance="a",state="live"}', values: 1x15}
    alert_rule_test:
      - {eval_time: 10m, alertname: FlotillaNodeNotScraped}
      - eval_time: 11m
        alertname: FlotillaNodeNotScraped
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla}
            exp_annotations:
              summary: "Running nodes of flotilla that are not Prometheus targets: 1"
              description: "No alert covers the disks, clocks or certificates of these nodes. Add them to the cluster's job."
              runbook_url: docs/operating/runbooks.md#flotillanodenotscraped
      - {eval_time: 13m, alertname: FlotillaNodeNotScraped}

  - name: a check fails
    interval: 1m
    input_series:
      - {series: 'flotilla_healthcheck{job="flotilla",instance="a",type="readyz",name="data"}', values: 1 0x6 1}
      - {series: 'flotilla_healthcheck{job="flotilla",instance="b",type="readyz",name="data"}', values: 1x3 0x3 1}
    alert_rule_test:
      - {eval_time: 5m, alertname: FlotillaNodeNotReady}
      - eval_time: 6m
        alertname: FlotillaNodeNotReady
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla, instance: a, type: readyz, name: data}
            exp_annotations:
              summary: "a fails the check data of /readyz"
              description: "Request that path from the node with ?verbose to see the reason."
              runbook_url: docs/operating/runbooks.md#flotillanodenotready
      - {eval_time: 8m, alertname: FlotillaNodeNotReady}

  - name: a node restarts again and again
    interval: 1m
    input_series:
      - {series: 'process_start_time_seconds{job="flotilla",instance="a"}', values: 0 60 120 180x40}
      - {series: 'process_start_time_seconds{job="flotilla",instance="b"}', values: 0 60 120x41}
      - {series: 'process_start_time_seconds{job="other",instance="a"}', values: 0+60x43}
    alert_rule_test:
      - {eval_time: 2m, alertname: FlotillaRestartsOften}
      - eval_time: 3m
        alertname: FlotillaRestartsOften
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla, instance: a}
            exp_annotations:
              summary: "a started 3 times in half an hour"
              description: "Read the node's last log lines before each start to see why it exited."
              runbook_url: docs/operating/runbooks.md#flotillarestartsoften
      - {eval_time: 35m, alertname: FlotillaRestartsOften}

  - name: ranges are down, and each counts once
    interval: 1m
    input_series:
      - {series: 'flotilla_nodes{job="flotilla",instance="a",state="live"}', values: 2x5}
      - {series: 'flotilla_nodes{job="flotilla",instance="b",state="live"}', values: 2x5}
      - {series: 'flotilla_ranges_unhealthy{job="flotilla",instance="a",state="no_leader"}', values: 0 4 4 4 0}
      - {series: 'flotilla_ranges_unhealthy{job="flotilla",instance="b",state="no_leader"}', values: 0 4 4 4 0}
      - {series: 'flotilla_ranges_unhealthy{job="flotilla",instance="a",state="no_majority"}', values: 0 3 3 3 0}
      - {series: 'flotilla_nodes{job="flotilla-2",instance="a",state="live"}', values: 3x5}
      - {series: 'flotilla_ranges_unhealthy{job="flotilla-2",instance="a",state="no_leader"}', values: 0 0 5 0 0}
    alert_rule_test:
      - {eval_time: 1m, alertname: FlotillaRangesDown}
      - eval_time: 2m
        alertname: FlotillaRangesDown
        exp_alerts:
          - exp_labels: {severity: critical, job: flotilla}
            exp_annotations:
              summary: "Ranges of flotilla without a leader or a majority: 4"
              description: "Keys in these ranges cannot be read or written. Run `flotilla status` to see which nodes are missing."
              runbook_url: docs/operating/runbooks.md#flotillarangesdown
      - {eval_time: 4m, alertname: FlotillaRangesDown}

  - name: the meta group has no leader
    interval: 1m
    input_series:
      - {series: 'flotilla_meta_has_leader{job="flotilla",instance="a"}', values: 1 0x2 1}
      - {series: 'flotilla_meta_has_leader{job="flotilla",instance="b"}', values: 1 0x2 1}
    alert_rule_test:
      - {eval_time: 2m, alertname: FlotillaRangesDown}
      - eval_time: 3m
        alertname: FlotillaRangesDown
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla}
            exp_annotations:
              summary: "The meta group of flotilla has no leader"
              description: "No replica is repaired or moved, and no node can join. The other ranges keep serving."
              runbook_url: docs/operating/runbooks.md#flotillarangesdown
      - {eval_time: 4m, alertname: FlotillaRangesDown}

  - name: ranges lack a replica; flotilla-2 has one node and lacks none
    interval: 1m
    input_series:
      - {series: 'flotilla_nodes{job="flotilla",instance="a",state="live"}', values: 2x35}
      - {series: 'flotilla_ranges_unhealthy{job="flotilla",instance="a",state="at_risk"}', values: 0 7x32 0}
      - {series: 'flotilla_ranges_unhealthy{job="flotilla",instance="a",state="short"}', values: 0 9x32 0}
      - {series: 'flotilla_nodes{job="flotilla-2",instance="a",state="live"}', values: 1x35}
      - {series: 'flotilla_ranges_unhealthy{job="flotilla-2",instance="a",state="at_risk"}', values: 16x35}
      - {series: 'flotilla_ranges_unhealthy{job="flotilla-2",instance="a",state="short"}', values: 0x35}
    alert_rule_test:
      - {eval_time: 15m, alertname: FlotillaMajorityAtRisk}
      - eval_time: 16m
        alertname: FlotillaMajorityAtRisk
        exp_alerts:
          - exp_labels: {severity: critical, job: flotilla}
            exp_annotations:
              summary: "Ranges of flotilla that cannot tolerate another node failure: 7"
              description: "Do not restart any node. Run `flotilla status` to see which nodes the ranges depend on."
              runbook_url: docs/operating/runbooks.md#flotillamajorityatrisk
      - {eval_time: 30m, alertname: FlotillaRangesShort}
      - eval_time: 31m
        alertname: FlotillaRangesShort
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla}
            exp_annotations:
              summary: "Ranges of flotilla with too few replicas: 9"
              description: "Run `flotilla balance plan` to see what blocks the repair."
              runbook_url: docs/operating/runbooks.md#flotillarangesshort
      - {eval_time: 34m, alertname: FlotillaMajorityAtRisk}
      - {eval_time: 34m, alertname: FlotillaRangesShort}

  - name: a zone holds a majority; flotilla-2 has one zone, and flotilla-3 a drained node
    interval: 1m
    input_series:
      - {series: 'flotilla_zones{job="flotilla",instance="a",state="needed"}', values: 1x35 0x5}
      - {series: 'flotilla_zones{job="flotilla",instance="a",state="tolerated"}', values: 1x35 3x5}
      - {series: 'flotilla_zones{job="flotilla-2",instance="a",state="needed"}', values: 1x40}
      - {series: 'flotilla_zones{job="flotilla-2",instance="a",state="tolerated"}', values: 0x40}
      - {series: 'flotilla_zones{job="flotilla-3",instance="a",state="needed"}', values: 2x40}
      - {series: 'flotilla_zones{job="flotilla-3",instance="a",state="tolerated"}', values: 1x40}
      - {series: 'flotilla_node_state{job="flotilla-3",instance="a",state="draining"}', values: 1x40}
    alert_rule_test:
      - {eval_time: 29m, alertname: FlotillaZoneAtRisk}
      - eval_time: 32m
        alertname: FlotillaZoneAtRisk
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla}
            exp_annotations:
              summary: "Zones of flotilla whose loss would stop ranges: 1"
              description: "Run `flotilla status` to list the zones and the ranges."
              runbook_url: docs/operating/runbooks.md#flotillazoneatrisk
      - {eval_time: 38m, alertname: FlotillaZoneAtRisk}

  - name: a problem without an alert of its own; flotilla-2 has a frozen range and one with a wrong clock
    interval: 1m
    input_series:
      - {series: 'flotilla_cluster_healthy{job="flotilla",instance="a"}', values: 0x20 1x5}
      - {series: 'flotilla_cluster_healthy{job="flotilla-2",instance="a"}', values: 0x20 1x5}
      - {series: 'flotilla_nodes{job="flotilla-2",instance="a",state="live"}', values: 1x25}
      - {series: 'flotilla_ranges_unhealthy{job="flotilla-2",instance="a",state="frozen"}', values: 1x20 0x5}
      - {series: 'flotilla_ranges_unhealthy{job="flotilla-2",instance="a",state="wrong_clock"}', values: 2x20 0x5}
    alert_rule_test:
      - {eval_time: 14m, alertname: FlotillaNotHealthy}
      - eval_time: 18m
        alertname: FlotillaNotHealthy
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla}
            exp_annotations:
              summary: "flotilla is not healthy"
              description: "Run `flotilla status`. Its first lines list the problems."
              runbook_url: docs/operating/runbooks.md#flotillanothealthy
      - eval_time: 18m
        alertname: FlotillaRangesDown
        exp_alerts:
          - exp_labels: {severity: critical, job: flotilla-2, state: frozen}
            exp_annotations:
              summary: "Ranges of flotilla-2 that stay frozen for a merge: 1"
              description: "Keys in these ranges cannot be read or written. Run `flotilla status` to list the ranges."
              runbook_url: docs/operating/runbooks.md#flotillarangesdown
      - eval_time: 18m
        alertname: FlotillaClockWrong
        exp_alerts:
          - exp_labels: {severity: critical, job: flotilla-2, state: wrong_clock}
            exp_annotations:
              summary: "Ranges of flotilla-2 whose own clock is wrong: 2"
              description: "Keys in these ranges expire at the wrong time. Run `flotilla status` to list the ranges."
              runbook_url: docs/operating/runbooks.md#flotillaclockwrong
      - {eval_time: 23m, alertname: FlotillaNotHealthy}

  - name: elections do not end; flotilla-2 is restarted node by node, and flotilla-3 hands leaders over
    interval: 1m
    input_series:
      - {series: 'flotilla_ranges{job="flotilla",instance="a"}', values: 16x40}
      - {series: 'flotilla_raft_elections_won_total{job="flotilla",instance="a"}', values: 0+10x25 250x15}
      - {series: 'flotilla_raft_handovers_total{job="flotilla",instance="a"}', values: 0x40}
      - {series: 'flotilla_ranges{job="flotilla-2",instance="a"}', values: 16x40}
      - {series: 'flotilla_raft_elections_won_total{job="flotilla-2",instance="a"}', values: 0+6x6 36x34}
      - {series: 'flotilla_raft_handovers_total{job="flotilla-2",instance="a"}', values: 0x40}
      - {series: 'flotilla_ranges{job="flotilla-3",instance="a"}', values: 16x40}
      - {series: 'flotilla_raft_elections_won_total{job="flotilla-3",instance="a"}', values: 0+10x40}
      - {series: 'flotilla_raft_handovers_total{job="flotilla-3",instance="a"}', values: 0+9x40}
    alert_rule_test:
      - {eval_time: 10m, alertname: FlotillaElectionsDoNotEnd}
      - eval_time: 20m
        alertname: FlotillaElectionsDoNotEnd
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla}
            exp_annotations:
              summary: "Leaders of flotilla keep changing: 50 elections in five minutes"
              description: "Requests wait during each election. Look for a bad link, a slow disk or a node that is short of CPU."
              runbook_url: docs/operating/runbooks.md#flotillaelectionsdonotend
      - {eval_time: 32m, alertname: FlotillaElectionsDoNotEnd}

  - name: writes are refused among many reads; flotilla-2 has one bad minute and a client that errs
    interval: 1m
    input_series:
      - {series: 'flotilla_requests_total{job="flotilla",instance="a",api="resp",op="write",code="ok"}', values: 0+90x15}
      - {series: 'flotilla_requests_total{job="flotilla",instance="a",api="resp",op="write",code="no_space"}', values: 0+10x8 80x7}
      - {series: 'flotilla_requests_total{job="flotilla",instance="a",api="peer",op="write",code="no_space"}', values: 0+10x15}
      - {series: 'flotilla_requests_total{job="flotilla",instance="a",api="resp",op="read",code="ok"}', values: 0+100000x15}
      - {series: 'flotilla_requests_total{job="flotilla-2",instance="a",api="resp",op="write",code="ok"}', values: 0+100x15}
      - {series: 'flotilla_requests_total{job="flotilla-2",instance="a",api="resp",op="write",code="unknown"}', values: 0x3 50x11}
      - {series: 'flotilla_requests_total{job="flotilla-2",instance="a",api="resp",op="write",code="invalid"}', values: 0+50x15}
      - {series: 'flotilla_requests_total{job="flotilla-2",instance="a",api="resp",op="read",code="ok"}', values: 0x15}
      - {series: 'flotilla_requests_total{job="flotilla-2",instance="a",api="resp",op="read",code="unknown"}', values: 0x15}
    alert_rule_test:
      - {eval_time: 3m, alertname: FlotillaRequestsFail}
      - eval_time: 6m
        alertname: FlotillaRequestsFail
        exp_alerts:
          - exp_labels: {severity: critical, job: flotilla, op: write}
            exp_annotations:
              summary: "10% of writes to flotilla are refused or time out"
              description: "Run `flotilla node stats` to see the reasons."
              runbook_url: docs/operating/runbooks.md#flotillarequestsfail
      - {eval_time: 12m, alertname: FlotillaRequestsFail}

  - name: requests are slow; c has none
    interval: 1m
    input_series:
      - {series: 'flotilla_request_duration_seconds_bucket{job="flotilla",instance="a",le="0.4096",op="write"}', values: 0x15 100+100x9}
      - {series: 'flotilla_request_duration_seconds_bucket{job="flotilla",instance="a",le="0.8192",op="write"}', values: 0+100x25}
      - {series: 'flotilla_request_duration_seconds_bucket{job="flotilla",instance="a",le="+Inf",op="write"}', values: 0+100x25}
      - {series: 'flotilla_request_duration_seconds_bucket{job="flotilla",instance="b",le="0.4096",op="write"}', values: 0+995x25}
      - {series: 'flotilla_request_duration_seconds_bucket{job="flotilla",instance="b",le="0.8192",op="write"}', values: 0+1000x25}
      - {series: 'flotilla_request_duration_seconds_bucket{job="flotilla",instance="b",le="+Inf",op="write"}', values: 0+1000x25}
      - {series: 'flotilla_request_duration_seconds_bucket{job="flotilla",instance="c",le="0.4096",op="write"}', values: 5x25}
      - {series: 'flotilla_request_duration_seconds_bucket{job="flotilla",instance="c",le="0.8192",op="write"}', values: 5x25}
      - {series: 'flotilla_request_duration_seconds_bucket{job="flotilla",instance="c",le="+Inf",op="write"}', values: 5x25}
    alert_rule_test:
      - {eval_time: 10m, alertname: FlotillaRequestsSlow}
      - eval_time: 12m
        alertname: FlotillaRequestsSlow
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla, instance: a, op: write}
            exp_annotations:
              summary: "The p99 latency of writes on a is 815.1ms"
              description: "Run `flotilla slow` to see which stage takes the time."
              runbook_url: docs/operating/runbooks.md#flotillarequestsslow
      - {eval_time: 24m, alertname: FlotillaRequestsSlow}

  - name: log writes are slow; those of c hang, and are not measured
    interval: 1m
    input_series:
      - {series: 'flotilla_storage_commit_duration_seconds_bucket{job="flotilla",instance="a",le="0.0512"}', values: 0x15 100+100x9}
      - {series: 'flotilla_storage_commit_duration_seconds_bucket{job="flotilla",instance="a",le="0.2048"}', values: 0+100x25}
      - {series: 'flotilla_storage_commit_duration_seconds_bucket{job="flotilla",instance="a",le="+Inf"}', values: 0+100x25}
      - {series: 'flotilla_storage_commit_duration_seconds_bucket{job="flotilla",instance="b",le="0.0512"}', values: 0+995x25}
      - {series: 'flotilla_storage_commit_duration_seconds_bucket{job="flotilla",instance="b",le="0.2048"}', values: 0+1000x25}
      - {series: 'flotilla_storage_commit_duration_seconds_bucket{job="flotilla",instance="b",le="+Inf"}', values: 0+1000x25}
      - {series: 'flotilla_storage_commit_duration_seconds_bucket{job="flotilla",instance="c",le="0.0512"}', values: 5x25}
      - {series: 'flotilla_storage_commit_duration_seconds_bucket{job="flotilla",instance="c",le="0.2048"}', values: 5x25}
      - {series: 'flotilla_storage_commit_duration_seconds_bucket{job="flotilla",instance="c",le="+Inf"}', values: 5x25}
      - {series: 'flotilla_node_unfit{job="flotilla",instance="c",reason="slow_disk"}', values: 0 1x14 0x9}
      - {series: 'flotilla_node_unfit{job="flotilla",instance="b",reason="clock"}', values: 1x25}
    alert_rule_test:
      - {eval_time: 10m, alertname: FlotillaLogWritesSlow}
      - eval_time: 12m
        alertname: FlotillaLogWritesSlow
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla, instance: a}
            exp_annotations:
              summary: "Log writes on a are slow, or its disk hangs"
              description: "Run `flotilla node stats` to compare this node with the others."
              runbook_url: docs/operating/runbooks.md#flotillalogwritesslow
          - exp_labels: {severity: warning, job: flotilla, instance: c}
            exp_annotations:
              summary: "Log writes on c are slow, or its disk hangs"
              description: "Run `flotilla node stats` to compare this node with the others."
              runbook_url: docs/operating/runbooks.md#flotillalogwritesslow
      - {eval_time: 24m, alertname: FlotillaLogWritesSlow}

  - name: checkpoints fall behind, on c now and then; b had one burst
    interval: 1m
    input_series:
      - {series: 'flotilla_storage_refusals_total{job="flotilla",instance="a",what="proposal",reason="log"}', values: 0+5x12 60x12}
      - {series: 'flotilla_storage_refusals_total{job="flotilla",instance="b",what="proposal",reason="memory"}', values: 0x8 9x16}
      - {series: 'flotilla_storage_refusals_total{job="flotilla",instance="b",what="proposal",reason="space"}', values: 0+5x25}
      - {series: 'flotilla_node_unfit{job="flotilla",instance="c",reason="checkpoints"}', values: 0 1 0 0 1 0 0 1 0 0 1 0x14}
    alert_rule_test:
      - {eval_time: 10m, alertname: FlotillaCheckpointsBehind}
      - eval_time: 12m
        alertname: FlotillaCheckpointsBehind
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla, instance: a}
            exp_annotations:
              summary: "Checkpoints on a cannot keep up with the writes"
              description: "The node's log or memtables are full, so writes wait or are refused."
              runbook_url: docs/operating/runbooks.md#flotillacheckpointsbehind
          - exp_labels: {severity: warning, job: flotilla, instance: c}
            exp_annotations:
              summary: "Checkpoints on c cannot keep up with the writes"
              description: "The node's log or memtables are full, so writes wait or are refused."
              runbook_url: docs/operating/runbooks.md#flotillacheckpointsbehind
      - {eval_time: 20m, alertname: FlotillaCheckpointsBehind}

  - name: a is throttled for long; b had a burst, c is throttled a little
    interval: 1m
    input_series:
      - {series: 'flotilla_storage_throttled_seconds_total{job="flotilla",instance="a"}', values: 0+30x22 660x10}
      - {series: 'flotilla_storage_throttled_seconds_total{job="flotilla",instance="b"}', values: 0+55x8 440x24}
      - {series: 'flotilla_storage_throttled_seconds_total{job="flotilla",instance="c"}', values: 0+6x32}
    alert_rule_test:
      - {eval_time: 14m, alertname: FlotillaWritesThrottled}
      - eval_time: 21m
        alertname: FlotillaWritesThrottled
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla, instance: a}
            exp_annotations:
              summary: "a has been delaying writes for 15 minutes"
              description: "The node's checkpoints or merges cannot keep up, so it delays log writes for more than a quarter of the time."
              runbook_url: docs/operating/runbooks.md#flotillawritesthrottled
      - {eval_time: 30m, alertname: FlotillaWritesThrottled}

  - name: the cache of a is too small until it is raised; b is short only during a merge
    interval: 1m
    input_series:
      - {series: 'flotilla_storage_cache_shortage_bytes{job="flotilla",instance="a"}', values: 1000x20 0x10}
      - {series: 'flotilla_storage_cache_shortage_bytes{job="flotilla",instance="b"}', values: 1000x5 0x25}
    alert_rule_test:
      - {eval_time: 14m, alertname: FlotillaCacheTooSmall}
      - eval_time: 18m
        alertname: FlotillaCacheTooSmall
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla, instance: a}
            exp_annotations:
              summary: "The filters of a do not fit into its cache"
              description: "Reads and writes need several reads of the disk each. Give the node more memory, or raise storage.cache_bytes."
              runbook_url: docs/operating/runbooks.md#flotillacachetoosmall
      - {eval_time: 25m, alertname: FlotillaCacheTooSmall}

  - name: a fills up, c is nearly full despite its free pages; b fills too slowly, e is mostly empty
    interval: 1m
    input_series:
      - {series: 'flotilla_storage_free_bytes{job="flotilla",instance="a"}', values: 500-2x25 900x14}
      - {series: 'flotilla_storage_needed_bytes{job="flotilla",instance="a"}', values: 100x40}
      - {series: 'flotilla_storage_disk_bytes{job="flotilla",instance="a"}', values: 1000x40}
      - {series: 'flotilla_storage_free_bytes{job="flotilla",instance="b"}', values: 500-0.5x40}
      - {series: 'flotilla_storage_needed_bytes{job="flotilla",instance="b"}', values: 100x40}
      - {series: 'flotilla_storage_disk_bytes{job="flotilla",instance="b"}', values: 1000x40}
      - {series: 'flotilla_storage_free_bytes{job="flotilla",instance="c"}', values: 190x25 900x14}
      - {series: 'flotilla_storage_reusable_bytes{job="flotilla",instance="c"}', values: 400x40}
      - {series: 'flotilla_storage_needed_bytes{job="flotilla",instance="c"}', values: 100x40}
      - {series: 'flotilla_storage_disk_bytes{job="flotilla",instance="c"}', values: 1000x40}
      - {series: 'flotilla_storage_free_bytes{job="flotilla",instance="e"}', values: 950-5x40}
      - {series: 'flotilla_storage_needed_bytes{job="flotilla",instance="e"}', values: 100x40}
      - {series: 'flotilla_storage_disk_bytes{job="flotilla",instance="e"}', values: 1000x40}
    alert_rule_test:
      - {eval_time: 14m, alertname: FlotillaDiskFillsUp}
      - eval_time: 20m
        alertname: FlotillaDiskFillsUp
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla, instance: a}
            exp_annotations:
              summary: "The disk of a is nearly full, or will be within six hours"
              description: "A node with a full disk refuses writes that add data. Run `flotilla node stats` to see how much space is left."
              runbook_url: docs/operating/runbooks.md#flotilladiskfillsup
          - exp_labels: {severity: warning, job: flotilla, instance: c}
            exp_annotations:
              summary: "The disk of c is nearly full, or will be within six hours"
              description: "A node with a full disk refuses writes that add data. Run `flotilla node stats` to see how much space is left."
              runbook_url: docs/operating/runbooks.md#flotilladiskfillsup
      - {eval_time: 30m, alertname: FlotillaDiskFillsUp}

  - name: a disk is full; that of b was for a moment
    interval: 1m
    input_series:
      - {series: 'flotilla_storage_space_shortage{job="flotilla",instance="a"}', values: 0 1 2 3 1 0x4}
      - {series: 'flotilla_storage_space_shortage{job="flotilla",instance="b"}', values: 0 1 0x7}
    alert_rule_test:
      - {eval_time: 2m, alertname: FlotillaDiskFull}
      - eval_time: 3m
        alertname: FlotillaDiskFull
        exp_alerts:
          - exp_labels: {severity: critical, job: flotilla, instance: a}
            exp_annotations:
              summary: "The disk of a is full"
              description: "The node has no space for more data. Do not restart another node, because writes need all the others."
              runbook_url: docs/operating/runbooks.md#flotilladiskfull
      - {eval_time: 7m, alertname: FlotillaDiskFull}

  - name: the scrubber finds damage, on c before the first scrape
    interval: 1m
    input_series:
      - {series: 'flotilla_storage_scrub_errors_total{job="flotilla",instance="a"}', values: 0 0 1x70}
      - {series: 'flotilla_storage_scrub_errors_total{job="flotilla",instance="b"}', values: 0x72}
      - {series: 'flotilla_storage_scrub_errors_total{job="flotilla",instance="c"}', values: _ _ 1x70}
    alert_rule_test:
      - {eval_time: 1m, alertname: FlotillaDiskDamaged}
      - eval_time: 3m
        alertname: FlotillaDiskDamaged
        exp_alerts:
          - exp_labels: {severity: critical, job: flotilla, instance: a}
            exp_annotations:
              summary: "The scrubber found corrupt data on a"
              description: "The node's log locates the damage. If the node exited with code 71, do not start it again."
              runbook_url: docs/operating/runbooks.md#flotilladiskdamaged
          - exp_labels: {severity: critical, job: flotilla, instance: c}
            exp_annotations:
              summary: "The scrubber found corrupt data on c"
              description: "The node's log locates the damage. If the node exited with code 71, do not start it again."
              runbook_url: docs/operating/runbooks.md#flotilladiskdamaged
      - {eval_time: 70m, alertname: FlotillaDiskDamaged}

  - name: a replica is barred
    interval: 1m
    input_series:
      - {series: 'flotilla_replicas_barred{job="flotilla",instance="a"}', values: 0 0 1 1 0}
      - {series: 'flotilla_replicas_barred{job="flotilla",instance="b"}', values: 0x4}
    alert_rule_test:
      - {eval_time: 1m, alertname: FlotillaReplicaBarred}
      - eval_time: 2m
        alertname: FlotillaReplicaBarred
        exp_alerts:
          - exp_labels: {severity: critical, job: flotilla, instance: a}
            exp_annotations:
              summary: "Barred (quarantined) replicas on a: 1"
              description: "These replicas differ from the majority of their range, and serve no requests. Run `flotilla range check` to list them."
              runbook_url: docs/operating/runbooks.md#flotillareplicabarred
      - {eval_time: 4m, alertname: FlotillaReplicaBarred}

  - name: an audit ends unclear
    interval: 1m
    input_series:
      - {series: 'flotilla_audits_total{job="flotilla",instance="a",verdict="unclear"}', values: 0 0 1x70}
      - {series: 'flotilla_audits_total{job="flotilla",instance="a",verdict="same"}', values: 0+5x72}
    alert_rule_test:
      - {eval_time: 1m, alertname: FlotillaReplicasDiffer}
      - eval_time: 3m
        alertname: FlotillaReplicasDiffer
        exp_alerts:
          - exp_labels: {severity: critical, job: flotilla, instance: a, verdict: unclear}
            exp_annotations:
              summary: "An audit on a found that a range's replicas differ, and no state has a majority"
              description: "Run `flotilla range check` to identify the range."
              runbook_url: docs/operating/runbooks.md#flotillareplicasdiffer
      - {eval_time: 70m, alertname: FlotillaReplicasDiffer}

  - name: the clock of a is wrong, that of c drifts
    interval: 1m
    input_series:
      - {series: 'flotilla_clock_wrong{job="flotilla",instance="a"}', values: 0 0 1x11 0}
      - {series: 'flotilla_clock_ahead_seconds{job="flotilla",instance="a"}', values: 0 0 60x11 0}
      - {series: 'flotilla_clock_wrong{job="flotilla",instance="b"}', values: 0x14}
      - {series: 'flotilla_clock_ahead_seconds{job="flotilla",instance="b"}', values: 1x14}
      - {series: 'flotilla_clock_wrong{job="flotilla",instance="c"}', values: 0x14}
      - {series: 'flotilla_clock_ahead_seconds{job="flotilla",instance="c"}', values: -4x13 0}
    alert_rule_test:
      - {eval_time: 1m, alertname: FlotillaClockWrong}
      - eval_time: 2m
        alertname: FlotillaClockWrong
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla, instance: a}
            exp_annotations:
              summary: "a has given up leadership, because its wall clock is far from those of most other nodes"
              description: "Run `flotilla status` to see how far the clock is off."
              runbook_url: docs/operating/runbooks.md#flotillaclockwrong
      - eval_time: 13m
        alertname: FlotillaClockWrong
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla, instance: a}
            exp_annotations:
              summary: "a has given up leadership, because its wall clock is far from those of most other nodes"
              description: "Run `flotilla status` to see how far the clock is off."
              runbook_url: docs/operating/runbooks.md#flotillaclockwrong
          - exp_labels: {severity: warning, verdict: drifts, job: flotilla, instance: c}
            exp_annotations:
              summary: "The wall clock of c differs from the median clock by 4s"
              description: "Run `flotilla node stats` to compare the clocks of all nodes."
              runbook_url: docs/operating/runbooks.md#flotillaclockwrong
      - {eval_time: 14m, alertname: FlotillaClockWrong}

  - name: a certificate has 31, 29 and 6 days left, and is renewed
    interval: 1m
    input_series:
      - {series: 'flotilla_tls_certificate_expiry_timestamp_seconds{job="flotilla",instance="a",certificate="node"}', values: 2678400 2505600 518400 63072000 60}
      - {series: 'flotilla_tls_certificate_expiry_timestamp_seconds{job="flotilla",instance="a",certificate="ca"}', values: 315360000x4}
    alert_rule_test:
      - {eval_time: 0m, alertname: FlotillaCertificateEnds}
      - eval_time: 1m
        alertname: FlotillaCertificateEnds
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla, instance: a, certificate: node}
            exp_annotations:
              summary: "The node certificate of a expires in less than 30 days"
              description: "After the certificate expires, new connections that need it fail."
              runbook_url: docs/operating/runbooks.md#flotillacertificateends
      - eval_time: 2m
        alertname: FlotillaCertificateEnds
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla, instance: a, certificate: node}
            exp_annotations:
              summary: "The node certificate of a expires in less than 30 days"
              description: "After the certificate expires, new connections that need it fail."
              runbook_url: docs/operating/runbooks.md#flotillacertificateends
          - exp_labels: {severity: critical, job: flotilla, instance: a, certificate: node}
            exp_annotations:
              summary: "The node certificate of a expires in less than 7 days"
              description: "After the certificate expires, new connections that need it fail."
              runbook_url: docs/operating/runbooks.md#flotillacertificateends
      - {eval_time: 3m, alertname: FlotillaCertificateEnds}
      - eval_time: 4m
        alertname: FlotillaCertificateEnds
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla, instance: a, certificate: node}
            exp_annotations:
              summary: "The node certificate of a expires in less than 30 days"
              description: "After the certificate expires, new connections that need it fail."
              runbook_url: docs/operating/runbooks.md#flotillacertificateends
          - exp_labels: {severity: critical, job: flotilla, instance: a, certificate: node}
            exp_annotations:
              summary: "The node certificate of a has expired"
              description: "After the certificate expires, new connections that need it fail."
              runbook_url: docs/operating/runbooks.md#flotillacertificateends

  - name: a transaction stays open on one node and is then resolved, while those of another node end in time
    interval: 1m
    input_series:
      - {series: 'flotilla_intent_oldest_seconds{job="flotilla",instance="a"}', values: 0 60 120 0}
      - {series: 'flotilla_intent_oldest_seconds{job="flotilla",instance="b"}', values: 5 40 5 5}
    alert_rule_test:
      - {eval_time: 1m, alertname: FlotillaTransactionStuck}
      - eval_time: 2m
        alertname: FlotillaTransactionStuck
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla, instance: a}
            exp_annotations:
              summary: "A transaction has been open for 2m 0s in a range that a leads"
              description: "Requests for the keys that it has locked fail. Run `flotilla txn ls` to see which range it waits for."
              runbook_url: docs/operating/runbooks.md#flotillatransactionstuck
      - {eval_time: 3m, alertname: FlotillaTransactionStuck}

  - name: backups every two minutes stop and resume, while those of another cluster go on and one of its nodes is cut off
    interval: 1m
    input_series:
      - {series: 'flotilla_backup_success_timestamp_seconds{job="flotilla",instance="a",repository="s3://b/prod"}', values: 0x8 540}
      - {series: 'flotilla_backup_expected_interval_seconds{job="flotilla",instance="a",repository="s3://b/prod"}', values: 120x9}
      - {series: 'flotilla_backup_success_timestamp_seconds{job="flotilla",instance="b",repository="s3://b/prod"}', values: 0x9}
      - {series: 'flotilla_backup_expected_interval_seconds{job="flotilla",instance="b",repository="s3://b/prod"}', values: 120x9}
      # This repository has no schedule, and its newer backup must not hide the late one.
      - {series: 'flotilla_backup_success_timestamp_seconds{job="flotilla",instance="a",repository="/once"}', values: 0x3 240x5}
      - {series: 'flotilla_backup_success_timestamp_seconds{job="flotilla-2",instance="a",repository="s3://b/prod"}', values: 0+60x9}
      - {series: 'flotilla_backup_expected_interval_seconds{job="flotilla-2",instance="a",repository="s3://b/prod"}', values: 60x9}
      - {series: 'flotilla_backup_success_timestamp_seconds{job="flotilla-2",instance="b",repository="s3://b/prod"}', values: 0x9}
      - {series: 'flotilla_backup_expected_interval_seconds{job="flotilla-2",instance="b",repository="s3://b/prod"}', values: 60x9}
    alert_rule_test:
      - {eval_time: 4m, alertname: FlotillaBackupLate}
      - eval_time: 5m
        alertname: FlotillaBackupLate
        exp_alerts:
          - exp_labels: {severity: critical, job: flotilla, repository: "s3://b/prod"}
            exp_annotations:
              summary: "The last backup of flotilla to s3://b/prod is 5m 0s old"
              description: "The newest backup that can be restored is older than 1.5 expected intervals. Read the output of the job that takes the backups."
              runbook_url: docs/operating/runbooks.md#flotillabackuplate
      - {eval_time: 9m, alertname: FlotillaBackupLate}

  - name: no backup can be restored
    interval: 1m
    input_series:
      # The test starts in 1970, so this time is as far in its past as the time 0 is in ours.
      - {series: 'flotilla_backup_success_timestamp_seconds{job="flotilla",instance="a",repository="/prod"}', values: -1700000000x2}
      - {series: 'flotilla_backup_expected_interval_seconds{job="flotilla",instance="a",repository="/prod"}', values: 86400x2}
    alert_rule_test:
      - eval_time: 1m
        alertname: FlotillaBackupLate
        exp_alerts:
          - exp_labels: {severity: critical, job: flotilla, repository: /prod}
            exp_annotations:
              summary: "The last backup of flotilla to /prod is missing, because none can be restored"
              description: "The newest backup that can be restored is older than 1.5 expected intervals. Read the output of the job that takes the backups."
              runbook_url: docs/operating/runbooks.md#flotillabackuplate

  - name: a chain is damaged, a full backup replaces it after ten minutes, and a verification succeeds later
    interval: 1m
    input_series:
      - {series: 'flotilla_backup_fault{job="flotilla",instance="a",repository="/prod",fault="unusable"}', values: 0 1x9 0x9}
      - {series: 'flotilla_backup_fault{job="flotilla",instance="a",repository="/prod",fault="damaged"}', values: 0 1x14 0x4}
      - {series: 'flotilla_backup_fault{job="flotilla",instance="b",repository="/prod",fault="damaged"}', values: 0 1x14 0x4}
    alert_rule_test:
      - {eval_time: 1m, alertname: FlotillaBackupFault}
      - eval_time: 2m
        alertname: FlotillaBackupFault
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla, repository: /prod, fault: damaged}
            exp_annotations:
              summary: "The backups of flotilla in /prod have the fault `damaged`"
              description: "Some backups cannot be relied on. Run `flotilla status` to see what is wrong."
              runbook_url: docs/operating/runbooks.md#flotillabackupfault
      - eval_time: 6m
        alertname: FlotillaBackupFault
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla, repository: /prod, fault: damaged}
            exp_annotations:
              summary: "The backups of flotilla in /prod have the fault `damaged`"
              description: "Some backups cannot be relied on. Run `flotilla status` to see what is wrong."
              runbook_url: docs/operating/runbooks.md#flotillabackupfault
          - exp_labels: {severity: critical, job: flotilla, repository: /prod, fault: unusable}
            exp_annotations:
              summary: "The backups of flotilla in /prod are unusable"
              description: "The newest backup cannot be restored, or the repository is gone or cannot be read. Run `flotilla status`, and take a full backup."
              runbook_url: docs/operating/runbooks.md#flotillabackupfault
      - eval_time: 11m
        alertname: FlotillaBackupFault
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla, repository: /prod, fault: damaged}
            exp_annotations:
              summary: "The backups of flotilla in /prod have the fault `damaged`"
              description: "Some backups cannot be relied on. Run `flotilla status` to see what is wrong."
              runbook_url: docs/operating/runbooks.md#flotillabackupfault
      - {eval_time: 16m, alertname: FlotillaBackupFault}

  - name: one repository is gone, another is unreachable for three minutes, and a third has all other faults
    interval: 1m
    input_series:
      - {series: 'flotilla_backup_fault{job="flotilla",instance="a",repository="/gone",fault="unreachable"}', values: 1x6}
      - {series: 'flotilla_backup_fault{job="flotilla",instance="a",repository="/brief",fault="unreachable"}', values: 0 1x2 0x2}
      - {series: 'flotilla_backup_fault{job="flotilla",instance="a",repository="/other",fault="unverified"}', values: 0x3 1x2}
      - {series: 'flotilla_backup_fault{job="flotilla",instance="a",repository="/other",fault="clock"}', values: 0x3 1x2}
      - {series: 'flotilla_backup_fault{job="flotilla",instance="a",repository="/other",fault="chains"}', values: 0x3 1x2}
    alert_rule_test:
      - {eval_time: 4m, alertname: FlotillaBackupFault}
      - eval_time: 5m
        alertname: FlotillaBackupFault
        exp_alerts:
          - exp_labels: {severity: critical, job: flotilla, repository: /gone, fault: unreachable}
            exp_annotations:
              summary: "The backups of flotilla in /gone are unreachable"
              description: "The newest backup cannot be restored, or the repository is gone or cannot be read. Run `flotilla status`, and take a full backup."
              runbook_url: docs/operating/runbooks.md#flotillabackupfault
          - exp_labels: {severity: warning, job: flotilla, repository: /other, fault: unverified}
            exp_annotations:
              summary: "The backups of flotilla in /other have the fault `unverified`"
              description: "Some backups cannot be relied on. Run `flotilla status` to see what is wrong."
              runbook_url: docs/operating/runbooks.md#flotillabackupfault
          - exp_labels: {severity: warning, job: flotilla, repository: /other, fault: clock}
            exp_annotations:
              summary: "The backups of flotilla in /other have the fault `clock`"
              description: "Some backups cannot be relied on. Run `flotilla status` to see what is wrong."
              runbook_url: docs/operating/runbooks.md#flotillabackupfault
          - exp_labels: {severity: warning, job: flotilla, repository: /other, fault: chains}
            exp_annotations:
              summary: "The backups of flotilla in /other have the fault `chains`"
              description: "Some backups cannot be relied on. Run `flotilla status` to see what is wrong."
              runbook_url: docs/operating/runbooks.md#flotillabackupfault

  - name: a backup is a day ahead until the next one replaces it, while another is ahead by less than five minutes
    interval: 1m
    input_series:
      - {series: 'flotilla_backup_success_timestamp_seconds{job="flotilla",instance="a",repository="/prod"}', values: 86400x2 180}
      - {series: 'flotilla_backup_success_timestamp_seconds{job="flotilla",instance="a",repository="/near"}', values: 290+60x3}
    alert_rule_test:
      - eval_time: 2m
        alertname: FlotillaBackupFault
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla, repository: /prod, fault: clock}
            exp_annotations:
              summary: "The backups of flotilla in /prod have the fault `clock`"
              description: "Some backups cannot be relied on. Run `flotilla status` to see what is wrong."
              runbook_url: docs/operating/runbooks.md#flotillabackupfault
      - {eval_time: 3m, alertname: FlotillaBackupFault}

  - name: a restore is interrupted and resumed after more than an hour, while one into another cluster finishes in time
    interval: 1m
    input_series:
      - {series: 'flotilla_replicas_fenced{job="flotilla",instance="a"}', values: 2x70 0x9}
      - {series: 'flotilla_replicas_fenced{job="flotilla",instance="b"}', values: 0x80}
      - {series: 'flotilla_replicas_fenced{job="flotilla-2",instance="a"}', values: 5x50 0x29}
    alert_rule_test:
      - {eval_time: 59m, alertname: FlotillaRestoreUnfinished}
      - eval_time: 61m
        alertname: FlotillaRestoreUnfinished
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla}
            exp_annotations:
              summary: "A restore into flotilla has not finished after an hour"
              description: "Clients get FENCED for its keys until it is resumed or aborted. Run `flotilla status` to see which restore it is."
              runbook_url: docs/operating/runbooks.md#flotillarestoreunfinished
      - {eval_time: 72m, alertname: FlotillaRestoreUnfinished}

  - name: guesses are spread over two nodes, while another cluster has a short burst of failures and many orders
    interval: 1m
    input_series:
      - {series: 'flotilla_security_events_total{job="flotilla",instance="a",kind="login_failed"}', values: 0+3x20 60x10}
      - {series: 'flotilla_security_events_total{job="flotilla",instance="b",kind="login_failed"}', values: 0+3x20 60x10}
      - {series: 'flotilla_security_events_total{job="flotilla-2",instance="a",kind="login_failed"}', values: 0x10 500x20}
      - {series: 'flotilla_security_events_total{job="flotilla-2",instance="a",kind="order"}', values: 0+100x30}
    alert_rule_test:
      - {eval_time: 12m, alertname: FlotillaLoginsFail}
      - eval_time: 15m
        alertname: FlotillaLoginsFail
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla}
            exp_annotations:
              summary: "flotilla has rejected 30 logins in five minutes"
              description: "A client has an old password, or somebody is guessing. The security log has the addresses and the users."
              runbook_url: docs/operating/runbooks.md#flotillaloginsfail
      - {eval_time: 25m, alertname: FlotillaLoginsFail}

  - name: a node loses one line of its security log, and another one restarts long after its loss
    interval: 1m
    input_series:
      - {series: 'flotilla_security_log_lines_lost_total{job="flotilla",instance="a"}', values: 0x4 1x20}
      - {series: 'flotilla_security_log_lines_lost_total{job="flotilla",instance="b"}', values: 7x4 0x20}
    alert_rule_test:
      - {eval_time: 4m, alertname: FlotillaSecurityLogLosesLines}
      - eval_time: 6m
        alertname: FlotillaSecurityLogLosesLines
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla, instance: a}
            exp_annotations:
              summary: "a has lost lines of its security log"
              description: "The file in security_log.file is too slow, or cannot be written. Read the node's log."
              runbook_url: docs/operating/runbooks.md#flotillasecuritylogloseslines
      - {eval_time: 22m, alertname: FlotillaSecurityLogLosesLines}

  - name: a store on two nodes fills up and has an election, while a cache is full and a small store changes its leader
    interval: 1m
    input_series:
      - {series: 'flotilla_tenant_bytes{job="flotilla",instance="a",tenant="shop"}', values: 500x9 0 500x9 100x9}
      - {series: 'flotilla_tenant_bytes{job="flotilla",instance="b",tenant="shop"}', values: 300x4 450x25}
      - {series: 'flotilla_tenant_limit_bytes{job="flotilla",instance="a",tenant="shop",kind="store"}', values: 1000x30}
      - {series: 'flotilla_tenant_limit_bytes{job="flotilla",instance="b",tenant="shop",kind="store"}', values: 1000x30}
      - {series: 'flotilla_tenant_bytes{job="flotilla",instance="a",tenant="pages"}', values: 1000x30}
      - {series: 'flotilla_tenant_limit_bytes{job="flotilla",instance="a",tenant="pages",kind="cache"}', values: 1000x30}
      - {series: 'flotilla_tenant_bytes{job="flotilla",instance="a",tenant="mail"}', values: 600x8 0x21}
      - {series: 'flotilla_tenant_bytes{job="flotilla",instance="b",tenant="mail"}', values: 0x7 600x22}
      - {series: 'flotilla_tenant_limit_bytes{job="flotilla",instance="a",tenant="mail",kind="store"}', values: 1000x30}
    alert_rule_test:
      - {eval_time: 6m, alertname: FlotillaTenantNearLimit}
      - eval_time: 11m
        alertname: FlotillaTenantNearLimit
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla, tenant: shop}
            exp_annotations:
              summary: "The tenant shop of flotilla uses 95% of its limit"
              description: "At its limit, the tenant gets OOM for commands that add data. Run `flotilla tenant ls`."
              runbook_url: docs/operating/runbooks.md#flotillatenantnearlimit
      - {eval_time: 25m, alertname: FlotillaTenantNearLimit}
