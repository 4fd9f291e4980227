# `promtool test rules alerts.test.yaml`: each alert is silent after 20 good minutes, and fires in the bad ones after them.
rule_files: [alerts.yaml]
tests:
  - interval: 1m
    input_series:
      - series: sluicegate_ready{application="gate",instance="a"}
        values: 0x50
      - series: sluicegate_ready{application="gate",instance="b"}
        values: 1x20 stale
    alert_rule_test:
      - {alertname: SluicegateNotReady, eval_time: 20m}
      - alertname: SluicegateNotReady
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: critical, application: gate}
            exp_annotations:
              summary: No process of this kind is ready.
              runbook: docs/operations/monitoring.md#sluicegatenotready

  - interval: 1m
    input_series:
      - series: sluicegate_ready{application="gate"}
        values: 1x20 stale
      - series: sluicegate_ready{application="desk"}
        values: 1x50
    alert_rule_test:
      - {alertname: SluicegateNotReady, eval_time: 20m}
      - alertname: SluicegateNotReady
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: critical, application: gate}
            exp_annotations:
              summary: No process of this kind is ready.
              runbook: docs/operations/monitoring.md#sluicegatenotready

  - interval: 1m
    input_series:
      - series: sluicegate_ready{application="gate"}
        values: 1x50
      - series: process_start_time_seconds{application="gate"}
        values: 1x10 2x10 3+1x30
    alert_rule_test:
      - {alertname: SluicegateRestarts, eval_time: 20m}
      - alertname: SluicegateRestarts
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, application: gate}
            exp_annotations:
              summary: A process starts again and again.
              runbook: docs/operations/monitoring.md#sluicegaterestarts

  - interval: 1m
    input_series:
      - series: sluicegate_lag_records{application="gate",partition="0"}
        values: 3000x50
      - series: sluicegate_lag_records{application="gate",partition="1"}
        values: 1x20 3000x30
    alert_rule_test:
      - {alertname: SluicegateLag, eval_time: 20m}
      - alertname: SluicegateLag
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, application: gate}
            exp_annotations:
              summary: A processor does not keep up with the log.
              runbook: docs/operations/monitoring.md#sluicegatelag

  - interval: 1m
    input_series:
      - series: sluicegate_intent_to_decision_seconds_bucket{paused="false",le="2.5"}
        values: 0+99x20 2070+90x30
      - series: sluicegate_intent_to_decision_seconds_bucket{paused="false",le="5.0"}
        values: 0+100x50
      - series: sluicegate_intent_to_decision_seconds_bucket{paused="false",le="+Inf"}
        values: 0+100x50
    alert_rule_test:
      - {alertname: SluicegateSlowDecisions, eval_time: 20m}
      - alertname: SluicegateSlowDecisions
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: More than 5 % of decisions take longer than 2.5 seconds.
              runbook: docs/operations/monitoring.md#sluicegateslowdecisions

  - interval: 1m
    input_series:
      - series: sluicegate_oldest_grant_age_seconds{pool="deploy"}
        values: 60x20 60+60x30
      - series: sluicegate_oldest_grant_age_seconds{pool="agent-itself"}
        values: 290x50
    alert_rule_test:
      - {alertname: SluicegateNoWorker, eval_time: 20m}
      - alertname: SluicegateNoWorker
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: critical, pool: deploy}
            exp_annotations:
              summary: No worker takes a granted job.
              runbook: docs/operations/monitoring.md#sluicegatenoworker

  - interval: 1m
    input_series:
      - series: sluicegate_oldest_request_age_seconds{queue="security"}
        values: 0+60x50
    alert_rule_test:
      - {alertname: SluicegateRequestsWait, eval_time: 20m}
      - alertname: SluicegateRequestsWait
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, queue: security}
            exp_annotations:
              summary: A job has waited for a person for more than 30 minutes.
              runbook: docs/operations/monitoring.md#sluicegaterequestswait

  - interval: 1m
    input_series:
      - series: sluicegate_outputs_total{decision="QUARANTINE"}
        values: 0x10 3x10 4+1x30
      - series: sluicegate_outputs_total{decision="ALLOW"}
        values: 0+100x50
    alert_rule_test:
      - {alertname: SluicegateQuarantines, eval_time: 20m}
      - alertname: SluicegateQuarantines
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: Many outputs are held back.
              runbook: docs/operations/monitoring.md#sluicegatequarantines

  - interval: 1m
    input_series:
      - series: sluicegate_incidents_total{step="gate"}
        values: 7x10 0x25 1x15
      - series: sluicegate_dead_letters_total{step="gate"}
        values: 0x50
    alert_rule_test:
      - {alertname: SluicegateIncidents, eval_time: 20m}
      - alertname: SluicegateIncidents
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, step: gate}
            exp_annotations:
              summary: A step got a forged or broken record, or a job broke its limits.
              runbook: docs/operations/monitoring.md#sluicegateincidents

  - interval: 1m
    input_series:
      - series: sluicegate_key_requests_total{status="503"}
        values: 0x19 1x5 2+1x25
      - series: sluicegate_key_requests_total{status="403"}
        values: 0+9x50
    alert_rule_test:
      - {alertname: SluicegateKeyServiceFails, eval_time: 20m}
      - alertname: SluicegateKeyServiceFails
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: The key service cannot give out keys.
              runbook: docs/operations/monitoring.md#sluicegatekeyservicefails

  - interval: 1m
    input_series:
      - series: sluicegate_alarms_total{code="queue_unserved"}
        values: 0x25 1x25
    alert_rule_test:
      - {alertname: SluicegateDeskAlarm, eval_time: 20m}
      - alertname: SluicegateDeskAlarm
        eval_time: 45m
        exp_alerts:
          - exp_labels: {severity: warning, code: queue_unserved}
            exp_annotations:
              summary: The desk has raised an alarm for the leads of reviewers.
              runbook: docs/operations/monitoring.md#sluicegatedeskalarm

  - interval: 1m
    input_series:
      - series: sluicegate_archive_due
        values: 0x10 1x30 0x140 1x130
      - {series: 'sluicegate_archive_due{instance="a projector whose own partitions are archived"}', values: 0x320}
    alert_rule_test:
      - {alertname: SluicegateArchiveLate, eval_time: 170m}
      - alertname: SluicegateArchiveLate
        eval_time: 310m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The log is not archived, and Kafka will delete records that `verify` needs.
              runbook: docs/operations/monitoring.md#sluicegatearchivelate

  - interval: 1m
    input_series:
      - {series: 'sluicegate_checkpoint_delay_seconds{application="projector"}', values: 3x20}
      - {series: 'sluicegate_witness_delay_seconds{application="projector"}', values: 0+60x20}
    alert_rule_test:
      - {alertname: SluicegateCheckpointLate, eval_time: 4m}
      - alertname: SluicegateCheckpointLate
        eval_time: 7m
        exp_alerts:
          - exp_labels: {severity: warning}
            exp_annotations:
              summary: The log gets no signed checkpoint, or the witness does not take it.
              runbook: docs/operations/monitoring.md#sluicegatecheckpointlate
