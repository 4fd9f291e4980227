# How approvals are worked on: waiting times, queues, and limits that protect reviewers. `sluicegate reviewers list
# --check` shows whether your people can keep these targets. docs/guides/reviewing.md explains every key.
version: v1
approval_queue_policy:
  target_median_wait_sec: 600
  target_p95_wait_sec: 1800
  max_open_requests_per_reviewer: 7     # with more, the last one is not decided in time
  escalate_after_sec: 1200        # then the request moves to the next queue, and so on

# The queue for each category in actions.yaml, for requests whose rules set no `route`.
routing:
  security_actions: security-approvers
  financial_actions: support-leads
  default: ops-approvers

fatigue_controls:
  auto_rebalance: true
  cooldown_after_approvals: 60    # in a row, without a break of half an hour
  cooldown_sec: 900
  # sampled_second_review_rate: 0.1 has every tenth approval looked at by a second person who does not know of the first

evidence_contract:
  required_fields: [policy_snapshot, job_hash, approver_id, decision_ts]
  reject_if_incomplete: true
