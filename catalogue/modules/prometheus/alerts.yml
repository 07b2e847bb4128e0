# Prometheus alerting rules for the metrics that gitmesh's nodes write.
groups:
  - name: gitmesh
    rules:
      # A dead node stops exporting metrics, so this rule uses the samples of the past day.
      - alert: GitmeshNodeSilent
        expr: |
          time() - max_over_time(gitmesh_last_pull_timestamp_seconds[1d]) > 1200
            unless on (instance) last_over_time(gitmesh_paused[1d]) == 1
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.instance }} has not pulled for 20 minutes'
      - alert: GitmeshFailed
        expr: |
          gitmesh_condition_since_timestamp_seconds{severity=~"failed|overdue"}
            unless on (instance, subject) gitmesh_preview_condition
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: '{{ $labels.subject }}: {{ $labels.reason }}; see gitmesh status'
      # Wait 30 minutes, because short outages of the git host do not affect running services.
      - alert: GitmeshTakesNoDeploys
        expr: |
          (gitmesh_last_pull_exit_code == 75 or gitmesh_last_pull_exit_code == 1 unless on (instance) gitmesh_failed)
            unless on (instance) gitmesh_paused == 1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} is not accepting deploys; run gitmesh doctor on that node'
      - alert: GitmeshDiskNearlyFull
        expr: gitmesh_disk_used_percent > 85
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: 'The disk at {{ $labels.mount }} on {{ $labels.instance }} is {{ $value }}% full'
      - alert: GitmeshMemoryLow
        expr: |
          100 * (1 - node_memory_MemAvailable_bytes / node_memory_MemTotal_bytes) > 90
            and on (instance) gitmesh_last_pull_timestamp_seconds
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.instance }} is low on memory; see gitmesh top'
      # A node lists a certificate only in the last quarter of its lifetime.
      - alert: GitmeshCertificateExpiring
        expr: gitmesh_certificate_expiry_timestamp_seconds - time() < 30 * 86400
        labels: {severity: warning}
        annotations:
          summary: 'The certificate of {{ $labels.name }} expires in {{ $value | humanizeDuration }}; see gitmesh status'
      # A node reports a frequent backup as overdue in less than 12 hours.
      - alert: GitmeshBackupLate
        expr: |
          (time() - gitmesh_backup_last_timestamp_seconds) and on (instance, name) (
            time() - gitmesh_backup_due_timestamp_seconds > 43200
            or label_replace(gitmesh_condition_since_timestamp_seconds{reason="backup-overdue"}, "name", "$1", "subject", "(.*)")
          )
        labels: {severity: critical}
        annotations:
          summary: 'The last backup of {{ $labels.name }} is {{ $value | humanizeDuration }} old'
      # The delay gives a new application time for its first backup and verification.
      - alert: GitmeshBackupUnverified
        expr: time() - gitmesh_backup_verified_timestamp_seconds > 8 * 86400
        for: 12h
        labels: {severity: warning}
        annotations:
          summary: 'No backup of {{ $labels.name }} has been verified for eight days'
      - alert: GitmeshDataNotBackedUp
        expr: gitmesh_backup_uncovered
        labels: {severity: info}
        annotations:
          summary: 'No backup covers {{ $labels.name }}; see gitmesh backup list'
      # GitmeshFailed covers loops. This finds rarer crashes; its ten-minute steps count one troubled start once.
      - alert: GitmeshContainerRestarts
        expr: |
          (gitmesh_container_restarts >= 3)
            and changes(gitmesh_container_last_restart_timestamp_seconds[6h:10m]) >= 2
            unless gitmesh_container_last_exit_code == 0
            unless on (instance, assignment) label_replace(
              gitmesh_condition_since_timestamp_seconds{reason="container-ended",severity="failed"},
              "assignment", "$1", "subject", "(.*)"
            )
        labels: {severity: warning}
        annotations:
          summary: '{{ $labels.container }} of {{ $labels.assignment }} has restarted {{ $value }} times; see gitmesh status'
