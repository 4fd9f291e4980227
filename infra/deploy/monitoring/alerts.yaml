# Alert rules for Prometheus. The limits are a start: change them for your load, and alerts.test.yaml with them.
groups:
  - name: sluicegate
    rules:
      - alert: SluicegateNotReady
        expr: |-
          (
            max by (tenant, application) (sluicegate_ready)
            or 0 * max by (tenant, application) (max_over_time(sluicegate_ready[1d]))
            or 0 * absent(sluicegate_ready)
          ) < 1
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No process of this kind is ready.
          runbook: docs/operations/monitoring.md#sluicegatenotready

      - alert: SluicegateRestarts
        expr: max by (tenant, application) (changes(process_start_time_seconds[15m]) and sluicegate_ready) > 3
        labels: {severity: warning}
        annotations:
          summary: A process starts again and again.
          runbook: docs/operations/monitoring.md#sluicegaterestarts

      - alert: SluicegateLag
        expr: sum by (tenant, application) (sluicegate_lag_records) > 5000
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A processor does not keep up with the log.
          runbook: docs/operations/monitoring.md#sluicegatelag

      - alert: SluicegateSlowDecisions
        expr: |-
          histogram_quantile(
            0.95, sum by (tenant, le) (rate(sluicegate_intent_to_decision_seconds_bucket{paused="false"}[5m]))
          ) > 2.5
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: More than 5 % of decisions take longer than 2.5 seconds.
          runbook: docs/operations/monitoring.md#sluicegateslowdecisions

      - alert: SluicegateNoWorker
        expr: max by (tenant, pool) (sluicegate_oldest_grant_age_seconds{pool!="agent-itself"}) > 120
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: No worker takes a granted job.
          runbook: docs/operations/monitoring.md#sluicegatenoworker

      - alert: SluicegateRequestsWait
        expr: max by (tenant, queue) (sluicegate_oldest_request_age_seconds) > 1800
        for: 1m
        labels: {severity: warning}
        annotations:
          summary: A job has waited for a person for more than 30 minutes.
          runbook: docs/operations/monitoring.md#sluicegaterequestswait

      - alert: SluicegateQuarantines
        expr: sum by (tenant) (increase(sluicegate_outputs_total{decision="QUARANTINE"}[15m])) > 10
        labels: {severity: warning}
        annotations:
          summary: Many outputs are held back.
          runbook: docs/operations/monitoring.md#sluicegatequarantines

      - alert: SluicegateIncidents
        expr: |-
          sum by (tenant, step) (
            increase(sluicegate_incidents_total[15m]) + increase(sluicegate_dead_letters_total[15m])
          ) > 0
        labels: {severity: warning}
        annotations:
          summary: A step got a forged or broken record, or a job broke its limits.
          runbook: docs/operations/monitoring.md#sluicegateincidents

      - alert: SluicegateKeyServiceFails
        expr: sum by (tenant) (rate(sluicegate_key_requests_total{status="503"}[2m])) > 0
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: The key service cannot give out keys.
          runbook: docs/operations/monitoring.md#sluicegatekeyservicefails

      - alert: SluicegateDeskAlarm
        expr: sum by (tenant, code) (increase(sluicegate_alarms_total[65m])) > 0
        labels: {severity: warning}
        annotations:
          summary: The desk has raised an alarm for the leads of reviewers.
          runbook: docs/operations/monitoring.md#sluicegatedeskalarm

      - alert: SluicegateCheckpointLate
        expr: >-
          min by (tenant) (sluicegate_checkpoint_delay_seconds) > 300
          or min by (tenant) (sluicegate_witness_delay_seconds) > 300
        labels: {severity: warning}
        annotations:
          summary: The log gets no signed checkpoint, or the witness does not take it.
          runbook: docs/operations/monitoring.md#sluicegatecheckpointlate

      - alert: SluicegateArchiveLate
        expr: max by (tenant) (max_over_time(sluicegate_archive_due[10m])) > 0
        for: 2h
        labels: {severity: warning}
        annotations:
          summary: The log is not archived, and Kafka will delete records that `verify` needs.
          runbook: docs/operations/monitoring.md#sluicegatearchivelate
