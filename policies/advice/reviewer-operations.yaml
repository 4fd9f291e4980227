# How requests are worked on. The board in the web UI shows whether your people keep these targets.
version: v1
approval_queue_policy:
  target_median_wait_sec: 600           # ten minutes; if agents wait longer, people look for ways around the gate
  target_p95_wait_sec: 1800
  max_open_requests_per_reviewer: 7     # with more, the last one is not decided in time
  escalate_after_sec: 1200              # then the request moves to the next queue

# The queue for each category in actions.yaml. One queue is enough to start with.
routing:
  default: approvers

fatigue_controls:
  auto_rebalance: true
  cooldown_after_approvals: 60          # in a row; after that nobody reads carefully

evidence_contract:
  required_fields: [policy_snapshot, job_hash, approver_id, decision_ts]
  reject_if_incomplete: true
