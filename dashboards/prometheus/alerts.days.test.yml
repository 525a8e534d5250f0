# promtool test rules dashboards/prometheus/alerts.days.test.yml
# These tests cover days. They are not in alerts.test.yml, because promtool evaluates all rules at each interval of a file.
rule_files:
  - alerts.yml
evaluation_interval: 1h
tests:
  - name: a cluster has no backup for two days, and a repository is never verified
    interval: 1h
    input_series:
      - {series: 'flotilla_node_info{job="flotilla",instance="a"}', values: 1x49}
      - {series: 'flotilla_node_info{job="flotilla-2",instance="a"}', values: 1x49}
      - {series: 'flotilla_backup_success_timestamp_seconds{job="flotilla-2",instance="a",repository="/prod"}', values: 1x49}
      - {series: 'flotilla_backup_expected_interval_seconds{job="flotilla-2",instance="a",repository="/prod"}', values: 604800x49}
      - {series: 'flotilla_backup_expected_interval_seconds{job="flotilla-2",instance="a",repository="/checked"}', values: 604800x49}
      # The test starts in 1970, so this time is as far in its past as the time 0 is in ours.
      - {series: 'flotilla_backup_verified_timestamp_seconds{job="flotilla-2",instance="a",repository="/prod"}', values: -1700000000x49}
      - {series: 'flotilla_backup_verified_timestamp_seconds{job="flotilla-2",instance="a",repository="/once"}', values: -1700000000x49}
      - {series: 'flotilla_backup_verified_timestamp_seconds{job="flotilla-2",instance="a",repository="/checked"}', values: -432000x49}
    alert_rule_test:
      - {eval_time: 47h, alertname: FlotillaBackupMissing}
      - {eval_time: 47h, alertname: FlotillaBackupUnverified}
      - eval_time: 49h
        alertname: FlotillaBackupMissing
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla}
            exp_annotations:
              summary: "The cluster flotilla has no backup"
              description: "The cluster has run for two days, and has no record of a backup that can be restored. Check that a job takes backups."
              runbook_url: docs/operating/runbooks.md#flotillabackupmissing
      - eval_time: 49h
        alertname: FlotillaBackupUnverified
        exp_alerts:
          - exp_labels: {severity: warning, job: flotilla-2, repository: /prod}
            exp_annotations:
              summary: "The backups of flotilla-2 in /prod have never been verified"
              description: "Only `flotilla backup verify` reads every byte of a backup. Check that it runs, and that it can reach the cluster."
              runbook_url: docs/operating/runbooks.md#flotillabackupunverified
