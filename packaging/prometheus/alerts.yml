# Alert rules for Gantry. docs/monitoring-reference.md explains them, and alerts.test.yml has their tests.
#
# The names of the scrape jobs must start with "gantry". Give each cluster its own jobs. All gateways
# of a cluster report the same values, so the rules drop the label "instance".
groups:
  - name: gantry
    rules:
      - alert: GantryUnreachable
        expr: max without (instance) (up{job=~"gantry.*"}) == 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: No target of {{ $labels.job }} answers. The cluster may have no master.

      - alert: GantryNodeDown
        expr: max without (instance) (gantry_node_up + gantry_node_offline) == 0
        for: 3m
        labels: {severity: critical}
        annotations:
          summary: Node {{ $labels.node }} is not connected to the master.

      - alert: GantryVerifyError
        expr: max without (instance) (gantry_cluster_findings{severity="error"}) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: gnt-cluster verify reports {{ $labels.code }} for {{ or $labels.object "the cluster" }}.

      - alert: GantryVerifyWarning
        expr: max without (instance) (gantry_cluster_findings{severity="warning"}) > 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: gnt-cluster verify reports {{ $labels.code }} for {{ or $labels.object "the cluster" }}.

      # Verify reports a schedule that does not work. This catches an instance that has dropped out
      # of its schedule. Eight days allow for weekly backups.
      - alert: GantryBackupOld
        expr: >-
          time() - max without (instance, repository, task)
          (gantry_guest_task_last_success_timestamp_seconds{task="backup"}) > 8 * 86400
        labels: {severity: warning}
        annotations:
          summary: The last backup of {{ $labels.name }} is more than eight days old.

      - alert: GantryStorageLow
        expr: max without (instance) (gantry_node_storage_free_bytes / gantry_node_storage_size_bytes) < 0.1
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: Node {{ $labels.node }} has less than a tenth of its storage free.

      # This one needs the metrics of the daemons.
      - alert: GantryLogSlow
        expr: rate(gantry_log_flush_seconds_total[10m]) / rate(gantry_log_flushes_total[10m]) > 0.25
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: Flushing the log takes more than 250 ms on {{ $labels.instance }}, which delays every job.
